// One record in full, at an address of its own.

import { Refusal } from "./api.js";
import { command, commandLine, copyButton } from "./commands.js";
import { addressWith, button, empty, h, heading, link, viewLink } from "./elements.js";
import { time } from "./format.js";
import { rawDetails } from "./raw.js";
import { nameOf, recordDetails } from "./records.js";
import { save } from "./results.js";
import { NewestFirst } from "./scan.js";

/**
 * A record can be large, and does not change once its transaction has ended, so it is read once for each visit.
 * @type {WeakMap<URLSearchParams, import("./records.js").TopicRecord>}
 */
const known = new WeakMap();

/**
 * @param {import("./records.js").Place} place
 * @param {boolean} raw
 */
async function read({ topic, partition, offset }, raw) {
  const scan = new NewestFirst({ topics: topic, partition, from_offset: offset, to_offset: offset + 1, isolation: "read_uncommitted", whole: true, raw });
  await scan.step();
  if (scan.problems.length > 0) throw new Refusal(`The record cannot be read: ${scan.problems[0].reason}`, 503);
  return scan.records.find((record) => record.topic === topic);
}

/** @type {import("./types.js").AsyncView} */
export async function recordView(address, status) {
  const topic = address.get("record") ?? "";
  const [partition, offset] = ["partition", "offset"].map((name) => Number(address.get(name)));
  const place = { topic, partition, offset };
  const isRaw = address.get("view") === "raw";
  const record = known.get(address) ?? (await read(place, isRaw));
  if (record && !record.unstable) known.set(address, record);

  const value = record?.whole?.value;
  const toggle = button("Raw", () => location.replace(addressWith({ view: isRaw ? "" : "raw" })), { "aria-pressed": `${isRaw}`, "data-key": "raw" });
  const controls = [record && !record.marker && toggle, copyButton("Copy link", location.href), value && copyButton("Copy value", value), record?.whole && button("Download", () => save(nameOf(place), [record]))];
  const neighbours = [viewLink("Earlier records", { topic, partition, to: offset + 1 }), " · ", viewLink("Later records", { topic, partition, from: offset, order: "oldest" })];
  return [
    heading([viewLink("Topics", { topics: "" }), " / ", link("topic", topic)], `Partition ${partition}, offset ${offset}`, controls),
    h("p", { class: "muted" }, record && `${time(record.timestamp_ms) ?? "No timestamp"} · `, neighbours),
    record ? h("div", { class: "whole" }, isRaw && !record.marker ? rawDetails(record) : recordDetails(record)) : empty("There is no such record. It has not been written yet, or it was deleted or compacted."),
    commandLine("The same in a terminal", command(status, "consume", [`${topic}:${partition}`], { from: offset, to: offset + 1, isolation: record?.aborted || record?.unstable ? "read-uncommitted" : "", verbose: true })),
  ];
}
