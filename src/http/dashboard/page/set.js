// The page of one set.

import { Actions, offered } from "./actions.js";
import { useRoute } from "./api.js";
import { Cause } from "./failure.js";
import { html } from "./libraries.js";
import { standing, stateOf, waitText } from "./model.js";
import { Age, bar, card, chip, clusterChip, clusterLink, count, legend, number, sum, table } from "./parts.js";
import { Plots } from "./plots.js";
import { Revisions } from "./revisions.js";
import { Tree } from "./tree.js";
import { Waves } from "./waves.js";

/** @typedef {import("./model.js").ReplicaSet} ReplicaSet */

/** More clusters than this are in the matrix, which has pages. */
const MAX_CLUSTERS = 10;

/** @param {ReplicaSet} set */
function feedback(set) {
  const rows = (set.status.feedback ?? []).flatMap((object) => object.values.map((value) => [
    [object.resource, object.namespace, object.name].filter(Boolean).join("/"),
    value.name,
    value.sum === undefined
      ? (value.counts ?? []).map((it) => `${it.value} ×${it.count}`).join(", ")
      : `${number(value.sum)} in all; ${number(value.min)} to ${number(value.max)} each`,
    value.clusters,
  ]));
  return rows.length > 0 && card("Feedback", table("feedback", ["Object", "Value", "Across clusters", "#Clusters"], rows));
}

/** @param {ReplicaSet} set */
function clusters(set) {
  const rows = set.clusters.slice(0, MAX_CLUSTERS).map(({ name, state, runs, isUnconfirmed, wait, since, values }) => {
    const texts = Object.entries(values).map(([key, value]) => `${key} ${value}`).join(", ");
    return [clusterLink(name), clusterChip(state), isUnconfirmed ? `${runs}, unconfirmed` : runs ?? "none", html`<${Age} time=${since} />`, html`<div class="line" title=${texts}>${waitText(wait) || texts}</div>`];
  });
  const more = sum(Object.values(set.stands)) - rows.length;
  return rows.length > 0 && card("Clusters", html`${table("clusters", ["Cluster", "State", "#Release", "Since", "Wait, or values"], rows)}
    ${more > 0 && html`<p class="faint">The worst are first. <a href="#/matrix?set=${set.actor}">The matrix</a> has the other ${count(more, "cluster")}.</p>`}`);
}

/**
 * Says what runs where.
 * @param {ReplicaSet} set
 * @param {import("./model.js").Revision[]} [revisions]
 */
function running(set, revisions) {
  const [all, leaving] = [set.view?.running ?? [], set.view?.scopes.removal.count ?? 0];
  // A message starts with the releases only if the clusters differ.
  const line = set.lead ?? all.map((it) => `release ${it.release} in ${count(it.clusters, "cluster")}`).join(", ");
  const withImages = line.replace(/release (\d+)/g, (words, release) => {
    const images = revisions?.find((it) => it.number === Number(release))?.images;
    return images?.length === 1 ? `${words} (${images[0]})` : words;
  });
  return line && html`<p class="message running">${withImages}${leaving > 0 && `; a removal waits in ${number(leaving)}`}</p>`;
}

/** @param {{set: ReplicaSet, user?: string}} props */
export function SetPage({ set, user }) {
  const [kind, words] = standing(set);
  /** @type {{data?: import("./model.js").Details, error?: string}} */
  const details = useRoute("revisions", { set: set.actor }, { key: `${words} ${set.view?.release} ${set.view?.template}` });
  const { revisions, gates, dropped } = details.data ?? {};
  const refused = Object.entries(set.failing);
  return html`<section class="card set">
      <div class="title"><h2>${set.actor}</h2>${chip(kind, words)}
        <${Actions} set=${set} choices=${offered(set)} dropped=${dropped} user=${user} /></div>
      ${running(set, revisions)}
      ${kind === "failed" ? html`<${Cause} set=${set} wanted=${revisions?.find((it) => it.isWanted)} user=${user} />` : html`<p class="message">${set.status.message?.slice(set.lead ? set.lead.length + 2 : 0)}</p>`}
      ${Object.entries(set.frozen).filter(([, end]) => Date.parse(end) > 0).map(([cluster, end]) =>
        html`<p class="message">Frozen in ${cluster === "*" ? "all clusters" : cluster} until ${new Date(end).toLocaleString()}.</p>`)}
      ${bar(set.stands)}${legend(set.stands)}
    </section>
    ${refused.length > 0 && card("Works that the hub's API refuses", table("refused", ["Work", "Reason"], refused))}
    <div class=${revisions?.some((it) => it.failure) ? undefined : "columns"}>
      <${Waves} set=${set} gates=${gates ?? []} />
      <${Revisions} set=${set} details=${details} user=${user} />
    </div>
    ${card("Objects", html`${stateOf(set) === "rolled-back" && html`<p class="faint">These belong to the releases that the clusters run, and not to the one that has failed.</p>`}
      <${Tree} set=${set.actor} user=${user} state=${words} />`)}
    ${clusters(set)}<${Plots} set=${set} />${feedback(set)}`;
}
