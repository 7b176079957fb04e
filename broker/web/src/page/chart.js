// The charts of a group or queue. A line has a gap where nothing was measured.

import { h } from "./elements.js";
import { count, duration, rate } from "./format.js";

const GAP_MS = 30_000;
const SPAN_MIN_MS = 60_000;

/**
 * @typedef {"added" | "finished" | "backlog"} Series
 * @typedef {{time_ms: number} & Record<Series, number | null>} Point
 */

/**
 * The runs of points that have a value.
 * @param {Point[]} points
 * @param {Series} series
 * @param {number} gapMs
 */
function runs(points, series, gapMs) {
  /** @type {Point[][]} */
  const all = [[]];
  points.forEach((point, at) => {
    if (point[series] === null || point.time_ms - points[at - 1]?.time_ms > gapMs) all.push([]);
    if (point[series] !== null) all[all.length - 1].push(point);
  });
  return all.filter((run) => run.length > 1);
}

/**
 * @param {string} caption
 * @param {Point[]} points At least one.
 * @param {[Series, string][]} lines Each series with its name.
 * @param {number} gapMs Points that are further apart are not connected.
 */
export function chart(caption, points, lines, gapMs = GAP_MS) {
  const last = points[points.length - 1];
  const spanMs = Math.max(SPAN_MIN_MS, last.time_ms - points[0].time_ms);
  const max = Math.max(1, ...lines.flatMap(([series]) => points.map((point) => point[series] ?? 0)));
  const step = 10 ** Math.floor(Math.log10(max));
  const top = Math.ceil(max / step) * step;
  /** @type {(point: Point, value: number) => string} */
  const position = (point, value) => `${(100 - (100 * (last.time_ms - point.time_ms)) / spanMs).toFixed(2)},${(100 - (100 * value) / top).toFixed(2)}`;
  const shapes = lines.flatMap(([series]) =>
    runs(points, series, gapMs).map((run) => {
      const line = run.map((point) => position(point, point[series] ?? 0)).join(" ");
      const area = `${position(run[0], 0)} ${line} ${position(run[run.length - 1], 0)}`;
      return [h("polygon", { class: series, points: area }), h("polyline", { class: series, points: line })];
    }),
  );
  const grid = [0, 50, 100].map((y) => h("polyline", { class: "grid", points: `0,${y} 100,${y}` }));
  const span = duration(spanMs / 1000);
  return h(
    "figure",
    { class: "chart" },
    h("figcaption", null, h("strong", null, caption), lines.map(([series, name]) => h("span", { class: series }, `${name} ${rate(last[series])}`))),
    h("div", { class: "values" }, shapes.length > 0 && [h("span", null, count(top)), h("span", null, "0")]),
    shapes.length > 0
      ? h("svg", { viewBox: "0 0 100 100", preserveAspectRatio: "none", role: "img", "aria-label": `${caption} in the last ${span}` }, grid, shapes)
      : h("p", null, last.backlog === null ? "The values are not known." : "The chart grows while this page is open."),
    h("div", { class: "times" }, h("span", null, `${span} ago`), h("span", null, "now")),
  );
}
