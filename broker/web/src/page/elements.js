// The elements that all views use. Names and records are always set as text, never as HTML.

const SVG = "http://www.w3.org/2000/svg";

/** @param {unknown} value */
const isSet = (value) => value !== null && value !== undefined && value !== false;

/**
 * Creates an element. `null`, `undefined` and `false` are left out of attributes and children. A function is a handler.
 * @param {string} tag
 * @param {Record<string, unknown> | null} attributes
 * @param {unknown[]} children
 */
export function h(tag, attributes, ...children) {
  const element = ["svg", "polyline", "polygon"].includes(tag) ? document.createElementNS(SVG, tag) : document.createElement(tag);
  for (const [name, value] of Object.entries(attributes ?? {})) {
    if (typeof value === "function") Reflect.set(element, name, value);
    else if (isSet(value)) element.setAttribute(name, value === true ? "" : `${value}`);
  }
  for (const child of children.flat(Infinity).filter(isSet)) element.append(child instanceof Node ? child : `${child}`);
  return element;
}

/** @type {(fields: Record<string, string | number>) => string} */
export const addressOf = (fields) => `#${new URLSearchParams(Object.entries(fields).map(([name, value]) => [name, `${value}`]))}`;

/**
 * The current address with other values. An empty value removes a field, unless it is the first one, which names the view.
 * @param {Record<string, string | number | string[]>} changes
 */
export function addressWith(changes) {
  const address = new URLSearchParams(location.hash.slice(1));
  const [view] = address.keys();
  for (const [name, value] of Object.entries(changes)) {
    const [first = "", ...rest] = [value].flat();
    if (first === "" && name !== view) address.delete(name);
    else address.set(name, `${first}`);
    for (const other of rest) address.append(name, `${other}`);
  }
  return `#${address}`;
}

/** @type {(kind: string, name: string) => Element} */
export const link = (kind, name) => h("a", { href: `#${kind}=${encodeURIComponent(name)}` }, name);

/** @type {(text: string, fields: Record<string, string | number>) => Element} */
export const viewLink = (text, fields) => h("a", { href: addressOf(fields) }, text);

/** @type {(path: unknown, name: string, ...controls: unknown[]) => Element} */
export const heading = (path, name, ...controls) =>
  h("div", { class: "heading", "data-key": "heading" }, h("div", null, path && h("span", { class: "path" }, path, " / "), h("h1", null, name)), controls);

/** @type {(text: string, onclick: (event: Event) => unknown, attributes?: Record<string, unknown>) => Element} */
export const button = (text, onclick, attributes) => h("button", { type: "button", onclick, ...attributes }, text);

/** @type {(...children: unknown[]) => Element} */
export const empty = (...children) => h("div", { class: "empty" }, children);

/** @type {(level: string, text: string) => Element} */
export const pill = (level, text) => h("span", { class: `pill ${level}` }, text);

/**
 * A figure in a list with the class `numbers`.
 * @type {(name: string, value: unknown, ...details: unknown[]) => Element}
 */
export const tile = (name, value, ...details) =>
  h("div", null, h("dt", null, name), h("dd", null, value), details.filter(isSet).map((detail) => h("dd", { class: "muted" }, detail)));

/** @type {(text: string, note: unknown, control?: unknown) => Element} */
export const title = (text, note, control) => h("div", { class: "title" }, h("h2", null, text), h("span", { class: "muted" }, note), control);

/** @type {(level: string, text: string, detail?: unknown) => Element} */
export const answer = (level, text, detail) =>
  h("li", null, h("span", { class: `dot ${level}` }), h("div", null, h("strong", null, text), " ", h("span", { class: "muted" }, detail)));
