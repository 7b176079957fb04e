// The members and the partitions of a group or a queue.

import { h, link, title } from "./elements.js";
import { count, duration } from "./format.js";
import { sortedTable } from "./tables.js";
import { lagText } from "./verdicts.js";

/** @typedef {import("./types.js").Group} Group */

/** @type {import("./tables.js").Column<import("./types.js").Position>[]} */
export const PARTITION_COLUMNS = [
  { name: "Partition", value: (row) => `${row.topic}-${row.partition}`, cell: (row) => [link("topic", row.topic), `-${row.partition}`] },
  { name: "Behind", style: "number", value: (row) => row.seconds, cell: (row) => (row.lag ? duration(row.seconds) : "–") },
  { name: "Lag", style: "number", value: (row) => row.lag, cell: lagText },
];

/** @type {(name: string, columns: import("./tables.js").Column<import("./types.js").Member>[], group: Group, address: URLSearchParams) => unknown} */
export const memberSection = (name, columns, group, address) => [
  title(name, count(group.member_count)),
  group.members_hidden && h("p", { class: "muted" }, "Members need the permission Describe on all topics of the group."),
  sortedTable(name, columns, group.members, address),
];

/** @type {(columns: typeof PARTITION_COLUMNS, group: Group, address: URLSearchParams) => unknown} */
export const partitionSection = (columns, { partitions, partition_count: total }, address) => [
  title("Partitions", partitions.length < total ? `the ${count(partitions.length)} of ${count(total)} with the largest lag` : count(total)),
  sortedTable("Partitions", columns, partitions, address),
];
