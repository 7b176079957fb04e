// One topic: its records, partitions, groups and settings.

import { get, thatYouMay } from "./api.js";
import { clientsSection } from "./clients.js";
import { command, commandLine, commandMenu, problemBox } from "./commands.js";
import { addressOf, addressWith, empty, h, heading, pill, tile, title, viewLink } from "./elements.js";
import { bytes, count, duration, plural } from "./format.js";
import { verdictColumns } from "./groups.js";
import { searchSection } from "./search.js";
import { numberColumn, sortedTable } from "./tables.js";
import { lastWrite, trouble, written } from "./topics.js";
import { lagText, missingGroups } from "./verdicts.js";

/**
 * @typedef {import("./types.js").Topic} Topic
 * @typedef {import("./types.js").Status} Status
 * @typedef {(topic: Topic, address: URLSearchParams, status: Status) => unknown} Tab
 */

const PROBLEMS_SHOWN = 3;

/** @type {import("./tables.js").Column<import("./types.js").Transaction>[]} */
const TRANSACTION_COLUMNS = [
  { name: "Partition", value: (row) => `Partition ${row.partition}` },
  { name: "Transactional id", value: (row) => row.transactional_id ?? "–" },
  { name: "Producer", style: "number", value: (row) => row.producer_id },
  numberColumn("First offset", (row) => row.first_offset),
  { name: "Open for", style: "number", value: (row) => row.seconds, cell: (row) => duration(row.seconds) },
];

/** @param {import("./types.js").Partition} row */
function partitionState(row) {
  if (row.offline) return pill("error", "offline");
  if (row.unreachable) return pill("error", "leader does not answer");
  if (row.under_replicated) return pill("warning", `in sync: ${row.reachable_isr.join(", ") || "none"}`);
  return row.adding_replicas.length > 0 ? pill("", `moving to ${row.adding_replicas.join(", ")}`) : h("span", { class: "muted" }, "in sync");
}

/** @type {Tab} */
function partitionsTab({ name, partitions, partition_count: total, transactions }, address) {
  /** @type {import("./tables.js").Column<import("./types.js").Partition>[]} */
  const columns = [
    { name: "Partition", value: (row) => row.partition, cell: ({ partition }) => viewLink(`Partition ${partition}`, { topic: name, partition }) },
    { name: "State", style: "state", value: (row) => [row.offline, row.unreachable, row.under_replicated, true].indexOf(true), cell: partitionState },
    { name: "Leader", value: (row) => (row.leader < 0 ? "none" : row.leader) },
    { name: "Replicas", value: (row) => row.replicas.join(", ") },
    numberColumn("First offset", (row) => row.start, "wide"),
    numberColumn("End offset", (row) => row.end),
    { name: "Size", style: "number", value: (row) => row.bytes, cell: (row) => bytes(row.bytes) },
  ];
  return [
    partitions.length < total && h("p", { class: "muted" }, `These are the first ${count(partitions.length)} partitions. The command millrace topics describe lists all.`),
    sortedTable("Partitions", columns, partitions, address),
    transactions.length > 0 && [title("Open transactions", "the oldest of each partition"), sortedTable("Open transactions", TRANSACTION_COLUMNS, transactions, address)],
  ];
}

/** @type {Tab} */
function groupsTab({ groups, missing_coordinators: coordinators }, address) {
  const missing = missingGroups(coordinators);
  /** @type {import("./groups.js").Column[]} */
  const columns = [
    ...verdictColumns("Group"),
    { name: "Lag in this topic", style: "number", value: (group) => group.topic_lag ?? null, cell: (group) => lagText({ ...group, lag: group.topic_lag ?? null }) },
    numberColumn("Members", (group) => group.members),
    { name: "Kind", style: "word wide", value: (group) => (group.type === "share" ? "queue" : "consumer group") },
  ];
  return [missing ? h("p", { class: "problem warning" }, missing) : groups.length === 0 && empty(`No group${thatYouMay("describe")} has committed offsets of this topic.`), sortedTable("Groups", columns, groups, address)];
}

/**
 * A time or a size with its unit, or `null` for other values.
 * @type {(name: string, value: string | null) => string | null}
 */
function withUnit(name, value) {
  const number = Number(value);
  if (!/\.(ms|bytes)$/.test(name)) return null;
  if (number >= 2 ** 62 || (number === -1 && name.includes("retention"))) return "no limit";
  if (!(number >= 1000)) return null;
  return name.endsWith(".ms") ? duration(number / 1000).replace(/\s0\w$/, "") : bytes(number);
}

/** @type {Tab} */
function settingsTab({ name, all_settings: settings }, address, status) {
  if (!settings) return empty("Settings need the permission DescribeConfigs on the topic.");

  /** @type {Record<string, string>} */
  const sources = {
    DYNAMIC_TOPIC_CONFIG: "this topic",
    DYNAMIC_BROKER_CONFIG: `broker ${status.node}`,
    DYNAMIC_DEFAULT_BROKER_CONFIG: "all brokers",
    STATIC_BROKER_CONFIG: `start of broker ${status.node}`,
    DEFAULT_CONFIG: "default",
  };
  /** @param {{source: string}} setting */
  const rank = ({ source }) => Object.keys(sources).indexOf(source);
  /** @param {unknown} text */
  const note = (text) => text && h("div", { class: "muted note" }, text);
  /** @type {import("./tables.js").Column<import("./types.js").Setting>[]} */
  const columns = [
    { name: "Setting", value: (row) => row.name },
    { name: "Value", cell: (row) => [row.value ? h("code", null, row.value) : "–", " ", note(withUnit(row.name, row.value))] },
    {
      name: "Source",
      style: "word",
      value: rank,
      cell: (row) => (row.source === "DEFAULT_CONFIG" ? h("span", { class: "muted" }, "default") : [pill("set", sources[row.source]), note(row.set_as !== row.name && row.set_as)]),
    },
    { name: "Meaning", style: "text muted", cell: (row) => [row.doc, row.default && row.value !== row.default ? ` The default is ${withUnit(row.name, row.default) ?? row.default}.` : ""] },
  ];
  const rows = [...settings].sort((one, other) => rank(one) - rank(other) || one.name.localeCompare(other.name));
  return [commandLine("Change a setting", command(status, "config set topic", [name, "NAME=VALUE"])), sortedTable("Settings", columns, rows, address)];
}

/** @type {Tab} */
const recordsTab = (topic, address, status) => (topic.may_read ? searchSection(address, status) : empty("Records need the permission Read on the topic."));

/** @type {(topic: Topic, status: Status) => unknown} */
function numbers({ summary, partitions, all_settings: settings, last_write_seconds: lastWriteSeconds }, status) {
  if (!summary) return null;
  /** @param {string} name */
  const setting = (name) => settings?.find((row) => row.name === name)?.value ?? "";
  const [policy, age, size] = ["cleanup.policy", "retention.ms", "retention.bytes"].map(setting);
  const isDefault = settings?.find((row) => row.name === "retention.ms")?.source === "DEFAULT_CONFIG";
  const unread = isDefault ? "14d if a group has not read them, jobs until they are finished" : age !== "-1" && "also for unread records";
  const limits = [unread, size !== "-1" && `at most ${bytes(Number(size))} per partition`, policy.includes("compact") && "compacted", !isDefault && setting("retention.queue") !== "" && "longer for unfinished jobs"];
  const kept = policy.includes("delete") ? tile("Retention", withUnit("retention.ms", age) ?? `${age} ms`, ...limits) : tile("Retention", policy ? "compacted" : "no limit");
  return h(
    "dl",
    { class: "numbers" },
    tile("Records, at most", count(summary.records), bytes(summary.bytes)),
    tile("Written", written(summary, status).records, written(summary, status).bytes),
    tile("Last write", lastWrite(summary.records, lastWriteSeconds), summary.records !== 0 && "by the largest timestamp"),
    tile("Partitions", count(summary.partitions), trouble(summary) ?? `${plural(partitions[0]?.replicas.length ?? 0, "replica")}, in sync`),
    settings && kept,
    settings && setting("flush.messages") !== "1" && tile("Sync of each record", "off", "a power failure can lose records"),
  );
}

/** @type {import("./types.js").AsyncView} */
export async function topicView(address, status) {
  /** @type {Topic} */
  const topic = await get("api/topic", { name: address.get("topic") ?? "" });
  const { name } = topic;
  const clients = address.get("tab") === "clients" && (await get("api/topic/clients", { name }));
  const tabs = [
    { key: "", text: "Records", content: recordsTab },
    { key: "partitions", text: "Partitions", content: partitionsTab, total: topic.partition_count },
    { key: "groups", text: "Groups", content: groupsTab, total: topic.groups.length, level: topic.groups.some((group) => group.problem) ? "warning" : "" },
    { key: "clients", text: "Clients", content: () => clientsSection(name, clients, address, status) },
    { key: "settings", text: "Settings", content: settingsTab },
  ];
  const current = tabs.find(({ key }) => key === address.get("tab")) ?? tabs[0];
  const links = tabs.map(({ key, text, total, level }) =>
    h("a", { href: addressWith({ tab: key }), "aria-current": key === current.key && "page" }, text, total !== undefined && [" ", pill(level ?? "", count(total))]),
  );

  const commands = commandMenu({
    "Write records": command(status, "produce", [name]),
    "Save the records to a file": command(status, "topics save", [name, "FILE"]),
    "Add partitions": command(status, "topics alter", [name], { partitions: "TOTAL" }),
    "Delete the records that are older than a week": command(status, "topics trim", [name], { before: "7d" }),
    "Delete the topic": command(status, "topics delete", [name]),
  });
  return [
    heading(viewLink("Topics", { topics: "" }), name, h("a", { class: "button", href: addressOf({ schemas: name }) }, "Schemas"), commands),
    topic.transactions.flatMap(({ problem }) => problem ?? []).slice(0, PROBLEMS_SHOWN).map(problemBox),
    numbers(topic, status),
    h("nav", { class: "tabs", "aria-label": "Parts of the topic", "data-key": "tabs" }, links),
    // The search changes by itself, so its part is built only when the page is drawn.
    () => current.content(topic, address, status),
  ];
}
