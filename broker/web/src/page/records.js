// One record. Whatever does not fit in a line is folded.

import { h, link, viewLink } from "./elements.js";
import { bytes, time } from "./format.js";
import { indented, LINE_MAX, unescaped } from "./json.js";

/** The characters of a value that its folded line has. */
const PREVIEW_MAX = 200;

/**
 * @typedef {object} DeadLetter
 * @property {string} group
 * @property {string} topic
 * @property {number} partition
 * @property {number} offset
 * @property {number | null} delivery_count
 * @property {string | null} message
 * @property {string | null} reason
 * @property {[string, string][]} details
 *
 * @typedef {object} TopicRecord
 * @property {string} [topic]
 * @property {number} partition
 * @property {number} offset
 * @property {number} timestamp_ms
 * @property {string | null} key
 * @property {string | null} key_hex
 * @property {string | null} value
 * @property {string | null} value_hex
 * @property {number | null} value_bytes
 * @property {[string, string | null][]} headers
 * @property {(string | null)[]} headers_hex
 * @property {boolean} decoded
 * @property {string | null} not_decoded
 * @property {number | null} producer_id
 * @property {string} [marker]
 * @property {boolean} aborted
 * @property {boolean} unstable
 * @property {DeadLetter | null} dead_letter
 */

/**
 * A key or value. Binary data is hexadecimal, and null differs from empty text.
 * @param {string | null} text
 * @param {string | null} hex
 * @param {(text: string) => string} format
 */
function content(text, hex, format = unescaped) {
  if (hex) return `0x${hex}`;
  return text ? format(text) : h("span", { class: "muted" }, text === null ? "null" : "empty");
}

/** @param {DeadLetter} letter */
function origin({ group, topic, partition, offset, delivery_count: deliveries }) {
  const job = viewLink(`${topic}-${partition}@${offset}`, { search: topic, partition, from: offset, to: offset + 1 });
  const times = deliveries === null ? "" : deliveries === 1 ? ", delivered once" : `, delivered ${deliveries} times`;
  return h("div", { class: "muted" }, "Job ", job, " of the queue ", link("group", group), times);
}

/** @param {DeadLetter} letter */
function cause({ message, reason, details }) {
  const lines = [reason, message, ...details.map(([name, text]) => `${name}: ${text}`)].filter(Boolean);
  return lines.length > 0 && h("pre", { class: "cause" }, lines.join("\n"));
}

/** @param {TopicRecord} record */
export function recordElement(record, isOpen = false) {
  const letter = record.dead_letter;
  const [limit, limitText] = record.value_hex ? [1024, "1 KiB"] : [8192, "8 KiB"];
  const details = [
    `partition ${record.partition}`,
    `offset ${record.offset}`,
    time(record.timestamp_ms),
    record.decoded && "decoded with its schema",
    record.not_decoded && `not decoded: ${record.not_decoded}`,
    (record.value_bytes ?? 0) > limit && `first ${limitText} of ${bytes(record.value_bytes)}`,
    record.producer_id !== null && `${record.marker ? `${record.marker} marker` : "transaction"} of producer ${record.producer_id}`,
  ];
  const labels = record.headers.flatMap(([name, text], at) =>
    letter && name.startsWith("__dlq.errors.") ? [] : [h("code", null, `${name}: `, content(text, record.headers_hex[at]))],
  );
  if (record.key !== null) labels.unshift(h("span", null, "key ", h("code", null, content(record.key, record.key_hex))));
  let length = 0;
  const shown = labels.filter((label) => (length += label.textContent?.length ?? 0) <= 2 * LINE_MAX);
  const folded = labels.slice(shown.length).map((label) => h("div", null, label));
  const value = content(record.value, record.value_hex);
  const isLong = typeof value === "string" && (value.length > LINE_MAX || value.trimEnd().includes("\n"));
  const whole = h("pre", null, content(record.value, record.value_hex, isLong ? indented : unescaped));
  const preview = h("summary", null, h("code", null, isLong ? value.slice(0, PREVIEW_MAX) : value));
  return h(
    "div",
    { class: "record", "data-key": `${record.topic ?? ""}-${record.partition}-${record.offset}` },
    record.topic && [link("topic", record.topic), " · "],
    h("span", { class: "muted" }, details.filter(Boolean).join(" · ")),
    record.aborted && [" · ", h("span", { class: "error" }, "aborted: read_committed skips it")],
    record.unstable && [" · ", h("span", { class: "warning" }, "read_committed waits for an open transaction")],
    shown.map((label) => [" · ", label]),
    letter && origin(letter),
    isLong || letter || folded.length > 0 ? h("details", { open: isOpen, "data-key": "fold" }, preview, folded, letter && cause(letter), whole) : !record.marker && whole,
  );
}
