
// Draws the axis and the runs. A run has, from above: faults, latencies, failed calls, and a lane for each member.

const FAULT = 20, FAULT_ROWS_MAX = 6, LATENCY = 124, FAILED = 30, BAND = 20, GAP = 10, BRACKET = 16;
// More calls than this are drawn as their density, and more messages not at all.
const DOTS_MAX = 4000, MESSAGES_MAX = 400, TAILS_MAX = 150;
const FONT = "12px system-ui, sans-serif";

const view = { from: 0, to: lasted, left: 0, width: 0, kinds: facts.kinds.map(() => true), cursor: null };
const x = (at) => view.left + (at - view.from) / (view.to - view.from) * (view.width - view.left);
const timeAt = (px) => view.from + (px - view.left) / (view.width - view.left) * (view.to - view.from);
const pixels = (n) => timeAt(view.left + n) - view.from;
const isVisible = (one) => one.to >= view.from && one.from <= view.to;

let pen = null, colors = {};
const color = (name) =>
  colors[name] ??= getComputedStyle(document.documentElement).getPropertyValue("--" + name);

function beginCanvas(canvas, height) {
  const ratio = devicePixelRatio || 1;
  canvas.style.height = height + "px";
  [canvas.width, canvas.height] = [Math.round(view.width * ratio), Math.round(height * ratio)];
  pen = canvas.getContext("2d");
  pen.scale(ratio, ratio);
  pen.font = FONT;
  pen.textBaseline = "middle";
}

function box(name, left, top, width, height) {
  pen.fillStyle = color(name);
  pen.fillRect(left, top, width, height);
}

// Fills a time, as far as it is in view.
function band(name, from, to, top, height) {
  const left = Math.max(x(from), view.left), right = Math.min(x(to), view.width);
  if (to >= view.from && from <= view.to) box(name, left, top, Math.max(right - left, 1), height);
}

function write(name, text, left, middle, align = "left") {
  pen.fillStyle = color(name);
  pen.textAlign = align;
  pen.fillText(text, left, middle);
}

const widthOf = (text) => pen.measureText(text).width;

// The text, cut to a width. It is empty if too little would be left.
function fitted(text, room) {
  if (room < 24) return "";
  if (widthOf(text) <= room) return text;
  let kept = Math.floor(text.length * room / widthOf(text));
  while (kept > 3 && widthOf(text.slice(0, kept) + "…") > room) kept--;
  return kept > 3 ? text.slice(0, kept) + "…" : "";
}

// Places the rows of a run. They depend on the width of the window, but not on the zoom.
function layOut(run, home) {
  const perPixel = (home.to - home.from) / (view.width - view.left), ends = [];
  for (const fault of run.faults) {
    const free = ends.findIndex((end) => end <= fault.from);
    const isRoomy = run.faults.length <= 40;
    fault.row = free >= 0 ? free : ends.length < FAULT_ROWS_MAX ? ends.length : ends.indexOf(Math.min(...ends));
    ends[fault.row] = Math.max(fault.to, fault.from + (isRoomy ? widthOf(fault.text) + 14 : 0) * perPixel);
  }
  const hasCalls = run.calls.length > 0;
  const latency = FAULT * ends.length + (ends.length ? 4 : 0), failed = latency + (hasCalls ? LATENCY + BRACKET : 0);
  const lanes = failed + (hasCalls ? FAILED + GAP : 0), lane = run.hasMessages ? BAND + 26 : BAND + 3;
  run.rows = { hasCalls, latency, failed, lanes, lane, height: lanes + lane * (run.members.length - 1) + BAND + 2 };
}

function ticks() {
  const step = roundStep(pixels(hasDates ? 120 : 90));
  const offset = hasDates ? facts.epoch % (step * 1000) / 1000 : 0, all = [];
  for (let n = Math.ceil((view.from + offset) / step); n * step - offset <= view.to; n++) all.push(n * step - offset);
  return { all, step };
}

function drawAxis(canvas) {
  beginCanvas(canvas, 26);
  const { all, step } = ticks(), digits = Math.max(0, Math.min(6, 3 - Math.floor(Math.log10(step))));
  box("line", 0, 25, view.width, 1);
  if (hasDates) write("soft", "UTC", 0, 13);
  for (const at of all) {
    const label = hasDates && step >= 3600e3 ? date(at, 0).slice(5, 16).replace("T", " ") : clock(at, digits);
    const half = widthOf(label) / 2;
    box("soft", Math.min(Math.round(x(at)), view.width - 1), 21, 1, 5);
    write("soft", label, Math.min(x(at), view.width - half), 12, "center");
  }
}

function drawRun(run) {
  const { hasCalls, height } = run.rows;
  run.isSummed = callsIn(run, view.from, view.to).some((call) => call.isGroup);
  beginCanvas(run.canvas, height);
  drawLabels(run);
  pen.beginPath();
  pen.rect(view.left, 0, view.width - view.left, height);
  pen.clip();
  drawBackground(run);
  drawFaults(run);
  if (hasCalls) [drawCalls, drawFailures, drawUncounted].forEach((draw) => draw(run));
  run.lanes.flat().filter(isVisible).forEach((role) => drawRole(run, role));
  run.shownMessages = messagesToShow(run);
  run.shownMessages.forEach((message) => drawMessage(run, message));
  drawViolation(run);
  if (view.cursor !== null) box("ink", Math.round(x(view.cursor)), 0, 1, height);
}

function yOf(run, latency) {
  const share = Math.log(Math.max(latency / latencies.least, 1.3)) / Math.log(latencies.most / latencies.least);
  return run.rows.latency + LATENCY * (1 - share);
}

function decades() {
  const all = [0.1, 1, 10, 100, 1e3, 1e4, 1e5, 1e6];
  return all.filter((it) => it >= latencies.least * 1.3 && it <= latencies.most / 1.3);
}

const laneTop = (run, member) => run.rows.lanes + run.rows.lane * member;

function drawLabels(run) {
  const right = view.left - 8;
  if (run.faults.length) write("soft", hasDates ? "stalls" : "faults", 0, FAULT / 2 - 1);
  if (run.rows.hasCalls) {
    pen.save();
    pen.translate(7, run.rows.latency + LATENCY / 2);
    pen.rotate(-Math.PI / 2);
    write("soft", "latency", 0, 0, "center");
    pen.restore();
    for (const decade of decades()) write("soft", duration(decade), right, yOf(run, decade), "right");
    write("soft", "failed", 0, run.rows.failed + FAILED / 2 + 4);
    write("soft", "100%", right, run.rows.failed + 1, "right");
  }
  run.members.forEach((name, member) => write("ink", fitted(name, right), 0, laneTop(run, member) + BAND / 2));
}

function drawBackground(run) {
  const { latency, lanes, height, hasCalls } = run.rows;
  // Overlapping faults shade their time only once.
  let shaded = -Infinity;
  for (const fault of run.faults.filter((it) => it.to > it.from)) {
    if (fault.to > shaded) band("fault-shade", Math.max(fault.from, shaded), fault.to, 0, lanes - GAP);
    shaded = Math.max(shaded, fault.to);
  }
  for (const at of ticks().all) box("grid", Math.round(x(at)), 0, 1, height);
  if (!hasCalls) return;
  for (const decade of decades()) box("line", view.left, Math.round(yOf(run, decade)), view.width, 0.6);
  if (run.quiet === null || Math.min(x(run.lasted), view.width) - x(run.quiet) < 70) return;
  box("line", Math.round(x(run.quiet)), 0, 1, lanes);
  write("soft", "recovery", Math.max(x(run.quiet), view.left) + 6, latency + 8);
}

// The figures leave out the first election, so its calls must not alarm the reader.
function drawUncounted(run) {
  if (run.measuredFrom <= view.from || !callsIn(run, 0, run.measuredFrom).some((call) => call.hasFailed)) return;
  const { latency, failed } = run.rows, room = x(run.measuredFrom) - view.left - 4;
  pen.globalAlpha = 0.7;
  band("paper", 0, run.measuredFrom, latency, failed + FAILED - latency);
  pen.globalAlpha = 1;
  if (room < widthOf("counted")) return;
  ["not", "counted"].forEach((word, n) => write("soft", word, view.left + 4, failed - 26 + 14 * n));
}

// Spans a time between the latencies and the failed calls.
function drawBracket(run, name, [from, to], label) {
  const middle = run.rows.failed - BRACKET / 2, [left, right] = [Math.max(x(from), view.left), Math.min(x(to), view.width)];
  if (right - left < 2) return;
  band(name, from, to, middle, 1);
  for (const end of [x(from), x(to) - 1]) box(name, end, middle - 3, 1, 7);
  const text = `${label} ${duration(to - from)}`, width = widthOf(text) + 10;
  const start = right - left > width + 10 ? (left + right - width) / 2 : right + width < view.width ? right : left - width;
  if (start > left && start < right) box("paper", start, middle - 7, width, 14);
  write(name, text, start + 5, middle);
}

function drawFaults(run) {
  const limits = [];
  for (const fault of run.faults.filter((it) => it.from <= view.to).reverse()) {
    const top = FAULT * fault.row, left = Math.max(x(fault.from), view.left);
    const room = (limits[fault.row] ?? view.width) - left - 10;
    limits[fault.row] = left;
    if (!isVisible(fault)) continue;
    band("fault", fault.from, fault.to, top, FAULT - 2);
    box("fault-edge", x(fault.from), top, 2, FAULT - 2);
    write("fault-ink", fitted(fault.text, room), left + 7, top + FAULT / 2 - 1);
  }
}

function drawCalls(run) {
  const calls = callsIn(run, view.from, view.to);
  const singles = calls.filter((call) => !call.isGroup), isSparse = singles.length <= DOTS_MAX;
  for (const call of run.marked.filter((it) => it.mark === 0 && isVisible(it))) {
    disc("mark", x(call.from), yOf(run, call.latency), 6, 0.13);
  }
  drawDensity(run, isSparse ? calls.filter((call) => call.isGroup) : calls);
  if (!isSparse) return;
  // With few calls there is room to show how long each one lasts.
  const open = singles.length <= TAILS_MAX ? run.calls.filter((it) => !it.isGroup && isVisible(it)) : [];
  pen.globalAlpha = 0.35;
  for (const call of open.length <= TAILS_MAX ? open : singles) {
    band(inkOf(call), call.from, call.to, yOf(run, call.latency) - 0.5, 1);
  }
  pen.globalAlpha = 1;
  for (const call of singles) {
    if (call.hasFailed) cross("bad", x(call.from), yOf(run, call.latency), 2.5);
    else disc(inkOf(call), x(call.from), yOf(run, call.latency), singles.length > 1200 ? 1.4 : 2, 0.7);
  }
}

const inkOf = (call) => call.mark ? "mark" : call.hasFailed ? "bad" : "served";

// Counts the calls in a grid of small squares, so that the time to draw does not grow with their number.
function drawDensity(run, calls) {
  const SIDE = 2, columns = Math.ceil(view.width / SIDE) + 1, size = columns * (LATENCY / SIDE + 1);
  const grids = { served: new Float32Array(size), bad: new Float32Array(size) };
  const column = (at) => Math.floor(Math.max(view.left, Math.min(view.width, x(at))) / SIDE);
  for (const call of calls) {
    const row = Math.floor((yOf(run, call.latency) - run.rows.latency) / SIDE);
    const first = column(call.from), end = call.isGroup ? Math.max(column(call.to), first + 1) : first + 1;
    for (let n = first; n < end; n++) grids[call.hasFailed ? "bad" : "served"][row * columns + n] += call.count;
  }
  for (const [name, grid] of Object.entries(grids)) {
    const most = Math.log(grid.reduce((one, other) => Math.max(one, other), 2));
    pen.fillStyle = color(name);
    grid.forEach((calls, n) => {
      if (!calls) return;
      // One slow call among a million must still be seen.
      pen.globalAlpha = name === "bad" ? 1 : 0.4 + 0.6 * Math.log(calls) / most;
      pen.fillRect(n % columns * SIDE, run.rows.latency + Math.floor(n / columns) * SIDE, SIDE, SIDE);
    });
  }
  pen.globalAlpha = 1;
}

function disc(name, left, top, radius, alpha) {
  pen.globalAlpha = alpha;
  pen.fillStyle = color(name);
  pen.beginPath();
  pen.arc(left, top, radius, 0, 7);
  pen.fill();
  pen.globalAlpha = 1;
}

function cross(name, left, top, arm) {
  line(name, [left - arm, top - arm, left + arm, top + arm], 1.3);
  line(name, [left - arm, top + arm, left + arm, top - arm], 1.3);
}

function line(name, [fromX, fromY, toX, toY], width) {
  pen.strokeStyle = color(name);
  pen.lineWidth = width;
  pen.beginPath();
  pen.moveTo(fromX, fromY);
  pen.lineTo(toX, toY);
  pen.stroke();
}

// The time of the bar of failed calls that has this moment. Groups of calls cannot be divided.
function barAt(run, at) {
  if (!run.isSummed) {
    const length = roundStep(pixels(8)), from = Math.floor(at / length) * length;
    return { from, to: from + length };
  }
  const length = run.slice * Math.ceil(pixels(5) / run.slice), first = run.groups[0][0];
  const from = first + Math.floor((at - first) / length) * length;
  return { from, to: from + length };
}

// Rounding must not move a group into the bar beside its own.
const callsOfBar = (run, bar) =>
  run.calls.slice(firstFrom(run.calls, bar.from - 1e-4), firstFrom(run.calls, bar.to - 1e-4));
const total = (calls) => calls.reduce((sum, call) => sum + call.count, 0);

function drawFailures(run) {
  const bottom = run.rows.failed + FAILED;
  let hasAny = false;
  box("line", view.left, run.rows.failed, view.width, 0.6);
  box("line", view.left, bottom, view.width, 1);
  for (let bar = barAt(run, view.from); bar.from < view.to; bar = barAt(run, bar.to + (bar.to - bar.from) / 2)) {
    const calls = callsOfBar(run, bar), failed = total(calls.filter((call) => call.hasFailed));
    if (!failed) continue;
    const height = Math.max(2, FAILED * failed / total(calls));
    band("bad", bar.from, bar.to - pixels(1), bottom - height, height);
    hasAny = true;
  }
  if (!hasAny) write("soft", "none", view.left + 6, bottom - FAILED / 2);
}

function drawRole(run, role) {
  const top = laneTop(run, role.member), left = Math.max(x(role.from), view.left);
  const room = Math.min(x(role.to), view.width) - left - 12;
  band(role.role, role.from, role.to, top, BAND);
  if (room < 0) return;
  box("paper", x(role.from) - 1, top, 1, BAND);
  const name = roleName(run, role), long = role.role === "leader" ? `${name} in term ${role.term}` : name;
  const why = role.reason && role.role !== "follower" ? `${long}: ${role.reason.replaceAll("`", "")}` : long;
  const text = room > widthOf(long) + 70 ? fitted(why, room) : [long, name].find((it) => widthOf(it) <= room);
  write(role.role + "-ink", text ?? "", left + 6, top + BAND / 2);
}

function roleName(run, { role, leader }) {
  if (role === "follower") return `follows ${run.members[leader] ?? "a leader"}`;
  const down = hasDates ? "down or not recorded" : "down";
  return { leader: "leads", leaderless: "no leader", suspended: "stands still", down }[role];
}

function messagesToShow(run) {
  const isComplete = run.messageTimes.some(([from, to]) => from <= view.from && Math.min(view.to, run.lasted) <= to);
  const shown = run.messages.filter((one) => isVisible(one) && view.kinds[one.kind]);
  run.messagesInView = isComplete || shown.length ? shown.length : null;
  return shown.length <= MESSAGES_MAX ? shown : [];
}

// A message that does not arrive ends half way to the next lane.
function endsOf(run, message) {
  const isDown = message.receiver > message.sender;
  const start = laneTop(run, message.sender) + (isDown ? BAND : 0);
  if (message.fate !== "arrived") return [x(message.from), start, x(message.from) + 4, start + (isDown ? 11 : -11)];
  return [x(message.from), start, x(message.to), laneTop(run, message.receiver) + (isDown ? 0 : BAND)];
}

function drawMessage(run, message) {
  const ends = endsOf(run, message), [, , left, top] = ends, name = facts.kinds[message.kind];
  pen.globalAlpha = 0.75;
  line(name, ends, 1);
  pen.globalAlpha = 1;
  if (message.fate === "lost") cross("bad", left, top, 2.5);
  else disc(message.fate === "arrived" ? name : "soft", left, top, 2, message.fate === "arrived" ? 1 : 0.4);
}

function drawViolation(run) {
  const numbered = run.marked.filter((call) => call.mark > 0), time = run.finding?.time;
  const isGap = run.gap && String(time) === String(run.gap), isOutage = time && time[0] < time[1] && !numbered.length;
  if (isOutage) drawBracket(run, "mark", time, isGap ? "no write acknowledged for" : "violated for");
  else if (run.gap && run.gap[1] - run.gap[0] >= pixels(12)) drawBracket(run, "soft", run.gap, "longest gap");
  if (time && time[0] === time[1] && !numbered.length) box("mark", x(time[1]) - 2, 0, 2, run.rows.height);
  for (const call of numbered) {
    // Of two calls in the wrong order, the first matters by its end and the second by its start.
    const isFirst = numbered.length > 1 && call.mark === 1;
    const [left, top] = [x(isFirst ? call.to : call.from), yOf(run, call.latency)];
    const [labelX, labelY] = [left + (isFirst ? -18 : 18), top > run.rows.latency + 40 ? top - 24 : top + 24];
    band("mark", call.from, call.to, top - 1, 2);
    line("mark", [left, top, labelX, labelY], 1.5);
    disc("mark", left, top, 4, 1);
    disc("mark", labelX, labelY, 9, 1);
    write("paper", String(call.mark), labelX, labelY + 1, "center");
  }
}
