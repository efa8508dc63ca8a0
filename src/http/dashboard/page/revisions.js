// The revisions of a set, and the differences between two of them.

import { Actions } from "./actions.js";
import { useRoute } from "./api.js";
import { FailureLog } from "./failure.js";
import { html, useState } from "./libraries.js";
import { Age, card, chip, count, pending, submitted, table } from "./parts.js";

/** @param {string} text */
const diff = (text) => html`<pre class="diff" tabindex="0">${text.trimEnd().split("\n").map((line) =>
  html`<span class=${{ "+": "added", "-": "removed" }[line[0]]}>${line}${"\n"}</span>`)}</pre>`;

/** @param {import("./model.js").Revision} release */
const people = (release) => [
  release.user && `by ${release.user}${release.verified ? "" : ", says the client"}`,
  ...release.approvals.map(({ group, user }) => `${group} approved${user ? ` by ${user}` : ""}`),
  release.abortedBy && `aborted by ${release.abortedBy}`,
].filter(Boolean).join("; ");

/** @param {{set: string, from: string, to: string}} props */
function Changes({ set, from, to }) {
  /** @type {{data?: {changes: Record<string, string>, options: string}, error?: string}} */
  const read = useRoute("revisions", { set, from, to }, { once: true });
  if (!read.data) return pending(read);
  const changes = Object.entries({ ...read.data.changes, Options: read.data.options }).filter(([, text]) => text);
  if (!changes.length) return html`<p class="faint">They do not differ, unless in the value of a Secret.</p>`;
  return changes.map(([object, text]) => html`<h4>${object}</h4>${diff(text)}`);
}

/** @param {{set: string, revision: number, failure: import("./model.js").Failure, user?: string}} props */
function PastFailure({ set, revision, failure, user }) {
  const [isOpen, setOpen] = useState(false);
  return html`<div class="cause message">${failure.reason}
    ${failure.cluster && html` <button class="small" data-view="kept" aria-expanded=${isOpen} onClick=${() => setOpen(!isOpen)}>Last log lines</button>`}
    ${isOpen && html`<${FailureLog} set=${set} revision=${revision} failure=${failure} user=${user} />`}</div>`;
}

/** @param {{set: import("./model.js").ReplicaSet, details: {data?: import("./model.js").Details, error?: string}, user?: string}} props */
export function Revisions({ set, details, user }) {
  const [compared, setCompared] = useState(/** @type {Record<string, string> | undefined} */ (undefined));
  if (!details.data) return card("Releases", pending(details));
  const { revisions, lastGood } = details.data;
  const rows = revisions.map((it) => [
    html`<span key=${it.number}>${it.number} ${it.state === "Failed" && chip("failed")} ${it.clusters > 0 && chip("progressing", count(it.clusters, "cluster"))}</span>`,
    html`<${Age} time=${it.created} />`,
    html`${it.images.join(", ")}<div class="faint">${it.cause}</div><div class="faint people">${people(it)}</div>
      ${it.failure && html`<${PastFailure} set=${set.actor} revision=${it.number} failure=${it.failure} user=${user} />`}`,
    html`<${Actions} set=${set} choices=${it.canRestore ? [{ action: "undo", to: it.number, revision: it.number }] : []} user=${user} />`,
  ]);
  const newest = (revisions.find((it) => it.isWanted) ?? revisions[0])?.number;
  const atGate = set.view?.stages.find((it) => it.wait)?.stable;
  // An open diff keeps its releases.
  const { from = atGate ?? lastGood ?? revisions.find((it) => it.number !== newest)?.number, to = newest } = compared ?? {};
  /** @type {(name: string, chosen?: number | string) => unknown} */
  const choice = (name, chosen) => html`<label>${name} <select name=${name} key="${from} ${to}">${revisions.map((it) =>
    html`<option key=${it.number} value=${it.number} defaultSelected=${it.number === Number(chosen)}>
      ${it.number}${it.state === "Failed" ? " (failed)" : ""}</option>`)}</select></label>`;
  return card("Releases", html`${table("revisions", ["Release", "Age", "Images and notes", ""], rows)}
    ${revisions.length > 1 && html`<form class="row compare" onSubmit=${submitted(setCompared)}>${choice("from", from)}${choice("to", to)}<button>Compare</button></form>`}
    ${compared && html`<${Changes} set=${set.actor} ...${compared} />`}`);
}
