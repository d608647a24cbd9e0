// One key: its value, its history, and changes of it.

import { button, byId, call, clock, count, element, quiet, session, size } from "./common.js";
import { difference, editableText, formatted, isJson, name, readableText, toBase64, visible } from "./text.js";
import { choose, search } from "./tree.js";

// By key, what was typed and is not written yet, and the version that it is to replace.
const drafts = new Map();
// Counts what was opened. An answer to an earlier one is dropped.
let turn = 0;

addEventListener("beforeunload", (event) => drafts.size > 0 && event.preventDefault());

export function showNoKey() {
  turn += 1;
  choose(null);
  byId("key").replaceChildren(quiet(session.readOnly ? "Choose a key." : "Choose a key, or open one that does not exist to create it."));
}

// A secret is sent only with `reveal`.
export async function showKey(key, reveal = false) {
  const mine = ++turn;
  choose(key);
  const { revision, current } = await call("key", { key, reveal }).catch((error) => {
    if (mine === turn) byId("key").replaceChildren();
    throw error;
  });
  if (mine !== turn) return;
  const view = { key, current, reveal, body: element("div") };
  const changes = element("div", { id: "changes" });
  byId("key").replaceChildren(element("h2", {}, name(key)), facts(current), view.body, changes);
  if (drafts.has(key) && !isWithheld(current)) showEditor(view, drafts.get(key));
  else showValue(view);
  // It may take long, and the value is of use without it.
  call("history", { key, revision, reveal }).then(
    (history) => changes.append(element("h3", {}, `Changes after revision ${history.since}`), ...changeLines(history.changes)),
    (error) => changes.append(quiet(`The history cannot be read: ${error.message}`)),
  );
}

function facts(current) {
  if (!current) return quiet(`This key does not exist · read at ${clock()}`);
  const { revision, version, created, lease } = current;
  const line = quiet([`value of ${size(current.size)}`, `revision ${revision}`, count(version, "version"), `created at ${created}`].join(" · "));
  if (lease) line.append(" · lease ", element("a", { href: `#/leases?${lease}` }, lease));
  line.append(` · read at ${clock()}`);
  return line;
}

const isWithheld = (version) => Boolean(version) && version.value === undefined;

// What is shown of a version: a Kubernetes object as YAML, JSON with indentation.
const display = (version) => !version ? "" : version.object ?? formatted(readableText(version.value));

// The text that an editor begins with; null if there is none.
const textOf = (version) => !version ? "" : isWithheld(version) ? null : editableText(version.value);

function showValue(view, isRaw = false) {
  const { key, current, reveal } = view;
  const [actions, parts] = [element("div", { className: "controls" }), []];
  if (isWithheld(current)) {
    parts.push(element("pre", { className: "quiet" }, "This looks like a secret, and is hidden."));
    actions.append(button("Reveal", () => showKey(key, true)));
  } else if (current) {
    const [raw, nice] = [readableText(current.value), display(current)];
    parts.push(element("pre", { id: "value" }, visible(isRaw ? raw : nice)));
    if (raw !== nice) actions.append(button(isRaw ? "Show formatted" : "Show as stored", () => showValue(view, !isRaw)));
  }
  if (reveal) actions.append(button("Hide", () => showKey(key)));
  actions.append(button("Reload", () => showKey(key, reveal)));
  if (!session.readOnly) {
    const text = textOf(current);
    if (text !== null) actions.append(button(current ? "Edit" : "Create", () => showEditor(view, { text, base: current })));
    if (current) actions.append(button("Delete…", () => remove(view)));
  }
  view.body.replaceChildren(actions, ...parts);
}

function showEditor(view, draft) {
  const editor = element("textarea", { value: draft.text, spellcheck: false, ariaLabel: "Value" });
  const keep = () => drafts.set(view.key, Object.assign(draft, { text: editor.value }));
  editor.oninput = keep;
  const actions = element("div", { className: "controls" },
    button("Save…", () => keep() && save(view, draft)),
    button("Format JSON", () => {
      if (!isJson(editor.value)) throw new Error("This is not a valid JSON object or list.");
      editor.value = formatted(editor.value);
      keep();
    }),
    button("Discard", () => {
      drafts.delete(view.key);
      return showKey(view.key, view.reveal);
    }));
  view.body.replaceChildren(actions, editor);
  editor.focus();
}

// What was typed stays in the editor unless it was written.
async function save({ key, reveal }, draft) {
  const { text, base } = draft;
  const before = isWithheld(base) ? "(a secret)" : base ? readableText(base.value) : "";
  const warning = isJson(before) && !isJson(text) ? "The value was JSON, and this is none." : "";
  // A change in one long line of JSON would not be seen.
  const [old, now] = formatted(before) === formatted(text) ? [before, text] : [before, text].map(formatted);
  if (!await confirmed(base ? "Change" : "Create", key, difference(old, now), warning)) return;
  const done = await call("put", { key, reveal, value: toBase64(text), revision: base?.revision ?? 0 });
  if (done.revision === undefined) {
    draft.base = done.newer;
    await showKey(key, reveal);
    throw new Error("Nothing was written: the key has changed meanwhile. Your text is kept, and Save compares it with the new value.");
  }
  drafts.delete(key);
  await Promise.all([showKey(key, reveal), search()]);
}

async function remove({ key, current, reveal }) {
  const before = isWithheld(current) ? [`A secret of ${size(current.size)}`] : difference(display(current), "");
  if (!await confirmed("Delete", key, current.size ? before : ["An empty value"], "")) return;
  const done = await call("delete", { key, revision: current.revision });
  await Promise.all([showKey(key, reveal), search()]);
  if (done.revision === undefined) throw new Error("Nothing was deleted: the key has changed meanwhile.");
}

function confirmed(verb, key, lines, warning) {
  const dialog = byId("confirm");
  byId("confirm-title").replaceChildren(`${verb} `, name(key), ` on ${session.endpoints.join(", ")}`);
  byId("confirm-warning").textContent = warning;
  byId("difference").replaceChildren(element("span", {}, lines));
  byId("yes").textContent = verb;
  dialog.returnValue = "";
  dialog.showModal();
  return new Promise((resolve) => {
    dialog.onclose = () => resolve(dialog.returnValue === "yes");
  });
}

function changeLines(changes) {
  if (changes.length === 0) return [quiet("None")];
  return changes.map(({ revision, before, after }) => {
    const what = !after ? "deleted" : `${before ? "changed" : "created"}, ${size(after.size)}`;
    const body = () => {
      const withheld = [before, after].find(isWithheld);
      if (withheld) return withheld.secret ? "This looks like a secret, and is hidden." : "The value is too large to be shown here.";
      return difference(display(before), display(after));
    };
    const details = element("details", {}, element("summary", {}, `revision ${revision}: ${what}`));
    details.addEventListener("toggle", () => details.append(element("pre", {}, body())), { once: true });
    return details;
  });
}
