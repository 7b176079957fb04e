// Draws the panels of a Grafana dashboard with Grafana's own components. `window.input` contains the dashboard (`board`),
// the results of Prometheus by panel and query (`results`), the time range in seconds (`from`, `to`, `step`), the end of
// each legend (`where`), and the time and color of each annotation (`marks`).

import "uplot/dist/uPlot.min.css";
import React, { useEffect, useState } from "react";
import { createRoot } from "react-dom/client";
import * as data from "@grafana/data";
import { BigValue, GlobalStyles, PanelChrome, PanelContextProvider, Table, TimeSeries } from "@grafana/ui";

const { board, results, from, to, step, where, marks } = window.input;
const theme = data.createTheme({ colors: { mode: "dark" } });
const timeRange = { from: data.dateTime(from * 1000), to: data.dateTime(to * 1000), raw: { from: "now-1h", to: "now" } };
// Sizes of Grafana's grid in pixels.
const COLUMN = (window.innerWidth - 8) / 24;
const LINE = 38;
const GAP = 8;
// The line of controls above the panels.
const TOP = LINE + GAP;

// Grafana registers these when it starts.
const registered = (id, process, custom = false) => ({
  id: custom ? `custom.${id}` : id, path: id, name: id, isCustom: custom, process, shouldApply: () => true,
});
const settings = [
  registered("unit", data.unitOverrideProcessor), registered("min", data.numberOverrideProcessor),
  registered("max", data.numberOverrideProcessor), registered("decimals", data.numberOverrideProcessor),
  registered("noValue", data.stringOverrideProcessor), registered("thresholds", data.thresholdsOverrideProcessor),
  registered("mappings", data.valueMappingsOverrideProcessor), registered("links", data.dataLinksOverrideProcessor),
  registered("color", data.identityOverrideProcessor),
  ...["width", "minWidth", "cellOptions", "lineWidth", "lineStyle", "lineInterpolation", "fillOpacity", "showPoints"].map((id) => registered(id, data.identityOverrideProcessor, true)),
];
data.standardFieldConfigEditorRegistry.setInit(() => settings.filter((one) => !one.isCustom));
const transformers = new Map(Object.values(data.standardTransformers).map((one) => [one.id, one]));
data.standardTransformersRegistry.setInit(() => [...transformers].map(([id, transformation]) => ({ id, name: id, transformation })));

function frames(panel) {
  return panel.targets.flatMap((target, position) => {
    const result = results[panel.id][position];
    const field = (name, type, values, more) => ({ name, type: data.FieldType[type], values, ...more });
    if (target.format === "table") {
      const labels = [...new Set(result.flatMap((series) => Object.keys(series.metric)))];
      const value = panel.targets.length > 1 ? `Value #${target.refId}` : "Value";
      const fields = [
        field("Time", "time", result.map((series) => series.value[0] * 1000)),
        ...labels.map((label) => field(label, "string", result.map((series) => series.metric[label] ?? ""))),
        field(value, "number", result.map((series) => Number(series.value[1]))),
      ];
      return result.length ? [data.toDataFrame({ refId: target.refId, fields })] : [];
    }
    return result.map(({ metric, value, values = [value] }) => {
      const name = target.legendFormat.replace("$where", where).replace(/{{(\w+)}}/g, (_, label) => metric[label] ?? "");
      const fields = [
        // Grafana interrupts a line where samples are further apart than the interval.
        field("Time", "time", values.map(([seconds]) => seconds * 1000), { config: { interval: step * 1000 } }),
        field("Value", "number", values.map(([, number]) => Number(number)), { config: { displayNameFromDS: name } }),
      ];
      return data.toDataFrame({ refId: target.refId, name, fields });
    });
  });
}

// Grafana's plugin for annotations is part of its server. It draws such lines.
function drawMarks(plot) {
  const { ctx, bbox } = plot;
  ctx.save();
  ctx.setLineDash([5, 5]);
  ctx.lineWidth = 1;
  for (const [seconds, color] of marks) {
    const x = plot.valToPos(seconds * 1000, "x", true);
    ctx.strokeStyle = theme.visualization.getColorByName(color);
    ctx.stroke(new Path2D(`M ${x} ${bbox.top} v ${bbox.height}`));
  }
  ctx.restore();
}

function Content({ panel, width, height }) {
  const [series, setSeries] = useState(null);
  const color = { mode: panel.type === "timeseries" ? "palette-classic" : "thresholds" };
  const fieldConfig = { ...panel.fieldConfig, defaults: { color, ...panel.fieldConfig.defaults } };
  const replaceVariables = (text) => text;
  useEffect(() => {
    const transformed = data.transformDataFrame(panel.transformations ?? [], frames(panel), { interpolate: replaceVariables });
    const fieldConfigRegistry = new data.Registry(() => settings);
    const subscription = transformed.subscribe((found) =>
      setSeries(data.applyFieldOverrides({ data: found, fieldConfig, fieldConfigRegistry, replaceVariables, theme, timeZone: "utc" })),
    );
    return () => subscription.unsubscribe();
  }, []);
  if (!series) return null;
  // A stat without data has the color of its base threshold, as in Grafana.
  if (panel.type !== "stat" && !series.some((frame) => frame.length)) {
    return <div style={{ lineHeight: `${height}px`, textAlign: "center" }}>{fieldConfig.defaults.noValue ?? "No data"}</div>;
  }
  if (panel.type === "table") {
    return <Table data={series[0]} width={width} height={height} initialSortBy={panel.options.sortBy} cellHeight="sm" columnMinWidth={60} />;
  }
  if (panel.type === "timeseries") {
    return (
      <PanelContextProvider value={{ eventBus: new data.EventBusSrv(), sync: () => 0 }}>
        <TimeSeries
          frames={series} width={width} height={height} timeRange={timeRange} timeZone="utc" theme={theme} options={panel.options}
          legend={{ calcs: [], showLegend: true, ...panel.options.legend }}
        >
          {(config) => void config.addHook("draw", drawMarks)}
        </TimeSeries>
      </PanelContextProvider>
    );
  }
  const { reduceOptions, ...options } = panel.options;
  const [value] = data.getFieldDisplayValues({ fieldConfig, reduceOptions, replaceVariables, theme, data: series, timeZone: "utc" });
  return <BigValue value={value.display} width={width} height={height} theme={theme} {...options} />;
}

function Panel({ panel }) {
  const { x, y, w, h } = panel.gridPos;
  const [width, height] = [w * COLUMN - GAP, h * LINE - GAP];
  const style = { position: "absolute", left: GAP + x * COLUMN, top: TOP + y * LINE, width, height };
  if (panel.type === "row") return <h5 style={{ ...style, lineHeight: `${height}px` }}>{panel.title}</h5>;
  return (
    <div style={style}>
      <PanelChrome title={panel.title} description={panel.description} width={width} height={height}>
        {(innerWidth, innerHeight) => <Content panel={panel} width={innerWidth} height={innerHeight} />}
      </PanelChrome>
    </div>
  );
}

// Grafana has a switch for each annotation there.
function Legend() {
  const line = (color) => ({ borderLeft: `2px dashed ${theme.visualization.getColorByName(color)}`, paddingLeft: GAP, marginRight: 3 * GAP });
  return (
    <div style={{ padding: `0 ${2 * GAP}px`, lineHeight: `${TOP}px` }}>
      {board.annotations.list.map(({ name, iconColor }) => <span key={name} style={line(iconColor)}>{name}</span>)}
    </div>
  );
}

createRoot(document.body.appendChild(document.createElement("main"))).render(
  <data.ThemeContext.Provider value={theme}>
    <GlobalStyles />
    <Legend />
    {board.panels.map((panel) => <Panel key={panel.id} panel={panel} />)}
  </data.ThemeContext.Provider>,
);
