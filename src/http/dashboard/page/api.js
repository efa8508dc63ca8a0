// Requests to the process, and the login that goes with them.

import { useEffect, useState } from "./libraries.js";

/** The token or session lasts as long as the tab. No cookie holds it, so no other site can use it. */
const TOKEN = "muster-token";
const MIN_REFRESH_MS = 2000;
/** A page that is left open keeps the hub busy for at most one part in this many. */
const IDLE_RATIO = 10;
/** The process sends a sign of life every four seconds. */
const SILENCE_MS = 12000;
/** The header `Date` has whole seconds, and takes time to arrive. */
const CLOCK_TOLERANCE_MS = 3000;

/** How far the clock of the process is ahead of the browser's. */
let leadMs = 0;
/** Returns the time by the clock of the process, from which the times on the page come. */
export const now = () => Date.now() + leadMs;

/** @param {string} token Empty to log out. */
export const setToken = (token) => sessionStorage.setItem(TOKEN, token);
export const hasToken = () => Boolean(sessionStorage.getItem(TOKEN));

/**
 * Sends a request, and throws the text of a refusal. One for want of a login is also the event `unauthorized`.
 * @param {string} path
 * @param {RequestInit} options
 */
async function send(path, options) {
  const headers = new Headers({ "x-muster-dashboard": "1", "content-type": "application/json" });
  if (hasToken()) headers.set("authorization", `Bearer ${sessionStorage.getItem(TOKEN)}`);
  const response = await fetch(`dashboard/${path}`, { ...options, headers });
  const lead = Date.parse(response.headers.get("date") ?? "") - Date.now();
  if (!Number.isNaN(lead)) leadMs = Math.abs(lead) > CLOCK_TOLERANCE_MS ? lead : 0;
  if (response.status === 401) dispatchEvent(new Event("unauthorized"));
  if (!response.ok) throw new Error((await response.text()) || `HTTP status ${response.status}`, { cause: response.status });
  return response;
}

/**
 * @param {string} path
 * @param {object} [body] Makes it a POST.
 * @param {AbortSignal} [signal]
 * @returns {Promise<any>}
 */
export const call = async (path, body, signal) => (await send(path, body ? { method: "POST", body: JSON.stringify(body), signal } : { signal })).json();

/**
 * Passes on each overview, until the process ends the stream. Throws if the process is silent.
 * An `EventSource` could not send the login.
 * @param {(overview: import("./model.js").Overview) => void} onData
 * @param {AbortSignal} stop
 */
export async function follow(onData, stop) {
  const silence = new AbortController();
  const watch = () => setTimeout(() => silence.abort(), SILENCE_MS);
  let timer = watch();
  try {
    const body = /** @type {ReadableStream} */ ((await send("events", { signal: AbortSignal.any([stop, silence.signal]) })).body);
    const reader = body.pipeThrough(new TextDecoderStream()).getReader();
    for (let begun = "", read; !(read = await reader.read()).done;) {
      clearTimeout(timer);
      timer = watch();
      const [first, ...others] = read.value.split("\n");
      const lines = [begun + first, ...others];
      begun = lines.pop() ?? "";
      for (const line of lines) if (line.startsWith("data: ")) onData(JSON.parse(line.slice(6)));
    }
  } finally {
    clearTimeout(timer);
  }
}

/** Counts the events `reconnected`, after which everything is read again. */
function useConnection() {
  const [connection, setConnection] = useState(0);
  useEffect(() => {
    const next = () => setConnection((last) => last + 1);
    addEventListener("reconnected", next);
    return () => removeEventListener("reconnected", next);
  }, []);
  return connection;
}

/**
 * The filters of a page, which live in the URL.
 * @returns {[Record<string, string>, (changes: Record<string, string>) => void]}
 */
export function useFilter() {
  const [, setHash] = useState("");
  const read = () => Object.fromEntries(new URLSearchParams(location.hash.split("?")[1]));
  return [read(), (changes) => {
    const query = String(new URLSearchParams(Object.entries({ ...read(), ...changes }).filter(([, value]) => value)));
    history.replaceState(null, "", `${location.hash.split("?")[0] || "#/"}${query && `?${query}`}`);
    setHash(location.hash);
  }];
}

/** @param {unknown} error */
export const textOf = (error) => (error instanceof Error ? error.message : String(error));

/**
 * Asks a cluster once, with the rights of the user.
 * @template T
 * @param {string} route
 * @param {object} question
 * @param {unknown} [key] A new one asks again.
 * @returns {{data?: T, error?: string}}
 */
export function useLive(route, question, key) {
  const [read, setRead] = useState(/** @type {{data?: T, error?: string}} */ ({}));
  useEffect(() => {
    let isCurrent = true;
    call(route, question).then((data) => ({ data }), (error) => ({ error: textOf(error) })).then((next) => isCurrent && setRead(next));
    return () => {
      isCurrent = false;
    };
  }, [key, useConnection()]);
  return read;
}

/**
 * Reads a route, and keeps reading it while the page is visible.
 * @template T
 * @param {string} route
 * @param {Record<string, string>} parameters
 * @param {{once?: boolean, key?: unknown}} [options] A new `key` reads again at once.
 * @returns {{data?: T, error?: string}}
 */
export function useRoute(route, parameters, { once, key } = {}) {
  const path = `${route}?${new URLSearchParams(parameters)}`;
  const [read, setRead] = useState(/** @type {{path?: string, data?: T, error?: string}} */ ({}));
  useEffect(() => {
    // The hub answers few requests at a time, so one that nobody waits for would hold up the next.
    const stop = new AbortController();
    let [timer, before] = [0, 0];
    const load = async (/** @type {boolean} */ isWanted) => {
      const began = Date.now();
      if (isWanted) {
        const next = await call(path, undefined, stop.signal).then((data) => ({ path, data }), (error) => ({ path, error: textOf(error) }));
        if (!stop.signal.aborted) setRead(next);
      }
      // One slow answer may come from a hub that has hung for a moment, and must not leave the page old.
      const took = Date.now() - began;
      const delay = Math.max(MIN_REFRESH_MS, IDLE_RATIO * Math.min(before, took));
      before = took;
      if (!stop.signal.aborted && !once) timer = window.setTimeout(() => load(!document.hidden), delay);
    };
    load(true);
    return () => {
      stop.abort();
      clearTimeout(timer);
    };
  }, [path, key, useConnection()]);
  return read.path === path ? read : {};
}
