// The broker's verdicts on groups and queues, as sentences.

import { answer, link } from "./elements.js";
import { atLeast, count, duration, plural } from "./format.js";

/**
 * @typedef {import("./types.js").GroupRow} Summary
 * @typedef {import("./types.js").Jobs} Jobs
 * @typedef {{level: string, text?: string}} State
 */

/** @param {Summary} group */
const missesRecords = (group) => group.lost_records > 0 || group.partitions_at_risk > 0 || group.partitions_beyond_end > 0;

/**
 * The verdict on a group, and what the page knows besides.
 * @param {Summary} group
 * @param {number} now
 */
function cause(group, now) {
  const commit = group.last_commit_ms && `last commit ${duration((now - group.last_commit_ms) / 1000)} ago`;
  const isQueue = group.type === "share";
  const lost = group.lost_records > 0 && `Lost ${plural(group.lost_records, "record")} to deletion`;
  const risk = group.partitions_at_risk > 0 && `Retention will soon delete unread records in ${plural(group.partitions_at_risk, "partition")}`;
  const skips = group.partitions_beyond_end > 0 && `Can skip new records: has committed beyond the end of ${plural(group.partitions_beyond_end, "partition")}`;
  const progress = {
    "caught-up": !skips && (!isQueue || queueState(group).level === "good" ? group.why : group.jobs?.unstarted_partitions === 0 ? "No job is waiting" : "No job is known to wait"),
    "dead-letters": `${plural(group.dead_letters, "dead letter")} cannot be stored`,
  }[group.cause];
  const verdict = commit && ["no-members", "unused"].includes(group.cause) ? `${group.why}, ${commit}` : group.why;
  return [progress ?? verdict, skips, lost, risk].filter(Boolean).join(". ");
}

/** @param {Summary} group */
const lagLevel = (group) => (group.problem || missesRecords(group) ? "warning" : group.unknown || group.cause === "catching-up" ? "" : "good");

/**
 * The worse of the levels of a group's lag and of its jobs.
 * @param {Summary} group
 */
export function levelOf(group) {
  const levels = group.type === "share" ? [lagLevel(group), queueState(group).level] : [lagLevel(group)];
  return ["error", "warning", ""].find((level) => levels.includes(level)) ?? "good";
}

/**
 * Without its last full stop. Good news about the lag would contradict trouble with the jobs.
 * @type {(group: Summary, now: number) => string}
 */
export function verdict(group, now) {
  const { level, text } = group.type === "share" ? queueState(group) : { level: "", text: "" };
  if (text && ["error", "warning"].includes(level) && lagLevel(group) === "good") return text.slice(0, -1);
  return [text, cause(group, now)].filter(Boolean).join(" ");
}

/**
 * The lag in records. Without a commit, it can include records that the group will never read.
 * @param {{lag: number | null, is_upper_bound: boolean, unknown_partitions?: number}} row
 */
export const lagText = ({ lag, is_upper_bound: isUpperBound, unknown_partitions: unknown }) =>
  lag && isUpperBound && !unknown ? `up to ${count(lag)}` : atLeast(!unknown, lag ?? 0, count(lag));

/**
 * Which groups are missing.
 * @param {number[]} coordinators -1 means that some groups have none.
 */
export function missingGroups(coordinators) {
  const ids = coordinators.filter((id) => id >= 0);
  const named = ids.length > 0 && `The groups that ${ids.length > 1 ? "brokers" : "broker"} ${ids.join(", ")} ${ids.length > 1 ? "coordinate" : "coordinates"} may be missing.`;
  return [named, coordinators.includes(-1) && "Groups without a coordinator are missing."].filter(Boolean).join(" ");
}

/** @type {(jobs: number, isComplete: boolean) => string} */
const haveFailed = (jobs, isComplete) => `${isComplete ? "" : "At least "}${plural(jobs, "job")} ${jobs === 1 ? "has" : "have"} failed.`;

/**
 * What the lag of a queue does not tell. The level is "good" only if it is known that no job has failed.
 * @param {Summary} summary
 * @returns {State}
 */
function queueState({ jobs, topic_count: topics }) {
  if (jobs?.failed) return { level: "error", text: haveFailed(jobs.failed, !jobs.failed_unknown) };
  if (jobs?.problems.length) return { level: "warning", text: "Needs attention." };
  if (jobs?.retrying) return { level: "warning", text: `${plural(jobs.retrying, "job")} will be retried.` };
  if (!jobs || jobs.failed_unknown) return { level: "", text: "It is not known whether jobs have failed." };
  if (jobs.unstarted_partitions) return { level: "", text: `Has not started in ${plural(jobs.unstarted_partitions, "partition")}.` };
  if (!jobs.keeps_failed) return { level: "", text: "Keeps no failed jobs." };
  return { level: topics > 0 ? "good" : "" };
}

/**
 * The answer about all queues in the overview.
 * @param {{jobs: number, queues: number, worst_queue: string, unknown_queues: number}} failed
 */
export function failedAnswer({ jobs, queues, worst_queue: worst, unknown_queues: unknown }) {
  if (jobs > 0) return answer("error", haveFailed(jobs, unknown === 0), ["In ", link("group", worst), queues > 1 && ` and ${plural(queues - 1, "other queue")}`]);
  return unknown > 0 && answer("", `The failed jobs of ${plural(unknown, "queue")} are not known.`);
}

export const JOB_STATES = ["Waiting", "Scheduled", "Running", "Retrying", "Failed"];

/**
 * The number of jobs in each of the states, with its class.
 * @param {Jobs | null} jobs
 */
export function figures(jobs) {
  /** @type {(value: number | null | undefined, isComplete: boolean, level?: string) => {text: string, style?: string}} */
  const figure = (value, isComplete, level) => {
    const isKnown = isComplete && typeof value === "number";
    return { text: atLeast(isKnown, value ?? 0, count(value)), style: value ? level : isKnown ? undefined : "unknown" };
  };
  return [
    figure(jobs?.waiting, !jobs?.unstarted_partitions),
    figure(jobs?.scheduled?.jobs, true),
    figure(jobs?.running, !jobs?.unknown_partitions),
    figure(jobs?.retrying, !jobs?.unknown_partitions, "warning"),
    figure(jobs?.failed, !jobs?.failed_unknown, "error"),
  ];
}
