// The subjects of the schema registry, their versions, and the differences between two versions.

import { differences, lineList } from "./diff.js";
import { addressOf, h, heading, link, table, title, viewLink } from "./elements.js";
import { count, plural } from "./format.js";
import { indented } from "./json.js";

/**
 * @typedef {import("./elements.js").Get} Get
 * @typedef {{name: string, format: string | null, version: number | null, id: number | null, compatibility: string | null}} Row
 *
 * @typedef {object} Version
 * @property {number} version
 * @property {number} id
 * @property {string} schema
 * @property {string} [schemaType]
 * @property {{name: string, subject: string, version: number}[]} [references]
 * @property {unknown} [metadata]
 * @property {unknown} [ruleSet]
 */

/** @param {string} format */
const formatName = (format = "AVRO") => ({ AVRO: "Avro", PROTOBUF: "Protobuf", JSON: "JSON Schema" })[format] ?? format;

/** @param {string | null} reason */
const outage = (reason) =>
  reason && h("div", { class: "problem warning" }, h("strong", null, "Subjects and versions may be missing"), `The registry is not available: ${reason}`);

/** @type {(get: Get, address: URLSearchParams) => Promise<unknown>} */
export async function subjectList(get, address) {
  const [find, skip] = [address.get("schemas") ?? "", Number(address.get("skip")) || 0];
  /** @type {{found: number, rows_max: number, rows: Row[], outdated: string | null}} */
  const { found, rows_max: step, rows, outdated } = await get("api/schemas", { find, skip });
  const columns = [["Subject"], ["Format", "word"], ["Compatibility", "wide"], ["Version", "number"], ["Id", "number wide"]];
  const pages = [
    skip > 0 && [" · ", viewLink("Previous", { schemas: find, skip: Math.max(0, skip - step) })],
    skip + step < found && [" · ", viewLink("Next", { schemas: find, skip: skip + step })],
  ];
  const none = find
    ? `No subject that you may describe has "${find}" in its name.`
    : ["There are no subjects that you may describe. Serializers register them, and so does ", h("code", null, "millrace schemas register"), "."];
  return [
    heading("Schemas", "Schemas"),
    outage(outdated),
    title("Subjects", [rows.length < found && `${count(skip + 1)} to ${count(skip + rows.length)} of `, count(found), pages]),
    found > 0
      ? table("Subjects", columns, rows.map((row) => [row.name, [link("subject", row.name), formatName(row.format ?? "–"), row.compatibility ?? "–", row.version ?? "–", row.id ?? "–"]]))
      : !outdated && h("div", { class: "empty" }, none),
  ];
}

/**
 * The lines of a schema, and of all else in which two versions can differ.
 * @param {Version} version
 */
function linesOf({ schema, references, metadata, ruleSet }) {
  const others = Object.entries({ references, metadata, ruleSet }).filter(([, value]) => value);
  return [indented(schema).trimEnd(), ...others.map(([name, value]) => `${name}: ${indented(JSON.stringify(value))}`)].join("\n\n").split(/\r?\n/);
}

/** @type {(get: Get, address: URLSearchParams) => Promise<unknown>} */
export async function subjectView(get, address) {
  const [subject, version, chosenBase] = ["subject", "version", "base"].map((name) => address.get(name) ?? "");
  /** @type {{versions: number[], compatibility: string | null, topic: string | null, outdated: string | null, shown: Version, base: Version | null}} */
  const { versions, compatibility, topic, outdated, shown, base } = await get("api/schemas", { subject, version, base: chosenBase });
  const other = base ?? shown;
  const lines = differences(linesOf(other), linesOf(shown));
  const [added, removed] = ["+", "−"].map((sign) => lines.filter((line) => line.sign === sign).length);
  const changes = added + removed > 0 ? `${plural(added, "line")} added, ${count(removed)} removed` : "no line differs";
  const newestFirst = [...versions].reverse();
  const shownOptions = newestFirst.map((number, at) =>
    h("option", { value: addressOf({ subject, version: number }), selected: number === shown.version }, number, at === 0 && " (latest)"),
  );
  const baseOptions = newestFirst.map((number) =>
    h("option", { value: addressOf({ subject, version: shown.version, base: number }), selected: number === other.version }, number === shown.version ? "nothing" : `version ${number}`),
  );
  const key = `${subject}/${shown.version}/${other.version}`;
  const references = shown.references?.map(({ subject, version }, at) => [at > 0 && ", ", viewLink(`${subject}, version ${version}`, { subject, version })]);
  return [
    heading(viewLink("Schemas", { schemas: "" }), subject),
    h("div", { class: "muted" }, formatName(shown.schemaType), ` · ${plural(versions.length, "version")} · compatibility ${compatibility ?? "not known"}`, topic && [" · topic ", link("topic", topic)]),
    outage(outdated),
    versions.length > 1 &&
      h(
        "div",
        { class: "versions" },
        h("label", null, "Version ", h("select", { class: "addresses", name: "version" }, shownOptions)),
        h("label", null, "Compare with ", h("select", { class: "addresses", name: "base" }, baseOptions)),
      ),
    title(other.version === shown.version ? `Version ${shown.version}` : `From version ${other.version} to ${shown.version}`, other.version === shown.version ? `id ${shown.id}` : `ids ${other.id} and ${shown.id} · ${changes}`),
    h("div", { class: "lines", "data-key": key }, lineList(lines)),
    references && h("p", { class: "muted" }, "Refers to ", references),
  ];
}
