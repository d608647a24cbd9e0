// How much of the space is history. To find out, the console reads every version.

import { button, byId, call, clock, count, size } from "./common.js";

// Every value is read unasked in a store up to this size.
const SMALL_STORE = 32e6;
// A measurement ends when the space in use has changed by this share.
const CHANGE = 0.1;
// The fewest milliseconds between two measurements that nobody has asked for.
const PAUSE = 10000;

// The most space that a member has in use; Infinity if none tells it.
let inUse = Infinity;
// The last attempt: the space in use and the time at its start, and then its `shares` or its `failure`.
let last = null;

export const isSmallStore = () => inUse <= SMALL_STORE;

const isRunning = () => last !== null && !last.shares && !last.failure;
const stillHolds = () => last !== null && Math.abs(inUse - last.inUse) <= CHANGE * last.inUse;

// The size of the current keys and values, if it is known.
export const livingBytes = () => stillHolds() ? last.shares?.living : undefined;

export function followSpace(bytes) {
  inUse = bytes;
  const isDue = last === null || !stillHolds() && !isRunning() && Date.now() - last.at > PAUSE;
  if (isSmallStore() && isDue) measure();
  else show();
}

async function measure() {
  last = { inUse, at: Date.now() };
  show();
  try {
    last.shares = await call("space");
  } catch (error) {
    last.failure = error.message;
  }
  show();
}

function show() {
  const text = inUse === Infinity ? ""
    : isRunning() ? "Measuring the history…"
    : !stillHolds() ? "How much of the space is history? Measuring reads every key and old version."
    : last.failure ? `The history could not be measured at ${clock(last.at)}: ${last.failure}.`
    : `At ${clock(last.at)}, ${described(last.shares)}`;
  if (byId("space").firstChild?.textContent === text) return;
  byId("space").replaceChildren(text, ...text === "" || isRunning() ? [] : [button("Measure", measure)]);
}

function described({ revision, compacted, living, history, historyPercent }) {
  const current = `Current keys and values took ${size(living)}.`;
  if (!history) {
    const share = historyPercent === null ? "" : `up to ${historyPercent} % of the data, `;
    return `history was ${share}${count(revision - compacted, "revision")}. Counting it would delay etcd's writes. ${current}`;
  }
  const old = `${count(history.versions, "old version")} with ${size(history.bytes)}`;
  return `history was ${historyPercent} % of the data: ${old}, which a compaction frees. ${current}`;
}
