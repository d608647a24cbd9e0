// Calls and elements. What comes from the cluster only becomes text nodes, never markup.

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

// Repeats work while the page is visible; the next round begins after the one before.
export async function repeat(work, notice, pause) {
  try {
    if (!document.hidden) await work();
    byId(notice).textContent = "";
  } catch (error) {
    byId(notice).textContent = error.message;
  }
  setTimeout(() => repeat(work, notice, pause), pause);
}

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
