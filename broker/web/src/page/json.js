// JSON as people read it. The functions work on its text, so numbers keep their digits, and keys their order.

import { h } from "./elements.js";

/** A string, which may be cut off, a punctuation mark, or another value. */
const TOKEN = /"[^"\\]*(?:\\.[^"\\]*)*"?|[[\]{},:]|[^\s[\]{},:]+/g;
/** Longer text gets no colours. */
const COLOURED_MAX = 50_000;
/** JSON with more characters is indented. */
const LINE_MAX = 80;
/** Deeper levels are not indented further. */
const DEPTH_MAX = 30;

/** @param {string} text */
function isJson(text) {
  try {
    JSON.parse(text);
    return true;
  } catch {
    return false;
  }
}

/**
 * Replaces escapes such as `\u00fc`, which Python writes by default. Invisible characters stay escaped.
 * @param {string} text
 */
export function unescaped(text) {
  if (!isJson(text)) return text;
  return text.replace(/\\ud[89ab]..\\ud[c-f]..|\\u....|\\./gi, (escape) => {
    const character = JSON.parse(`"${escape}"`);
    return character > "\x7f" && !/[\p{C}\p{Z}]/u.test(character) ? character : escape;
  });
}

/**
 * Indents JSON, and returns other text unchanged. An inner object or list stays in one line if it fits.
 * @param {string} text
 */
export function indented(text) {
  if (!isJson(text)) return text;
  const levels = [{ bracket: "", items: [""] }];
  for (let [token] of unescaped(text).matchAll(TOKEN)) {
    const { bracket, items } = levels[levels.length - 1];
    if (token === "{" || token === "[") levels.push({ bracket: token, items: [""] });
    else if (token === ",") items.push("");
    else {
      if (token === "}" || token === "]") {
        levels.pop();
        const line = items.join(", ");
        // Each field of a schema gets its own line, so that an added field changes only that.
        const hasOnlyObjects = items.every((item) => item.endsWith("}"));
        const fits = levels.length > 1 && line.length <= LINE_MAX && !line.includes("\n") && !hasOnlyObjects;
        const isInline = fits || line === "" || levels.length > DEPTH_MAX;
        token = isInline ? `${bracket}${line}${token}` : `${bracket}\n  ${items.join(",\n").replaceAll("\n", "\n  ")}\n${token}`;
      }
      const outer = levels[levels.length - 1].items;
      outer[outer.length - 1] += token === ":" ? ": " : token;
    }
  }
  return levels[0].items[0];
}

/**
 * Whether text is an object or a list, which may be cut off.
 * @param {string} text
 */
export const startsAsJson = (text) => /^\s*(\{\s*["}]|\[\s*["[\]{]|\[[-\d\s.]+[,\]])/.test(text);

/**
 * The same text, with a class for the names and each kind of value.
 * @param {string} text
 */
export function coloured(text) {
  if (text.length > COLOURED_MAX) return text;
  const parts = [];
  let end = 0;
  for (const { 0: token, index } of text.matchAll(TOKEN)) {
    const after = index + token.length;
    const isName = /^\s*:/.test(text.slice(after, after + 4));
    const kind = token[0] === '"' ? (isName ? "name" : "string") : /^(-?\d[\d.e+-]*|true|false|null)$/i.test(token) && "literal";
    if (!kind) continue;
    parts.push(text.slice(end, index), h("span", { class: `json-${kind}` }, token));
    end = after;
  }
  return [...parts, text.slice(end)];
}

/**
 * The values in JSON by their paths, such as `customer.id`. As in a filter, the elements of a list share its path.
 * @param {string} text It may be cut off.
 */
export function fieldsOf(text) {
  /** @type {Map<string, string>} */
  const fields = new Map();
  /** @type {(string | null)[]} */
  const names = [];
  const tokens = startsAsJson(text) ? (text.match(TOKEN) ?? []) : [];
  tokens.forEach((token, at) => {
    const value = at === tokens.length - 1 ? `${token}…` : token[0] === '"' && isJson(token) ? JSON.parse(token) : token;
    if (token === "{" || token === "[") names.push(null);
    else if (token === "}" || token === "]") names.pop();
    else if (tokens[at + 1] === ":") names[names.length - 1] = value;
    else if (token !== "," && token !== ":" && names.length <= DEPTH_MAX && (tokens[at - 1] === ":" || names.at(-1) === null)) {
      const path = names.filter((name) => name !== null).join(".");
      if (path) fields.set(path, fields.has(path) ? `${fields.get(path)}, ${value}` : value);
    }
  });
  return fields;
}
