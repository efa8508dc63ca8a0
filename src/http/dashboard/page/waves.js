// The waves of a set and the gates between them, in their order.

import { html } from "./libraries.js";
import { isRolledBack } from "./model.js";
import { Age, bar, card, chip, describe } from "./parts.js";

/**
 * @typedef {import("./model.js").Gate} Gate
 * @typedef {import("./model.js").Wave} Wave
 */

/**
 * @param {Wave} wave
 * @returns {Record<string, number>}
 */
const phases = ({ clusters, succeeded, failed, waiting }) => ({ succeeded, failed, waiting, progressing: clusters - succeeded - failed - waiting });

/** @param {{set: import("./model.js").ReplicaSet, gates: Gate[]}} props */
export function Waves({ set, gates }) {
  const { rollout } = set.status;
  // Once its clusters have gone back, only the failure knows how far the release got.
  const isPast = isRolledBack(set);
  const waves = (isPast ? set.failure?.waves : rollout?.waves) ?? [];
  if (!waves.length) return null;
  /** @type {(side: "before" | "after", at: number) => unknown[]} */
  const gatesAt = (side, at) => {
    const [wave, next] = [waves[at], waves[side === "before" ? at : at + 1]];
    const index = waves.slice(0, at).filter((it) => it.placement === wave.placement).length;
    const names = ["*", wave.group, String(index)];
    const own = gates.filter((gate) => next && names.includes(gate[side] ?? "") && [undefined, wave.placement].includes(gate.placement));
    return own.map((gate) => {
      const closed = !isPast && rollout?.gate?.type === gate.type && names.includes(rollout.gate.group) && rollout.gate;
      const state = closed && html`${chip("held", "closed")} for <${Age} time=${closed.since} />`;
      return html`<li class="gate"><b>◆ ${gate.type} gate</b><span class="faint">${gate.duration ?? gate.expression}</span><span>${state}</span></li>`;
    });
  };
  const steps = waves.map((wave, at) => [
    gatesAt("before", at),
    html`<li><b>${wave.placement}/${wave.group}</b>${bar(phases(wave))}<span>${describe(phases(wave))}</span></li>`,
    gatesAt("after", at),
  ]);
  const next = !isPast && rollout?.nextCluster && `Next: ${rollout.nextCluster}${rollout.nextTime ? `, not before ${new Date(rollout.nextTime).toLocaleString()}` : ""}`;
  return card(isPast ? "Waves, when the release failed" : "Waves", html`<ol class="waves">${steps}</ol>${next && html`<p class="faint">${next}</p>`}`);
}
