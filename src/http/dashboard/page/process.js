// The page of the process itself: its agents, watch rules, streams and checks.

import { call, textOf, useFilter } from "./api.js";
import { html, useState } from "./libraries.js";
import { actors, byName, setsOf, standing } from "./model.js";
import { Age, card, chip, count, nameFilter, number, setLink, sum, table, tile } from "./parts.js";

/**
 * @typedef {import("./model.js").Overview} Overview
 * @typedef {{name: string, status: string, message: string, hint?: string}} Finding
 */

/**
 * The statuses of findings, worst first, and the style of each.
 * @type {Record<string, string>}
 */
const FINDINGS = { failed: "failed", warning: "away", ok: "succeeded" };

/** More healthy agents than this are folded. */
const MAX_AGENTS = 10;

/** @param {string} text */
const alarm = (text) => html`<strong class="error">${text}</strong>`;

/** @param {Overview} overview */
function tiles(overview) {
  const [[router], agents, watches, sinks] = ["ReplicaSets", "ClusterAgent", "WatchSupervisor", "EventQueue"].map((role) => actors(overview, role));
  const failing = sum(Object.entries(overview.works.results).map(([result, amount]) => (["ok", "waiting"].includes(result) ? 0 : amount)));
  const [open, limit, waiting] = [sum(watches.map((it) => it.open)), sum(watches.map((it) => it.max_watches)), sum(watches.map((it) => it.waiting.length))];
  const broken = sinks.filter((sink) => sink.failing).length;
  const dead = overview.streams.filter((stream) => stream.state !== "alive").length;
  return html`<div class="tiles">
    ${router && tile("Works on the hub", number(router.works), `${number(router.unowned_works ?? 0)} not owned by a set`)}
    ${agents.length > 0 && tile("Works on agents", number(sum(agents.map((it) => it.works))), failing ? alarm(`${number(failing)} failing`) : `on ${count(agents.length, "agent")}`)}
    ${watches.length > 0 && tile("Watches", `${number(open)}/${number(limit)}`, waiting ? `${number(waiting)} waiting for a slot` : "open / limit", waiting ? "away" : "")}
    ${sinks.length > 0 && tile("Queued events", number(sum(sinks.map((it) => it.waiting))), broken ? alarm(`${count(broken, "sink")} failing`) : `for ${count(sinks.length, "sink")}`)}
    ${actors(overview, "WorkSource").map((it) => tile("Works to send", number(it.waiting), `waiting; ${it.link}`, it.waiting ? "away" : ""))}
    ${tile("Failing streams", number(dead), `of ${number(overview.streams.length)}`, dead ? "failed" : "")}
    ${overview.panics > 0 && tile("Panics", number(overview.panics), "please report them", "failed")}
  </div>`;
}

/** @type {(title: string, name: string, headers: string[], rows: unknown[][]) => unknown} */
const listed = (title, name, headers, rows) => rows.length > 0 && card(title, table(name, headers, rows));

/**
 * What fails comes first.
 * @type {(overview: Overview, isShown: (name: string) => boolean) => unknown}
 */
function sections(overview, isShown) {
  const watches = new Map(actors(overview, "WatchSupervisor").map((it) => [it.actor, it]));
  const rows = actors(overview, "ClusterAgent").filter((it) => isShown(it.cluster)).map(({ cluster, works, evictions, synced }) => {
    const { open = 0, max_watches: limit = 0, waiting = [], refused = {} } = watches.get(cluster) ?? {};
    return [cluster, works, evictions, `${number(open)}/${number(limit)}`, waiting.length, Object.keys(refused).length, synced ? "" : "listing works"];
  });
  const isFine = (/** @type {unknown[]} */ row) => Number(!row.slice(4).some(Boolean));
  rows.sort((one, other) => isFine(one) - isFine(other) || byName(one[0], other[0]));
  const refusals = [...watches.values()].flatMap((it) => Object.entries(it.refused).map((entry) => [it.actor, ...entry]));
  const failing = setsOf(overview).filter((set) => standing(set)[0] === "failed" && isShown(set.actor));
  return [
    listed("Failing sets", "failing-sets", ["Set", "Reason"], failing.map((set) => [setLink(set.actor), set.status.message])),
    listed("Failing works", "troubled", ["Work", "Reason"], Object.entries(overview.works.troubled).filter(([name]) => isShown(name))),
    listed("Refused watches, whose objects are polled", "refusals", ["Cluster", "Watch", "Reason"], refusals.filter(([name]) => isShown(name))),
    rules(overview, isShown),
    streams(overview, isShown),
    rows.length > 0 && card("Agents in this process", html`<details open=${rows.length <= MAX_AGENTS || !isFine(rows[0])}><summary>${count(rows.length, "agent")}</summary>
      ${table("agents", ["Cluster", "#Works", "#Evicting", "#Watches", "#Waiting", "#Refused", ""], rows)}</details>`),
  ];
}

/** @type {(overview: Overview, isShown: (name: string) => boolean) => unknown} */
function rules(overview, isShown) {
  const sinks = actors(overview, "EventQueue").filter((it) => isShown(it.actor)).map((it) => [
    it.actor, it.failing ? html`${chip("failed", "failing")} ${it.failing[0]} <${Age} time=${it.failing[1]} />` : chip("succeeded", "ok"),
    it.waiting, it.delivered, it.objects, it.behind,
  ]);
  const invalid = new Map(actors(overview, "RuleStore").map((it) => [it.actor, it.wrong]));
  const problems = actors(overview, "RuleSupervisor").map((it) => [
    it.actor, { ...it.not_ready, ...it.unresolved, ...invalid.get(it.actor), ...(it.discovery && { discovery: it.discovery }) },
  ]).flatMap(([cluster, wrong]) => Object.entries(wrong).map((entry) => [cluster, ...entry]));
  return [
    listed("Watch rules that are not ready", "rules", ["Cluster", "Rule", "Problem"], problems.filter(([cluster, rule]) => isShown(cluster) || isShown(rule))),
    listed("Sinks", "sinks", ["Sink", "State", "#Waiting", "#Delivered", "#Objects", "#Areas behind"], sinks),
  ];
}

/** @type {(overview: Overview, isShown: (name: string) => boolean) => unknown} */
function streams(overview, isShown) {
  const having = (/** @type {string[]} */ ...states) => states.flatMap((state) => overview.streams.filter((it) => it.state === state && isShown(it.name)))
    .map((it) => [it.name, chip({ alive: "succeeded", failing: "failed" }[it.state] ?? "waiting", it.state), html`<${Age} time=${it.since} />`, it.error]);
  const [dead, alive, headers] = [having("failing", "starting"), having("alive"), ["Stream", "State", "Since", "Reason"]];
  return card("Streams", html`${dead.length > 0 && table("streams", headers, dead)}
    <details><summary>${number(alive.length)} alive</summary>${table("streams", headers, alive)}</details>`);
}

/** @param {{overview: Overview}} props */
export function Process({ overview }) {
  const [filter, setFilter] = useFilter();
  const [findings, setFindings] = useState(/** @type {Finding[] | undefined} */ ([]));
  const isShown = (/** @type {string} */ name) => name.toLowerCase().includes((filter.name ?? "").toLowerCase());
  const check = () => {
    setFindings(undefined);
    call("checks").then((it) => setFindings(it.checks), (error) => setFindings([{ name: "checks", status: "failed", message: textOf(error) }]));
  };
  const found = Object.keys(FINDINGS).flatMap((status) => (findings ?? []).filter((it) => it.status === status && isShown(it.name)));
  const [lease] = actors(overview, "LeaseHolder");
  return html`<div class="title"><h2>This process</h2>
      <span id="process" class="faint">${overview.version}, ${overview.parts}, up <${Age} time=${overview.started_at} /></span>
      ${lease && (lease.standing === "Leading" ? chip("succeeded", "holds the lease") : chip("waiting", `standby${lease.holder ? ` (leader: ${lease.holder})` : ""}`))}
      <div class="row">${nameFilter(filter.name, (name) => setFilter({ name }))}
      <button id="check" disabled=${!findings} onClick=${check}>Run checks</button></div></div>
    ${tiles(overview)}
    ${listed("Checks", "checks", ["Check", "Result", "Finding", "Hint"], found.map((it) => [it.name, chip(FINDINGS[it.status], it.status), it.message, it.hint]))}
    ${sections(overview, isShown)}`;
}
