// The actions on a set. Without a login, an action only shows its command.

import { call, textOf } from "./api.js";
import { html, useState } from "./libraries.js";
import { condition } from "./model.js";
import { Dialog, closeButton, command, submitted } from "./parts.js";

/**
 * @typedef {import("./model.js").ReplicaSet} ReplicaSet
 * @typedef {{action: string, group?: string, revision?: number, cluster?: string}} Choice
 */

/**
 * The label of each action, and what it does.
 * @type {Record<string, [string, string]>}
 */
const ACTIONS = {
  approve: ["Approve", "The gate opens, and the next clusters get this revision."],
  "approve-removal": ["Approve removal", "The set's objects are deleted from the clusters that it has announced. This cannot be undone."],
  pause: ["Pause", "The hub writes no work until you resume. Agents still repair drift."],
  resume: ["Resume", "The rollout goes on."],
  freeze: ["Freeze", "The hub writes no work and agents repair no drift, so that a hotfix survives. The freeze ends by itself."],
  unfreeze: ["Unfreeze", "The rollout goes on, and agents undo what was changed by hand."],
  abort: ["Abort", "The rollout stops, and its clusters return to the last good revision."],
  retry: ["Retry", "The template that failed rolls out again."],
  undo: ["Undo", "The set gets the template of that revision, which rolls out like any other."],
};

/**
 * Returns the actions that make sense now.
 * @param {ReplicaSet} set
 * @param {import("./model.js").Details} [details]
 * @returns {Choice[]}
 */
export function possible(set, details) {
  const { phase, rollout } = set.status;
  const previous = details?.revisions.find((it) => !it.isWanted && !it.hasFailed);
  return [
    rollout?.gate?.type === "Manual" && { action: "approve", group: rollout.gate.group },
    condition(set, "RemovalPending") && { action: "approve-removal" },
    { action: set.paused ? "resume" : "pause" },
    { action: Object.keys(set.frozen).length ? "unfreeze" : "freeze" },
    set.failure ? { action: "retry" } : phase && phase !== "Ready" && { action: "abort" },
    previous && { action: "undo", revision: previous.number },
  ].flatMap((choice) => (choice ? [choice] : []));
}

/**
 * A button that asks for confirmation. It goes on with the choice and the template that it was clicked for.
 * @param {{set: string, choices: Choice[], template?: string, user?: string}} props
 */
export function Actions({ set, choices, template, user }) {
  const [open, setOpen] = useState(/** @type {Choice & {template?: string} | undefined} */ (undefined));
  const [done, setDone] = useState("");
  return html`<div class="actions">
    ${choices.map((choice) => html`<button key=${choice.action} data-action=${choice.action}
      class=${choice.action.startsWith("approve") ? "primary" : undefined}
      onClick=${() => setOpen({ ...choice, template })}>${ACTIONS[choice.action][0]}${choice.revision && ` to ${choice.revision}`}</button>`)}
    <span role="status" class="faint">${done}</span>
    ${open && html`<${Confirmation} set=${set} choice=${open} user=${user} onDone=${setDone} onClose=${() => setOpen(undefined)} />`}
  </div>`;
}

/** @param {{set: string, choice: Choice, user?: string, onDone: (message: string) => void, onClose: () => void}} props */
function Confirmation({ set, choice, user, onDone, onClose }) {
  const [length, setLength] = useState("2h");
  const [error, setError] = useState("");
  const [[namespace, name], [label, effect]] = [set.split("/"), ACTIONS[choice.action]];
  const [verb, flag] = choice.action.split("-");
  const words = ["rollout", verb, name, "-n", namespace];
  if (flag) words.push(`--${flag}`);
  if (choice.group) words.push("--group", choice.group);
  if (choice.cluster) words.push("--cluster", choice.cluster);
  if (choice.revision) words.push("--to-revision", String(choice.revision));
  if (verb === "freeze") words.push("--for", length);
  const confirm = () => call("steer", { set, ...choice, length }).then(
    ({ message }) => {
      onDone(message);
      document.querySelector("dialog")?.close();
    },
    (refusal) => setError(textOf(refusal)));
  const where = [choice.group && `, group ${choice.group}`, choice.cluster && `, on ${choice.cluster}`, choice.revision && `, to revision ${choice.revision}`];
  return html`<${Dialog} title="${label}: ${set}${where.filter(Boolean).join("")}" onClose=${onClose}><form onSubmit=${submitted(confirm)}>
    <p>${effect}</p>
    ${verb === "freeze" && html`<label>For <input name="length" value=${length} required size="8"
      onInput=${(/** @type {Event} */ event) => setLength(/** @type {HTMLInputElement} */ (event.target).value)} /></label>`}
    <p class="faint">${user ? `This runs as ${user}, like:` : "You are not logged in, so this page is read-only. Run:"}</p>
    ${command(words)}
    ${error && html`<p class="error" role="alert">${error}</p>`}
    <div class="buttons">${closeButton(user ? "Cancel" : "Close")}${user && html`<button class="primary" id="confirm">${label}</button>`}</div>
  </form><//>`;
}
