// The frame of the status page: it chooses the view for the address, draws it every two seconds, and handles the login.

import { get, hasLogin, Refusal, setLogin } from "./api.js";
import { brokersView } from "./brokers.js";
import { addressOf, addressWith, answer, h, pill } from "./elements.js";
import { findQuery, findView } from "./find.js";
import { count } from "./format.js";
import { groupView } from "./group.js";
import { groupsQuery, groupsView } from "./groups.js";
import { show } from "./morph.js";
import { healthAnswers, overview, overviewQuery } from "./overview.js";
import { recordView } from "./record.js";
import { subjectList, subjectView } from "./schemas.js";
import { closeSearch, searchView } from "./search.js";
import { topicView } from "./topic.js";
import { topicsQuery, topicsView } from "./topics.js";

/**
 * @typedef {import("./types.js").Status} Status
 *
 * @typedef {object} Route
 * @property {string} name The field of the address that selects it.
 * @property {import("./types.js").View} view
 * @property {(address: URLSearchParams) => import("./types.js").Query} [query] The rows that it needs in the status.
 * @property {string} [filter] The label of the filter, if the field's value is one.
 */

const UPDATE_INTERVAL_MS = 2000;
const FIND = "Find topics and groups";
const SECTIONS = { "": "Overview", topics: "Topics", groups: "Groups", queues: "Queues", schemas: "Schemas", brokers: "Brokers" };

/** @type {Route} */
const OVERVIEW = { name: "", view: overview, query: overviewQuery };
/** @type {Route[]} */
const ROUTES = [
  { name: "search", view: searchView },
  { name: "topic", view: topicView },
  { name: "record", view: recordView },
  { name: "group", view: groupView },
  { name: "subject", view: subjectView },
  { name: "brokers", view: brokersView },
  { name: "topics", view: topicsView, query: topicsQuery, filter: "Filter topics" },
  { name: "groups", view: groupsView, query: groupsQuery, filter: "Filter groups" },
  { name: "queues", view: groupsView, query: groupsQuery, filter: "Filter queues" },
  { name: "schemas", view: subjectList, filter: "Filter subjects" },
  { name: "find", view: findView, query: findQuery, filter: FIND },
];

/** @param {string} id */
const byId = (id) => /** @type {HTMLElement} */ (document.getElementById(id));
const [main, failure, logout] = ["main", "failure", "logout"].map(byId);
const filter = /** @type {HTMLInputElement} */ (byId("filter"));
const loginForm = /** @type {HTMLFormElement} */ (byId("login"));

let address = new URLSearchParams();
let route = OVERVIEW;
/** Names the list, topic, group or record on the page. */
let shownKey = "";
/** Only the newest update may draw. */
let updates = 0;
let timer = 0;
/** @type {Date | undefined} */
let failingSince;

const currentKey = () => `${route.name}=${route.filter || route.name === "search" ? "" : address.get(route.name)}`;

/** @param {unknown} content A part can be a function that builds it. */
function draw(content) {
  const key = currentKey();
  const hadFocus = main.contains(document.activeElement);
  const parts = [content].flat().map((part) => (typeof part === "function" ? part() : part));
  show(main, h("main", null, h("div", { "data-key": key }, parts)));
  // The way back from a record leads to the same results.
  if (route.name !== "record" && !document.getElementById("results")) closeSearch();

  if (key !== shownKey) scrollTo(0, 0);
  if (key !== shownKey && hadFocus) main.focus({ preventScroll: true });
  shownKey = key;
}

/** @param {Status} status */
function drawFrame(status) {
  const isOpen = Boolean(status.topics);
  const section = main.querySelector(".path a")?.getAttribute("href")?.slice(1, -1) ?? route.name;
  const [worst] = status.problems ?? [];
  const down = status.brokers?.filter(({ state }) => state && state !== "running").length;
  /** @type {Status["counts"]} */
  const counts = { ...status.counts, brokers: { total: status.brokers?.length, attention: down } };
  const links = Object.entries(SECTIONS).map(([name, text]) => {
    const { total, attention } = counts[name] ?? {};
    const level = name === "" ? worst?.level : attention > 0 && "warning";
    const mark = level && h("span", { class: `dot ${level}`, role: "img", "aria-label": "needs attention", title: name ? `Need attention: ${count(attention)}` : worst.what });
    return h("a", { href: `#${name}`, "aria-current": name === section && "page" }, text, total > 0 && [" ", pill("", count(total))], mark);
  });
  show(byId("views"), h("nav", null, isOpen && links));

  filter.hidden = !isOpen;
  logout.hidden = !(isOpen && hasLogin());
  loginForm.hidden = isOpen || !status.can_log_in;
  const about = [`Millrace ${status.process?.version ?? ""}`, !status.starting && `broker ${status.node}`, status.cluster && `cluster ${status.cluster}`];
  show(byId("about"), h("footer", null, about.filter(Boolean).join(" · ")));
  document.title = [main.querySelector("h1")?.textContent ?? worst?.what, "Millrace"].filter(Boolean).join(" – ");
}

/**
 * The page of a broker that is starting, or that needs a login.
 * @param {Status} status
 */
function closedView(status) {
  const how = status.can_log_in ? "log in" : "open this page at localhost, for example with kubectl port-forward, and log in";
  const reason = status.has_passwords ? `To see topics and groups, ${how}.` : "Topics and groups need a login with a password, and this node has no listener for clients with SCRAM or PLAIN.";
  return h("ul", { class: "answers", role: "status" }, status.starting ? answer("warning", "The broker is starting.", "It checks its logs.") : healthAnswers(status, reason));
}

async function update() {
  clearTimeout(timer);
  const number = (updates += 1);
  if (document.hidden) return;

  /** @type {Status | undefined} */
  let status;
  try {
    status = /** @type {Status} */ (await get("api/status", { topics: 0, groups: 0, ...route.query?.(address) }));
    if (number !== updates) return;
    const content = status.topics ? await route.view(address, status) : closedView(status);
    if (number !== updates) return;
    draw(content);
    failingSince = undefined;
  } catch (error) {
    if (number !== updates) return;
    const isRefusal = error instanceof Refusal;
    if (isRefusal && hasLogin() && [401, 429].includes(error.status)) return changeUser(null, error.message);
    if (shownKey !== currentKey() || (isRefusal && error.status < 500)) draw(null);
    failingSince ??= new Date();
    failure.textContent = isRefusal ? error.message : `The broker has not answered since ${failingSince.toLocaleTimeString()}. The page shows its last state.`;
  }

  if (status) drawFrame(status);
  main.ariaBusy = "false";
  failure.hidden = !failingSince;
  main.classList.toggle("old", Boolean(failingSince));
  timer = setTimeout(update, UPDATE_INTERVAL_MS);
}

function navigate() {
  address = new URLSearchParams(location.hash.slice(1));
  route = ROUTES.find(({ name }) => address.has(name)) ?? OVERVIEW;
  const text = route.filter ? (address.get(route.name) ?? "") : "";
  if (filter.value !== text) filter.value = text;
  filter.placeholder = filter.ariaLabel = route.filter ?? FIND;
  main.ariaBusy = "true";
  update();
}

/** @type {(login: string | null, refusal?: string) => void} */
function changeUser(login, refusal = "") {
  setLogin(login);
  closeSearch();
  if (login === null) draw(null);
  byId("refusal").textContent = refusal;
  navigate();
}

function applyFilter() {
  if (route.name === "find" && !filter.value) history.replaceState(null, "", "#");
  else if (route.filter) history.replaceState(null, "", addressWith({ [route.name]: filter.value, skip: "" }));
  else if (filter.value) history.pushState(null, "", addressOf({ find: filter.value }));
  navigate();
}

/** @param {EventTarget[]} except */
function closeMenus(except = []) {
  for (const menu of main.querySelectorAll(".menu[open]")) {
    if (except.includes(menu)) continue;
    if (menu.contains(document.activeElement)) menu.querySelector("summary")?.focus();
    menu.removeAttribute("open");
  }
}

addEventListener("hashchange", navigate);
document.addEventListener("visibilitychange", update);
document.addEventListener("click", (event) => closeMenus(event.composedPath()));
// An unfolded cause of failures loads its jobs.
main.addEventListener("toggle", ({ target }) => target instanceof Element && target.matches(".failure") && update(), { capture: true });
filter.addEventListener("input", applyFilter);
logout.addEventListener("click", () => changeUser(null));
loginForm.addEventListener("submit", (event) => {
  event.preventDefault();
  const [user, password] = loginForm.querySelectorAll("input");
  logout.textContent = `Log out ${user.value}`;
  changeUser(`${user.value}:${password.value}`);
  password.value = "";
});
document.addEventListener("keydown", (event) => {
  const { key, target } = event;
  if (key === "/" && target instanceof Element && !target.matches("input, select")) {
    event.preventDefault();
    filter.focus();
  } else if (target === filter && ["Enter", "ArrowDown"].includes(key) && !event.isComposing) {
    event.preventDefault();
    main.querySelector("tbody")?.querySelector("a")?.focus();
  } else if (target === filter && key === "Escape") {
    filter.value = "";
    filter.blur();
    applyFilter();
  } else if (key === "Escape") closeMenus();
});
navigate();
