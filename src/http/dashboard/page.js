// Renders the state of the process on each server-sent event. Names and messages come from users,
// so they are always inserted as text, never as markup.

/** Cluster phases and their labels, worst first. */
const PHASES = {
  "timed-out": "timed out",
  failed: "failed",
  "not-applied": "not applied",
  away: "agent away",
  progressing: "progressing",
  started: "started",
  soaking: "soaking",
  held: "paused",
  waiting: "waiting",
  succeeded: "succeeded",
};
const FAILING_PHASES = ["timed-out", "failed", "not-applied", "away"];
/** Maximum number of squares in the fleet view. More would be unreadable. */
const MAX_CELLS = 3000;
/** Maximum number of table rows. The rest are only counted. */
const MAX_ROWS = 100;

const page = document.getElementById("page");
const connection = document.getElementById("connection");
const filter = document.getElementById("filter");
const checkButton = document.getElementById("check");
let state;
/** The findings of the last run of the checks, if there was one. */
let findings;
/** The last answer of `explain` for each set. */
const explanations = new Map();

/** Creates an element. Other values among the children become text, and empty ones are skipped. */
function make(tag, attributes = {}, ...children) {
  const element = document.createElement(tag);
  for (const [name, value] of Object.entries(attributes)) {
    if (value !== undefined) element.setAttribute(name, value);
  }
  element.append(...children.flat().filter((child) => child !== undefined && child !== ""));
  return element;
}

/** Patches `old` to match `next`. Unchanged nodes keep their open state and selection. */
function morph(old, next) {
  if (old.nodeType !== next.nodeType || old.nodeName !== next.nodeName || old.dataset?.key !== next.dataset?.key) {
    old.replaceWith(next);
    return;
  }
  if (old.nodeType === Node.TEXT_NODE) {
    if (old.data !== next.data) old.data = next.data;
    return;
  }
  for (const { name } of [...old.attributes]) {
    if (name !== "open" && !next.hasAttribute(name)) old.removeAttribute(name);
  }
  for (const { name, value } of next.attributes) {
    if (old.getAttribute(name) === value || name === "open") continue;
    // The content security policy forbids the attribute but allows setting the property.
    if (name === "style") old.style.cssText = value;
    else old.setAttribute(name, value);
  }
  const [before, after] = [[...old.childNodes], [...next.childNodes]];
  after.forEach((child, index) => (before[index] ? morph(before[index], child) : old.append(child)));
  before.slice(after.length).forEach((child) => child.remove());
}

function formatDuration(milliseconds) {
  const seconds = Math.max(0, Math.round(milliseconds / 1000));
  const units = [["d", 86400], ["h", 3600], ["m", 60], ["s", 1]];
  const first = units.findIndex(([, size]) => seconds >= size);
  if (first < 0) return "0s";
  const [[large, size], [small, part] = []] = units.slice(first);
  const rest = part ? Math.floor((seconds % size) / part) : 0;
  return `${Math.floor(seconds / size)}${large}${rest ? `${rest}${small}` : ""}`;
}

/** Renders a timestamp as an age. */
function since(time) {
  return time ? make("time", { datetime: time, title: time }, formatDuration(Date.now() - new Date(time))) : "";
}

const chip = (kind, text = kind) => make("span", { class: `chip ${kind}` }, text);
const number = (value) => value.toLocaleString("en");
const byName = new Intl.Collator("en", { numeric: true }).compare;

function count(amount, one, more = `${one}s`) {
  return `${number(amount)} ${amount === 1 ? one : more}`;
}

/** Renders the first rows of a table. A header that starts with # marks a numeric column. */
function table(headers, rows, attributes = {}) {
  const names = headers.map((text) => text.replace("#", ""));
  // On a narrow screen, each cell shows its column header.
  const named = (cells) => cells.map((cell, index) => {
    if (names[index]) cell.dataset.head = names[index];
    return cell;
  });
  const shown = rows.slice(0, MAX_ROWS).map((cells) => make("tr", {}, named(cells)));
  if (rows.length > shown.length) {
    const text = `and ${number(rows.length - shown.length)} more: filter to see them`;
    shown.push(make("tr", {}, make("td", { colspan: headers.length, class: "faint" }, text)));
  }
  const head = headers.map((text) => make("th", { scope: "col", class: text.startsWith("#") ? "number" : undefined }, text.replace("#", "")));
  const body = [make("thead", {}, make("tr", {}, head)), make("tbody", {}, shown)];
  return make("div", { class: "scroll" }, make("table", attributes, body));
}

const cell = (...content) => make("td", {}, content);
const nameCell = (text) => make("td", { class: "name" }, text);
const numberCell = (value) => make("td", { class: "number" }, value === undefined ? "" : number(value));

const matchesFilter = (...names) => {
  const text = filter.value.trim().toLowerCase();
  return !text || names.some((name) => name.toLowerCase().includes(text));
};

function tile(label, value, small, kind = "") {
  return make("div", { class: `tile ${kind}` }, label, make("b", {}, value), make("small", {}, small));
}

/** Returns the name and snapshot of each actor with this role. */
function actors(role) {
  return (state.actors[role] ?? []).filter((actor) => actor.state).map((actor) => ({ actor: actor.name, ...actor.state }));
}

function sum(all, key) {
  return all.reduce((total, one) => total + (key(one) ?? 0), 0);
}

function tiles(snapshots) {
  const all = [];
  const { router, sets, agents, watches, sinks } = snapshots;
  if (router) {
    const away = router.away;
    all.push(tile("Clusters", number(router.clusters), away ? `${number(away)} away` : "with works", away ? "away" : ""));
  }
  if (router || sets.length) {
    const failed = sets.filter((set) => set.status.phase === "Failed").length;
    const ready = sets.filter((set) => set.status.phase === "Ready").length;
    const small = `${number(ready)} ready${failed ? `, ${number(failed)} failed` : ""}`;
    all.push(tile("Replica sets", number(sets.length), small, failed ? "bad" : ""));
    all.push(tile("Works on the hub", number(router?.works ?? 0), `${number(router?.unowned_works ?? 0)} not owned by a set`));
  }
  if (agents.length) {
    const failingWorks = sum(Object.entries(state.works.results), ([result, amount]) => (result === "ok" || result === "waiting" ? 0 : amount));
    const small = failingWorks ? `${number(failingWorks)} failing` : `on ${count(agents.length, "agent")}`;
    all.push(tile("Works on agents", number(sum(agents, (agent) => agent.works)), small, failingWorks ? "bad" : ""));
  }
  if (watches.length) {
    const [open, limit] = [sum(watches, (one) => one.open), sum(watches, (one) => one.max_watches)];
    const waiting = sum(watches, (one) => one.waiting.length);
    const small = waiting ? `${number(waiting)} waiting for a slot` : "open / limit";
    all.push(tile("Watches", `${number(open)}/${number(limit)}`, small, waiting ? "away" : ""));
  }
  if (sinks.length) {
    const failing = sinks.filter((sink) => sink.failing).length;
    const small = failing ? `${count(failing, "sink")} failing` : `for ${count(sinks.length, "sink")}`;
    all.push(tile("Queued events", number(sum(sinks, (sink) => sink.waiting)), small, failing ? "bad" : ""));
  }
  for (const source of actors("WorkSource")) {
    all.push(tile("Works to send", number(source.waiting), `waiting; ${source.link}`, source.waiting ? "away" : ""));
  }
  const dead = state.streams.filter((stream) => stream.state !== "alive").length;
  all.push(tile("Failing streams", number(dead), `of ${number(state.streams.length)}`, dead ? "bad" : ""));
  if (state.panics) all.push(tile("Panics", number(state.panics), "please report them", "bad"));
  return make("div", { class: "tiles", "data-key": "tiles" }, all);
}

function bar(phases) {
  const total = sum(Object.values(phases), (amount) => amount);
  const named = Object.keys(PHASES).filter((phase) => phases[phase]).reverse();
  const parts = named.map((phase) => {
    const part = make("i", { class: phase });
    part.style.width = `${(100 * phases[phase]) / total}%`;
    return part;
  });
  const legend = named.map((phase) => make("li", {}, make("i", { class: phase }), `${PHASES[phase]} ${number(phases[phase])}`));
  const text = named.map((phase) => `${phases[phase]} ${PHASES[phase]}`).join(", ");
  return [make("div", { class: "bar", role: "img", "aria-label": text }, parts), make("ul", { class: "legend" }, legend)];
}

function feedback(resources) {
  const rows = resources.flatMap((resource) => resource.values.map((value) => {
    const counts = (value.counts ?? []).map((one) => `${one.value} ×${one.count}`).join(", ");
    const range = value.sum === undefined ? "" : `${number(value.min)} to ${number(value.max)}`;
    const object = `${resource.resource}/${resource.namespace ? `${resource.namespace}/` : ""}${resource.name}`;
    return [nameCell(object), cell(value.name), numberCell(value.sum), cell(range), cell(counts), numberCell(value.clusters)];
  }));
  const headers = ["Object", "Value", "#Sum", "Range", "Values", "#Clusters"];
  return rows.length ? [make("h4", {}, "Feedback across clusters"), table(headers, rows, { class: "feedback" })] : [];
}

function clusters(set) {
  const named = set.clusters.filter((cluster) => matchesFilter(cluster.name, set.actor));
  const rows = named.map((cluster) => {
    const values = Object.entries(cluster.values).map(([name, value]) => `${name} ${value}`).join(", ");
    return [nameCell(cluster.name), cell(chip(cluster.stand, PHASES[cluster.stand])), cell(since(cluster.since)), cell(values)];
  });
  if (!rows.length) return [];
  const summary = make("summary", {}, "Clusters (failing first)");
  const hasFailures = set.clusters.some((cluster) => FAILING_PHASES.includes(cluster.stand));
  const attributes = { class: "clusters", open: hasFailures || set.clusters.length <= 10 ? "" : undefined };
  return [make("details", attributes, summary, table(["Cluster", "State", "Since", "Values"], rows))];
}

function waves({ rollout }) {
  if (!rollout?.waves.length) return [];
  const rows = rollout.waves.map(({ placement, group, clusters, succeeded, failed, waiting }) => {
    const progressing = clusters - succeeded - failed - waiting;
    const name = nameCell(`${placement}/${group}`);
    return [name, make("td", { class: "wide" }, bar({ succeeded, failed, progressing, waiting })[0]), numberCell(succeeded), numberCell(failed), numberCell(clusters)];
  });
  const { nextCluster, nextTime, gate } = rollout;
  const next = [`Next: ${nextCluster}`];
  if (gate) next.push(`, at the ${gate.type} gate of ${gate.group} for `, since(gate.since));
  if (nextTime) next.push(`, not before ${new Date(nextTime).toLocaleString()}`);
  const list = table(["Wave", "Progress", "#Succeeded", "#Failed", "#Clusters"], rows, { class: "waves" });
  return [make("h4", {}, "Waves"), list, nextCluster ? make("p", { class: "next" }, next) : ""];
}

/** The phases that a sample of the history counts, in its order. */
const SAMPLED = ["succeeded", "soaking", "progressing", "failed", "waiting"];

/** Renders a column per sample, as wide as it lasted. `stack` returns its classes and amounts. */
function chart(label, samples, stack) {
  const times = samples.map((sample) => Date.parse(sample.time));
  const span = Math.max(1, times.at(-1) - times[0]);
  const most = Math.max(1, ...samples.map((sample) => sum(stack(sample), ([, amount]) => amount)));
  const columns = samples.map((sample, index) => {
    const parts = stack(sample).filter(([, amount]) => amount > 0);
    const title = `${new Date(sample.time).toLocaleTimeString()}: ${stack(sample).map(([, amount, name]) => `${name} ${amount}`).join(", ")}`;
    const column = make("span", { title }, parts.map(([kind, amount]) => {
      const part = make("i", { class: kind });
      part.style.height = `${(100 * amount) / most}%`;
      return part;
    }));
    // The last sample lasts until now, which would soon dwarf the rollout.
    column.style.flexGrow = (100 * ((times[index + 1] ?? times[index] + span / 20) - times[index])) / span;
    return column;
  });
  const caption = make("figcaption", { class: "faint" }, `${label}: up to ${number(most)}, over ${formatDuration(span)}`);
  return make("figure", {}, make("div", { class: "chart", role: "img", "aria-label": label }, columns), caption);
}

function timeline({ history: { samples, events }, status }) {
  if (samples.length < 2) return [];
  const charts = [chart("Clusters", samples, ({ clusters }) => SAMPLED.map((phase, index) => [phase, clusters[index], phase]))];
  for (const name of Object.keys(samples.at(-1).sums)) {
    charts.push(chart(name, samples, ({ sums }) => [["started", sums[name] ?? 0, "sum"]]));
  }
  const rows = events.map((event) => [nameCell(event.milestone), cell(since(event.time)), cell(event.message)]);
  const content = [make("summary", {}, "Over time"), make("div", { class: "charts" }, charts), table(["Step", "Age", "Message"], rows)];
  return [make("details", { class: "timeline", open: status.phase === "Ready" ? undefined : "" }, content)];
}

/** The style of each state in an explanation. */
const STATES = { failed: "failed", unknown: "away", waiting: "waiting", ok: "alive" };

function tree(node) {
  const name = `${node.kind} ${node.namespace ? `${node.namespace}/` : ""}${node.name}`;
  const text = [node.reason, node.message].filter(Boolean).join(": ");
  const children = node.state === "ok" && node.kind === "ManagedCluster" ? [] : (node.children ?? []);
  return make("li", {}, chip(STATES[node.state], node.state), " ", make("b", {}, name), " ", text, children.length ? make("ul", {}, children.map(tree)) : "");
}

function explanation(name) {
  const options = ["", ...Object.keys(STATES)].map((value) => make("option", { value }, value || "any state"));
  const form = make("form", { "data-set": name },
    make("select", { name: "state", "aria-label": "State of the clusters" }, options),
    make("input", { name: "labels", placeholder: "region=eu", "aria-label": "Labels of the clusters" }),
    make("button", {}, "Explain"));
  const answer = explanations.get(name);
  const notes = answer?.tree ? [`Matching: ${count(answer.matched, "cluster")}`, ...answer.notes] : [answer?.text];
  return make("div", { class: "explain" }, form, make("p", { class: "faint" }, notes.join(". ")), answer?.tree ? make("ul", { class: "tree" }, tree(answer.tree)) : "");
}

async function explain(event) {
  event.preventDefault();
  const set = event.target.dataset.set;
  const query = new URLSearchParams([["set", set], ...new FormData(event.target)]);
  const show = (answer) => {
    explanations.set(set, answer);
    draw();
  };
  show({ text: "Loading" });
  try {
    const response = await fetch(`dashboard/explain?${query}`);
    show(response.ok ? await response.json() : { text: await response.text() });
  } catch (error) {
    show({ text: String(error) });
  }
}

/**
 * Returns whether a set is about to be removed from many clusters.
 * @param {{conditions?: {type: string}[]}} status
 * @returns {boolean}
 */
function isRemovalPending(status) {
  return (status.conditions ?? []).some((condition) => condition.type === "RemovalPending");
}

function rollout(set) {
  const [namespace, name] = set.actor.split("/");
  const phase = set.status.phase;
  const content = [
    make("div", { class: "title" },
      make("h3", {}, set.actor),
      phase ? chip(phase) : chip("waiting", "no clusters selected"),
      isRemovalPending(set.status) ? chip("Failed", "removal pending") : [],
      make("span", { class: "faint" }, set.complete ? "" : "still loading")),
    make("p", { class: "message" }, set.status.message ?? ""),
    Object.keys(set.stands).length ? bar(set.stands) : [],
  ];
  const failing = Object.entries(set.failing).map(([work, error]) => [nameCell(work), cell(error)]);
  if (failing.length) content.push(make("h4", {}, "Works rejected by the API server"), table(["Work", "Reason"], failing));
  content.push(waves(set.status), timeline(set), feedback(set.status.feedback ?? []));
  if (phase !== "Ready") {
    content.push(make("p", { class: "faint" }, "For details: ", make("code", {}, `muster explain mwrs ${name} -n ${namespace}`)));
  }
  // The form keeps its place, and so its input, while the rest comes and goes.
  return make("article", { class: "card set", "data-key": set.actor }, make("div", {}, content.flat()), explanation(set.actor), clusters(set));
}

/** Returns the sort key of a set: failed first, ready last. */
function urgency({ status, stands: phases }) {
  if (status.phase === "Failed" || isRemovalPending(status)) return 0;
  if (FAILING_PHASES.some((phase) => phases[phase])) return 1;
  return status.phase === "Ready" ? 3 : 2;
}

function rollouts(sets) {
  const shown = sets.filter((set) => matchesFilter(set.actor, ...set.clusters.map((cluster) => cluster.name)));
  shown.sort((one, other) => urgency(one) - urgency(other) || byName(one.actor, other.actor));
  const emptyText = sets.length ? "No replica set matches the filter" : "No replica sets";
  return section("Rollouts", emptyText, shown.map(rollout));
}

/** Renders one square per cluster, colored by its worst phase in any set. */
function fleet(sets, router) {
  const order = Object.keys(PHASES);
  const worst = new Map();
  for (const set of sets) {
    for (const { name, stand: phase } of set.clusters) {
      const known = worst.get(name);
      if (!known || order.indexOf(phase) < order.indexOf(known.phase)) worst.set(name, { phase, set: set.actor });
    }
  }
  const named = [...worst].filter(([name]) => matchesFilter(name)).sort(([one], [other]) => byName(one, other));
  if (!named.length) return [];
  const cells = named.slice(0, MAX_CELLS).map(([name, { phase, set }]) =>
    make("i", { class: phase, role: "listitem", title: `${name}: ${PHASES[phase]} (${set})` }));
  const paused = router?.first_paused ?? [];
  const notes = [];
  if (named.length > cells.length) notes.push(`The first ${number(cells.length)} are shown.`);
  if (paused.length) notes.push(`Paused: ${paused.slice(0, 10).join(", ")}${router.paused > 10 ? ` and ${number(router.paused - 10)} more` : ""}.`);
  const counts = {};
  for (const [, { phase }] of named) counts[phase] = (counts[phase] ?? 0) + 1;
  const card = [make("div", { class: "cells", role: "list" }, cells), bar(counts)[1], notes.length ? make("p", { class: "faint" }, notes.join(" ")) : []];
  return section("Fleet", "", [make("div", { class: "card fleet" }, card.flat())]);
}

function localAgents({ agents, watches }) {
  const watchesByCluster = new Map(watches.map((watch) => [watch.actor, watch]));
  const rank = ({ cluster, synced }) => {
    const watch = watchesByCluster.get(cluster);
    return !synced || watch?.waiting.length || Object.keys(watch?.refused ?? {}).length ? 0 : 1;
  };
  const shown = agents.filter((agent) => matchesFilter(agent.cluster));
  if (!shown.length) return [];
  shown.sort((one, other) => rank(one) - rank(other) || byName(one.cluster, other.cluster));
  const rows = shown.map((agent) => {
    const watch = watchesByCluster.get(agent.cluster);
    const refused = Object.keys(watch?.refused ?? {}).length;
    return [
      nameCell(agent.cluster), numberCell(agent.works), numberCell(agent.evictions),
      make("td", { class: "number" }, watch ? `${number(watch.open)}/${number(watch.max_watches)}` : ""),
      numberCell(watch?.waiting.length ?? 0), numberCell(refused), cell(agent.synced ? "" : "listing works"),
    ];
  });
  const content = [make("div", { class: "card" }, table(["Cluster", "#Works", "#Evicting", "#Watches", "#Waiting", "#Refused", ""], rows, { class: "agents" }))];
  const refusals = watches.flatMap((watch) => Object.entries(watch.refused).map(([key, reason]) => [nameCell(watch.actor), cell(key), cell(reason)]));
  if (refusals.length) content.push(make("div", { class: "card" }, make("h4", {}, "Refused watches (their objects are polled)"), table(["Cluster", "Watch", "Reason"], refusals)));
  const failingWorks = Object.entries(state.works.troubled).filter(([name]) => matchesFilter(name)).map(([name, error]) => [nameCell(name), cell(error)]);
  if (failingWorks.length) content.push(make("div", { class: "card" }, make("h4", {}, "Failing works"), table(["Work", "Reason"], failingWorks, { class: "troubled" })));
  return section("Agents in this process", "", content);
}

function rules({ rules, stores, sinks }) {
  const content = [];
  const sinkRows = sinks.filter((sink) => matchesFilter(sink.actor)).map((sink) => [
    nameCell(sink.actor), sink.failing ? cell(chip("failing"), " ", sink.failing[0], " ", since(sink.failing[1])) : cell(chip("alive", "ok")),
    numberCell(sink.waiting), numberCell(sink.delivered), numberCell(sink.objects), numberCell(sink.behind),
  ]);
  if (sinkRows.length) content.push(make("div", { class: "card" }, table(["Sink", "State", "#Waiting", "#Delivered", "#Objects", "#Areas behind"], sinkRows, { class: "sinks" })));
  const problems = [
    ...stores.flatMap((store) => Object.entries(store.wrong).map(([rule, reason]) => [store.actor, rule, reason])),
    ...rules.flatMap((one) => Object.entries(one.unresolved).map(([rule, reason]) => [one.actor, rule, reason])),
    ...rules.filter((one) => one.discovery).map((one) => [one.actor, "discovery", one.discovery]),
  ].filter(([cluster, rule]) => matchesFilter(cluster, rule));
  if (problems.length) {
    const rows = problems.map((texts) => texts.map((text, index) => (index ? cell(text) : nameCell(text))));
    content.push(make("div", { class: "card" }, table(["Cluster", "Rule", "Problem"], rows)));
  }
  return content.length ? section("Watch rules", "", content) : [];
}

function streams() {
  const shown = state.streams.filter((stream) => matchesFilter(stream.name));
  const list = (some) => table(["Stream", "State", "Since", "Reason"], some.map((stream) =>
    [nameCell(stream.name), cell(chip(stream.state)), cell(since(stream.since)), cell(stream.error ?? "")]), { class: "streams" });
  const alive = shown.filter((stream) => stream.state === "alive");
  const dead = shown.filter((stream) => stream.state !== "alive");
  dead.sort((one, other) => (one.state === "failing" ? 0 : 1) - (other.state === "failing" ? 0 : 1) || byName(one.name, other.name));
  const content = dead.length ? [list(dead)] : [];
  if (alive.length) content.push(make("details", {}, make("summary", {}, `${number(alive.length)} alive`), list(alive)));
  return section("Streams", "No streams", content.length ? [make("div", { class: "card" }, content)] : []);
}

/** The statuses of findings, worst first, and the style of each. */
const FINDINGS = { failed: "failed", warning: "away", ok: "alive" };

function checks() {
  if (!findings) return [];
  const sorted = Object.keys(FINDINGS).flatMap((status) => findings.filter((one) => one.status === status && matchesFilter(one.name)));
  const rows = sorted.map((one) => [nameCell(one.name), cell(chip(FINDINGS[one.status], one.status)), cell(one.message), cell(one.hint)]);
  return section("Checks", "", [make("div", { class: "card" }, table(["Check", "Result", "Finding", "Hint"], rows))]);
}

async function runChecks() {
  checkButton.disabled = true;
  try {
    findings = (await (await fetch("dashboard/checks")).json()).checks;
  } catch (error) {
    findings = [{ name: "checks", status: "failed", message: String(error) }];
  }
  checkButton.disabled = false;
  draw();
}

function section(title, emptyText, content) {
  const body = content.length ? content : [make("p", { class: "faint" }, emptyText)];
  return [make("section", { "data-key": title }, make("h2", {}, title), body)];
}

function draw() {
  if (!state) return;
  const snapshots = {
    router: actors("ReplicaSets")[0],
    sets: actors("ReplicaSetAggregator"),
    agents: actors("ClusterAgent"),
    watches: actors("WatchSupervisor"),
    sinks: actors("EventQueue"),
    rules: actors("RuleSupervisor"),
    stores: actors("RuleStore"),
  };
  const lease = actors("LeaseHolder")[0];
  const about = [`${state.version}, ${state.parts}, up `, since(state.started_at)];
  if (lease) about.push(" ", chip(lease.standing === "Leading" ? "Leading" : "Waiting", lease.standing === "Leading" ? "holds the lease" : `standby${lease.holder ? ` (leader: ${lease.holder})` : ""}`));
  morph(document.getElementById("process"), make("span", { id: "process" }, about));
  const parts = [tiles(snapshots), checks()];
  if (snapshots.router || snapshots.sets.length) parts.push(rollouts(snapshots.sets), fleet(snapshots.sets, snapshots.router));
  parts.push(localAgents(snapshots), rules(snapshots), streams());
  morph(page, make("main", { id: "page", class: page.className || undefined }, parts.flat()));
}

const events = new EventSource("dashboard/events");
let disconnectedAt;
events.onmessage = (event) => {
  state = JSON.parse(event.data);
  draw();
};
events.onopen = () => {
  disconnectedAt = undefined;
  connection.className = page.className = "";
  connection.textContent = "live";
};
events.onerror = () => {
  disconnectedAt ??= new Date();
  connection.className = page.className = "lost";
  connection.textContent = `disconnected since ${disconnectedAt.toLocaleTimeString()}`;
};
filter.addEventListener("input", draw);
page.addEventListener("submit", explain);
checkButton.addEventListener("click", runChecks);
// Relative times must advance even without events.
setInterval(() => {
  for (const time of document.querySelectorAll("time")) time.textContent = formatDuration(Date.now() - new Date(time.dateTime));
}, 1000);
