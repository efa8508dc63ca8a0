// The list of sets.

import { html, useState } from "./libraries.js";
import { actors, setsOf, sinceOf, standing } from "./model.js";
import { Age, bar, chip, describe, number, setLink, table, tile } from "./parts.js";

/** @param {{overview: import("./model.js").Overview}} props */
export function Sets({ overview }) {
  const [filter, setFilter] = useState("");
  const [sets, [router]] = [setsOf(overview), actors(overview, "ReplicaSets")];
  const having = (/** @type {string} */ kind) => sets.filter((set) => standing(set)[0] === kind).length;
  const dead = overview.streams.filter((stream) => stream.state !== "alive").length;
  const rows = sets.filter((set) => set.actor.includes(filter)).map((set) => {
    const [phases, [kind, words]] = [set.stands, standing(set)];
    const detail = kind === "succeeded" ? describe(phases) : (set.failure?.reason ?? set.status.message);
    return [setLink(set.actor), chip(kind, words), html`<${Age} time=${sinceOf(set)} />`, bar(phases), html`<div class="detail ${kind === "failed" ? "" : "faint"}">${detail}</div>`];
  });
  return html`<div class="tiles">
      ${tile("Sets", number(sets.length), `${number(having("succeeded"))} ready`)}
      ${tile("Failing", number(having("failed")), "sets", having("failed") ? "failed" : "")}
      ${tile("Waiting for you", number(having("held")), "to approve, paused or frozen", having("held") ? "held" : "")}
      ${router && tile("Clusters", number(router.clusters), router.away ? `${number(router.away)} away` : "with works", router.away ? "away" : "")}
    </div>
    ${dead > 0 && html`<p class="error"><a href="#/process">This process has failing streams</a>, so what it shows may be out of date.</p>`}
    <section class="card" data-key="Sets">
      <div class="title"><h2>Sets</h2><input id="filter" type="search" placeholder="Filter by name" aria-label="Filter by name"
        onInput=${(/** @type {Event} */ event) => setFilter(/** @type {HTMLInputElement} */ (event.target).value.trim())} /></div>
      ${rows.length ? table("sets", ["Set", "State", "Since", "Clusters", "Cause, or progress"], rows)
        : html`<p class="faint">${sets.length ? "No set matches the filter." : overview.narrowed ? "You may list no set. That takes a team's role, or the verb list on manifestworkreplicasets, and a set in that namespace." : html`There are no sets yet. <code>muster apply</code> creates one.`}</p>`}
    </section>`;
}
