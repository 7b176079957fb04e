// Tables that sort and page. Their order and page are in the address, so that a link shows the same rows.

import { addressWith, button, h } from "./elements.js";
import { count } from "./format.js";

export const PAGE_ROWS = 50;
const collator = new Intl.Collator("en", { numeric: true });

/**
 * A column of numbers sorts the largest first, and any other the smallest.
 * @template Row
 * @typedef {object} Column
 * @property {string} name
 * @property {string} [style] Classes: `number`, `word` (one line), `value` (cut off), `text` (a sentence), `wide` (not on a phone).
 * @property {(row: Row) => unknown} [cell] By default, the value.
 * @property {(row: Row) => string | number | null} [value] What the browser sorts by.
 * @property {string} [sort] The name of the order in which the broker sorts by this column.
 */

/** @typedef {{prefix: string, sort: string, reverse: boolean, skip: number}} TableState */

/** @type {<Row>(name: string, value: (row: Row) => number | null, style?: string) => Column<Row>} */
export const numberColumn = (name, value, style = "") => ({ name, style: `number ${style}`, value, cell: (row) => count(value(row)) });

/** @type {<Row>(address: URLSearchParams, columns: Column<Row>[], fallback?: string, prefix?: string) => TableState} */
export function tableState(address, columns, fallback = "name", prefix = "") {
  const skip = address.get(`${prefix}skip`) ?? "";
  const sort = columns.find((column) => column.sort === address.get(`${prefix}sort`))?.sort ?? fallback;
  return { prefix, sort, reverse: address.has(`${prefix}reverse`), skip: /^\d{1,9}$/.test(skip) ? Number(skip) : 0 };
}

/** @type {<Row>(column: Column<Row>, state?: TableState) => Element} */
function columnHeading({ name, style, sort }, state) {
  if (!state || !sort) return h("th", { scope: "col", class: style }, name);
  const { prefix, reverse } = state;
  const isSorted = sort === state.sort;
  const direction = Boolean(style?.includes("number")) === reverse ? "ascending" : "descending";
  const changes = { [`${prefix}sort`]: sort, [`${prefix}reverse`]: isSorted && !reverse ? 1 : "", [`${prefix}skip`]: "" };
  return h("th", { scope: "col", class: style, "aria-sort": isSorted && direction }, button(name, () => location.assign(addressWith(changes))));
}

/**
 * The first cell of a row is its heading and its key.
 * @type {<Row>(caption: string, columns: Column<Row>[], rows: Row[], state?: TableState) => Element}
 */
export function table(caption, columns, rows, state) {
  const lines = rows.map((row) => {
    const cells = columns.map(({ name, style, cell, value }, at) =>
      h(at === 0 ? "th" : "td", { scope: at === 0 && "row", class: style, "data-label": at > 0 && name }, (cell ?? value)?.(row)),
    );
    return h("tr", { "data-key": cells[0].textContent }, cells);
  });
  const head = h("thead", null, h("tr", null, columns.map((column) => columnHeading(column, state))));
  return h("div", { class: "table", "data-key": caption }, h("table", { "aria-label": caption }, head, h("tbody", { "data-key": location.hash }, lines)));
}

/**
 * A button that keeps the focus while it has nothing to do.
 * @type {(text: string, isEnabled: boolean, turn: () => void) => Element}
 */
export function pageButton(text, isEnabled, turn) {
  /** @param {Event} event */
  const onclick = ({ target }) => {
    if (!isEnabled) return;
    /** @type {Element} */ (target).parentElement?.previousElementSibling?.querySelector("tr")?.scrollIntoView({ block: "nearest" });
    turn();
  };
  return button(text, onclick, { "aria-disabled": `${!isEnabled}` });
}

/**
 * One page of the `found` rows, which are sorted already.
 * @type {<Row>(caption: string, columns: Column<Row>[], list: {rows: Row[], found: number}, state: TableState) => unknown}
 */
export function pagedTable(caption, columns, { rows, found }, state) {
  const { skip, prefix } = state;
  const last = Math.max(0, Math.ceil(found / PAGE_ROWS) - 1) * PAGE_ROWS;
  /** @type {(text: string, isEnabled: boolean, to: number) => Element} */
  const turn = (text, isEnabled, to) => pageButton(text, isEnabled, () => location.assign(addressWith({ [`${prefix}skip`]: to > 0 ? to : "" })));
  const range = skip < found ? `${count(skip + 1)} to ${count(Math.min(found, skip + PAGE_ROWS))} of ${count(found)}` : `The list ends at ${count(found)}.`;
  const pages = [h("span", { class: "muted" }, range), turn("Previous", skip > 0, Math.min(last, skip - PAGE_ROWS)), turn("Next", skip + PAGE_ROWS < found, skip + PAGE_ROWS)];
  return [table(caption, columns, rows.slice(0, PAGE_ROWS), state), (skip > 0 || found > PAGE_ROWS) && h("div", { class: "pages", "data-key": `${caption} pages` }, pages)];
}

/**
 * A table whose rows the browser sorts, or nothing if there are none.
 * @type {<Row>(caption: string, columns: Column<Row>[], rows: Row[], address: URLSearchParams) => unknown}
 */
export function sortedTable(caption, columns, rows, address) {
  const sortable = columns.map((column) => ({ ...column, sort: column.value && column.name.toLowerCase() }));
  const state = tableState(address, sortable, "", `${caption.toLowerCase()}.`);
  const { value, style } = sortable.find((column) => column.sort === state.sort) ?? {};

  const sorted = [...rows];
  if (value && style?.includes("number")) sorted.sort((one, other) => Number(value(other) ?? -1) - Number(value(one) ?? -1));
  else if (value) sorted.sort((one, other) => collator.compare(`${value(one)}`, `${value(other)}`));
  if (state.reverse) sorted.reverse();
  return rows.length > 0 && pagedTable(caption, sortable, { rows: sorted.slice(state.skip), found: rows.length }, state);
}
