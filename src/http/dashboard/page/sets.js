// The list of sets.

import { useFilter } from "./api.js";
import { html } from "./libraries.js";
import { actors, setsOf, standing } from "./model.js";
import { Age, bar, chip, describe, nameFilter, number, setLink, table, tile } from "./parts.js";

/** @param {{overview: import("./model.js").Overview}} props */
export function Sets({ overview }) {
  const [filter, setFilter] = useFilter();
  const [sets, [router]] = [setsOf(overview), actors(overview, "ReplicaSets")];
  const having = (/** @type {string} */ kind) => sets.filter((set) => standing(set)[0] === kind).length;
  const yours = sets.filter((set) => ["Approval", "Pause"].includes(set.status.waitsFor ?? "")).length;
  const states = [...new Set([...sets.map((set) => standing(set)[1]), filter.state ?? ""])].filter(Boolean);
  const dead = overview.streams.filter((stream) => stream.state !== "alive").length;
  const rows = sets.filter((set) => set.actor.includes((filter.name ?? "").toLowerCase()) && [undefined, standing(set)[1]].includes(filter.state)).map((set) => {
    const [phases, [kind, words]] = [set.stands, standing(set)];
    const frozen = words === "frozen" && `frozen in ${Object.keys(set.frozen).join(", ").replace("*", "all clusters")}`;
    const detail = kind === "succeeded" && Object.keys(phases).length === 1 ? describe(phases) : [frozen, set.status.message].filter(Boolean).join("; ");
    return [setLink(set.actor), chip(kind, words), html`<${Age} time=${set.view?.since} />`, bar(phases), html`<div class="detail ${kind === "failed" ? "" : "faint"}">${detail}</div>`];
  });
  return html`<div class="tiles">
      ${tile("Sets", number(sets.length), `${number(having("succeeded"))} ready`)}
      ${tile("Failing", number(having("failed")), having("failed") === 1 ? "set" : "sets", having("failed") ? "failed" : "")}
      ${tile("Waiting for you", number(yours), "to approve or to resume", yours ? "held" : "")}
      ${router && tile("Clusters", number(router.clusters), router.away ? `${number(router.away)} away` : "with works", router.away ? "away" : "")}
    </div>
    ${dead > 0 && html`<p class="error"><a href="#/process">This process has failing streams</a>, so what it shows may be out of date.</p>`}
    <section class="card" data-key="Sets">
      <div class="title"><h2>Sets</h2><div class="row">${nameFilter(filter.name, (name) => setFilter({ name }))}
        <select aria-label="State of the sets" value=${filter.state ?? ""}
          onChange=${(/** @type {Event} */ event) => setFilter({ state: /** @type {HTMLSelectElement} */ (event.target).value })}>
          ${["", ...states].map((it) => html`<option key=${it} value=${it}>${it || "any state"}</option>`)}</select></div></div>
      ${rows.length ? table("sets", ["Set", "State", "Since", "Clusters", "Cause, or progress"], rows)
        : html`<p class="faint">${sets.length ? "No set matches the filter." : overview.narrowed ? "You may list no set. That takes a team's role, or the verb list on manifestworkreplicasets, and a set in that namespace." : html`There are no sets yet. <code>muster apply</code> creates one.`}</p>`}
    </section>`;
}
