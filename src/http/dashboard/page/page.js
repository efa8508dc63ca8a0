// Follows the process, and shows the page that the URL's fragment names.

import { Login } from "./actions.js";
import { call } from "./api.js";
import { ClusterPage, Clusters, Matrix } from "./clusters.js";
import { html, render, useEffect, useState } from "./libraries.js";
import { actors, setsOf } from "./model.js";
import { Process } from "./process.js";
import { SetPage } from "./set.js";
import { Sets } from "./sets.js";

/** @typedef {import("./model.js").Overview} Overview */

const TABS = { sets: "Sets", clusters: "Clusters", matrix: "Matrix", process: "Process" };
const RECONNECT_MS = 3000;

/** @type {(overview: Overview, tab: string, name: string, user?: string) => unknown} */
function page(overview, tab, name, user) {
  if (tab === "process") return html`<${Process} overview=${overview} />`;
  const [lease] = actors(overview, "LeaseHolder");
  if (lease && lease.standing !== "Leading") return html`<p class="message">This hub is on standby, and knows no sets. The leader is ${lease.holder ?? "unknown"}.</p>`;
  if (tab === "matrix") return html`<${Matrix} overview=${overview} />`;
  if (tab === "clusters") return name ? html`<${ClusterPage} key=${name} overview=${overview} name=${name} user=${user} />` : html`<${Clusters} overview=${overview} />`;
  if (!name) return html`<${Sets} overview=${overview} />`;
  const set = setsOf(overview).find((it) => it.actor === name);
  return set ? html`<${SetPage} key=${name} set=${set} user=${user} />` : html`<p class="error">There is no set ${name}, or you may not see it.</p>`;
}

function App() {
  const [overview, setOverview] = useState(/** @type {Overview | undefined} */ (undefined));
  const [lostAt, setLostAt] = useState("");
  const [hash, setHash] = useState(location.hash);
  const [user, setUser] = useState(/** @type {string | undefined} */ (undefined));
  useEffect(() => {
    let since = "";
    const connect = () => {
      const events = new EventSource("dashboard/events");
      events.onmessage = (event) => setOverview(JSON.parse(event.data));
      events.onopen = () => setLostAt((since = ""));
      events.onerror = () => {
        setLostAt((since ||= new Date().toLocaleTimeString()));
        // The browser gives up after an HTTP error, such as that of a proxy.
        if (events.readyState === EventSource.CLOSED) setTimeout(connect, RECONNECT_MS);
      };
    };
    connect();
    call("user").then((it) => setUser(it.name), () => undefined);
    addEventListener("hashchange", () => {
      setHash(location.hash);
      document.querySelector("main")?.focus({ preventScroll: true });
      scrollTo(0, 0);
    });
  }, []);
  const hasHub = overview && overview.parts !== "agents";
  const [, asked = "", ...rest] = hash.split("/");
  const [tab, name] = [!hasHub ? "process" : Object.hasOwn(TABS, asked) ? asked : "sets", rest.join("/")];
  document.title = `${name || tab} · muster`;
  return html`<header>
      <h1>muster</h1>
      ${hasHub && html`<nav>${Object.entries(TABS).map(([key, label]) => html`<a href="#/${key}" aria-current=${key === tab ? "page" : undefined}>${label}</a>`)}</nav>`}
      <span id="connection" role="status" class=${lostAt ? "lost" : undefined}>${lostAt ? `disconnected since ${lostAt}` : overview ? "live" : "connecting …"}</span>
      ${hasHub && html`<${Login} user=${user} onChange=${setUser} />`}
    </header>
    <main tabindex="-1" class=${lostAt ? "lost" : undefined}>${overview ? page(overview, tab, name, user) : html`<p class="faint">Waiting for data …</p>`}</main>`;
}

render(html`<${App} />`, /** @type {Element} */ (document.getElementById("app")));
