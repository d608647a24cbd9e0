// Leases, users and roles.

import { button, byId, call, cell, clock, count, element, quiet } from "./common.js";
import { keyLink, name, toBase64 } from "./text.js";

const heading = (text) => element("h2", {}, text);
const readNow = (reload) => quiet(`Read at ${clock()} `, button("Reload", reload));
const lines = (contents) => contents.map((content) => element("div", {}, content));

function table(heads, rows) {
  const head = element("tr", {}, heads.map((text) => element("th", {}, text)));
  return element("table", {}, element("thead", {}, head), element("tbody", {}, rows));
}

function duration(seconds) {
  const parts = [[Math.floor(seconds / 3600), "h"], [Math.floor(seconds / 60) % 60, "m"], [seconds % 60, "s"]];
  return parts.filter(([number]) => number > 0).map((part) => part.join("")).join(" ") || "0s";
}

// One lease with all its keys, or without an id all leases.
export async function showLeases(id) {
  const place = byId("leases-view");
  place.replaceChildren();
  const { total, leases, next } = id ? { leases: [await call("lease", { id })] } : await call("leases");
  const list = table(["Lease", "Left", "Granted", "Keys"], leases.map(leaseRow));
  place.replaceChildren(heading(id ? "Lease" : count(total, "lease")), readNow(() => showLeases(id)), ...leases.length ? [list] : []);
  const offerMore = (from) => {
    const more = button("Show more", async () => {
      const { leases, next } = await call("leases", { from });
      more.remove();
      list.tBodies[0].append(...leases.map(leaseRow));
      if (next) offerMore(next);
    });
    place.append(more);
  };
  if (next) offerMore(next);
}

function leaseRow({ id, left, granted, keys, count: all }) {
  const link = (content) => element("a", { href: `#/leases?${id}` }, content);
  const rest = all > keys.length ? [link(`and ${count(all - keys.length, "more key")}`)] : [];
  const times = left < 0 ? ["expired", ""] : [left, granted].map(duration);
  return element("tr", {}, cell(link(name(toBase64(id)))), times.map((time) => cell(time, "number")),
    cell(lines([...keys.map((key) => keyLink(key)), ...rest])));
}

export async function showUsers() {
  const place = byId("users-view");
  place.replaceChildren();
  const { enabled, complete, users, roles } = await call("users");
  const row = (title, contents) => element("tr", {}, cell(name(toBase64(title))), cell(lines(contents)));
  const rights = (role) => role.name === "root" ? ["everything"] : role.permissions.map(permission);
  place.replaceChildren(
    heading(complete ? count(users.length, "user") : "This user"),
    readNow(showUsers),
    quiet(enabled === null ? "" : enabled ? "Authentication is enabled." : "Authentication is disabled: every client may do everything."),
    table(["User", "Roles"], users.map((user) => row(user.name, user.roles.map((role) => name(toBase64(role)))))),
    heading(complete ? count(roles.length, "role") : "Its roles"),
    table(["Role", "May"], roles.map((role) => row(role.name, rights(role)))),
  );
}

function permission({ access, kind, key, end }) {
  const keys = {
    key: ["the key ", name(key)],
    prefix: ["the prefix ", name(key)],
    from: ["all keys from ", name(key)],
    range: ["the keys from ", name(key), " to before ", name(end)],
    all: ["all keys"],
  };
  return [`${access} `, ...keys[kind]];
}
