// The elements that all views use. Names and records are always set as text, never as HTML.

const SVG = "http://www.w3.org/2000/svg";

/**
 * Asks the broker for JSON. If the broker refuses, the error has a `status`.
 * @typedef {(path: string, query: Record<string, string | number>) => Promise<any>} Get
 */

/** @param {unknown} value */
const isSet = (value) => value !== null && value !== undefined && value !== false;

/**
 * Creates an element. `null`, `undefined` and `false` are left out of attributes and children.
 * @param {string} tag
 * @param {Record<string, unknown> | null} attributes
 * @param {unknown[]} children
 */
export function h(tag, attributes, ...children) {
  const element = ["svg", "polyline", "polygon"].includes(tag) ? document.createElementNS(SVG, tag) : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (isSet(value)) element.setAttribute(name, value === true ? "" : `${value}`);
  }
  for (const child of children.flat(Infinity).filter(isSet)) element.append(child instanceof Node ? child : `${child}`);
  return element;
}

/**
 * @param {string} caption
 * @param {string[][]} columns Each is a heading and a class.
 * @param {[string, unknown[]][]} rows Each is a key and cells. The first cell is the heading of the row.
 * @param {string} [style]
 */
export function table(caption, columns, rows, style) {
  /** @type {(child: unknown, at: number) => Element} */
  const cell = (child, at) => h(at === 0 ? "th" : "td", { scope: at === 0 && "row", class: columns[at][1] }, child);
  return h(
    "table",
    { "aria-label": caption, class: style },
    h("thead", null, h("tr", null, columns.map(([name, style]) => h("th", { scope: "col", class: style }, name)))),
    h("tbody", null, rows.map(([key, cells]) => h("tr", { "data-key": key }, cells.map(cell)))),
  );
}

/** @type {(fields: Record<string, string | number>) => string} */
export const addressOf = (fields) => `#${new URLSearchParams(Object.entries(fields).map(([name, value]) => [name, `${value}`]))}`;

/** @type {(kind: string, name: string) => Element} */
export const link = (kind, name) => h("a", { href: `#${kind}=${encodeURIComponent(name)}` }, name);

/** @type {(text: string, fields: Record<string, string | number>) => Element} */
export const viewLink = (text, fields) => h("a", { href: addressOf(fields) }, text);

/** @type {(kind: unknown, name: string) => Element[]} */
export const heading = (kind, name) => [h("p", { class: "path" }, h("a", { href: "#" }, "Overview"), " / ", kind), h("h1", null, name)];

/** @type {(text: string, note: unknown, control?: unknown) => Element} */
export const title = (text, note, control) => h("div", { class: "title" }, h("h2", null, text), h("span", { class: "muted" }, note), control);

/** @type {(level: string, text: string, detail?: unknown) => Element} */
export const answer = (level, text, detail) =>
  h("li", null, h("span", { class: `dot ${level}` }), h("div", null, h("strong", null, text), " ", h("span", { class: "muted" }, detail)));
