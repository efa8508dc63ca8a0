// Why a set or a revision has failed, and which objects fail now.

import { useLive, useRoute } from "./api.js";
import { html } from "./libraries.js";
import { STATES, isRolledBack, standing, stateOf } from "./model.js";
import { Age, chip, clusterLink, command, count, logLines, pending } from "./parts.js";
import { ObjectViews, nameOf } from "./tree.js";

/**
 * @typedef {import("./model.js").Failure} Failure
 * @typedef {import("./model.js").ReplicaSet} ReplicaSet
 * @typedef {import("./model.js").Revision} Revision
 * @typedef {import("./tree.js").Node} Node
 * @typedef {{node: Node, isObject: boolean, clusters: string[]}} Culprit
 */

/** More objects than this are only in the tree. */
const MAX_OBJECTS = 5;

/**
 * The last log lines that a cluster's agent has kept. The query has the rights of the user.
 * A change of `stage` asks again, since the hub may learn of a failure before the agent has its lines.
 * @param {{set: string, failure: Failure, stage?: string}} props
 */
function KeptLines({ set, failure: { template, cluster }, stage }) {
  /** @type {{data?: {state: string, message: string, source: string, log: string}, error?: string}} */
  const read = useLive("failure-log", { set, template, cluster }, stage);
  if (!read.data && !read.error) return pending(read);
  const { state, message, source, log } = read.data ?? {};
  if (log) return logLines(`The last lines of ${source || "the log"} on ${cluster}`, log);
  const why = read.error ?? (state === "not found" || !message ? "its agent has kept none" : `${state}: ${message}`);
  return html`<p class="faint message">No log lines from ${cluster}: ${why}</p>`;
}

/** @param {{set: string, failure: Failure, revision?: number, stage?: string, user?: string}} props */
export function FailureLog({ set, failure, revision, stage, user }) {
  if (!failure.cluster) return null;
  const [namespace, name] = set.split("/");
  const words = ["rollout", "history", name, "-n", namespace, ...(revision ? ["--revision", String(revision)] : [])];
  return html`<div class="kept">${user ? html`<${KeptLines} key=${failure.time} set=${set} failure=${failure} stage=${stage} />`
    : html`<p class="faint">Log in to see the last log lines here, or run:</p>${command(words)}`}</div>`;
}

/**
 * Returns what makes a cluster fail: its failed objects, else those that missed the deadline, else a work, else itself.
 * @param {Node} cluster
 * @returns {Culprit[]}
 */
function culpritsOf(cluster) {
  const works = cluster.children ?? [];
  const objects = works.flatMap((work) => work.children ?? []).filter((it) => it.state !== "ok");
  const failed = objects.filter((it) => it.state === "failed");
  const work = works.find((it) => it.state === "failed");
  const nodes = failed.length ? failed : work ? [work] : objects.length ? objects : [cluster];
  return nodes.map((node) => ({ node, isObject: objects.includes(node), clusters: [cluster.name] }));
}

/**
 * Lists each failing object once, with the first of its clusters.
 * @param {{set: string, user?: string}} props
 */
function FailingObjects({ set, user }) {
  /** @type {{data?: {tree: Node}, error?: string}} */
  const read = useRoute("explain", { set, state: "failed" });
  /** @type {Map<string, Culprit>} */
  const found = new Map();
  for (const culprit of (read.data?.tree.children ?? []).flatMap((it) => it.children ?? []).flatMap(culpritsOf)) {
    const key = culprit.isObject ? nameOf(culprit.node) : `${culprit.node.kind} ${culprit.node.reason}`;
    if (found.has(key)) found.get(key)?.clusters.push(...culprit.clusters);
    else found.set(key, culprit);
  }
  if (!found.size) return null;
  const rows = [...found].slice(0, MAX_OBJECTS).map(([key, { node, isObject, clusters: [cluster, ...others] }], at) =>
    html`<li key="${key} ${cluster}">${chip(STATES[node.state], node.state)} <b>${nameOf(node)}</b> on ${clusterLink(cluster)}${others.length > 0 && " and others"}: ${node.message}
      ${isObject && html`<${ObjectViews} node=${node} team=${set.split("/")[0]} cluster=${cluster} showsPods=${at === 0} user=${user} />`}</li>`);
  return html`<div class="failing"><h4>Failing now</h4><ul class="tree">${rows}
    ${found.size > rows.length && html`<li class="faint">The tree below has ${count(found.size - rows.length, "other object")}.</li>`}</ul></div>`;
}

/**
 * Says what becomes of the clusters, now that the release has failed.
 * @param {ReplicaSet} set
 */
function consequence(set) {
  const isHeld = ["Pause", "Freeze"].includes(set.status.waitsFor ?? "");
  switch (stateOf(set)) {
    case "rollback-incomplete": return "Some clusters could not go back.";
    case "rolling-back": return isHeld ? "The clusters go back once the set is neither paused nor frozen." : "The clusters are going back.";
    case "rolled-back": return "The clusters have gone back.";
    default: return "The rollout has stopped.";
  }
}

/**
 * The opening of a failing set's page.
 * @param {{set: ReplicaSet, wanted?: Revision, user?: string}} props
 */
export function Cause({ set, wanted, user }) {
  const failure = set.failure ?? wanted?.failure;
  return html`<div class="cause">
      ${set.failure && html`<h3 class="error">${wanted ? `Release ${wanted.number}` : "The rollout"} failed <${Age} time=${set.failure.time} /> ago</h3>`}
      <p class="message">${set.failure?.reason ?? set.status.message}</p>
      ${failure && html`<${FailureLog} set=${set.actor} failure=${failure} stage=${standing(set)[1]} user=${user} />`}
      ${(!isRolledBack(set) || set.clusters[0]?.state === "failed") && html`<${FailingObjects} set=${set.actor} user=${user} />`}
    </div>
    ${set.failure && html`<p class="message consequence">${consequence(set)}</p>`}`;
}
