// The status page. It asks the broker for JSON every two seconds, builds the elements that show it, and changes only what
// differs, so that focus, selection and scroll positions survive. Names and records are always set as text, never as HTML.

import { chart } from "./chart.js";
import { answer, h, heading, link, table, viewLink } from "./elements.js";
import { atLeast, bytes, count, duration, percent, perSecond, plural, twoDigits } from "./format.js";
import { failedAnswer, jobCells, JOB_COLUMNS, queueState, queueView } from "./queue.js";
import { recordElement } from "./records.js";
import { subjectList, subjectView } from "./schemas.js";

const UPDATE_INTERVAL_MS = 2000;
/** The time between two points in the charts of a consumer group. */
const MINUTE_MS = 60_000;
/** Rows that are shown at first, and after "Show more". */
const ROWS = { groups: 15, topics: 50, partitions: 10 };
const ROWS_MAX = 1000;
/** A search pauses when it has found this number of records. */
const MATCHES_MAX = 100;

const main = document.getElementById("main");
const filter = document.getElementById("filter");
const loginForm = document.getElementById("login");
const searchForm = document.getElementById("search");
const logout = document.getElementById("logout");

/** The header with the user's password. It is stored nowhere else, so a reload logs the user out. */
let authorization;

/** What the user has chosen, except for the topic or group, which is in the address. */
const view = { order: "rate", ...ROWS, partition: "", before: "" };

// Elements

/** The children with the attribute `data-key`, by its value. */
function keyed(parent) {
  const children = new Map();
  for (const child of parent.children) {
    const key = child.getAttribute("data-key");
    if (key !== null) children.set(key, child);
  }
  return children;
}

/** Changes `old` until it equals `next`. Children with a key keep their elements when their order changes. */
function morph(old, next) {
  if (old.nodeName === "DETAILS") next.open = old.open;
  if (old.isEqualNode(next)) return;
  if (old.nodeType === Node.TEXT_NODE) {
    old.data = next.data;
    return;
  }
  for (const { name, value } of [...next.attributes]) old.setAttribute(name, value);
  for (const { name } of [...old.attributes]) if (!next.hasAttribute(name)) old.removeAttribute(name);
  const chosen = next.nodeName === "SELECT" ? next.value : null;
  const [before, after] = [keyed(old), keyed(next)];
  for (const [key, child] of before) if (!after.has(key)) child.remove();
  let children = [...next.childNodes];
  if (old.matches("tbody:hover")) {
    // Rows do not move away from the pointer.
    const positions = new Map([...before.keys()].map((key, position) => [key, position]));
    const position = (row) => positions.get(row.getAttribute("data-key")) ?? positions.size;
    children = children.sort((a, b) => position(a) - position(b));
  }
  let at = old.firstChild;
  for (const child of children) {
    const key = child.nodeType === Node.ELEMENT_NODE ? child.getAttribute("data-key") : null;
    const match = key !== null ? before.get(key) : at?.dataset?.key === undefined ? at : null;
    if (match?.nodeName !== child.nodeName) {
      old.insertBefore(child, at);
      continue;
    }
    if (match === at) at = at.nextSibling;
    else old.insertBefore(match, at);
    morph(match, child);
  }
  while (at) {
    const rest = at;
    at = at.nextSibling;
    rest.remove();
  }
  if (chosen !== null) old.value = chosen;
}

function show(...children) {
  const focused = document.activeElement;
  morph(main, h("main", { id: "main" }, ...children));
  if (focused !== document.activeElement && focused.isConnected) focused.focus({ preventScroll: true });
}

// Parts of the page

const missesRecords = (group) => group.lost_records > 0 || group.partitions_at_risk > 0 || group.partitions_beyond_end > 0;

/** The verdict on a group, and what the page knows besides. */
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

const problem = ({ level, what, help, command }) =>
  h("div", { class: `problem ${level}` }, h("strong", null, what), h("div", null, help), command && h("pre", null, command));

const isCluster = (status) => status.brokers.some((broker) => broker.id !== status.node);

/** Which groups are missing, given the ids of their coordinators. -1 means that some have none. */
function missingGroups(coordinators) {
  const ids = coordinators.filter((id) => id >= 0);
  const named = ids.length > 0 && `The groups that ${ids.length > 1 ? "brokers" : "broker"} ${ids.join(", ")} ${ids.length > 1 ? "coordinate" : "coordinates"} may be missing.`;
  return [named, coordinators.includes(-1) && "Groups without a coordinator are missing."].filter(Boolean).join(" ");
}

/** The level, the answer and its details. It is "good" only if all groups and their lags are known. */
function groupsAnswer({ behind, catching_up, unknown, total, rows, missing_coordinators }) {
  const missing = missingGroups(missing_coordinators);
  const unsure = [unknown > 0 && `The progress of ${plural(unknown, "group")} is not known.`, missing].filter(Boolean).join(" ");
  const first = rows.find((group) => group.problem);
  if (behind) {
    return ["warning", `${behind === 1 ? "1 group is" : `${count(behind)} groups are`} behind.`, [first && [link("group", first.name), `: ${cause(first, Date.now())}`, unsure && ". "], unsure]];
  }
  if (catching_up) return ["", `${catching_up === 1 ? "1 group is" : `${count(catching_up)} groups are`} catching up.`, unsure];
  if (unsure) return ["", "It is not known whether groups are behind.", unsure];
  return total ? ["good", "No group is behind.", plural(total, "group")] : ["", "There are no consumer groups."];
}

function answers(status) {
  const worst = status.problems[0]?.level ?? "good";
  const subject = isCluster(status) ? "The cluster" : "The broker";
  const running = status.brokers.filter((broker) => broker.state === "running").length;
  const brokers = isCluster(status) ? `Brokers known to run: ${running} of ${status.brokers.length}. ` : "";
  const health = {
    good: [`${subject} is healthy.`, "Clients can read and write."],
    warning: [`${subject} works, but needs attention.`, brokers],
    error: [`${subject} is not healthy.`, `${brokers}Some requests of clients fail.`],
  }[worst];
  return [
    h("ul", { class: "answers", role: "status" }, answer(worst, ...health), answer(...groupsAnswer(status.groups)), failedAnswer(status.failed_jobs)),
    status.problems.map(problem),
  ];
}

function sparkline(values, label) {
  if (values.length < 3) return null;
  const max = Math.max(...values, 1);
  const points = values.map((value, at) => `${at},${(23 - (22 * value) / max).toFixed(1)}`).join(" ");
  return h("svg", { class: "spark", viewBox: `0 0 ${values.length - 1} 24`, preserveAspectRatio: "none", role: "img", "aria-label": label }, h("polyline", { points }));
}

function numbers(status, process) {
  const { history } = status;
  const minutes = duration(history.bytes_in.length * history.interval_s);
  const number = (name, value, ...details) => h("div", null, h("dt", null, name), h("dd", null, value), details.map((detail) => h("dd", { class: "muted" }, detail)));
  // Only the writes are known for all brokers.
  const here = isCluster(status) ? `, broker ${status.node}` : "";
  const isComplete = status.is_measured && status.unknown_partitions === 0;
  const written = isComplete
    ? [sparkline([...history.bytes_in, status.bytes_in], `Bytes written in the last ${minutes}`), `${count(status.records_in)} records/s`]
    : [status.is_measured ? `without ${plural(status.unknown_partitions, "partition")}` : "measuring the other brokers"];
  const disks = process.disks.map(({ path, size, free }) => {
    const used = size ? (size - free) / size : 0;
    const bar = h("meter", { value: used.toFixed(3), high: 0.9, optimum: 0, title: path, "aria-label": `${path} used` });
    return number(process.disks.length > 1 ? `Disk ${path}` : `Disk${here}`, `${bytes(free)} free`, bar, `${percent(used)} of ${bytes(size)} used`);
  });
  return h(
    "dl",
    { class: "numbers" },
    number(isCluster(status) ? "Written, all brokers" : "Written", atLeast(isComplete, status.bytes_in, `${bytes(status.bytes_in)}/s`), ...written),
    number(`Read${here}`, `${bytes(status.bytes_out)}/s`, sparkline([...history.bytes_out, status.bytes_out], `Bytes read in the last ${minutes}`)),
    number(here ? `Produce p99${here}` : "Produce latency, p99", status.produce_p99 === null ? "–" : `${twoDigits.format(status.produce_p99 * 1000)} ms`),
    disks,
    status.backup && number("Last backup", status.backup.point_ms === null ? "none yet" : `${duration((status.now_ms - status.backup.point_ms) / 1000)} ago`),
    number(`Memory${here}`, bytes(process.memory), process.cpu === null ? null : `CPU ${percent(process.cpu)} of a core`, plural(process.connections, "connection")),
  );
}

function brokers(status) {
  if (!isCluster(status)) return null;
  const hasRacks = status.brokers.some((broker) => broker.rack);
  const disk = (disks) => (disks?.error ? h("span", { class: "error" }, "disk error") : disks ? `${bytes(disks.free)} of ${bytes(disks.size)}` : "–");
  const columns = [["Broker"], ["Address", "wide"], hasRacks && ["Rack", "wide"], ["State"], ["Leads", "number"], ["Replicas", "number wide"], ["Disk free", "number"]];
  const rows = status.brokers.map((broker) => [
    `${broker.id}`,
    [
      `${broker.id}${broker.id === status.node ? " (this one)" : ""}`,
      broker.address,
      hasRacks && (broker.rack ?? "–"),
      h("span", { class: broker.state === "running" ? "good" : "error", title: broker.error }, broker.state === "unreachable" ? "does not answer" : broker.state),
      count(broker.leaders),
      count(broker.replicas),
      disk(broker.disks),
    ].filter((cell) => cell !== false),
  ]);
  const controller = h("span", { class: "muted" }, status.controller === null ? "No controller is active." : `Broker ${status.controller} is the controller.`);
  return [h("div", { class: "title" }, h("h2", null, "Brokers"), controller), table("Brokers", columns.filter(Boolean), rows)];
}

/** A title and a table for the consumer groups, and the same for the share groups. Those without rows are left out. */
function groupTables(list, now) {
  const tables = [["Consumer groups", "Group", false], ["Queues", "Queue", true]]
    .map(([title, kind, isQueue]) => [title, kind, list.rows.filter((group) => (group.type === "share") === isQueue)])
    .filter(([, , rows]) => rows.length > 0);
  return tables.map(([title, kind, rows]) => [
    h("div", { class: "title" }, h("h2", null, title), h("span", { class: "muted" }, found({ rows, found: list.rows.length < list.found ? list.found : rows.length }))),
    groupTable(title, kind, rows, now),
  ]);
}

function groupTable(title, kind, groups, now) {
  const isQueue = kind === "Queue";
  const columns = [[kind], ["Behind", "number"], ...(isQueue ? JOB_COLUMNS : [["Records", "number wide"]]), ["Why", "why"], ["Members", "number wide"], ["Topics", "wide"]];
  const rows = groups.map((group) => {
    const state = isQueue && queueState(group);
    const more = group.topic_count - group.topics.length;
    const topics = group.topics.flatMap((topic, at) => [at > 0 && ", ", link("topic", topic)]);
    return [
      group.name,
      [
        link("group", group.name),
        h("span", { class: group.problem && "warning" }, group.lag ? duration(group.seconds) : "–"),
        ...(isQueue ? jobCells(group) : [atLeast(group.unknown_partitions === 0, group.lag, count(group.lag))]),
        [state.text && h("span", { class: state.level }, `${state.text} `), h("span", { class: missesRecords(group) && "warning" }, cause(group, now))],
        count(group.members),
        [topics, more > 0 && ` and ${more} more`],
      ],
    ];
  });
  return table(title, columns, rows, "groups");
}

function topicTable(topics, status) {
  const columns = [["Topic"], ["Written", "number"], ["Records", "number wide"], [isCluster(status) ? `Read, broker ${status.node}` : "Read", "number wide"], ["Records in total", "number wide"], ["Size", "number"], ["Partitions", "number"]];
  const isComplete = (topic) => status.is_measured && topic.unknown === 0;
  /** The worst state of any partition. */
  const trouble = (topic) => {
    const states = [[topic.offline, "offline", "error"], [topic.unknown, "not known", "error"], [topic.under_replicated, "under-replicated", "warning"], [topic.moving, "moving", "muted"]];
    const [number, name, style] = states.find(([number]) => number > 0) ?? [];
    return number && h("span", { class: style }, `${count(number)} ${name} of `);
  };
  const rows = topics.map((topic) => [
    topic.name,
    [
      link("topic", topic.name),
      atLeast(isComplete(topic), topic.bytes_in, `${bytes(topic.bytes_in)}/s`),
      atLeast(isComplete(topic), topic.records_in, perSecond(topic.records_in)),
      `${bytes(topic.bytes_out)}/s`,
      count(topic.records),
      bytes(topic.bytes),
      [trouble(topic), count(topic.partitions)],
    ],
  ]);
  return table("Topics", columns, rows);
}

const more = (list, name) =>
  list.rows.length < list.found && view[name] < ROWS_MAX && h("button", { type: "button", class: "more", "data-more": name }, `Show more ${name}`);

const found = ({ found, rows }) => (rows.length < found ? `${rows.length} of ${count(found)}` : count(found));

function overview(status) {
  const { topics, groups, process } = status;
  const orders = { rate: "busiest", name: "name", size: "size" };
  const order = Object.entries(orders).map(([key, name]) => h("button", { type: "button", "data-order": key, "aria-pressed": `${view.order === key}` }, name));
  show(
    filter.value === "" && (status.restricted ? health(status, "Details of the brokers need the permission Describe on the cluster.") : [answers(status), numbers(status, process), brokers(status)]),
    groupTables(groups, status.now_ms),
    more(groups, "groups"),
    h("div", { class: "title" }, h("h2", null, "Topics"), h("span", { class: "muted" }, found(topics), " · ", viewLink("Search records", { search: filter.value ? `*${filter.value}*` : "*" })), h("span", { class: "order muted" }, "Order: ", order)),
    filter.value !== "" || topics.rows.some((topic) => !topic.internal)
      ? topicTable(topics.rows, status)
      : h("div", { class: "empty" }, authorization ? "There are no topics that you may describe." : "There are no topics yet.", status.first_command && [" To write the first records, type in a terminal on this broker's machine or in its pod:", h("pre", null, status.first_command)]),
    more(topics, "topics"),
  );
  const about = [process?.version, process && `up ${duration((status.now_ms - process.started_ms) / 1000)}`, `broker ${status.node}`, `cluster ${status.cluster}`];
  document.getElementById("about").textContent = about.filter(Boolean).join(" · ");
  const worst = status.problems?.[0]?.level;
  document.title = worst ? `${status.problems[0].what} – Millrace` : "Millrace";
}

/** The oldest open transaction of each partition. */
function transactionTable(transactions) {
  if (transactions.length === 0) return null;
  const columns = [["Partition"], ["Transactional id"], ["Producer", "number wide"], ["First offset", "number wide"], ["Open for", "number"]];
  const shown = { rows: transactions.slice(0, view.partitions), found: transactions.length };
  const rows = shown.rows.map((row) => [`${row.partition}`, [`${row.partition}`, row.transactional_id ?? "–", `${row.producer_id}`, count(row.first_offset), duration(row.seconds)]]);
  return [h("div", { class: "title" }, h("h2", null, "Open transactions"), h("span", { class: "muted" }, found(shown))), table("Open transactions", columns, rows)];
}

async function showTopic(name) {
  const topic = await get("api/topic", { name });
  const partitions = { rows: topic.partitions.slice(0, view.partitions), found: topic.partition_count };
  const rows = partitions.rows.map((row) => [
    `${row.partition}`,
    [
      `${row.partition}`,
      row.offline ? h("span", { class: "error" }, "offline") : row.unreachable ? h("span", { class: "error" }, `${row.leader} does not answer`) : `${row.leader}`,
      [
        row.replicas.join(", "),
        row.under_replicated && h("span", { class: "warning" }, `, in sync: ${row.reachable_isr.join(", ") || "none"}`),
        row.adding_replicas.length > 0 && h("span", { class: "muted" }, `, moving to ${row.adding_replicas.join(", ")}`),
      ],
      count(row.start),
      count(row.end),
      bytes(row.bytes),
    ],
  ]);
  const records = await recordList(topic);
  const missing = missingGroups(topic.missing_coordinators);
  const columns = [["Partition"], ["Leader", "number"], ["Replicas", "number wide"], ["First offset", "number wide"], ["End offset", "number"], ["Size", "number"]];
  show(
    heading("Topic", name),
    topic.settings.length > 0 && h("p", null, h("code", null, topic.settings.join("  "))),
    topic.transactions.filter((transaction) => transaction.problem).slice(0, view.partitions).map((transaction) => problem(transaction.problem)),
    topic.groups.length > 0 ? groupTables({ rows: topic.groups, found: topic.groups.length }, Date.now()) : h("div", { class: "title" }, h("h2", null, "Consumer groups")),
    missing ? h("p", { class: "warning" }, missing) : topic.groups.length === 0 && h("p", { class: "muted" }, "No group has committed offsets of this topic."),
    h("div", { class: "title" }, h("h2", null, "Partitions"), h("span", { class: "muted" }, found(partitions))),
    table("Partitions", columns, rows),
    more(partitions, "partitions"),
    transactionTable(topic.transactions),
    records,
  );
  document.title = `${name} – Millrace`;
}

/** The last response with records. It stays on the page while the user reads an unfolded record. */
let shownRecords;

async function recordList(topic) {
  const title = h("div", { class: "title" }, h("h2", null, "Last records"), h("span", { class: "muted" }, topic.may_read && [viewLink("Search", { search: topic.name }), " · "], viewLink("Schemas", { schemas: topic.name })));
  if (!topic.may_read) return [title, h("p", { class: "muted" }, "Records need the permission Read on the topic.")];
  const query = { topic: topic.name, partition: view.partition, before: view.before };
  const key = JSON.stringify(query);
  const isPaused = () => main.querySelector("#records details[open]")?.closest("#records").dataset.key === key;
  let result;
  try {
    result = isPaused() ? shownRecords : await get("api/records", query);
    // The user may have unfolded a record during the request.
    if (isPaused()) result = shownRecords;
    shownRecords = result;
  } catch (error) {
    if (!error.status) throw error;
    return [title, h("p", { class: "muted" }, error.message)];
  }
  const option = (value, text) => h("option", { value, selected: value === view.partition }, text);
  const choices = [option("", "All partitions"), topic.partitions.map(({ partition }) => option(`${partition}`, `Partition ${partition}`))];
  const oldest = result.records.at(-1);
  const start = topic.partitions.find(({ partition }) => `${partition}` === view.partition)?.start;
  const controls = [
    h("select", { id: "partition", "aria-label": "Partition" }, choices),
    view.before && h("button", { type: "button", "data-before": "" }, "Newest"),
    view.partition && oldest?.offset > start && h("button", { type: "button", "data-before": oldest.offset }, "Older"),
  ];
  if (isPaused()) title.lastChild.append(" · paused while a record is open");
  title.append(...controls.filter(Boolean));
  const records = result.records.map((record) => recordElement(record));
  const { partitions_unavailable: unavailable, partitions_skipped: skipped } = result;
  return [
    title,
    unavailable > 0 && h("p", { class: "warning" }, `The records of ${plural(unavailable, "partition")} are not known: no leader has returned them.`),
    skipped > 0 && h("p", { class: "muted" }, `Not read: ${plural(skipped, "more partition")}. Choose one to see its records.`),
    h("div", { id: "records", "data-key": key }, records.length > 0 ? records : unavailable + skipped === 0 && h("p", { class: "muted" }, "There are no records.")),
  ];
}

/** The level of the answer about a group's lag. */
const lagLevel = (summary) => (summary.problem || missesRecords(summary) ? "warning" : summary.unknown || summary.cause === "catching-up" ? "" : "good");

/** The state of a group, its members, and its partitions. `members` and `partitions` are tables. */
function showMembers(kind, group, state, members, partitions) {
  show(
    heading(kind, group.name),
    state,
    h("div", { class: "title" }, h("h2", null, "Members"), h("span", { class: "muted" }, count(group.member_count))),
    group.members_hidden && h("p", { class: "muted" }, "Members need the permission Describe on all topics of the group."),
    group.members.length > 0 && members,
    h("div", { class: "title" }, h("h2", null, "Partitions"), h("span", { class: "muted" }, count(group.partition_count))),
    partitions,
  );
  document.title = `${group.name} – Millrace`;
}

async function showQueue(group) {
  const members = group.members.map((member) => [member.id, [member.client || member.id, member.host, count(member.partitions)]]);
  const partitions = group.partitions.map((row) => [
    `${row.topic}-${row.partition}`,
    [
      [link("topic", row.topic), `-${row.partition}`],
      row.lag ? duration(row.seconds) : "–",
      count(row.lag),
      group.members_hidden ? "–" : h("span", { class: row.readers === 0 && row.lag > 0 && "warning" }, count(row.readers)),
      count(row.dead_letters),
      count(row.committed),
      count(row.end),
    ],
  ]);
  const columns = [["Partition"], ["Behind", "number"], ["Records", "number"], ["Members", "number"], ["Dead letters waiting", "number wide"], ["Start", "number wide"], ["End", "number wide"]];
  const details = [`Share group, state ${group.state}`, group.dead_letter_topic && [", dead letters go to ", link("topic", group.dead_letter_topic)]];
  const progress = group.summary && { level: lagLevel(group.summary), text: `${cause(group.summary, Date.now())}.` };
  const state = await queueView(get, group, progress, details);
  showMembers("Queue", group, state, table("Members", [["Client"], ["Host"], ["Partitions", "number"]], members), table("Partitions", columns, partitions));
}

async function showGroup(name) {
  const group = await get("api/group", { name });
  if (group.type === "share") await showQueue(group);
  else showConsumerGroup(group);
}

function showConsumerGroup(group) {
  const now = Date.now();
  const who = (member) => (member ? `${member.client} (${member.host})` : group.member_count > 0 && !group.members_hidden ? "no member" : "–");
  const members = group.members.map((member) => [member.id, [member.client || member.id, member.host, count(member.partitions), count(member.lag)]]);
  const partitions = group.partitions.map((row) => [
    `${row.topic}-${row.partition}`,
    [
      [link("topic", row.topic), `-${row.partition}`],
      row.lag ? duration(row.seconds) : "–",
      count(row.lag),
      [
        h("span", { class: row.member === null && row.lag > 0 && "warning" }, who(group.members[row.member])),
        group.members[row.moves_to] && h("span", { class: "muted" }, `, moves to ${who(group.members[row.moves_to])}`),
      ],
      count(row.committed),
      count(row.end),
      row.last_commit_ms ? `${duration((now - row.last_commit_ms) / 1000)} ago` : "–",
    ],
  ]);
  const columns = [["Partition"], ["Behind", "number"], ["Records", "number"], ["Read by"], ["Committed", "number wide"], ["End", "number wide"], ["Last commit", "number wide"]];
  const details = `State ${group.state}, ${group.type} protocol${group.protocol && `, assignor ${group.protocol}`}`;
  const state = group.summary && h("ul", { class: "answers" }, answer(lagLevel(group.summary), `${cause(group.summary, now)}.`, details));
  const command = group.summary?.record_command;
  const record = command && h("p", null, h("code", null, `${command} -b ${group.bootstrap_server ?? "HOST:PORT"}`), " shows the next record.");
  const charts =
    group.chart?.length > 1 &&
    h(
      "div",
      { class: "charts" },
      chart("Records per second", group.chart, [["added", "written"], ["finished", "committed"]], MINUTE_MS),
      chart("Lag", group.chart, [["backlog", "records"]], MINUTE_MS),
    );
  showMembers("Consumer group", group, [state, record, charts], table("Members", [["Client"], ["Host"], ["Partitions", "number"], ["Records behind", "number"]], members), table("Partitions", columns, partitions));
}

async function showSchemas(address) {
  const asked = location.hash;
  const subject = address.get("subject");
  const children = await (subject === null ? subjectList(get, address) : subjectView(get, address));
  if (asked !== location.hash) return;
  show(children);
  document.title = `${subject ?? "Schemas"} – Millrace`;
}

// Search

/** The search on the page. Its loop ends when another one replaces it. */
let search;

/** The parameter for one end of a range: an offset, a duration such as `90m` (ago), or a time, by default in the local zone. */
function bound(name, text) {
  if (!text) return {};
  if (/^\d+$/.test(text)) return { [`${name}_offset`]: text };
  const [, number, unit] = /^(\d+) ?([smhd])$/.exec(text) ?? [];
  // Date.parse guesses at other forms, and reads a date alone as UTC.
  const [, date, clock = "00:00"] = /^(\d{4}-\d\d-\d\d)(?:[ T](.+))?$/.exec(text) ?? [];
  const ms = unit ? Date.now() - number * { s: 1e3, m: 6e4, h: 36e5, d: 864e5 }[unit] : date ? Date.parse(`${date}T${clock}`) : NaN;
  if (Number.isNaN(ms)) throw new Error(`Cannot read "${text}". Use an offset, a duration such as 90m or 2d, or a time such as 2026-01-31 12:00.`);
  return { [`${name}_ms`]: ms };
}

/** Fills the form from the address, and starts unless the address has only the topics. */
function openSearch(address) {
  const inputs = [...searchForm.querySelectorAll("input")];
  for (const input of inputs) input.value = address.get(input.name) ?? "";
  search = { records: [], problems: [], denied: [], searched: 0, remaining: 0, next: "", state: "new" };
  if ([...address.keys()].length === 1) return;
  // An input named "contains" would hide that method of the form.
  const { search: topics, text: contains, from, to, ...conditions } = Object.fromEntries(inputs.map(({ name, value }) => [name, value]));
  try {
    search.query = { topics: topics.trim(), contains, ...conditions, ...bound("from", from.trim()), ...bound("to", to.trim()) };
    runSearch(search);
  } catch (error) {
    Object.assign(search, { state: "failed", error: error.message });
  }
}

/** Asks for one step after the other. */
async function runSearch(own) {
  const run = (own.run = {});
  const isRunning = () => search === own && own.run === run;
  const limit = own.records.length + MATCHES_MAX;
  Object.assign(own, { state: "running", error: undefined });
  try {
    while (own.state === "running") {
      const step = await get("api/search", { ...own.query, next: own.next }, 60_000);
      if (!isRunning()) return;
      own.records.push(...step.records);
      own.problems.push(...step.problems);
      const state = step.next === null ? "done" : own.records.length >= limit ? "stopped" : "running";
      Object.assign(own, { state, next: step.next, searched: own.searched + step.searched, remaining: step.remaining, denied: step.denied_topics, partitions: step.partitions });
      showSearch();
    }
  } catch (error) {
    if (!isRunning()) return;
    Object.assign(own, { state: error.status ? "failed" : "stopped", error: error.status ? error.message : "The broker does not answer." });
    showSearch();
  }
}

function showSearch() {
  const { state, records, searched, remaining, problems, denied, partitions, error } = search;
  const total = searched + remaining;
  const isComplete = state === "done" && problems.length === 0;
  const progress = isComplete ? `Searched all ${plural(searched, "offset")}.` : state === "done" ? `Searched ${plural(searched, "offset")}.` : `${state === "running" ? "Searching:" : "Stopped after"} ${count(searched)} of about ${plural(total, "offset")}.`;
  const button = (action, text) => h("button", { type: "button", "data-search": action, "data-key": "button" }, text);
  show(
    !["new", "failed"].includes(state) &&
      h(
        "div",
        { class: "title", "data-key": "progress" },
        h("h2", null, `Found ${plural(records.length, "record")}`),
        h("span", { class: "muted", role: "status" }, progress),
        state !== "done" && [h("progress", { max: total || 1, value: searched, "aria-label": "Progress" }), state === "running" ? button("stop", "Stop") : button("continue", "Continue")],
      ),
    error && h("p", { class: "error", role: "alert" }, error),
    partitions === 0 && h("p", { class: "warning" }, "No topic that you may read has this name and partition. In a pattern, * means any text."),
    denied.length > 0 && h("p", { class: "warning" }, `Not searched, because they need the permission Read: ${denied.join(", ")}.`),
    problems.slice(0, ROWS.partitions).map(({ topic, partition, reason }) => h("p", { class: "warning" }, `${topic}-${partition} was not searched to its end: ${reason}`)),
    problems.length > ROWS.partitions && h("p", { class: "warning" }, `Neither were ${plural(problems.length - ROWS.partitions, "more partition")}.`),
    h("div", { id: "records", "data-key": "records" }, records.map((record) => recordElement(record))),
  );
  document.title = "Search – Millrace";
}

// Updates

/** How often the user has opened another view. */
let navigations = 0;

async function get(path, query, timeoutMs = 10_000) {
  const given = Object.entries(query).filter(([, value]) => value !== "");
  const [sent, navigation] = [authorization, navigations];
  const response = await fetch(`${path}?${new URLSearchParams(given)}`, { headers: sent ? { authorization: sent } : {}, signal: AbortSignal.timeout(timeoutMs) });
  const body = await (response.ok ? response.json() : response.text());
  // The user may have logged out or opened another view meanwhile. Both start a new update.
  if (sent !== authorization || navigation !== navigations) throw new DOMException("The view has changed.", "InvalidStateError");
  if (response.ok) return body;
  const error = new Error(body);
  error.status = response.status;
  throw error;
}

/** What a user without permissions for the cluster sees of it. */
function health(status, reason) {
  const problems = [
    [!status.has_controller, "This broker has no active controller."],
    [status.offline_partitions, `Partitions without a leader: ${status.offline_partitions}.`],
    [status.failed_disks, `Full or failed disks of this broker: ${status.failed_disks}.`],
    [status.fenced_brokers, `Brokers that are down: ${status.fenced_brokers}.`],
    [status.under_replicated_partitions, `Under-replicated partitions: ${status.under_replicated_partitions}.`],
  ].filter(([exists]) => exists).map(([, text]) => answer("warning", text, "Run millrace cluster health for details."));
  const summary = problems.length ? answer("warning", "Only health is shown.", reason) : answer("good", "The cluster is healthy.", reason);
  return h("ul", { class: "answers", role: "status" }, ...problems, summary, status.failed_jobs && failedAnswer(status.failed_jobs));
}

function showLogin(status) {
  const how = status.can_log_in ? "log in" : "open this page at localhost, for example with kubectl port-forward, and log in";
  const missing = "Topics and groups need a login with a password, and this node has no listener for clients with SCRAM or PLAIN.";
  show(health(status, status.has_passwords === false ? missing : `To see topics and groups, ${how}.`));
  document.getElementById("about").textContent = `broker ${status.node}`;
  document.title = "Millrace";
  loginForm.hidden = !status.can_log_in;
  filter.hidden = true;
}

function logIn(user, password) {
  authorization = `Basic ${btoa(String.fromCharCode(...new TextEncoder().encode(`${user}:${password}`)))}`;
  logout.textContent = `Log out ${user}`;
  document.getElementById("refusal").textContent = "";
  return update();
}

function logOut(reason) {
  authorization = undefined;
  search = undefined;
  logout.hidden = true;
  document.getElementById("refusal").textContent = reason;
  show();
  return update();
}

let timer;
let failingSince;

async function update() {
  clearTimeout(timer);
  if (document.hidden) return;
  const address = new URLSearchParams(location.hash.slice(1));
  filter.placeholder = filter.ariaLabel = address.has("schemas") ? "Filter subjects" : "Filter topics and groups";
  if (address.has("schemas")) filter.value = address.get("schemas");
  const failure = document.getElementById("failure");
  try {
    if (address.has("search")) {
      // The status tells whether a login is needed.
      const status = search ? null : await get("api/status", { topics: 0, groups: 0 });
      if (status && !status.topics && !status.starting) showLogin(status);
      else if (status && !search && `#${address}` === `#${new URLSearchParams(location.hash.slice(1))}`) {
        openSearch(address);
        showSearch();
      }
    } else if (address.has("topic")) await showTopic(address.get("topic"));
    else if (address.has("group")) await showGroup(address.get("group"));
    else if (address.has("schemas") || address.has("subject")) await showSchemas(address);
    else {
      const status = await get("api/status", { find: filter.value, order: view.order, topics: view.topics, groups: view.groups });
      if (status.starting) show(h("ul", { class: "answers", role: "status" }, answer("warning", "The broker is starting.", "It checks its logs.")));
      else if (!status.topics) showLogin(status);
      else overview(status);
    }
    failingSince = undefined;
  } catch (error) {
    if (error.name === "InvalidStateError") return;
    if (authorization && [401, 429].includes(error.status)) return logOut(error.message);
    // A link to a topic or group leads to the login first.
    const status = error.status === 403 && !authorization && (await get("api/status", {}).catch(() => null));
    if (status?.restricted) showLogin(status);
    failingSince = status?.restricted ? undefined : (failingSince ?? new Date());
    if (failingSince) failure.textContent = error.status ? error.message : `The broker has not answered since ${failingSince.toLocaleTimeString()}. The page shows its last state.`;
  }
  if (authorization) [loginForm.hidden, logout.hidden, filter.hidden] = [true, false, false];
  searchForm.hidden = !search;
  failure.hidden = !failingSince;
  main.classList.toggle("old", Boolean(failingSince));
  clearTimeout(timer);
  timer = setTimeout(update, UPDATE_INTERVAL_MS);
}

document.addEventListener("visibilitychange", update);
addEventListener("hashchange", ({ oldURL }) => {
  navigations += 1;
  if (oldURL.includes("#schemas")) filter.value = "";
  Object.assign(view, { ...ROWS, partition: "", before: "" });
  search = undefined;
  scrollTo(0, 0);
  update();
});
loginForm.addEventListener("submit", (event) => {
  event.preventDefault();
  const { user, password } = loginForm.elements;
  logIn(user.value, password.value);
  password.value = "";
});
searchForm.addEventListener("submit", (event) => {
  event.preventDefault();
  // An address with only the topics would not start the search.
  const fields = [...new FormData(searchForm)].filter(([name, value]) => value !== "" || name === "text");
  const address = new URLSearchParams(fields);
  if (location.hash !== `#${address}`) history.pushState(null, "", `#${address}`);
  openSearch(address);
  showSearch();
});
logout.addEventListener("click", () => logOut(""));
filter.addEventListener("input", () => {
  const isSchemas = location.hash.startsWith("#schemas");
  if (isSchemas) history.replaceState(null, "", `#schemas=${encodeURIComponent(filter.value)}`);
  if (!isSchemas && location.hash.length > 1) location.hash = "";
  else update();
});
main.addEventListener("toggle", update, { capture: true });
main.addEventListener("change", ({ target }) => {
  if (target.matches("select.addresses")) location.hash = target.value;
  if (target.id === "partition") Object.assign(view, { partition: target.value, before: "" });
  update();
});
main.addEventListener("click", ({ target }) => {
  const button = target.closest("button");
  if (!button) return;
  const { order, more, before } = button.dataset;
  if (button.dataset.search) {
    if (button.dataset.search === "stop") Object.assign(search, { state: "stopped", run: undefined });
    else runSearch(search);
    showSearch();
  }
  if (order) view.order = order;
  if (more) view[more] = ROWS_MAX;
  if (before !== undefined) view.before = before;
  update();
});
document.addEventListener("keydown", (event) => {
  if (event.key === "/" && !event.target.matches("input, select, textarea")) {
    event.preventDefault();
    filter.focus();
  } else if (event.key === "Escape" && event.target === filter) {
    filter.value = "";
    filter.blur();
    if (location.hash.startsWith("#schemas")) location.hash = "schemas";
    update();
  }
});
update();
