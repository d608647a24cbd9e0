// Calls and elements. What comes from the cluster only becomes text nodes, never markup.

// The milliseconds between two rounds of a repeated call.
const PAUSE = 1000;
// How long a round's result counts as current: a pause, and the console's wait for a member that hangs.
const RECENT = 4500;

export const byId = (id) => document.getElementById(id);

// What the command line has said; it is filled before anything is shown.
export const session = {};

export async function call(name, args = {}) {
  const headers = { Authorization: `Bearer ${localStorage.getItem("secret") ?? ""}` };
  let response;
  try {
    response = await fetch(`/${name}`, { method: "POST", headers, body: JSON.stringify(args) });
  } catch {
    throw new Error("etcdctl console has ended; start it again");
  }
  const answer = await response.json();
  if (!response.ok) throw new Error(answer.error);
  return answer;
}

// Runs the work of an event, and shows why it failed.
export async function attempt(work) {
  byId("notice").textContent = "";
  try {
    await work();
  } catch (error) {
    byId("notice").textContent = error.message;
  }
}

// Repeats work while the page is visible; the next round begins after the one before. The section with this id shows
// the result, and is marked as outdated whenever that is not recent: after a failure, while the console hangs, and
// when the page was hidden or the computer asleep.
export function repeat(work, id) {
  const [section, notice] = [byId(id), byId(id).querySelector("[role=status]")];
  let [shownAt, failure] = [null, ""];
  const mark = () => {
    const isOutdated = shownAt !== null && (failure !== "" || Date.now() - shownAt > RECENT);
    section.classList.toggle("outdated", isOutdated);
    const text = isOutdated ? `Not current: this is how it was at ${clock(shownAt)}. ${failure}` : failure;
    if (notice.textContent !== text) notice.textContent = text;
  };
  const round = async () => {
    try {
      if (!document.hidden) {
        await work();
        [shownAt, failure] = [Date.now(), ""];
      }
    } catch (error) {
      failure = error.message;
    }
    mark();
    setTimeout(round, PAUSE);
  };
  setInterval(mark, PAUSE / 4);
  document.addEventListener("visibilitychange", mark);
  return round();
}

// Leaves equal content alone, so that a command in it can be selected and copied.
export function update(place, ...children) {
  const wanted = place.cloneNode();
  wanted.append(...children);
  if (!wanted.isEqualNode(place)) place.replaceChildren(...wanted.childNodes);
}

export const clock = (time = Date.now()) => new Date(time).toLocaleTimeString("en-GB");

export function element(tag, properties = {}, ...children) {
  const made = Object.assign(document.createElement(tag), properties);
  for (const child of children.flat()) made.append(child);
  return made;
}

// A second click does nothing while the work of the first goes on.
export function button(label, act, properties = {}) {
  const made = element("button", { type: "button", ...properties }, label);
  made.onclick = async () => {
    if (made.ariaBusy) return;
    made.ariaBusy = "true";
    await attempt(act);
    made.ariaBusy = null;
  };
  return made;
}

export const quiet = (...children) => element("p", { className: "quiet" }, ...children);
export const cell = (content, className = "") => element("td", { className }, content);

export function bar(part, whole) {
  const [fill, share] = [element("span"), Math.min(100, 100 * part / Math.max(whole, 1))];
  fill.style.width = `${share}%`;
  return element("span", { className: "bar", title: `${share.toFixed(1)} % of ${size(whole)}` }, fill);
}

export function size(bytes) {
  const units = ["B", "kB", "MB", "GB", "TB"];
  let unit = 0;
  while (bytes >= 1000 && unit < units.length - 1) [bytes, unit] = [bytes / 1000, unit + 1];
  return `${bytes.toFixed(unit === 0 || bytes >= 100 ? 0 : 1)} ${units[unit]}`;
}

export const count = (number, noun) => `${number.toLocaleString("en")} ${noun}${number === 1 ? "" : "s"}`;
