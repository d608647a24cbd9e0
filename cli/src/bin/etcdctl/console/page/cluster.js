// The members, the autopilot, and the calls by prefix.

import { bar, byId, call, cell, count, element, quiet, session, size } from "./common.js";
import { name } from "./text.js";

const PREFIXES_SHOWN = 25;

// Returns the most space that a member has in use; Infinity if none tells it.
export async function showMembers() {
  const { id, revision, safeguards, members } = await call("cluster").catch((error) => {
    // What was healthy a while ago must not look so now.
    byId("members").tBodies[0].replaceChildren();
    byId("safeguards").textContent = "";
    throw error;
  });
  byId("cluster").textContent = `cluster ${id}${revision ? ` · revision ${revision}` : ""}`;
  byId("safeguards").textContent = safeguards.join(" · ");
  byId("members").tBodies[0].replaceChildren(...members.map(memberRow));
  return Math.max(...members.map(({ status }) => status?.inUse ?? 0)) || Infinity;
}

function memberRow({ id, name: member, urls, learner, status }) {
  const row = element("tr", {}, element("td", { title: [id, ...urls].join(" ") }, member));
  if (!status) {
    row.append(cell(learner ? "learner" : ""), cell("does not answer", "bad"));
    return row;
  }
  const trouble = status.errors.join("; ") || status.sickness;
  const room = status.quota || status.size;
  row.append(
    cell(status.leads ? "leader" : learner ? "learner" : "follower"),
    trouble ? cell(trouble, "bad") : cell(`healthy, ${status.milliseconds.toFixed(1)} ms`, "good"),
    cell(status.version),
    cell(status.behind.toLocaleString("en"), "number"),
    cell(`${size(status.inUse)} of ${size(room)}${status.quota ? "" : " on disk"}`, "number"),
    cell(bar(status.inUse, room)),
  );
  return row;
}

// The places of the members are shown only while something is to be done: at rest the table above has them.
export async function showAutopilot() {
  const shown = byId("autopilot-status");
  const status = await call("autopilot").catch((error) => {
    shown.replaceChildren();
    throw error;
  });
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
  if (byId("activity-view").hidden) return;
  const { seconds, spans, hasReads, prefixes } = await call("activity");
  byId("activity-title").textContent = `${hasReads ? "Reads and writes" : "Writes"} by prefix`;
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
