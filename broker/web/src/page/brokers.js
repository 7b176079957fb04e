// The brokers of the cluster, and the process of this one.

import { command, commandMenu, problemBox } from "./commands.js";
import { empty, h, heading, pill, tile, title } from "./elements.js";
import { bytes, count, duration, percent, twoDigits } from "./format.js";
import { numberColumn, sortedTable } from "./tables.js";

/** @typedef {import("./types.js").Status} Status */

export const NEEDS_CLUSTER = "Details of the brokers need the permission Describe on the cluster.";

/** @param {Status} status */
export const isCluster = (status) => status.brokers.some((broker) => broker.id !== status.node);

/**
 * The name of a figure that only this broker has measured.
 * @type {(name: string, status: Status) => string}
 */
export const measuredHere = (name, status) => (isCluster(status) ? `${name}, broker ${status.node}` : name);

/** @type {(name: string, disk: {size: number | null, free: number | null}) => Element} */
export function diskTile(name, { size, free }) {
  if (!size || free === null) return tile(name, "not known");
  const used = (size - free) / size;
  return tile(name, `${bytes(free)} free`, h("meter", { value: used.toFixed(3), high: 0.9, optimum: 0, "aria-label": `${name} used` }), `${percent(used)} of ${bytes(size)} used`);
}

/** @param {Status} status */
export const latency = ({ produce_p99: seconds }) => (seconds === null ? "–" : `${twoDigits.format(seconds * 1000)} ms`);

/** @type {import("./types.js").View} */
export function brokersView(address, status) {
  if (status.restricted) return [heading(null, "Brokers"), empty(NEEDS_CLUSTER)];

  const { process, node, controller } = status;
  /** @type {import("./tables.js").Column<import("./types.js").Broker>[]} */
  const columns = [
    { name: "Broker", value: ({ id }) => id, cell: ({ id }) => [`Broker ${id} `, id === controller && pill("", "controller"), id === node && pill("", "this one")] },
    { name: "State", value: ({ state }) => state, cell: ({ state }) => pill(state === "running" ? "good" : "error", state === "unreachable" ? "does not answer" : state) },
    { name: "Address", value: (broker) => broker.address },
    { name: "Rack", style: "wide", value: ({ rack }) => rack ?? "–" },
    numberColumn("Leads", (broker) => broker.leaders),
    numberColumn("Replicas", (broker) => broker.replicas),
    {
      name: "Disk free",
      style: "number",
      value: ({ disks }) => disks?.free ?? null,
      cell: ({ disks }) => (disks?.error ? pill("error", "disk error") : disks ? `${bytes(disks.free)} of ${bytes(disks.size)}` : "–"),
    },
  ];
  const commands = commandMenu({
    "Check the health": command(status, "cluster health"),
    "Show the settings of this broker": command(status, "config list broker", [`${node}`]),
    "Balance the partitions": command(status, "cluster rebalance"),
    "Empty a broker": command(status, "cluster drain", ["ID"]),
  });
  const figures = [
    tile("Running for", duration((status.now_ms - process.started_ms) / 1000), `version ${process.version}`),
    tile("Memory", bytes(process.memory)),
    tile("CPU", process.cpu === null ? "–" : percent(process.cpu), "of a core"),
    tile("Connections", count(process.connections)),
    tile("Produce p99", latency(status)),
    process.disks.map((disk) => diskTile(process.disks.length > 1 ? disk.path : "Disk", disk)),
  ];
  return [
    heading(null, "Brokers", commands),
    sortedTable("Brokers", columns, status.brokers, address),
    title(`Broker ${node}`, "serves this page"),
    h("dl", { class: "numbers" }, figures),
    status.problems.length > 0 && [title("Problems", count(status.problems.length)), status.problems.map(problemBox)],
  ];
}
