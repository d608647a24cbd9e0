
// Writes the texts of the page. Whatever comes from a run becomes a text node, and never markup.

const $ = (id) => document.getElementById(id);
// A list has at most this many events at a time.
const LISTED_MAX = 400;

function element(tag, className, ...children) {
  const made = document.createElement(tag);
  if (className) made.className = className;
  made.append(...children);
  return made;
}

// A text in which `backquotes` mark code.
const withCode = (text) => text.split(/`([^`]+)`/).map((part, n) => n % 2 ? element("code", "", part) : part);
const sentence = (clause) => clause[0].toUpperCase() + clause.slice(1) + ".";

function writeHeader() {
  const origin = [facts.title, facts.platform].filter(Boolean).join(" · ");
  document.title = origin;
  $("origin").textContent = origin;
  $("verdict").append(...withCode(facts.headline));
  $("remarks").append(...facts.remarks.slice(0, 8).map((remark) => element("li", "", ...withCode(remark))));
  if (facts.remarks.length > 8) $("remarks").append(element("li", "", `And ${facts.remarks.length - 8} more.`));
  $("scenario").textContent = facts.scenario;
  $("source").hidden = facts.scenario === null;
  $("marks").hidden = !runs.some((run) => run.finding);
  $("down").textContent = hasDates ? "down or not recorded" : "down or still starting";
  $("warnings-label").hidden = !runs.some((run) => run.events.some((event) => event.kind === "warning"));
}

function writeRun(run) {
  const figures = run.figures.map(([label, value]) => element("span", "", label + " ", element("b", "", value)));
  const verdict = run.hasPassed ? "passed" : "failed";
  const heading = element("div", "heading", element("h2", "", run.server));
  if (run.hasPassed !== null) heading.append(element("span", verdict, verdict));
  heading.append(element("p", "figures", ...figures));
  run.canvas = element("canvas", "");
  run.canvas.setAttribute("role", "img");
  run.canvas.setAttribute("aria-label", `${run.server}: latency, failed calls and roles; the events below tell the same`);
  $("runs").append(element("article", "run", heading, ...run.finding ? [finding(run)] : [], run.canvas));
  run.list = element("ol", "");
  run.listNote = element("p", "");
  $("events").append(element("div", "", ...runs.length > 1 ? [element("h3", "", run.server)] : [], run.list, run.listNote));
}

function finding(run) {
  const { summary, story, detail, time: [from, to] } = run.finding;
  const numbered = run.marked.filter((call) => call.mark > 0).sort((one, other) => one.mark - other.mark);
  const when = from === to && !story ? `The check found this at ${clock(to)}.` : story;
  const show = element("button", "", "Zoom in");
  show.onclick = () => showAround(from, to, from === to ? 2000 : 10);
  const calls = numbered.map((call) => callLines(run, call)).map(([request, response, time]) =>
    element("li", "", element("code", "", request), ` → ${response} `, element("small", "", `(${time})`)));
  return element("div", "finding",
    element("p", "", element("b", "", sentence(summary)), " ", ...withCode(when), show),
    ...calls.length ? [element("ol", "", ...calls)] : [],
    element("details", "", element("summary", "", "The check's own words"), element("pre", "", detail)));
}

function writeKinds(onChange) {
  $("kinds").append("Messages:", ...facts.kinds.map((kind, n) => {
    const [input, swatch] = [element("input", ""), element("i", "")];
    Object.assign(input, { type: "checkbox", checked: true });
    input.onchange = () => { view.kinds[n] = input.checked; onChange(); };
    swatch.style.background = `var(--${kind})`;
    return element("label", "", input, swatch, kind);
  }));
}

function writeHint() {
  const run = runs.find((it) => it.hasMessages), shown = run?.shownMessages.length;
  const isSummed = runs.some((it) => it.isSummed);
  const isNear = view.to - view.from < lasted / 20;
  const more = hasDates ? "; use --from-time and --until-time for this part" : "";
  $("kinds").hidden = !run || !shown && view.kinds.every(Boolean) && !isNear;
  $("hint").textContent =
    isNear && isSummed ? `The page has only totals of the calls here${more}.`
    : isNear && run?.messagesInView === null ? `The page has no messages here${more}.`
    : shown ? `${count(shown)} messages in view. Point at anything for details.`
    : `Drag to zoom in${run ? " and see the messages" : ""}. Point at anything for details.`;
}

// A short list stays whole, so that it does not move under the pointer. A long one follows the view.
function writeEvents(run) {
  const wanted = run.events.filter((event) => event.kind !== "warning" || $("warnings").checked);
  const isInView = (event) => view.from <= event.at && event.at <= view.to;
  const near = wanted.length <= LISTED_MAX ? wanted : wanted.filter(isInView), listed = near.slice(0, LISTED_MAX);
  if (run.listed?.length !== listed.length || listed.some((event, n) => event !== run.listed[n])) {
    run.list.replaceChildren(...listed.map(eventItem));
  }
  run.listed = listed;
  const current = listed.findLastIndex((event) => event.at <= view.cursor && view.cursor !== null);
  listed.forEach((event, n) => {
    run.list.children[n].classList.toggle("outside", !isInView(event));
    run.list.children[n].classList.toggle("near", n === current);
  });
  run.listNote.textContent = [
    near.length > listed.length ? `Zoom in to see ${count(near.length - listed.length)} more.` : "",
    run.eventsLeftOut ? `The page lacks ${count(run.eventsLeftOut)} minor events.` : "",
  ].join(" ");
}

function eventItem(event) {
  const text = event.kind === "violation" ? sentence(event.text) : event.text;
  const button = element("button", "", element("time", "", clock(event.at)), element("span", "", ...withCode(text)));
  button.onclick = () => jumpTo(event.at);
  return element("li", event.kind, button);
}

// The lines that describe what is at a point of a run.
function describe(run, px, py) {
  const { hasCalls, latency, failed, lanes, lane } = run.rows, at = timeAt(px);
  if (px < view.left) return [];
  if (py < latency) return faultLines(run, Math.floor(py / FAULT), at);
  if (hasCalls && py < lanes - GAP / 2) {
    const near = [...run.marked, ...callsIn(run, timeAt(px - 7), timeAt(px + 7))].filter((call) => !call.isGroup);
    const call = py < failed && nearest(near, (it) => Math.hypot(x(it.from) - px, yOf(run, it.latency) - py));
    return call ? callLines(run, call) : barLines(run, barAt(run, at));
  }
  const message = nearest(run.shownMessages, (it) => distance(px, py, endsOf(run, it)));
  const member = Math.floor((py - lanes) / lane);
  if (message && py > laneTop(run, member) + BAND) return messageLines(run, message);
  const role = run.lanes[member]?.findLast((it) => it.from <= at && at <= it.to);
  return role ? roleLines(run, role, at) : [];
}

function nearest(items, distanceOf) {
  let [best, least] = [null, 7];
  for (const item of items) {
    if (distanceOf(item) < least) [best, least] = [item, distanceOf(item)];
  }
  return best;
}

function distance(px, py, [ax, ay, bx, by]) {
  const along = ((px - ax) * (bx - ax) + (py - ay) * (by - ay)) / ((bx - ax) ** 2 + (by - ay) ** 2);
  const share = Math.max(0, Math.min(1, along || 0));
  return Math.hypot(px - ax - share * (bx - ax), py - ay - share * (by - ay));
}

function faultLines(run, row, at) {
  const fault = run.faults.findLast((it) => it.row === row && it.from <= at + pixels(3));
  if (!fault || at > Math.max(fault.to, fault.from + pixels(widthOf(fault.text) + 10))) return [];
  return [fault.text, fault.to > fault.from ? timeLine(fault) : `at ${clock(fault.from)}`];
}

const timeLine = ({ from, to }) => `${clock(from)} to ${clock(to)} (${duration(to - from)})`;

function callLines(run, call) {
  const where = call.member === null ? "" : ` to ${run.members[call.member]}`;
  return [call.request, call.response, `sent${where} at ${clock(call.from)}, took ${duration(call.latency)}`];
}

function barLines(run, bar) {
  const calls = callsOfBar(run, bar), all = total(calls);
  if (!all) return [];
  const served = calls.filter((call) => !call.hasFailed).sort((one, other) => one.latency - other.latency);
  let below = total(served) / 2;
  const median = served.find((call) => (below -= call.count) <= 0);
  const about = served.some((call) => call.isGroup) ? "about " : "";
  return [
    `${count(all - total(served))} of ${count(all)} calls failed`,
    ...median ? [`served: median ${about}${duration(median.latency)}, slowest ${duration(served.at(-1).latency)}`] : [],
    timeLine(bar),
    ...bar.to <= run.measuredFrom ? ["The figures leave out these first calls."] : [],
  ];
}

function roleLines(run, role, at) {
  const sample = isWithin(run.messageTimes, at) && run.commits.findLast(([since, member]) =>
    member === role.member && since <= at && run.messageTimes.some(([from, to]) => from <= since && at < to));
  const known = role.role === "down" ? "" : `, term ${role.term}${sample ? `, commit ${sample[2]}` : ""}`;
  const why = role.reason ? [`reason: ${role.reason}`] : [];
  return [`${run.members[role.member]}: ${roleName(run, role)}${known}`, ...why, timeLine(role)];
}

function messageLines(run, message) {
  const fate = {
    arrived: `arrived after ${duration(message.to - message.from)}`,
    lost: "was lost", held: "was held back", unknown: "its receiver was not recorded",
  }[message.fate];
  const way = `${run.members[message.sender]} → ${run.members[message.receiver]}`;
  return [`${way}: ${message.text}`, `sent at ${clock(message.from)}, and ${fate}`];
}
