// The small components that all pages use.

import { now } from "./api.js";
import { html, useEffect, useRef, useState } from "./libraries.js";
import { CLUSTER_STATES, PHASES } from "./model.js";

/** @typedef {import("./libraries.js").View} View */

/** The most rows of a table. The rest are only counted. */
const MAX_ROWS = 200;

/** @param {number} value */
export const number = (value) => value.toLocaleString("en");

/** @type {(amount: number, one: string) => string} */
export const count = (amount, one) => `${number(amount)} ${one}${amount === 1 ? "" : "s"}`;

/** @type {(amounts: number[]) => number} */
export const sum = (amounts) => amounts.reduce((total, amount) => total + amount, 0);

/** @param {number} milliseconds */
function duration(milliseconds) {
  const seconds = Math.max(0, Math.round(milliseconds / 1000));
  if (seconds >= 172800) return `${Math.floor(seconds / 86400)}d`;
  if (seconds >= 7200) return `${Math.floor(seconds / 3600)}h`;
  return seconds >= 120 ? `${Math.floor(seconds / 60)}m` : `${seconds}s`;
}

/** @param {{time?: string}} props */
export function Age({ time }) {
  const [, setNow] = useState(0);
  useEffect(() => {
    const timer = setInterval(() => setNow(Date.now()), 1000);
    return () => clearInterval(timer);
  }, []);
  return time && html`<time datetime=${time} title=${time}>${duration(now() - Date.parse(time))}</time>`;
}

/** @type {(kind: string, text?: string) => View} */
export const chip = (kind, text = kind) => html`<span class="chip ${kind}">${text}</span>`;

/** @param {string} state */
export const clusterChip = (state) => chip(...CLUSTER_STATES[state]);

/**
 * A field that filters while the user types.
 * @type {(value: string | undefined, onChange: (text: string) => void) => View}
 */
export const nameFilter = (value, onChange) => html`<input id="filter" type="search" placeholder="Filter by name" aria-label="Filter by name"
  defaultValue=${value} onInput=${(/** @type {Event} */ event) => onChange(/** @type {HTMLInputElement} */ (event.target).value.trim())} />`;

/** @param {string} name NAMESPACE/NAME */
export const setLink = (name) => html`<a key=${name} href="#/sets/${name}">${name}</a>`;

/** @param {string} name */
export const clusterLink = (name) => html`<a key=${name} href="#/clusters/${name}">${name}</a>`;

/**
 * Renders the first rows. A header that starts with # marks a numeric column. On a narrow screen,
 * each cell shows its header. A row has the key of its first cell, so it keeps its dialog and focus when it moves.
 * @param {string} name A class.
 * @param {string[]} headers
 * @param {unknown[][]} rows
 */
export function table(name, headers, rows) {
  const kind = (/** @type {number} */ at) => (headers[at].startsWith("#") ? "number" : undefined);
  const names = headers.map((text) => text.replace("#", ""));
  return html`<div class="scroll"><table class="stacked ${name}">
    <thead><tr>${names.map((text, at) => html`<th scope="col" class=${kind(at)}>${text}</th>`)}</tr></thead>
    <tbody>${rows.slice(0, MAX_ROWS).map((cells) => html`<tr key=${/** @type {{key?: string}} */ (cells[0])?.key}>${cells.map((cell, at) =>
      html`<td class=${kind(at)} data-head=${names[at] || undefined}>${typeof cell === "number" ? number(cell) : cell}</td>`)}</tr>`)}
    ${rows.length > MAX_ROWS && html`<tr><td colspan=${headers.length} class="faint">and ${number(rows.length - MAX_ROWS)} more</td></tr>`}
    </tbody></table></div>`;
}

/** @param {Record<string, number>} phases */
const present = (phases) => Object.keys(PHASES).filter((phase) => phases[phase] > 0).reverse();

/** @param {Record<string, number>} phases */
export const describe = (phases) => present(phases).map((phase) => `${number(phases[phase])} ${PHASES[phase]}`).join(", ");

/** @param {Record<string, number>} phases */
export const bar = (phases) => html`<div class="bar" role="img" aria-label=${describe(phases)} title=${describe(phases)}>
  ${present(phases).map((phase) => html`<i class=${phase} style=${{ flexGrow: String(phases[phase]) }}></i>`)}</div>`;

/** @param {Record<string, number>} phases */
export const legend = (phases) => html`<ul class="legend">${present(phases).map((phase) =>
  html`<li><i class=${phase}></i>${number(phases[phase])} ${PHASES[phase]}</li>`)}</ul>`;

/** @type {(label: string, value: string, small: View, kind?: string) => View} */
export const tile = (label, value, small, kind = "") => html`<div class="tile is-${kind}">${label}<b>${value}</b><small>${small}</small></div>`;

/** @type {(title: string, content: View) => View} */
export const card = (title, content) => html`<section class="card" data-key=${title}><h3>${title}</h3>${content}</section>`;

/** @type {(read: {error?: string}) => View} */
export const pending = ({ error }) => (error ? html`<p class="error" role="alert">${error}</p>` : html`<p class="faint">Loading …</p>`);

/** @type {(title: string, log: string) => View} */
export const logLines = (title, log) => html`<p class="faint message">${title}</p><div class="log" tabindex="0"><pre>${log}</pre></div>`;

/**
 * Renders a command for a shell.
 * @param {string[]} words
 */
export function command(words) {
  const quoted = words.map((word) => (/^[\w./:=@-]+$/.test(word) ? word : `'${word.replaceAll("'", "'\\''")}'`));
  return html`<pre class="command" tabindex="0">${["muster", ...quoted].join(" ")}</pre>`;
}

/**
 * Wraps the handler of a form, which gets the form's fields.
 * @param {(fields: Record<string, string>) => unknown} handle
 */
export const submitted = (handle) => (/** @type {SubmitEvent} */ event) => {
  event.preventDefault();
  /** @type {Record<string, string>} */
  const fields = {};
  new FormData(/** @type {HTMLFormElement} */ (event.target)).forEach((value, key) => (fields[key] = String(value).trim()));
  handle(fields);
};

/**
 * A modal dialog. Escape closes it, and the focus returns to where it was.
 * @param {{title: string, onClose: () => void, children: View}} props
 */
export function Dialog({ title, onClose, children }) {
  const element = useRef(/** @type {HTMLDialogElement | null} */ (null));
  useEffect(() => element.current?.showModal(), []);
  return html`<dialog ref=${element} onClose=${onClose} aria-label=${title}><h3>${title}</h3>${children}</dialog>`;
}

/** @param {string} text */
export const closeButton = (text) => html`<button type="button" onClick=${(/** @type {Event} */ event) =>
  /** @type {Element} */ (event.target).closest("dialog")?.close()}>${text}</button>`;
