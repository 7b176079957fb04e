// One screen that says whether the cluster works, and what needs attention.

import { thatYouMay } from "./api.js";
import { diskTile, isCluster, latency, measuredHere, NEEDS_CLUSTER } from "./brokers.js";
import { problemBox } from "./commands.js";
import { answer, h, tile, title, viewLink } from "./elements.js";
import { atLeast, bytes, count, duration, plural, rate } from "./format.js";
import { verdictColumns } from "./groups.js";
import { table } from "./tables.js";
import { noTopics, topicColumns } from "./topics.js";
import { failedAnswer, missingGroups } from "./verdicts.js";

/** @typedef {import("./types.js").Status} Status */

const ROWS = 6;
/** Further problems are folded. Each that is shown takes the place of a row. */
const PROBLEMS_SHOWN = 3;

export const overviewQuery = () => ({ order: "attention", group_order: "attention", topics: ROWS, groups: ROWS });

/**
 * It is "good" only if all groups and their lags are known.
 * @param {import("./types.js").Groups} groups
 */
function groupsAnswer({ behind, catching_up: catchingUp, unknown, total, missing_coordinators: missing }) {
  const unsure = [unknown > 0 && `The progress of ${plural(unknown, "group")} is not known.`, missingGroups(missing)].filter(Boolean).join(" ");
  /** @param {number} groups */
  const are = (groups) => `${plural(groups, "group")} ${groups === 1 ? "is" : "are"}`;
  if (behind) return answer("warning", `${are(behind)} behind.`, unsure || (total > 1 && `Of ${count(total)} groups and queues`));
  if (catchingUp) return answer("", `${are(catchingUp)} catching up.`, unsure);
  if (unsure) return answer("", "It is not known whether groups are behind.", unsure);
  return total ? answer("good", "No group is behind.", plural(total, "group")) : answer("", `There are no consumer groups${thatYouMay("describe")}.`);
}

/** @param {Status} status */
function clusterAnswer(status) {
  const worst = status.problems[0]?.level;
  const subject = isCluster(status) ? "The cluster" : "The broker";
  const running = status.brokers.filter((broker) => broker.state === "running").length;
  const brokers = isCluster(status) ? `Brokers known to run: ${running} of ${status.brokers.length}. ` : "";
  if (worst === "error") return answer(worst, `${subject} is not healthy.`, `${brokers}Some requests of clients fail.`);
  return worst ? answer(worst, `${subject} works, but needs attention.`, brokers) : answer("good", `${subject} is healthy.`, "Clients can read and write.");
}

/**
 * What a user without permissions for the cluster sees of it.
 * @type {(status: Status, reason: string) => Element[]}
 */
export function healthAnswers(status, reason) {
  const problems = [
    !status.has_controller && "This broker has no active controller.",
    status.offline_partitions && `Partitions without a leader: ${status.offline_partitions}.`,
    status.failed_disks && `Full or failed disks of this broker: ${status.failed_disks}.`,
    status.fenced_brokers && `Brokers that are down: ${status.fenced_brokers}.`,
    status.under_replicated_partitions && `Under-replicated partitions: ${status.under_replicated_partitions}.`,
  ].flatMap((text) => (text ? [answer("warning", text, "Run millrace cluster health for details.")] : []));
  return [...problems, problems.length ? answer("warning", "Only health is shown.", reason) : answer("good", "The cluster is healthy.", reason)];
}

/** @type {(values: number[], label: string) => Element | null} */
function sparkline(values, label) {
  if (values.length < 3) return null;
  const max = Math.max(...values, 1);
  const points = values.map((value, at) => `${at},${(23 - (22 * value) / max).toFixed(1)}`).join(" ");
  const shapes = [h("polygon", { points: `0,24 ${points} ${values.length - 1},24` }), h("polyline", { points })];
  return h("svg", { class: "spark", viewBox: `0 0 ${values.length - 1} 24`, preserveAspectRatio: "none", role: "img", "aria-label": label }, shapes);
}

/** @param {Status} status */
function numbers(status) {
  const { history, process, backup } = status;
  const span = duration(history.bytes_in.length * history.interval_s);
  const isComplete = status.is_measured && status.unknown_partitions === 0;
  const gap = status.is_measured ? `without ${plural(status.unknown_partitions, "partition")}` : "measuring the other brokers";
  const disks = status.brokers.flatMap(({ id, disks }) => (disks?.size ? [{ id, ...disks }] : []));
  const [fullest] = disks.sort((one, other) => one.free / one.size - other.free / other.size);
  return h(
    "dl",
    { class: "numbers" },
    tile(
      isComplete ? `Written, ${rate(status.records_in)} records/s` : "Written",
      atLeast(isComplete, status.bytes_in, `${bytes(status.bytes_in)}/s`),
      isComplete ? sparkline([...history.bytes_in, status.bytes_in], `Bytes written in the last ${span}`) : gap,
    ),
    tile(measuredHere("Read", status), `${bytes(status.bytes_out)}/s`, sparkline([...history.bytes_out, status.bytes_out], `Bytes read in the last ${span}`)),
    tile(measuredHere("Produce p99", status), latency(status)),
    fullest && diskTile(isCluster(status) ? `Fullest disk, broker ${fullest.id}` : "Disk", fullest),
    backup && tile("Last backup", backup.point_ms === null ? "none yet" : `${duration((status.now_ms - backup.point_ms) / 1000)} ago`),
    tile(measuredHere("Memory", status), bytes(process.memory), plural(process.connections, "connection")),
  );
}

/** @type {import("./types.js").View} */
export function overview(_address, status) {
  const problems = status.restricted ? [] : status.problems.map(problemBox);
  const folded = problems.splice(PROBLEMS_SHOWN);
  const groups = status.groups.rows.slice(0, ROWS - problems.length);
  const topics = status.topics.rows.filter((topic) => !topic.internal).slice(0, ROWS - problems.length);
  const columns = topicColumns(status).filter(({ name }) => ["Topic", "State", "Written", "Size"].includes(name));

  const cut = groups.length < status.groups.found && `, ${groups.length} of ${count(status.groups.found)}`;
  const health = status.restricted ? healthAnswers(status, NEEDS_CLUSTER) : clusterAnswer(status);
  const answers = [groupsAnswer(status.groups), failedAnswer(status.failed_jobs)];
  return [
    h("ul", { class: "answers", role: "status" }, health, status.failed_jobs.jobs > 0 ? answers.reverse() : answers),
    problems,
    folded.length > 0 && h("details", { "data-key": "problems" }, h("summary", null, plural(folded.length, "more problem")), folded),
    !status.restricted && numbers(status),
    h(
      "div",
      { class: "halves", "data-key": "lists" },
      groups.length > 0 && h("section", null, title("Groups and queues", ["worst first", cut]), table("Groups and queues", verdictColumns("Name"), groups)),
      h(
        "section",
        null,
        title("Topics", topics.length > 0 && (status.counts.topics.attention ? "worst first" : "busiest first"), viewLink("Search records", { search: "*" })),
        topics.length > 0 ? table("Topics", columns, topics) : noTopics(status),
      ),
    ),
  ];
}
