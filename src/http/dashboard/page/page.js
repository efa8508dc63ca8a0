// Follows the process, and shows the page that the URL's fragment names.

import { follow } from "./api.js";
import { ClusterPage, Clusters, Matrix } from "./clusters.js";
import { html, render, useEffect, useState } from "./libraries.js";
import { Login, useLogin } from "./login.js";
import { actors, setsOf } from "./model.js";
import { Process } from "./process.js";
import { SetPage } from "./set.js";
import { Sets } from "./sets.js";

/** @typedef {import("./model.js").Overview} Overview */

const TABS = { sets: "Sets", clusters: "Clusters", matrix: "Matrix", process: "Process" };
const RECONNECT_MS = 3000;

/** @type {(overview: Overview, tab: string, name: string, user?: string) => unknown} */
function page(overview, tab, name, user) {
  if (tab === "process") return overview.narrowed ? html`<p class="message">This page needs the right to list all sets and works.</p>` : html`<${Process} overview=${overview} />`;
  const [lease] = actors(overview, "LeaseHolder");
  if (lease && lease.standing !== "Leading") return html`<p class="message">This hub is on standby, and knows no sets. The leader is ${lease.holder ?? "unknown"}.</p>`;
  if (tab === "matrix") return html`<${Matrix} overview=${overview} />`;
  if (tab === "clusters") return name ? html`<${ClusterPage} key=${name} overview=${overview} name=${name} user=${user} />` : html`<${Clusters} overview=${overview} />`;
  if (!name) return html`<${Sets} overview=${overview} />`;
  const set = setsOf(overview).find((it) => it.actor === name);
  return set ? html`<${SetPage} key=${name} set=${set} user=${user} />` : html`<p class="error">There is no set ${name}, or you may not see it.</p>`;
}

/**
 * Follows the process with the rights of a login.
 * @param {import("./login.js").Who} [who]
 * @returns {{overview?: Overview, lostAt?: string, needsLogin?: boolean}}
 */
function useOverview(who) {
  const [state, setState] = useState(/** @type {ReturnType<typeof useOverview>} */ ({}));
  useEffect(() => {
    const stop = new AbortController();
    let isLost = false;
    const connect = async () => {
      let delay = RECONNECT_MS;
      try {
        await follow((overview) => {
          setState({ overview });
          if (isLost) dispatchEvent(new Event("reconnected"));
          isLost = false;
          // Only the next request tells an expired login from an outage.
          delay = 0;
        }, stop.signal);
      } catch (error) {
        if (stop.signal.aborted) return;
        if (error instanceof Error && error.cause === 401) return setState({ needsLogin: true });
        isLost = true;
        setState((/** @type {typeof state} */ last) => ({ ...last, lostAt: last.lostAt ?? new Date().toLocaleTimeString() }));
      }
      setTimeout(connect, delay);
    };
    if (who) connect();
    return () => stop.abort();
  }, [who]);
  return state;
}

function App() {
  const [who, setWho] = useLogin();
  const { overview, lostAt, needsLogin } = useOverview(who);
  const [{ hash, visit }, setPlace] = useState({ hash: location.hash, visit: 0 });
  useEffect(() => {
    addEventListener("hashchange", () => {
      setPlace((last) => ({ hash: location.hash, visit: last.visit + 1 }));
      document.querySelector("main")?.focus({ preventScroll: true });
      scrollTo(0, 0);
    });
  }, []);
  const hasHub = overview && overview.parts !== "agents";
  const [, asked = "", ...rest] = hash.split("?")[0].split("/");
  const [tab, name] = [!hasHub ? "process" : Object.hasOwn(TABS, asked) ? asked : "sets", rest.join("/")];
  document.title = `${name || tab} · muster`;
  return html`<header>
      <h1>muster</h1>
      ${hasHub && html`<nav>${Object.entries(TABS).map(([key, label]) => html`<a href="#/${key}" aria-current=${key === tab ? "page" : undefined}>${label}</a>`)}</nav>`}
      <span id="connection" role="status" class=${lostAt ? "lost" : undefined}>${lostAt ? `disconnected since ${lostAt}` : overview ? "live" : needsLogin ? "logged out" : "connecting …"}</span>
      ${who && (hasHub || needsLogin) && html`<${Login} who=${who} onChange=${setWho} />`}
    </header>
    <main tabindex="-1" class=${lostAt ? "lost" : undefined}>
      ${who?.notice && html`<p id="notice" class="error" role="alert">${who.notice}</p>`}
      ${overview ? html`<div key=${visit}>${page(overview, tab, name, who?.name)}</div>` : html`<p class="faint">${needsLogin ? "Log in to see your sets." : "Waiting for data …"}</p>`}
    </main>`;
}

render(html`<${App} />`, /** @type {Element} */ (document.getElementById("app")));
