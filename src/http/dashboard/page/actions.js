// The actions on a set. Without a login, an action only shows its command.

import { call, textOf } from "./api.js";
import { html, useEffect, useRef, useState } from "./libraries.js";
import { condition } from "./model.js";
import { Dialog, closeButton, command, submitted } from "./parts.js";

/**
 * @typedef {import("./model.js").ReplicaSet} ReplicaSet
 * @typedef {import("./model.js").Dropped} Dropped
 * @typedef {{action: string, group?: string, to?: number, revision?: number, cluster?: string}} Choice
 *   An undo or a retry ships the manifests of the release `to`. An undo names it only as `revision`.
 * @typedef {{template?: string, release?: number, removal?: string, clusters?: string[], digest?: string}} Subject
 */

/**
 * The label of each action, and what it does.
 * @type {Record<string, [string, string]>}
 */
const ACTIONS = {
  approve: ["Approve", "The gate opens, and these clusters get this release. The stages after theirs follow, up to the next gate."],
  "approve-removal": ["Approve removal", "The objects are deleted from the clusters. This cannot be undone."],
  "abort-removal": ["Cancel removal", "Nothing is deleted. The set gets its former selection or its former manifests back. A set that is being deleted goes, and leaves its works."],
  pause: ["Pause", "The hub writes no work until you resume. Agents still repair drift."],
  resume: ["Resume", "The rollout goes on."],
  freeze: ["Freeze", "The hub writes no work and agents repair no drift, so that a hotfix survives. The freeze ends by itself."],
  unfreeze: ["Unfreeze", "The rollout goes on, and agents undo what was changed by hand."],
  abort: ["Abort", "The rollout stops, and its clusters return to the stable release of their stage, once the set is neither paused nor frozen."],
  retry: ["Retry", "The manifests that have failed or were undone roll out again."],
  undo: ["Undo", "The clusters get the manifests of that release. If it was complete, they wait at no gate."],
};

/**
 * Opposites share a button, which so keeps the focus.
 * @type {Record<string, string>}
 */
const SHARED_KEYS = { resume: "pause", unfreeze: "freeze" };
/** So many clusters or objects are named in a dialog. */
const MAX_NAMES = 20;
/** How long the message of a success stays. */
const DONE_MS = 8000;

/** @param {string[]} names */
const listed = (names) => `${names.slice(0, MAX_NAMES).join(", ")}${names.length > MAX_NAMES ? ", and more" : ""}`;

/**
 * Returns the actions that the hub offers.
 * @param {ReplicaSet} set
 * @returns {Choice[]}
 */
export const offered = (set) => (set.view?.offers ?? []).map(({ action, of }) =>
  (typeof of === "string" ? { action, group: of } : { action, to: of }));

/**
 * Returns what an action is about.
 * @type {(set: ReplicaSet, choice: Choice) => Subject}
 */
function subjectOf(set, { action }) {
  const [template, release] = [set.view?.template, set.view?.release?.[0]];
  switch (action) {
    case "approve-removal": case "abort-removal": return { template, release, removal: condition(set, "RemovalPending")?.message, clusters: set.view?.leaving, digest: set.view?.scopes.removal.digest };
    case "approve": return { template, release, clusters: set.view?.affected.approve, digest: set.view?.scopes.approve.digest };
    case "abort": case "retry": case "undo": return { template, release };
    default: return {};
  }
}

/**
 * Returns the clusters that an abort, a retry or an undo would change now. A rollout that goes on
 * must not keep a user from stopping it, so an open dialog follows this list.
 * @type {(set: ReplicaSet, choice: Choice) => string[] | undefined}
 */
const movedBy = ({ view }, { action, to }) => (action === "abort" ? view?.affected.abort : to ? view?.affected.restore[to] : undefined);

/** @type {(set: ReplicaSet, choice: Choice) => string} */
const effectOf = (set, { action }) => (action === "abort" && set.view?.stages.every((it) => it.stable === null)
  ? "The rollout stops. No release is stable yet, so its clusters keep this one." : ACTIONS[action][1]);

/**
 * Buttons that ask for confirmation. A dialog acts on what it has shown, or not at all.
 * @param {{set: ReplicaSet, choices: Choice[], dropped?: Dropped | null, user?: string}} props
 */
export function Actions({ set, choices, dropped, user }) {
  const [open, setOpen] = useState(/** @type {{name: string, choice: Choice, subject: Subject} | undefined} */ (undefined));
  const [done, setDone] = useState("");
  const element = useRef(/** @type {HTMLElement | null} */ (null));
  useEffect(() => {
    const timer = setTimeout(() => setDone(""), DONE_MS);
    return () => clearTimeout(timer);
  }, [done]);
  useEffect(() => {
    // The button of an action that is done may have gone.
    if (done && document.activeElement === document.body) element.current?.focus({ preventScroll: true });
  }, [done, choices.map((it) => it.action).join()]);
  const isSame = (/** @type {unknown} */ one, /** @type {unknown} */ other) => JSON.stringify(one) === JSON.stringify(other);
  const isCurrent = open && choices.some((it) => isSame(it, open.choice)) && isSame(subjectOf(set, open.choice), open.subject);
  const isPrimary = (/** @type {Choice} */ it) => it.action.startsWith("approve") && set.status.waitsFor === "Approval";
  return html`<div class="actions" tabindex="-1" ref=${element}>
    ${choices.map((choice) => html`<button key=${SHARED_KEYS[choice.action] ?? choice.action} data-action=${choice.action} class=${isPrimary(choice) ? "primary" : undefined}
      onClick=${() => setOpen({ name: set.actor, choice, subject: subjectOf(set, choice) })}>${ACTIONS[choice.action][0]}${choice.action === "undo" && ` to ${choice.to}`}</button>`)}
    <span role="status" class="faint">${done}</span>
    ${open && html`<${Confirmation} ...${open} moved=${movedBy(set, open.choice)} dropped=${dropped} effect=${effectOf(set, open.choice)} isCurrent=${isCurrent} user=${user} onDone=${setDone} onClose=${() => setOpen(undefined)} />`}
  </div>`;
}

/** @param {{name: string, choice: Choice, subject: Subject, moved?: string[], dropped?: Dropped | null, effect: string, isCurrent: boolean, user?: string, onDone: (message: string) => void, onClose: () => void}} props */
function Confirmation({ name: set, choice: { to, ...choice }, moved, dropped, effect, subject: { clusters = moved ?? [], ...shown }, isCurrent, user, onDone, onClose }) {
  const [length, setLength] = useState("2h");
  const [error, setError] = useState("");
  const [isSent, setSent] = useState(false);
  const [[namespace, name], [label]] = [set.split("/"), ACTIONS[choice.action]];
  const [verb, flag] = choice.action.split("-");
  const words = ["rollout", verb, name, "-n", namespace];
  if (flag) words.push(`--${flag}`);
  if (choice.group) words.push("--group", choice.group, ...(shown.release ? ["--release", String(shown.release)] : []));
  if (choice.cluster) words.push("--cluster", choice.cluster);
  if (choice.revision) words.push("--to-revision", String(choice.revision));
  if (verb === "freeze") words.push("--for", length);
  const confirm = () => {
    setSent(true);
    call("steer", { set, ...choice, ...shown, length }).then(
      ({ message }) => {
        onDone(message);
        document.querySelector("dialog")?.close();
      },
      (refusal) => {
        setError(textOf(refusal));
        setSent(false);
      });
  };
  const release = verb === "retry" ? to : shown.release;
  const where = [release && `, release ${release}`, choice.group && `, group ${choice.group}`, choice.cluster && `, on ${choice.cluster}`, verb === "undo" && `, to release ${to}`];
  const problem = isCurrent || isSent ? error : "The set has changed since you opened this dialog. Close it, and look again.";
  return html`<${Dialog} title="${label}: ${set}${where.filter(Boolean).join("")}" onClose=${onClose}><form onSubmit=${submitted(confirm)}>
    <p>${effect}</p>
    ${shown.removal && html`<p class="message">${shown.removal}</p>`}
    ${clusters.length > 0 && html`<p class="message affected">Clusters: ${listed(clusters)}</p>`}
    ${flag && isCurrent && dropped && dropped.objects.length > 0 && html`<p class="message">The change drops these objects of release ${dropped.release}: ${listed(dropped.objects)}</p>`}
    ${verb === "freeze" && html`<label>For <input name="length" value=${length} required size="8"
      onInput=${(/** @type {Event} */ event) => setLength(/** @type {HTMLInputElement} */ (event.target).value)} /></label>`}
    <p class="faint">${user ? `This runs as ${user}, like:` : "You are not logged in, so this page is read-only. Run:"}</p>
    ${command(words)}
    ${problem && html`<p class="error" role="alert">${problem}</p>`}
    <div class="buttons">${closeButton("Close")}${user && isCurrent && html`<button class="primary" id="confirm" disabled=${isSent}>${label}</button>`}</div>
  </form><//>`;
}
