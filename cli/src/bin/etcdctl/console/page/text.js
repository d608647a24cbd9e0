// Keys and values as text. They travel as base64, since they are bytes.

import { element } from "./common.js";

// Characters that cannot be seen, or that look like a space.
const INVISIBLE = /[\p{C}\p{Z}\p{Default_Ignorable_Code_Point}]/u;
// The same in a value, where spaces and lines are part of the text.
const INVISIBLE_IN_VALUE = /((?![\n\t\p{Zs}])[\p{C}\p{Z}])/u;
// The most pairs of lines that are compared for a difference.
const COMPARISONS_MAX = 4e6;
// The lines that are shown around a changed one.
const CONTEXT = 2;
// JSON with more levels stays as it is: its indentation would grow with their square.
const LEVELS_MAX = 100;

const bytesOf = (base64) => Uint8Array.from(atob(base64), (char) => char.charCodeAt(0));
const hex = (number, digits) => number.toString(16).padStart(digits, "0");
const escapeOf = (char) => `\\u{${hex(char.codePointAt(0), 4)}}`;
const mark = (text) => element("mark", {}, text);

export function toBase64(text) {
  let binary = "";
  for (const byte of new TextEncoder().encode(text)) binary += String.fromCharCode(byte);
  return btoa(binary);
}

function utf8(base64) {
  try {
    return new TextDecoder("utf-8", { fatal: true, ignoreBOM: true }).decode(bytesOf(base64));
  } catch {
    return null;
  }
}

// The text of a value; null if an editor could not give back the same bytes.
export function editableText(base64) {
  const text = utf8(base64);
  return text === null || /[\0-\x08\x0b-\x1f\x7f]/.test(text) ? null : text;
}

// A value as text, with bytes that are none as \xHH.
export function readableText(base64) {
  const char = (byte) => byte === 0x5c ? "\\\\"
    : byte >= 0x20 && byte < 0x7f ? String.fromCharCode(byte) : `\\x${hex(byte, 2)}`;
  return utf8(base64) ?? Array.from(bytesOf(base64), char).join("");
}

// The nodes of a text in which nothing is invisible.
export const visible = (text) =>
  text.split(INVISIBLE_IN_VALUE).map((part, at) => at % 2 ? mark(escapeOf(part)) : part);

// A key, behind the part that its parent shows. No two keys look alike: what cannot be seen is a marked escape,
// a backslash is doubled, and letters beyond ASCII are underlined and tell their number.
export function name(base64, parent = "") {
  const rest = btoa(atob(base64).slice(atob(parent).length));
  const text = utf8(rest);
  const chars = [...text ?? atob(rest)];
  const isComposed = text === text?.normalize();
  const shown = (char, at) => {
    const isInnerSpace = char === " " && at > 0 && at < chars.length - 1;
    if (char === "\\") return "\\\\";
    if (isInnerSpace || char > " " && char <= "~") return char;
    if (text === null || char < "\x80") return mark(`\\x${hex(char.charCodeAt(0), 2)}`);
    if (!isComposed || INVISIBLE.test(char)) return mark(escapeOf(char));
    return element("span", { className: "foreign", title: escapeOf(char) }, char);
  };
  const made = element("span", { className: "name" }, chars.map(shown));
  made.normalize();
  return made;
}

export const isBelow = (key, prefix) => atob(key).startsWith(atob(prefix));

// The address of a key has its bytes percent-encoded.
export const keyAddress = (base64) =>
  `#/keys?${atob(base64).replace(/[^\w/.:-]/g, (char) => `%${hex(char.charCodeAt(0), 2)}`)}`;

export const keyOfAddress = (query) =>
  btoa(query.replace(/%([0-9a-f]{2})/gi, (_, digits) => String.fromCharCode(parseInt(digits, 16))));

export const keyLink = (key, parent = "") =>
  element("a", { href: keyAddress(key) }, key === parent ? "(this prefix as a key)" : name(key, parent));

export function isJson(text) {
  try {
    return /^\s*[[{]/.test(text) && JSON.parse(text) !== undefined;
  } catch {
    return false;
  }
}

// JSON with indentation, and other text as it is. Only spaces change: parsing would round large numbers and reorder keys.
export function formatted(text) {
  if (!isJson(text)) return text;
  let [out, level] = ["", 0];
  const newLine = () => `\n${"  ".repeat(level)}`;
  for (const [token] of text.matchAll(/"[^"\\]*(?:\\.[^"\\]*)*"|\{\s*\}|\[\s*\]|[{}[\],:]|[^\s{}[\],:"]+/g)) {
    if (token === "{" || token === "[") {
      if (++level > LEVELS_MAX) return text;
      out += token + newLine();
    } else if (token === "}" || token === "]") {
      level -= 1;
      out += newLine() + token;
    } else {
      out += token === "," ? `,${newLine()}` : token === ":" ? ": " : token;
    }
  }
  return out;
}

// The nodes that show which lines differ, with some around them.
export function difference(before, after) {
  if (before === after) return ["The value stays as it is."];
  const lines = edits(...[before, after].map((text) => text === "" ? [] : text.split("\n")));
  const isShown = (at) => lines.slice(Math.max(0, at - CONTEXT), at + CONTEXT + 1).some(([sign]) => sign !== " ");
  return lines.flatMap(([sign, line], at) => {
    if (!isShown(at)) return at === 0 || isShown(at - 1) ? ["…\n"] : [];
    return element({ "-": "del", "+": "ins", " ": "span" }[sign], {}, visible(`${sign} ${line}\n`));
  });
}

// All lines of two texts with their signs, by their longest common subsequence.
function edits(old, now) {
  let [start, end] = [0, 0];
  const shorter = Math.min(old.length, now.length);
  while (start < shorter && old[start] === now[start]) start += 1;
  while (end < shorter - start && old.at(-1 - end) === now.at(-1 - end)) end += 1;
  const [a, b] = [old, now].map((lines) => lines.slice(start, lines.length - end));
  const signed = (sign, lines) => lines.map((line) => [sign, line]);
  const middle = [];
  let [i, j] = [0, 0];
  if (a.length * b.length <= COMPARISONS_MAX) {
    const common = Array.from({ length: a.length + 1 }, () => new Uint16Array(b.length + 1));
    for (let x = a.length - 1; x >= 0; x--) {
      for (let y = b.length - 1; y >= 0; y--) {
        common[x][y] = a[x] === b[y] ? common[x + 1][y + 1] + 1 : Math.max(common[x + 1][y], common[x][y + 1]);
      }
    }
    while (i < a.length && j < b.length) {
      const sign = a[i] === b[j] ? " " : common[i + 1][j] >= common[i][j + 1] ? "-" : "+";
      middle.push([sign, sign === "+" ? b[j] : a[i]]);
      if (sign !== "+") i += 1;
      if (sign !== "-") j += 1;
    }
  }
  const [front, back] = [old.slice(0, start), old.slice(old.length - end)];
  return signed(" ", front).concat(middle, signed("-", a.slice(i)), signed("+", b.slice(j)), signed(" ", back));
}
