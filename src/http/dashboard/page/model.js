// The data that the process sends, and what it means.

/**
 * @typedef {{type: string, status: string, reason: string, message: string, lastTransitionTime?: string}} Condition
 * @typedef {{placement: string, group: string, clusters: number, waiting: number, succeeded: number, failed: number}} Wave
 * @typedef {{waves: Wave[], nextCluster?: string, nextTime?: string, gate?: {type: string, group: string, since: string}}} Rollout
 * @typedef {{name: string, clusters: number, sum?: number, min: number, max: number, counts?: {value: string, count: number}[]}} Value
 * @typedef {{resource: string, namespace?: string, name: string, values: Value[]}} Feedback
 * @typedef {{phase?: string, message?: string, conditions?: Condition[], rollout?: Rollout, feedback?: Feedback[]}} Status
 * @typedef {{time: string, clusters: number[], sums: Record<string, number>}} Sample
 * @typedef {{template: string, reason: string, time: string, cluster?: string | null, waves?: Wave[]}} Failure
 *
 * @typedef {object} ReplicaSet The snapshot of a set's aggregator.
 * @property {string} actor NAMESPACE/NAME
 * @property {Status} status
 * @property {Record<string, number>} stands The number of clusters in each phase.
 * @property {{name: string, stand: string, since?: string, values: Record<string, string>}[]} clusters
 * @property {Record<string, string>} failing The works that cannot be written.
 * @property {{samples: Sample[], events: {milestone: string, time: string, message: string}[]}} history
 * @property {Failure | null} failure
 * @property {Record<string, string>} frozen
 * @property {boolean} paused
 *
 * @typedef {object} Overview
 * @property {string} version
 * @property {string} parts
 * @property {string} started_at
 * @property {boolean} [narrowed] Whether it has only the sets that the user may list.
 * @property {number} panics
 * @property {{name: string, state: string, since: string, error?: string}[]} streams
 * @property {{results: Record<string, number>, troubled: Record<string, string>}} works
 * @property {Record<string, {name: string, state: object | null}[]>} actors
 *
 * @typedef {{type: string, before?: string, after?: string, placement?: string, expression?: string, duration?: string}} Gate
 * @typedef {{user?: string, verified?: boolean, approvals?: Record<string, string>, abortedBy?: string}} Release
 * @typedef {{number: number, created?: string, cause?: string, release?: Release | null, outcome?: string, hasFailed: boolean, failure?: Failure | null, images: string[], isWanted: boolean, isRunning: boolean}} Revision
 * @typedef {{template: string, gates: Gate[] | null, revisions: Revision[], lastGood: number | null}} Details
 */

/**
 * The phases of a cluster in a set and their labels, worst first.
 * @type {Record<string, string>}
 */
export const PHASES = {
  "timed-out": "timed out",
  failed: "failed",
  "rolled-back": "rolled back",
  "not-applied": "not applied",
  away: "agent away",
  progressing: "progressing",
  started: "started",
  soaking: "soaking",
  held: "paused",
  deferred: "will follow",
  waiting: "waiting",
  earlier: "on an earlier revision",
  succeeded: "succeeded",
};

/**
 * The style of each state of `muster explain`.
 * @type {Record<string, string>}
 */
export const STATES = { failed: "failed", unknown: "away", waiting: "progressing", ok: "succeeded" };

/**
 * Returns the name and snapshot of each actor with this role.
 * @param {Overview} overview
 * @param {string} role
 * @returns {any[]}
 */
export const actors = (overview, role) =>
  (overview.actors[role] ?? []).filter((it) => it.state).map((it) => ({ actor: it.name, ...it.state }));

/**
 * @param {ReplicaSet} set
 * @param {string} type
 */
export const condition = (set, type) => set.status.conditions?.find((it) => it.type === type);

/**
 * Returns whether the clusters have gone back, or are going, because the template failed.
 * @param {ReplicaSet} set
 */
export const isRolledBack = (set) => ["RollingBack", "RolledBack"].includes(condition(set, "Stalled")?.reason ?? "");

/**
 * Returns whether clusters have failed to apply the revision of a rollback.
 * @param {ReplicaSet} set
 */
export const isRollbackIncomplete = (set) => condition(set, "Settled")?.reason === "RollbackIncomplete";

/** @param {ReplicaSet} set */
export const hasFailingClusters = (set) => ["timed-out", "failed", "not-applied"].some((it) => set.stands[it]) || (!isRolledBack(set) && Boolean(set.stands["rolled-back"]));

/**
 * Returns the style and the words that sum a set up.
 * @param {ReplicaSet} set
 * @returns {[string, string]}
 */
export function standing(set) {
  const { phase, rollout } = set.status;
  if (isRollbackIncomplete(set)) return ["failed", "rollback incomplete"];
  if (isRolledBack(set)) return ["failed", condition(set, "Stalled")?.reason === "RolledBack" ? "rolled back" : "rolling back"];
  if (condition(set, "RemovalPending") && !set.failure && !hasFailingClusters(set)) return ["held", "removal pending"];
  if (phase === "Failed" || set.failure) return ["failed", "failed"];
  if (hasFailingClusters(set)) return ["failed", "failing"];
  if (Object.keys(set.frozen).length) return ["held", "frozen"];
  if (set.paused) return ["held", "paused"];
  if (rollout?.gate) return ["held", "at a gate"];
  if (!phase) return ["waiting", "no clusters"];
  return phase === "Ready" ? ["succeeded", "ready"] : ["progressing", "progressing"];
}

/**
 * Returns when a set came to stand as it does.
 * @param {ReplicaSet} set
 */
export const sinceOf = (set) => set.failure?.time ?? set.status.rollout?.gate?.since
  ?? ["Ready", "Progressing", "RemovalPending"].map((it) => condition(set, it)?.lastTransitionTime ?? "").sort().at(-1);

export const byName = new Intl.Collator("en", { numeric: true }).compare;

/**
 * Returns the sets, those that need attention first.
 * @param {Overview} overview
 * @returns {ReplicaSet[]}
 */
export function setsOf(overview) {
  const urgency = (/** @type {ReplicaSet} */ set) => ["failed", "held", "progressing", "waiting", "succeeded"].indexOf(standing(set)[0]);
  return actors(overview, "ReplicaSetAggregator").sort((one, other) => urgency(one) - urgency(other) || byName(one.actor, other.actor));
}
