// The members, the autopilot, and the calls by prefix.

import { bar, byId, call, cell, count, element, quiet, session, size, update } from "./common.js";
import { followSpace, livingBytes } from "./space.js";
import { name } from "./text.js";

const PREFIXES_SHOWN = 25;

export async function showMembers() {
  const { id, revision, safeguards, warnings, alarms, members, source } = await call("cluster", { living: livingBytes() });
  byId("cluster").textContent = `cluster ${id}${revision ? ` · revision ${revision}` : ""}`;
  byId("safeguards").textContent = safeguards.join(" · ");
  update(byId("warnings"), ...warnings.map((text) => element("p", { className: "bad" }, text)));
  update(byId("alarms"), ...alarms.map(alarmBox));
  byId("members").tBodies[0].replaceChildren(...members.map(memberRow));
  showSource(source);
  followSpace(Math.max(...members.map(({ status }) => status?.inUse ?? 0)) || Infinity);
}

function alarmBox({ name: alarm, meaning, cure }) {
  const cost = alarm === "NOSPACE" ? " A compaction discards the history, so watchers that lag must list again." : "";
  return element("div", { className: "alarm" },
    element("p", { className: "bad" }, meaning),
    element("p", {}, `To clear it, run these with the endpoints and credentials of this console.${cost}`),
    element("pre", {}, cure.join("\n")));
}

function showSource({ endpoint, doubt }) {
  const from = endpoint ? ` comes from ${endpoint}, and` : "";
  update(byId("source"), ...doubt ? [`What is shown below${from} may be outdated: ${doubt}.`] : []);
}

function memberRow({ id, name: member, urls, learner, status, failure }) {
  const row = element("tr", {}, element("td", { title: [id, ...urls].join(" ") }, member));
  if (!status) {
    const text = failure ? `does not answer: ${failure}` : "does not answer";
    row.append(cell(learner ? "learner" : ""), element("td", { className: "bad", colSpan: 6 }, text));
    return row;
  }
  const trouble = status.errors.join("; ") || status.sickness;
  const room = status.quota || status.size;
  row.append(
    cell(status.role),
    trouble ? cell(trouble, "bad") : cell(`healthy, ${status.milliseconds.toFixed(1)} ms`, "good"),
    cell(status.version),
    cell(status.behind.toLocaleString("en"), "number"),
    cell(size(status.inUse), "number"),
    // An etcd's quota also counts the free space in its database.
    cell(status.quota ? `${size(status.size)} of ${size(room)}` : size(status.size), "number"),
    cell(status.quota ? bar(status.size, room) : ""),
  );
  return row;
}

// The places of the members are shown only while something is to be done: at rest the table above has them.
export async function showAutopilot() {
  const shown = byId("autopilot-status");
  const status = await call("autopilot");
  byId("autopilot").hidden = !status;
  if (!status) return;
  const { isAtRest, summary, heads, rows, activities } = status;
  shown.replaceChildren(element("p", { className: isAtRest ? "good" : "bad" }, summary.join(" ")));
  if (isAtRest) return;
  const head = (text) => element("th", {}, text === "ID" ? text : text[0] + text.slice(1).toLowerCase());
  const body = rows.map((row) => element("tr", {}, row.map((text) => cell(text))));
  const table = element("table", {}, element("thead", {}, element("tr", {}, heads.map(head))), element("tbody", {}, body));
  shown.append(table, ...activities.map((line) => quiet(line)));
}

// An etcd sends every change while it is counted, so counting begins only when somebody opens this view.
export async function showActivity() {
  if (byId("activity-view").hidden) {
    // Old counts must not greet whoever returns.
    for (const part of [byId("activity").tBodies[0], byId("activity-span"), byId("activity-gaps")]) part.replaceChildren();
    return;
  }
  const { seconds, spans, hasReads, silent, prefixes } = await call("activity");
  byId("activity-title").textContent = `${hasReads ? "Reads and writes" : "Writes"} by prefix`;
  byId("activity-gaps").textContent = silent.length ? `The calls at ${silent.join(", ")} are missing: no count comes from there.` : "";
  const rows = prefixes.map((row) => ({ ...row, total: row.calls.reduce((sum, one) => sum + one, 0) }));
  rows.sort((a, b) => b.total - a.total);
  const most = rows.reduce((most, row) => Math.max(most, ...row.calls), 1);
  const where = hasReads ? ` at ${session.endpoints.join(", ")}` : "";
  byId("activity-span").textContent = rows.length
    ? `The last ${spans * seconds} seconds${where}, the newest at the right` : `None${where} since this view was opened`;
  byId("activity").tBodies[0].replaceChildren(...rows.slice(0, PREFIXES_SHOWN).map((row) => {
    const cells = row.calls.map((calls) => {
      const fill = element("div");
      fill.style.opacity = calls ? 0.2 + 0.8 * calls / most : 0;
      return element("td", { className: "span", title: count(calls, "call") }, fill);
    });
    const prefix = row.prefix === "" ? "(others, and across prefixes)" : name(row.prefix);
    return element("tr", {}, cell(prefix), cell(count(row.total, "call"), "number"), cells);
  }));
}
