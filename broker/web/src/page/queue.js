// The jobs of a queue by their state, and its failures by their cause.

import { chart } from "./chart.js";
import { answer, h, link, title, viewLink } from "./elements.js";
import { atLeast, count, duration, plural } from "./format.js";
import { recordElement } from "./records.js";

/** Further causes are folded. */
const CAUSES_SHOWN = 8;

/**
 * @typedef {import("./elements.js").Get} Get
 * @typedef {import("./records.js").TopicRecord} TopicRecord
 *
 * @typedef {object} Jobs
 * @property {number | null} waiting
 * @property {{jobs: number, periodic: number, next_due_ms: number | null} | null} scheduled
 * @property {number} running
 * @property {number} retrying
 * @property {number} failed
 * @property {string | null} failed_unknown
 * @property {number} dropped
 * @property {boolean} keeps_failed
 * @property {number} unknown_partitions
 * @property {number} unstarted_partitions
 * @property {string[]} problems
 *
 * @typedef {{jobs: Jobs | null, topic_count: number}} Summary
 * @typedef {{key: string, text: string, varies: boolean, jobs: number, first_ms: number, last_ms: number, examples: number[][]}} Cause
 * @typedef {{topic: string, causes: {jobs: number, found: number, rows: Cause[]}}} Failures
 * @typedef {{level: string, text?: string}} State
 *
 * @typedef {object} Queue
 * @property {string} name
 * @property {number} now_ms
 * @property {string | null} bootstrap_server
 * @property {Summary | null} summary
 * @property {Failures | {hidden: string} | null} failures
 * @property {import("./chart.js").Point[] | null} chart
 */

/** @type {(jobs: number, isComplete: boolean) => string} */
const haveFailed = (jobs, isComplete) => `${isComplete ? "" : "At least "}${plural(jobs, "job")} ${jobs === 1 ? "has" : "have"} failed.`;

/**
 * What the lag of a queue does not tell. The level is "good" only if it is known that no job has failed.
 * @param {Summary} summary
 * @returns {State}
 */
export function queueState({ jobs, topic_count: topics }) {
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

const STATES = ["Waiting", "Scheduled", "Running", "Retrying", "Failed"];
export const JOB_COLUMNS = STATES.map((name) => [name, "number wide"]);

/**
 * The number of jobs in each of the states, with its class.
 * @param {Jobs | null} jobs
 */
function figures(jobs) {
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

/** @param {Summary} summary */
export const jobCells = ({ jobs }) => figures(jobs).map(({ text, style }) => h("span", { class: style }, text));

/** @type {(jobs: Jobs, summary: Summary, now: number) => Element} */
function tiles(jobs, summary, now) {
  const { scheduled } = jobs;
  const unreported = jobs.unknown_partitions > 0 && `no report for ${plural(jobs.unknown_partitions, "partition")}`;
  const unstarted = summary.topic_count === 0 ? "no worker has started" : jobs.unstarted_partitions > 0 && `not started in ${plural(jobs.unstarted_partitions, "partition")}`;
  const due = scheduled?.next_due_ms;
  const next = due ? (due > now ? `next in ${duration((due - now) / 1000)}` : `due for ${duration((now - due) / 1000)}`) : "for a later time";
  const notes = [
    unreported || unstarted || "for their first attempt",
    scheduled ? [next, scheduled.periodic > 0 && `, ${count(scheduled.periodic)} periodic`] : summary.topic_count === 0 ? unstarted : "a broker does not answer",
    unreported || "held by workers",
    unreported || "wait for another attempt",
    jobs.failed_unknown ?? (jobs.keeps_failed ? "given up, and not sent back" : "dropped in the last day, as far as the running brokers remember"),
  ];
  const all = figures(jobs).map(({ text, style }, at) =>
    h("div", { class: style }, h("dt", null, STATES[at]), h("dd", { class: style }, text), h("dd", { class: "muted" }, notes[at])),
  );
  return h("dl", { class: "numbers jobs" }, all);
}

/**
 * The examples of each unfolded cause, by its element. They do not change while the user reads them.
 * @type {WeakMap<Element, TopicRecord[]>}
 */
const examples = new WeakMap();

/** @type {(get: Get, topic: string, cause: Cause, key: string) => Promise<unknown>} */
async function exampleList(get, topic, cause, key) {
  const element = document.querySelector(`details[data-key="${CSS.escape(key)}"]`);
  if (!element?.hasAttribute("open")) {
    if (element) examples.delete(element);
    return h("p", { class: "muted" }, "Reading the jobs…");
  }
  const records = examples.get(element) ?? [];
  if (records.length === 0) {
    for (const [partition, offset] of cause.examples) {
      records.push(...(await get("api/search", { topics: topic, partition, from_offset: offset, to_offset: offset + 1 })).records);
    }
    if (records.length === cause.examples.length) examples.set(element, records);
  }
  if (records.length === 0) return h("p", { class: "warning" }, "The dead letters cannot be read.");
  const rest = cause.jobs - records.length;
  return [records.map((record, at) => recordElement(record, at === 0)), rest > 0 && h("p", { class: "muted" }, `Not shown: ${plural(rest, "more job")}.`)];
}

/** @type {(get: Get, queue: Queue) => Promise<unknown>} */
async function failureList(get, { name, failures, now_ms: now, bootstrap_server: server }) {
  if (!failures) return null;
  if ("hidden" in failures) return [title("Failures", null), h("p", { class: "muted" }, failures.hidden)];
  const { topic, causes } = failures;
  const rows = [];
  for (const cause of causes.rows) {
    const [first, last] = [cause.first_ms, cause.last_ms].map((ms) => `${duration((now - ms) / 1000)} ago`);
    const notes = [cause.varies && "and similar · ", first !== last ? `last ${last} · first ${first}` : last];
    const text = h("span", null, h("code", null, cause.text || "No cause was given."), h("span", { class: "muted" }, notes));
    const summary = h("summary", null, text, h("span", { class: "badge", title: plural(cause.jobs, "job") }, count(cause.jobs)));
    const key = `${encodeURIComponent(name)}/${cause.key}`;
    rows.push(h("details", { class: "failure", "data-key": key }, summary, h("div", null, await exampleList(get, topic, cause, key))));
  }
  const rare = rows.splice(CAUSES_SHOWN);
  const unlisted = causes.found - causes.rows.length;
  const word = /^\w[\w.-]*$/.test(name) ? name : "QUEUE";
  // Without an address, the command could use the saved connection of another cluster.
  const target = `-b ${server ?? "HOST:PORT"}`;
  return [
    title("Failures", `${plural(causes.jobs, "job")}, ${plural(causes.found, "cause")}`, viewLink("Search all", { search: topic, header: `__dlq.errors.group=${name}` })),
    h(
      "div",
      { class: "failures", "data-key": "failures" },
      rows,
      rare.length > 0 && h("details", { class: "failure", "data-key": "rare" }, h("summary", null, plural(rare.length, "more cause")), rare),
    ),
    h(
      "p",
      { class: "muted" },
      unlisted > 0 && `Not shown: ${plural(unlisted, "rarer cause")}. `,
      [h("code", null, `millrace dead-letters list ${word} ${target}`), " lists the jobs, and "],
      [h("code", null, `millrace dead-letters retry ${word} --all ${target}`), " sends them back."],
    ),
  ];
}

/**
 * Everything about a queue except its members and partitions.
 * @param {Get} get
 * @param {Queue} queue
 * @param {State} progress The answer about its lag.
 * @param {unknown} details
 */
export async function queueView(get, queue, progress, details) {
  const { summary, chart: points } = queue;
  if (!summary) return h("ul", { class: "answers" }, answer("", "The jobs of this queue are not known yet.", details));
  const { jobs } = summary;
  const state = queueState(summary);
  const level = ["error", "warning", ""].find((level) => [state.level, progress.level].includes(level)) ?? "good";
  const answers = h("ul", { class: "answers" }, answer(level, [state.text, progress.text].filter(Boolean).join(" "), details));
  if (!jobs) return [answers, h("p", { class: "muted" }, "The numbers of jobs need the permission Describe on all topics of the queue.")];
  const dropped = `The queue has dropped ${plural(jobs.dropped, "failed job")}, because it had no dead-letter topic. To keep such jobs, set errors.deadletterqueue.topic.name on the group.`;
  const problems = [...jobs.problems, ...(jobs.dropped > 0 ? [dropped] : [])];
  return [
    answers,
    problems.map((text) => h("div", { class: "problem warning" }, text[0].toUpperCase(), text.slice(1))),
    tiles(jobs, summary, queue.now_ms),
    points &&
      h(
        "div",
        { class: "charts" },
        chart("Jobs per second", points, [["added", "added"], ["finished", "left the queue"]]),
        chart("Backlog", points, [["backlog", "unfinished jobs"]]),
      ),
    await failureList(get, queue),
  ];
}
