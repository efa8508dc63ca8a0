// The tree of `muster explain`, and below it the pods, Events and logs that a cluster sends on request.

import { useFilter, useLive, useRoute } from "./api.js";
import { html, useState } from "./libraries.js";
import { CLUSTER_STATES, STATES } from "./model.js";
import { chip, clusterChip, clusterLink, command, count, logLines, pending, submitted, table } from "./parts.js";

/**
 * @typedef {{kind: string, namespace?: string, name: string, state: string, clusterState?: string, reason?: string, message?: string, children?: Node[]}} Node
 * @typedef {{team: string, cluster: string, kind: string, namespace: string, name: string}} Subject
 * @typedef {{state: string, message: string, columns: {name: string, priority: number}[], pods: unknown[][], events: string[][], source: string, log: string}} Seen
 */

const WORKLOADS = ["Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "Job"];
/** So many clusters of a placement are shown. */
const MAX_CLUSTERS = 10;
/** More healthy objects of a work than this are folded. */
const MAX_HEALTHY = 3;
/** @type {Record<string, string>} */
const VIEWS = { pods: "Pods", events: "Events", log: "Log", previous: "Previous log" };

/** The values of kubectl's STATUS for a pod that is starting or leaving. */
const UNDER_WAY = /^(Pending|SchedulingGated|ContainerCreating|PodInitializing|Init:\d+\/\d+|Running|NotReady|Terminating)$/;
/** The styles of pods, worst first. */
const POD_STYLES = ["failed", "progressing", "waiting", "succeeded"];

/** @param {Node} node */
export const nameOf = ({ kind, namespace, name }) => `${kind} ${[namespace, name].filter(Boolean).join("/")}`;

/**
 * Reads a row of kubectl's table of pods.
 * @param {Seen["columns"]} columns
 * @param {unknown[]} cells
 */
function podOf(columns, cells) {
  const cell = (/** @type {string} */ name) => String(cells[columns.findIndex((it) => it.name === name)] ?? "");
  const [status, [ready, containers]] = [cell("Status"), cell("Ready").split("/")];
  const isFine = ["Completed", "Succeeded"].includes(status) || (status === "Running" && ready === containers);
  const style = !status ? "waiting" : isFine ? "succeeded" : UNDER_WAY.test(status) ? "progressing" : "failed";
  const facts = columns.flatMap((it, at) => (at && !it.priority && it.name !== "Status" ? [`${it.name} ${cells[at]}`] : []));
  return { name: String(cells[0]), status: status === "Running" && !isFine ? "Running, not ready" : status || "Unknown", style, facts: facts.join(", ") };
}

/** @type {(view: string, subject: Subject) => string[]} */
function words(view, { cluster, kind, namespace, name }) {
  const what = {
    pods: ["get", "pods"],
    events: ["events", "--for", name],
    log: ["logs", `${kind.toLowerCase()}/${name}`],
    previous: ["logs", `${kind.toLowerCase()}/${name}`, "--previous"],
  }[view] ?? [];
  return [...what, ...(namespace ? ["-n", namespace] : ["-A"]), "--cluster", cluster];
}

/** @param {{view: string, subject: Subject, verdict?: string, user: string}} props */
function Look({ view, subject, verdict, user }) {
  /** @type {{data?: Seen, error?: string}} */
  const read = useLive("look", { view, ...subject }, view === "pods" && verdict);
  if (read.error) return html`<p class="faint message" role="status">${read.error}</p>`;
  if (!read.data) return pending(read);
  const { state, message, columns, pods, events, source, log } = read.data;
  const rows = pods.map((cells) => podOf(columns, cells)).sort((one, other) => POD_STYLES.indexOf(one.style) - POD_STYLES.indexOf(other.style));
  return html`${message && html`<p class="faint message" role="status">${state}: ${message}</p>`}
    ${pods.length > 0 && html`<ul>${rows.map((pod) => html`<li key=${pod.name} class="pod">${chip(pod.style, pod.status)} <b>Pod ${pod.name}</b> ${pod.facts}
      <${Views} views=${["log", "previous", "events"]} subject=${{ ...subject, kind: "Pod", name: pod.name }} user=${user} /></li>`)}</ul>`}
    ${events.length > 0 && table("events", ["Last seen", "Type", "Reason", "Object", "Message"], events)}
    ${log && logLines(`The last lines of ${source}`, log)}
    ${!message && !pods.length && !events.length && !log && html`<p class="faint">There is nothing to show.</p>`}`;
}

/** @param {{views: string[], subject: Subject, first?: string, verdict?: string, user?: string}} props */
function Views({ views, subject, first = "", verdict, user }) {
  const [chosen, setOpen] = useState(/** @type {string | undefined} */ (undefined));
  const open = chosen ?? first;
  return html`${views.map((view) => html` <button class="small" data-view=${view} aria-expanded=${open === view}
      onClick=${() => setOpen(open === view ? "" : view)}>${VIEWS[view]}</button>`)}
    ${open && html`<div class="look">${user ? html`<${Look} key=${open} view=${open} subject=${subject} verdict=${verdict} user=${user} />`
      : html`<p class="faint">Log in to see this here, or run:</p>${command(words(open, subject))}`}</div>`}`;
}

/**
 * The buttons of an object. Its pods are read again when its message changes.
 * @param {{node: Node, team: string, cluster: string, showsPods?: boolean, user?: string}} props
 */
export function ObjectViews({ node: { kind, namespace = "", name, message }, team, cluster, showsPods, user }) {
  const views = WORKLOADS.includes(kind) ? ["pods", "log", "events"] : kind === "Pod" ? ["log", "previous", "events"] : ["events"];
  const first = showsPods && user && views.includes("pods") ? "pods" : "";
  return html`<${Views} views=${views} subject=${{ team, cluster, kind, namespace, name }} first=${first} verdict=${message} user=${user} />`;
}

/** @param {{node: Node, team: string, cluster?: string, isObject?: boolean, isOpen?: boolean, user?: string}} props */
function Branch({ node, team, cluster, isObject, isOpen, user }) {
  const { kind, name, state, children = [] } = node;
  const isCluster = !isObject && kind === "ManagedCluster";
  const [isExpanded, setExpanded] = useState(/** @type {boolean | undefined} */ (undefined));
  const isShown = isExpanded ?? (!isCluster || isOpen);
  const [isUnfolded, setUnfolded] = useState(false);
  const isWork = !isObject && kind === "ManifestWork";
  const rank = (/** @type {Node} */ it) => Object.keys(STATES).indexOf(it.state);
  const healthy = isWork ? children.filter((it) => it.state === "ok").length : 0;
  const folded = healthy > MAX_HEALTHY && !isUnfolded ? healthy : 0;
  const sorted = isWork ? [...children].sort((one, other) => rank(one) - rank(other)) : children;
  const shown = sorted.slice(0, kind === "Placement" && !isObject ? MAX_CLUSTERS : sorted.length - folded);
  return html`<li>${node.clusterState ? clusterChip(node.clusterState) : chip(STATES[state], state)} <b>${isCluster ? html`${kind} ${clusterLink(name)}` : nameOf(node)}</b>
    ${" "}${node.message}${node.reason && html` <span class="faint">(${node.reason})</span>`}
    ${isCluster && children.length > 0 && html` <button class="small" aria-expanded=${Boolean(isShown)} onClick=${() => setExpanded(!isShown)}>Objects</button>`}
    ${isObject && html`<${ObjectViews} node=${node} team=${team} cluster=${cluster} user=${user} />`}
    ${isShown && children.length > 0 && html`<ul>${shown.map((child, at) => html`<${Branch} key="${child.kind} ${child.namespace}/${child.name}"
      node=${child} team=${team} cluster=${isCluster ? name : cluster} isObject=${kind === "ManifestWork"} isOpen=${at === 0} user=${user} />`)}
      ${healthy > MAX_HEALTHY && html`<li><button class="small fold" aria-expanded=${isUnfolded} onClick=${() => setUnfolded(!isUnfolded)}>
        ${count(healthy, "healthy object")}</button></li>`}
      ${!isWork && shown.length < children.length && html`<li class="faint">Filter to see the other clusters.</li>`}</ul>`}
  </li>`;
}

/**
 * With `cluster`, only that cluster's branch is shown. A change of `state` reads the tree again.
 * @param {{set: string, cluster?: string, state?: string, user?: string}} props
 */
export function Tree({ set, cluster, state, user }) {
  const [filter, setFilter] = useFilter();
  /** @type {{data?: {tree: Node, matched: number, notes: string[]}, error?: string}} */
  const read = useRoute("explain", { ...(cluster ? { cluster } : filter), set }, { key: state });
  const placements = read.data?.tree.children ?? [];
  const roots = cluster ? placements.flatMap((it) => it.children ?? []) : placements;
  return html`<div class="explain">
    ${!cluster && html`<form class="row" onSubmit=${submitted(setFilter)}>
      <select name="state" aria-label="State of the clusters">${["", ...Object.keys(CLUSTER_STATES)].map((it) =>
        html`<option value=${it} defaultSelected=${it === filter.state}>${CLUSTER_STATES[it]?.[1] ?? "any state"}</option>`)}</select>
      <input name="labels" defaultValue=${filter.labels} placeholder="region=eu" aria-label="Labels of the clusters" /><button>Filter</button>
      <span class="faint">${read.data && [`Matching: ${count(read.data.matched, "cluster")}`, ...read.data.notes].join(". ")}</span>
    </form>`}
    ${read.data ? html`<ul class="tree">${roots.map((node) => html`<${Branch} key=${node.name} node=${node} team=${set.split("/")[0]} isOpen user=${user} />`)}</ul>` : pending(read)}
  </div>`;
}
