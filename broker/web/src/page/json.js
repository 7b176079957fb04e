// JSON as people read it. The functions work on its text, so numbers keep their digits, and keys their order.

/** JSON with more characters is indented. */
export const LINE_MAX = 80;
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
  for (let [token] of unescaped(text).matchAll(/"[^"\\]*(?:\\.[^"\\]*)*"|[[\]{},:]|[^\s[\]{},:]+/g)) {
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
