// The tree of `muster explain`, and below it the pods, Events and logs that a cluster sends on request.

import { call, textOf, useRoute } from "./api.js";
import { html, useEffect, useState } from "./libraries.js";
import { STATES } from "./model.js";
import { chip, clusterLink, command, count, pending, submitted, table } from "./parts.js";

/**
 * @typedef {{kind: string, namespace?: string, name: string, state: string, reason?: string, message?: string, children?: Node[]}} Node
 * @typedef {{team: string, cluster: string, kind: string, namespace: string, name: string}} Subject
 * @typedef {{state: string, message: string, columns: {name: string, priority: number}[], pods: unknown[][], events: string[][], source: string, log: string}} Seen
 */

const WORKLOADS = ["Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "Job"];
/** So many clusters of a placement are shown. */
const MAX_CLUSTERS = 10;
/** @type {Record<string, string>} */
const VIEWS = { pods: "Pods", events: "Events", log: "Log", previous: "Previous log" };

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

/** @param {{view: string, subject: Subject, user: string}} props */
function Look({ view, subject, user }) {
  const [read, setRead] = useState(/** @type {{data?: Seen, error?: string}} */ ({}));
  useEffect(() => {
    call("look", { view, ...subject }).then((data) => setRead({ data }), (error) => setRead({ error: textOf(error) }));
  }, []);
  if (!read.data) return pending(read);
  const { state, message, columns, pods, events, source, log } = read.data;
  const facts = (/** @type {unknown[]} */ cells) => columns.flatMap((it, at) => (at && !it.priority ? [`${it.name} ${cells[at]}`] : [])).join(", ");
  return html`${message && html`<p class="error" role="alert">${state}: ${message}</p>`}
    ${pods.length > 0 && html`<ul>${pods.map((cells) => html`<li key=${cells[0]} class="pod"><b>Pod ${cells[0]}</b> ${facts(cells)}
      <${Views} views=${["log", "previous", "events"]} subject=${{ ...subject, kind: "Pod", name: cells[0] }} user=${user} /></li>`)}</ul>`}
    ${events.length > 0 && table("events", ["Last seen", "Type", "Reason", "Object", "Message"], events)}
    ${log && html`<p class="faint">The last lines of ${source}</p><div class="log" tabindex="0"><pre>${log}</pre></div>`}
    ${!message && !pods.length && !events.length && !log && html`<p class="faint">There is nothing to show.</p>`}`;
}

/** @param {{views: string[], subject: Subject, user?: string}} props */
function Views({ views, subject, user }) {
  const [open, setOpen] = useState("");
  return html`${views.map((view) => html` <button class="small" data-view=${view} aria-expanded=${open === view}
      onClick=${() => setOpen(open === view ? "" : view)}>${VIEWS[view]}</button>`)}
    ${open && html`<div class="look">${user ? html`<${Look} key=${open} view=${open} subject=${subject} user=${user} />`
      : html`<p class="faint">Log in to see this here, or run:</p>${command(words(open, subject))}`}</div>`}`;
}

/** @param {{node: Node, team: string, cluster?: string, isObject?: boolean, isOpen?: boolean, user?: string}} props */
function Branch({ node, team, cluster, isObject, isOpen, user }) {
  const { kind, namespace = "", name, state, children = [] } = node;
  const isCluster = !isObject && kind === "ManagedCluster";
  const [isExpanded, setExpanded] = useState(/** @type {boolean | undefined} */ (undefined));
  const isShown = isExpanded ?? (!isCluster || isOpen);
  const shown = kind === "Placement" && !isObject ? children.slice(0, MAX_CLUSTERS) : children;
  const views = WORKLOADS.includes(kind) ? ["pods", "log", "events"] : kind === "Pod" ? ["log", "previous", "events"] : ["events"];
  return html`<li>${chip(STATES[state], state)} <b>${kind} ${isCluster ? clusterLink(name) : [namespace, name].filter(Boolean).join("/")}</b>
    ${" "}${[node.reason, node.message].filter(Boolean).join(": ")}
    ${isCluster && children.length > 0 && html` <button class="small" aria-expanded=${Boolean(isShown)} onClick=${() => setExpanded(!isShown)}>Objects</button>`}
    ${isObject && html`<${Views} views=${views} subject=${{ team, cluster, kind, namespace, name }} user=${user} />`}
    ${isShown && shown.length > 0 && html`<ul>${shown.map((child, at) => html`<${Branch} key="${child.kind} ${child.namespace}/${child.name}"
      node=${child} team=${team} cluster=${isCluster ? name : cluster} isObject=${kind === "ManifestWork"} isOpen=${at === 0} user=${user} />`)}
      ${shown.length < children.length && html`<li class="faint">Filter to see the other clusters.</li>`}</ul>`}
  </li>`;
}

/**
 * With `cluster`, only that cluster's branch is shown. A change of `state` reads the tree again.
 * @param {{set: string, cluster?: string, state?: string, user?: string}} props
 */
export function Tree({ set, cluster, state, user }) {
  const [filter, setFilter] = useState(/** @type {Record<string, string>} */ (cluster ? { cluster } : {}));
  /** @type {{data?: {tree: Node, matched: number, notes: string[]}, error?: string}} */
  const read = useRoute("explain", { set, ...filter }, { key: state });
  const placements = read.data?.tree.children ?? [];
  const roots = cluster ? placements.flatMap((it) => it.children ?? []) : placements;
  return html`<div class="explain">
    ${!cluster && html`<form class="row" onSubmit=${submitted(setFilter)}>
      <select name="state" aria-label="State of the clusters">${["", ...Object.keys(STATES)].map((it) => html`<option value=${it}>${it || "any state"}</option>`)}</select>
      <input name="labels" placeholder="region=eu" aria-label="Labels of the clusters" /><button>Filter</button>
      <span class="faint">${read.data && [`Matching: ${count(read.data.matched, "cluster")}`, ...read.data.notes].join(". ")}</span>
    </form>`}
    ${read.data ? html`<ul class="tree">${roots.map((node) => html`<${Branch} key=${node.name} node=${node} team=${set.split("/")[0]} isOpen user=${user} />`)}</ul>` : pending(read)}
  </div>`;
}
