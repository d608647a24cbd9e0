// The key space as a tree, and the search in it.

import { bar, button, byId, call, clock, count, element, size } from "./common.js";
import { isBelow, keyAddress, keyLink, name, toBase64 } from "./text.js";

// The prefixes that are open; they stay so when the tree is read again.
const opened = new Set();
// The key that is shown beside the tree.
let chosen = null;
// The bytes of a full bar. It is the same for all rows, so that they can be compared.
let fullBar = 0;
// Counts lists and searches. One that is no longer the newest ends.
let turn = 0;

export async function listPrefix() {
  const [mine, place] = [++turn, element("ul")];
  let readAt = "";
  byId("found").textContent = "Reading…";
  try {
    await list(toBase64(byId("name").value), place, { isRoot: true });
    readAt = `Read at ${clock()}`;
  } catch (error) {
    if (error.message.endsWith("permission denied")) error.message += ": list a prefix that this user may read";
    throw error;
  } finally {
    if (mine === turn) show(place.children, readAt);
  }
}

function show(items, note = "") {
  byId("found").textContent = note;
  byId("tree").replaceChildren(...items);
  markChosen();
}

// Marks a key. The prefixes above it open when the tree is read the next time.
export function choose(key) {
  chosen = key;
  markChosen();
}

function markChosen() {
  for (const link of byId("tree").querySelectorAll("a")) {
    link.ariaCurrent = chosen !== null && link.hash === keyAddress(chosen) ? "true" : null;
  }
  byId("tree").querySelector("[aria-current]")?.scrollIntoView({ block: "nearest" });
}

async function list(prefix, place, { isRoot = false, from = "" }) {
  const { names, next, bytes } = byId("largest").checked
    ? await call("weights", { prefix })
    : await call("level", { prefix, from, sizes: byId("sizes").checked });
  if (isRoot) fullBar = bytes ?? names.reduce((sum, one) => sum + one.bytes, 0);
  const isAlone = isRoot && names.length === 1;
  for (const one of names) {
    const { item, open } = treeItem(one, isRoot ? "" : prefix);
    place.append(item);
    if (open && (isAlone || opened.has(one.prefix) || chosen !== null && isBelow(chosen, one.prefix))) await open();
  }
  if (next) place.append(moreItem((more) => list(prefix, more, { from: next })));
  if (!place.hasChildNodes()) place.append(element("li", { className: "quiet" }, "No keys"));
}

// A button that gives way to further items.
function moreItem(load) {
  const item = element("li", {}, button("Show more", async () => {
    const more = element("ul");
    await load(more);
    item.replaceWith(...more.children);
  }));
  return item;
}

// Also returns the function that opens a prefix.
function treeItem({ prefix, key, keys, bytes = null }, parent) {
  const item = element("li");
  const figure = (text) => element("span", { className: "number quiet" }, text);
  const row = (label, number) => element("div", { className: bytes === null ? "row" : "row sized" },
    label, figure(number), bytes === null ? [] : [figure(size(bytes)), bar(bytes, fullBar)]);
  if (key !== undefined) {
    item.append(row(keyLink(key, parent), ""));
    return { item };
  }
  const open = () => {
    opened.add(prefix);
    opener.ariaExpanded = "true";
    return list(prefix, item.appendChild(element("ul")), {});
  };
  const close = () => {
    opened.delete(prefix);
    opener.ariaExpanded = "false";
    item.lastChild.remove();
  };
  const opener = button(name(prefix, parent), () => opener.ariaExpanded === "true" ? close() : open(), { ariaExpanded: "false" });
  item.append(row(opener, count(keys, "key")));
  return { item, open };
}

export async function search() {
  const query = { prefix: toBase64(byId("name").value), text: byId("text").value, values: byId("in-values").checked };
  if (query.text === "") return listPrefix();
  const mine = ++turn;
  let [found, searched] = [0, 0];
  // Goes on until something is found, or nothing is left.
  const step = async (place, from) => {
    for (let isEmpty = true; isEmpty && from !== undefined;) {
      const answer = await call("search", { ...query, from });
      if (mine !== turn) return;
      [from, isEmpty] = [answer.next, answer.keys.length === 0];
      [found, searched] = [found + answer.keys.length, searched + answer.searched];
      byId("found").textContent = `${found} found in ${from === undefined ? "" : "the first "}${count(searched, "key")} at ${clock()}`;
      place.append(...answer.keys.map((key) => treeItem({ key }, "").item));
    }
    if (from !== undefined) place.append(moreItem((more) => step(more, from)));
  };
  show([]);
  await step(byId("tree"), "");
}
