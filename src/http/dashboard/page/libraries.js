// The libraries in vendor/, with their types. `html` inserts every value as text, never as markup.

import * as hooks from "./vendor/hooks.js";
import htm from "./vendor/htm.js";
import * as preact from "./vendor/preact.js";
import uPlot from "./vendor/uplot.js";

/** @typedef {unknown} View Whatever can be rendered. */

/** @type {(strings: TemplateStringsArray, ...values: unknown[]) => View} */
export const html = htm.bind(preact.h);
/** @type {(view: View, parent: Element) => void} */
export const render = /** @type {any} */ (preact.render);
/** @type {<T>(initial: T) => [T, (next: T | ((last: T) => T)) => void]} */
export const useState = /** @type {any} */ (hooks.useState);
/** @type {(effect: () => void | (() => void), inputs: unknown[]) => void} */
export const useEffect = hooks.useEffect;
/** @type {<T>(initial: T) => {current: T}} */
export const useRef = hooks.useRef;

/**
 * @typedef {(number | null)[][]} Columns The times in seconds, and then the values of each series.
 * @typedef {{setData(data: Columns): void, setSize(size: object): void, destroy(): void}} Chart
 * @type {{new (options: object, data: Columns, parent: Element): Chart, paths: {stepped(options: object): unknown}}}
 */
export const Plotter = /** @type {any} */ (uPlot);
