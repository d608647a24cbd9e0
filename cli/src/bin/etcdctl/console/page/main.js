// The start of the page, and the view that its address names: `#/VIEW`, or `#/VIEW?WHAT`.

import { showActivity, showAutopilot, showMembers } from "./cluster.js";
import { attempt, byId, call, element, repeat, session } from "./common.js";
import { showKey, showNoKey } from "./key.js";
import { showLeases, showUsers } from "./lists.js";
import { isSmallStore } from "./space.js";
import { keyAddress, keyOfAddress, toBase64, visible } from "./text.js";
import { listPrefix, search } from "./tree.js";

const VIEWS = {
  keys: (key) => key ? showKey(keyOfAddress(key)) : showNoKey(),
  activity: () => {},
  leases: showLeases,
  users: showUsers,
};

// The secret stands behind the "#" of the first address, which browsers do not send. It is kept for all tabs, so
// that a link to a key opens in another one.
function takeSecret() {
  if (!/^#[\w-]+$/.test(location.hash)) return false;
  localStorage.setItem("secret", location.hash.slice(1));
  history.replaceState(null, "", location.pathname);
  return true;
}

function showView() {
  const [, named, what] = location.hash.match(/^#\/(\w+)\??(.*)/) ?? [];
  const view = Object.hasOwn(VIEWS, named) ? named : "keys";
  for (const one of Object.keys(VIEWS)) byId(`${one}-view`).hidden = one !== view;
  for (const link of document.querySelectorAll("nav a")) link.ariaCurrent = link.hash === `#/${view}` ? "page" : null;
  return VIEWS[view](what);
}

function showSession() {
  const endpoints = session.endpoints.join(", ");
  const badge = (text) => element("span", { className: "badge" }, visible(text));
  document.title = `${endpoints} · etcd console`;
  byId("session").append(endpoints, badge(session.user), session.readOnly ? badge("read-only") : "");
}

function connectControls() {
  const submit = (work) => (event) => {
    event.preventDefault();
    attempt(work);
  };
  byId("open").onsubmit = submit(() => {
    byId("text").value = "";
    return listPrefix();
  });
  byId("search").onsubmit = submit(search);
  byId("open-key").onclick = () => location.hash = keyAddress(toBase64(byId("name").value));
  byId("sizes").onchange = byId("largest").onchange = () => attempt(listPrefix);
}

async function start() {
  takeSecret();
  addEventListener("hashchange", () => takeSecret() ? location.reload() : attempt(showView));
  Object.assign(session, await call("session"));
  showSession();
  connectControls();
  const tree = repeat(showMembers, "members-view").then(() => {
    byId("sizes").checked = isSmallStore();
    return listPrefix();
  });
  repeat(showAutopilot, "autopilot");
  repeat(showActivity, "activity-view");
  await Promise.all([showView(), tree]);
}

attempt(start);
