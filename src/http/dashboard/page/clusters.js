// The list of clusters, the matrix of sets by clusters, and the page of one cluster.

import { Actions } from "./actions.js";
import { useFilter, useRoute } from "./api.js";
import { html, useState } from "./libraries.js";
import { CLUSTER_STATES, isRolledBack, setsOf, standing, waitText } from "./model.js";
import { Age, card, chip, clusterChip, clusterLink, count, number, pending, setLink, submitted, table } from "./parts.js";
import { Tree } from "./tree.js";

/**
 * @typedef {import("./model.js").Overview} Overview
 * @typedef {{state: string, message: string, since?: string, runs: number | null, isUnconfirmed: boolean, wait: import("./model.js").Wait, isBehind: boolean, isPending: boolean, hasDrifted: boolean, images: string[]}} Cell
 * @typedef {{name: string, state: string, labels: Record<string, string>, own: Cell, sets: Record<string, Cell>, works: Record<string, Cell>}} Cluster
 * @typedef {{data?: {total: number, pageSize: number, clusters: Cluster[], notes: string[]}, error?: string}} Read
 */

/** The most sets in the matrix, and the most images in a cell that all its clusters have. */
const MAX_COLUMNS = 30;
const MAX_COMMON_IMAGES = 2;
/**
 * The cause of each state, for a cluster that has no message and waits for nothing.
 * @type {Record<string, string>}
 */
const CAUSES = {
  failed: "a release has failed here",
  unknown: waitText("Offline"),
  paused: waitText("Pause"),
  behind: "lacks the newest release",
};

/** @param {Cell} cell */
function release(cell) {
  const [kind, word] = CLUSTER_STATES[cell.state];
  const notes = [cell.runs && `r${cell.runs}`, cell.state !== "ok" && word, cell.isUnconfirmed ? "unconfirmed" : cell.isPending && "not applied", cell.hasDrifted && "drifted", cell.isBehind && "behind"];
  return chip(cell.state === "ok" && cell.hasDrifted ? "held" : kind, [...new Set(notes.filter(Boolean))].join(", ") || "ok");
}

/** @param {Cell} cell */
const cause = (cell) => cell.message || (cell.state !== "failed" && waitText(cell.wait)) || (CAUSES[cell.state] ?? "");

/** @param {Cluster} cluster */
const labels = (cluster) => Object.entries(cluster.labels).map((it) => it.join("=")).join(", ");

/**
 * Returns the name and the cell that give a cluster its state.
 * @param {Cluster} cluster
 */
const worstOf = (cluster) => Object.entries({ ...(cluster.own.state !== "ok" && { "": cluster.own }), ...cluster.sets, ...cluster.works })
  .find(([, it]) => it.state === cluster.state);

/** @param {{title: string, show: (clusters: Cluster[], filter: Record<string, string>) => unknown}} props */
function Paged({ title, show }) {
  const [filter, setFilter] = useFilter();
  /** @type {Read} */
  const read = useRoute("clusters", title === "Matrix" ? filter : { ...filter, images: "none" });
  const [offset, { total = 0, pageSize = 0, clusters = [], notes = [] } = {}] = [Number(filter.offset ?? 0), read.data];
  // A button that went away or were disabled would lose the focus.
  const turn = (/** @type {string} */ label, /** @type {number} */ by, /** @type {boolean} */ isPossible) => html`<button id=${label.toLowerCase()}
    aria-disabled=${String(!isPossible)} onClick=${() => isPossible && setFilter({ offset: String(Math.max(0, offset + by)) })}>${label}</button>`;
  const field = (/** @type {string} */ name, /** @type {string} */ label, example = label) =>
    html`<input name=${name} type="search" size="14" placeholder=${example} aria-label=${label} defaultValue=${filter[name]} />`;
  return html`<section class="card" data-key=${title}>
    <div class="title"><h2>${title}</h2><form class="row" onSubmit=${submitted((fields) => setFilter({ ...fields, offset: "" }))}>
      <select name="state" aria-label="State of the clusters">${["", ...Object.keys(CLUSTER_STATES)].map((it) =>
        html`<option value=${it} defaultSelected=${it === filter.state}>${CLUSTER_STATES[it]?.[1] ?? "any state"}</option>`)}</select>
      ${field("name", "Cluster name")}${field("labels", "Labels of the clusters", "region=eu")}${field("set", "Set name")}${field("image", "Image")}
      <button>Filter</button></form></div>
    ${read.data ? clusters.length > 0 && show(clusters, filter) : pending(read)}
    <div key="pages" class="row pages">
      <span class="faint">${read.data && [total > pageSize ? `${number(offset + 1)} to ${number(offset + clusters.length)} of ${count(total, "cluster")}, worst first` : count(total, "cluster"), ...notes].join(". ")}</span>
      ${(filter.offset || total > pageSize) && [turn("Previous", -pageSize, offset > 0), turn("Next", pageSize, offset + pageSize < total)]}</div>
  </section>`;
}

/** @param {{overview: Overview}} props */
export function Clusters({ overview }) {
  const rolledBack = setsOf(overview).filter(isRolledBack);
  const row = (/** @type {Cluster} */ cluster) => {
    const [name, worst] = worstOf(cluster) ?? [];
    const undone = cluster.state === "ok" && rolledBack.find((set) => set.failure?.cluster === cluster.name);
    const state = worst ? clusterChip(cluster.state) : chip("waiting", "no works");
    const problem = undone ? `${undone.actor}: its newest release has failed here: ${undone.failure?.reason}`
      : worst && cluster.state !== "ok" && [name, cause(worst)].filter(Boolean).join(": ");
    const text = problem ? html`<div class="detail">${problem}</div>` : html`<div class="line" title=${labels(cluster)}>${labels(cluster)}</div>`;
    return [clusterLink(cluster.name), state, html`<${Age} time=${worst?.since} />`, Object.keys(cluster.sets).length, text];
  };
  return html`<${Paged} title="Clusters" show=${(/** @type {Cluster[]} */ all) => table("fleet", ["Cluster", "State", "Since", "#Sets", "Cause, or labels"], all.map(row))} />`;
}

/**
 * Renders an image. A long name is cut, and its tag never is.
 * @param {string} image
 */
function imageLine(image) {
  const [, name, tag = ""] = /^([^:@]*)(.*)$/.exec(image.split("/").at(-1) ?? "") ?? [];
  return html`<div class="image"><span>${name}</span>${tag.replace(/(sha256:.{12}).*/, "$1")}</div>`;
}

/**
 * @param {Cell | undefined} cell
 * @param {(image: string) => boolean} stands Whether an image differs between clusters, or is searched for.
 */
function matrixCell(cell, stands) {
  if (!cell) return html`<td></td>`;
  const [first, common] = [cell.images.filter(stands), cell.images.filter((it) => !stands(it))];
  const shown = [...first, ...common.slice(0, Math.max(0, MAX_COMMON_IMAGES - first.length))];
  return html`<td title=${[cause(cell), ...cell.images].join("\n").trim()}>${release(cell)}${shown.map(imageLine)}
    ${cell.images.length > shown.length && html`<div class="faint">and ${cell.images.length - shown.length} more</div>`}</td>`;
}

/** @param {{overview: Overview}} props */
export function Matrix({ overview }) {
  const show = (/** @type {Cluster[]} */ clusters, /** @type {Record<string, string>} */ { set: part = "", image }) => {
    const all = setsOf(overview).filter((set) => set.actor.includes(part.toLowerCase()) && clusters.some((it) => it.sets[set.actor]));
    const isSought = (/** @type {string} */ it) => Boolean(image && it.toLowerCase().includes(image.toLowerCase()));
    // Those sets come first that explain why these clusters are listed.
    const weight = (/** @type {import("./model.js").ReplicaSet} */ set) => Math.max(0, ...clusters.map(({ sets: { [set.actor]: cell } }) =>
      (!cell ? 0 : cell.images.some(isSought) ? 3 : cell.isBehind || cell.state !== "ok" ? 2 : 1)));
    const columns = [...all].sort((one, other) => weight(other) - weight(one)).slice(0, MAX_COLUMNS).map((set) => {
      const cells = clusters.map((it) => it.sets[set.actor]).filter((it) => it?.images.length);
      // If every cluster on this page is behind, any image may be the one that differs.
      const stands = (/** @type {string} */ image) => isSought(image) || cells.every((it) => it.isBehind) || cells.some((it) => !it.images.includes(image));
      return { set, stands };
    });
    return html`<div class="scroll tall" tabindex="0"><table class="matrix">
      <thead><tr><th scope="col">Cluster</th>${columns.map(({ set }) => html`<th key=${set.actor} scope="col">${setLink(set.actor)}<br />${chip(...standing(set))}</th>`)}</tr></thead>
      <tbody>${clusters.map((it) => html`<tr key=${it.name}><th scope="row">${clusterLink(it.name)} ${it.own.state !== "ok" && clusterChip(it.own.state)}</th>
        ${columns.map(({ set, stands }) => matrixCell(it.sets[set.actor], stands))}</tr>`)}</tbody>
      </table></div>${all.length > columns.length && html`<p class="faint">Filter to see the other ${count(all.length - columns.length, "set")}.</p>`}`;
  };
  return html`<${Paged} title="Matrix" show=${show} />`;
}

/** @param {{overview: Overview, name: string, user?: string}} props */
export function ClusterPage({ overview, name, user }) {
  /** @type {Read} */
  const read = useRoute("clusters", { cluster: name });
  const [open, setOpen] = useState("");
  const cluster = read.data?.clusters[0];
  if (!cluster) return read.data ? html`<p class="error">There is no cluster ${name}, or you may not see it.</p>` : pending(read);
  const rows = setsOf(overview).filter((set) => cluster.sets[set.actor]).map((set) => {
    const { actor, view, failure } = set;
    const offer = view?.clusterOffers[name] ?? view?.clusterOffers["*"];
    const [cell, choices] = [cluster.sets[actor], offer ? [{ action: offer.action, cluster: name }] : []];
    return [setLink(actor), release(cell), html`<${Age} time=${cell.since} />`, html`${cell.images.join(", ")}<div class="faint">${cause(cell)}</div>
      ${failure?.cluster === name && !cell.message && html`<div class="cause message">The newest release failed here: ${failure.reason}</div>`}`,
      html`<div class="row"><button aria-expanded=${open === actor} onClick=${() => setOpen(open === actor ? "" : actor)}>Objects</button>
        <${Actions} set=${set} choices=${choices} user=${user} /></div>`];
  });
  const works = Object.entries(cluster.works).map(([work, cell]) => [work, release(cell), cell.images.join(", "), cell.message]);
  return html`<section class="card cluster">
      <div class="title"><h2>${name}</h2>${clusterChip(cluster.state)}<${Age} time=${worstOf(cluster)?.[1].since} /></div>
      <p class="message">${cluster.own.message}</p><p class="faint message">${labels(cluster)}</p>
      ${overview.narrowed && html`<p class="faint">You see only your sets here, and no labels.</p>`}
      ${rows.length ? table("own-sets", ["Set", "Release", "Since", "Images", ""], rows) : html`<p class="faint">No set has a work here.</p>`}
    </section>
    ${open && card(`Objects of ${open}`, html`<${Tree} key=${open} set=${open} cluster=${name} user=${user} />`)}
    ${works.length > 0 && card("Works without a set", table("works", ["Work", "State", "Images", "Problem"], works))}`;
}
