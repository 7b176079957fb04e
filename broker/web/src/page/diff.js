// The differences between two texts, line by line.

import { h } from "./elements.js";
import { plural } from "./format.js";
import { coloured } from "./json.js";

/** If the changed parts need a larger table than this, they are shown as replaced entirely. */
const CELLS_MAX = 16_000_000;
/** The unchanged lines before and after a change that are not folded. */
const CONTEXT = 4;

/** @typedef {{sign: "+" | "−" | "", text: string, number?: number}} Line */

/**
 * All lines of both texts, by their longest common subsequence. The comma that an added item needs before it is no change.
 * @param {string[]} before
 * @param {string[]} after
 */
export function differences(before, after) {
  const [old, next] = [before, after].map((lines) => lines.map((line) => line.replace(/,$/, "")));
  let [start, oldEnd, nextEnd] = [0, old.length, next.length];
  while (start < Math.min(oldEnd, nextEnd) && old[start] === next[start]) start += 1;
  while (start < Math.min(oldEnd, nextEnd) && old[oldEnd - 1] === next[nextEnd - 1]) [oldEnd, nextEnd] = [oldEnd - 1, nextEnd - 1];
  const width = nextEnd - start + 1;
  const cells = width * (oldEnd - start + 1);
  const common = new Uint16Array(cells <= CELLS_MAX ? cells : 0);
  /** @type {(row: number, column: number) => number} */
  const cell = (row, column) => (row - start) * width + column - start;
  for (let row = oldEnd - 1; row >= start && common.length > 0; row -= 1) {
    for (let column = nextEnd - 1; column >= start; column -= 1) {
      const at = cell(row, column);
      common[at] = old[row] === next[column] ? common[at + width + 1] + 1 : Math.max(common[at + width], common[at + 1]);
    }
  }
  /** @type {Line[]} */
  const lines = [];
  for (let row = 0, column = 0; row < old.length || column < next.length; ) {
    if (row < oldEnd === column < nextEnd && old[row] === next[column]) {
      lines.push({ sign: "", text: after[column], number: column + 1 });
      [row, column] = [row + 1, column + 1];
    } else if (row >= oldEnd || (column < nextEnd && common[cell(row, column + 1)] > common[cell(row + 1, column)])) {
      lines.push({ sign: "+", text: after[column], number: column + 1 });
      column += 1;
    } else {
      lines.push({ sign: "−", text: before[row] });
      row += 1;
    }
  }
  return lines;
}

/** @param {Line} line */
const lineElement = ({ sign, text, number }) =>
  h({ "+": "ins", "−": "del", "": "div" }[sign], { class: "line", "data-number": number, "data-sign": sign }, h("span", null, coloured(text)));

/**
 * The lines with their numbers. If any has changed, those far from a change are folded.
 * @param {Line[]} lines
 */
export function lineList(lines) {
  /** @type {{isFar: boolean, elements: Element[]}[]} */
  const runs = [];
  lines.forEach((line, at) => {
    const isFar = lines.slice(Math.max(0, at - CONTEXT), at + CONTEXT + 1).every((near) => !near.sign);
    if (runs.at(-1)?.isFar !== isFar) runs.push({ isFar, elements: [] });
    runs[runs.length - 1].elements.push(lineElement(line));
  });
  return runs.map(({ isFar, elements }) =>
    isFar && runs.length > 1 && elements.length > CONTEXT ? h("details", null, h("summary", null, plural(elements.length, "unchanged line")), elements) : elements,
  );
}
