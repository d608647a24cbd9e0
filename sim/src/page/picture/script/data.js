"use strict";
// Unpacks the facts, and formats their numbers. All times are in milliseconds.

const hasDates = facts.epoch !== null;
const byStart = (one, other) => one.from - other.from;
const runs = facts.runs.map(unpackRun);
const lasted = Math.max(...runs.map((run) => run.lasted));

function unpackRun(run) {
  const calls = run.calls.map(([from, latency, hasFailed, member, request, response, mark]) =>
    ({ from, to: from + latency, latency, hasFailed, member, request, response, mark, count: 1 }));
  const groups = run.groups.map(([from, latency, hasFailed, count]) =>
    ({ from, to: from + run.slice, latency, hasFailed, count, mark: null, isGroup: true }));
  const isCounted = (call) => isWithin(run.callTimes, call.from);
  return {
    ...run,
    // A marked call is on the page even where a group counts it.
    calls: [...calls.filter(isCounted), ...groups].sort(byStart),
    marked: calls.filter((call) => call.mark !== null),
    faults: run.faults.map(([[from, to], text]) => ({ from, to, text, row: 0 })).sort(byStart),
    lanes: run.members.map((_, member) => unpackLane(run, member)),
    messages: run.messages.map(([from, to, sender, receiver, kind, fate, text]) =>
      ({ from, to, sender, receiver, kind, fate, text })),
    events: run.events.map(([at, kind, text]) => ({ at, kind, text })),
  };
}

function unpackLane(run, member) {
  const roles = run.roles.filter((role) => role[1] === member)
    .map(([from, , role, term, leader, reason]) => ({ from, to: run.lasted, member, role, term, leader, reason }));
  roles.forEach((role, n) => { role.to = roles[n + 1]?.from ?? role.to; });
  return roles;
}

function isWithin(times, at) {
  return times.some(([from, to]) => from <= at && at < to);
}

// The index of the first item that begins at or after a time.
function firstFrom(items, at) {
  let [low, high] = [0, items.length];
  while (low < high) {
    const middle = (low + high) >> 1;
    if (items[middle].from < at) low = middle + 1;
    else high = middle;
  }
  return low;
}

// The calls and the groups of calls that began in a time.
function callsIn(run, from, to) {
  const calls = run.calls.slice(firstFrom(run.calls, from - run.slice), firstFrom(run.calls, to));
  return calls.filter((call) => call.from >= from || call.isGroup && call.to > from);
}

// The latencies that the charts of all runs span, so that they can be compared.
const latencies = (() => {
  let [least, most] = [1, 100];
  for (const call of runs.flatMap((run) => run.calls)) {
    least = Math.min(least, Math.max(call.latency, 0.1));
    most = Math.max(most, call.latency);
  }
  return { least: least / 1.5, most: most * 1.8 };
})();

// The least round length of time that is no shorter than this.
function roundStep(least) {
  const power = 10 ** Math.floor(Math.log10(least));
  const minutes = least > 20e3 ? [0.5, 1, 2, 5, 10, 15, 30, 60, 180, 360, 720, 1440] : [];
  return [...minutes.map((n) => n * 60e3), ...[1, 2, 5, 10].map((n) => n * power)].find((n) => n >= least);
}

// A time as a date in UTC, with so many digits of a second.
function date(at, digits) {
  const micros = (facts.epoch ?? 0) + Math.round(at * 1000);
  const whole = new Date(Math.floor(micros / 1000)).toISOString().slice(0, 19);
  return digits ? `${whole}.${String(micros % 1e6).padStart(6, "0").slice(0, digits)}` : whole;
}

function clock(at, digits = 3) {
  if (hasDates) return date(at, digits).slice(11);
  if (lasted < 300e3) return `${(at / 1000).toFixed(digits)} s`;
  return date(at, digits).slice(lasted < 3600e3 ? 14 : 11).replace(/^0(?=\d)/, "");
}

function duration(time) {
  const rounded = (number) => Number(number.toPrecision(3));
  return time < 999.5 ? `${rounded(time)} ms` : `${rounded(time / 1000)} s`;
}

const count = (number) => number.toLocaleString("en");
