// A set's clusters and feedback values over time.

import { Plotter, html, useEffect, useRef, useState } from "./libraries.js";
import { PHASES, isRolledBack } from "./model.js";
import { Age, card, table } from "./parts.js";

const HEIGHT = 150;
/** The label of a line that its plot's title explains. */
const SUM = "sum";
/** The phases that a sample counts, in its order. */
const SAMPLED = ["succeeded", "soaking", "progressing", "failed", "waiting"];
const DARK = matchMedia("(prefers-color-scheme: dark)");

/** @param {string} name */
const color = (name) => getComputedStyle(document.body).getPropertyValue(`--${name}`);

/** @param {{title: string, times: number[], lines: {label: string, kind: string, values: (number | null)[]}[]}} props */
function Plot({ title, times, lines }) {
  const element = useRef(/** @type {HTMLElement | null} */ (null));
  const chart = useRef(/** @type {import("./libraries.js").Chart | null} */ (null));
  const [isDark, setDark] = useState(DARK.matches);
  const data = [times, ...lines.map((line) => line.values)];
  useEffect(() => {
    const parent = /** @type {HTMLElement} */ (element.current);
    const axis = { stroke: color("faint"), grid: { stroke: color("line"), width: 1 }, ticks: { show: false } };
    const clock = (/** @type {unknown} */ _, /** @type {number[]} */ ticks) => ticks.map((it) => new Date(it * 1000).toTimeString().slice(0, 8));
    const whole = [1, 10, 100, 1e3, 1e4, 1e5, 1e6, 1e9, 1e12].flatMap((it) => [it, 2 * it, 5 * it]);
    const series = lines.map(({ label, kind }) => ({ label, stroke: color(kind), width: 2, points: { show: false }, paths: Plotter.paths.stepped({ align: 1 }) }));
    /** @type {(chart: unknown, min: number, max: number) => number[]} */
    const range = (_, min, max) => [Math.min(0, min), Math.max(1, max) * 1.1];
    const made = new Plotter({
      width: parent.clientWidth,
      height: HEIGHT,
      series: [{}, ...series],
      scales: { y: { range } },
      axes: [{ ...axis, size: 28, space: 80, values: clock, incrs: [1, 2, 5, 10, 30, 60, 300, 900, 3600, 21600, 86400] }, { ...axis, incrs: whole }],
      legend: { show: lines[0].label !== SUM, live: false },
      cursor: { show: false },
    }, data, parent);
    const sizes = new ResizeObserver(() => made.setSize({ width: parent.clientWidth, height: HEIGHT }));
    const changed = () => setDark(DARK.matches);
    chart.current = made;
    sizes.observe(parent);
    DARK.addEventListener("change", changed);
    return () => {
      sizes.disconnect();
      DARK.removeEventListener("change", changed);
      made.destroy();
    };
  }, [isDark, lines.map((line) => line.kind).join()]);
  useEffect(() => chart.current?.setData(data), [JSON.stringify(data)]);
  const now = lines.map((line) => `${line.label} ${line.values.at(-1) ?? 0}`).join(", ");
  return html`<figure data-kind=${lines[0].kind}><figcaption>${title}</figcaption><div ref=${element} class="plot" role="img" aria-label="${title}. Now: ${now}"></div></figure>`;
}

/** @param {{set: import("./model.js").ReplicaSet}} props */
export function Plots({ set }) {
  const { samples: taken, events } = set.history;
  if (taken.length < 2) return null;
  const times = taken.map((sample) => Date.parse(sample.time) / 1000);
  // The last sample lasts until now, which would soon dwarf the rollout.
  const samples = [...taken, taken[taken.length - 1]];
  times.push(times[times.length - 1] + Math.max(1, (times[times.length - 1] - times[0]) / 10));
  const failedAt = isRolledBack(set) && set.failure ? Date.parse(set.failure.time) : Infinity;
  /** @type {(phase: string) => number[]} */
  const amounts = (phase) => samples.map(({ time, clusters }) => {
    const done = Date.parse(time) >= failedAt ? "earlier" : "succeeded";
    return clusters[[done, ...SAMPLED.slice(1)].indexOf(phase)] ?? 0;
  });
  const phases = [...SAMPLED, "earlier"].map((kind) => ({ label: PHASES[kind], kind, values: amounts(kind) }));
  const shown = phases.filter((line) => line.values.some(Boolean));
  const steps = events.map((event) => [event.milestone, html`<${Age} time=${event.time} />`, event.message]);
  return card("Over time", html`<div class="charts">
      <${Plot} title="Clusters" times=${times} lines=${shown.length ? shown : phases.slice(0, 1)} />
      ${Object.keys(samples[samples.length - 1].sums).map((name) => html`<${Plot} key=${name} title="${name}, summed" times=${times}
        lines=${[{ label: SUM, kind: "progressing", values: samples.map(({ sums }) => sums[name] ?? null) }]} />`)}
    </div>
    ${steps.length > 0 && html`<details><summary>Steps</summary>${table("steps", ["Step", "Age", "Message"], steps)}</details>`}`);
}
