// The data that the process sends, and what it means.

/**
 * @typedef {{type: string, status: string, reason: string, message: string, lastTransitionTime?: string}} Condition
 * @typedef {{placement: string, group: string, clusters: number, waiting: number, succeeded: number, failed: number}} Wave
 * @typedef {{waves: Wave[], nextCluster?: string, nextTime?: string, gate?: {type: string, group: string, since: string}}} Rollout
 * @typedef {{name: string, clusters: number, sum?: number, min: number, max: number, counts?: {value: string, count: number}[]}} Value
 * @typedef {{resource: string, namespace?: string, name: string, values: Value[]}} Feedback
 * @typedef {{phase?: string, message?: string, conditions?: Condition[], rollout?: Rollout, feedback?: Feedback[], waitsFor?: string, summary?: {total: number, desiredTotal: number}}} Status
 * @typedef {{time: string, clusters: number[], sums: Record<string, number>}} Sample
 * @typedef {{template: string, reason: string, time: string, cluster?: string | null, waves?: Wave[]}} Failure
 * @typedef {string | {Gate: string} | null} Wait
 * @typedef {{name: string, stage: string | null, state: string, phase: string, runs: number | null, isUnconfirmed: boolean, wait: Wait, since?: string, values: Record<string, string>}} ClusterView
 *
 * @typedef {object} SetView What runs where, as the hub sees it.
 * @property {string} state
 * @property {string | null} since
 * @property {string} template
 * @property {[number, string] | null} release The number and the state of the current one.
 * @property {{release: number, clusters: number}[]} running
 * @property {{name: string, stable: number | null, wait: [Wait, string] | null}[]} stages
 * @property {string[]} leaving
 * @property {{action: string, of?: string | number}[]} offers
 * @property {Record<string, {action: string}>} clusterOffers By cluster, or else under `*`.
 * @property {{approve: string[], abort: string[], restore: Record<number, string[]>}} affected
 * @property {Record<"approve" | "removal", {count: number, digest: string}>} scopes All clusters of each approval.
 *
 * @typedef {object} ReplicaSet The snapshot of a set's aggregator.
 * @property {string} actor NAMESPACE/NAME
 * @property {Status} status
 * @property {string | null} lead The start of its message that says what runs where.
 * @property {Record<string, number>} stands The number of clusters in each phase.
 * @property {ClusterView[]} clusters The worst ones.
 * @property {Record<string, string>} failing The works that cannot be written.
 * @property {{samples: Sample[], events: {milestone: string, time: string, message: string}[]}} history
 * @property {Failure | null} failure
 * @property {Record<string, string>} frozen
 * @property {SetView | null} view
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
 * @typedef {{group: string, user: string | null}} Approval
 * @typedef {{number: number, state: string, created?: string, cause?: string, images: string[], clusters: number, user?: string, verified: boolean, approvals: Approval[], abortedBy?: string, failure?: Failure | null, isWanted: boolean, canRestore: boolean}} Revision
 * @typedef {{release: number, objects: string[]}} Dropped What a change that the brake holds takes from the last release.
 * @typedef {{gates: Gate[] | null, revisions: Revision[], lastGood: number | null, dropped: Dropped | null}} Details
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
 * The style and the label of each state of a cluster, worst first.
 * @type {Record<string, [string, string]>}
 */
export const CLUSTER_STATES = {
  failed: ["failed", "failed"],
  unknown: ["away", "offline"],
  paused: ["held", "paused"],
  waiting: ["progressing", "changing"],
  behind: ["earlier", "behind"],
  ok: ["succeeded", "ok"],
};

/**
 * The style of each state of a set, worst first.
 * @type {Record<string, string>}
 */
const SET_STATES = {
  "rollback-incomplete": "failed",
  "rolling-back": "failed",
  failed: "failed",
  failing: "failed",
  "rolled-back": "failed",
  "removal-pending": "held",
  "at-a-gate": "held",
  paused: "held",
  "agents-offline": "away",
  frozen: "held",
  progressing: "progressing",
  waiting: "waiting",
  "no-clusters": "waiting",
  ready: "succeeded",
};

/** @type {Record<string, string>} */
const WAITS = {
  Pause: "paused or frozen",
  Offline: "its agent is offline",
  Window: "its maintenance window is closed",
  Dependency: "waits for another set",
  Turn: "waits for its turn",
  Write: "its work is being written",
};

/** @param {Wait} [wait] */
export const waitText = (wait) => (!wait ? "" : typeof wait === "string" ? WAITS[wait] : `waits at the gate ${wait.Gate}`);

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

/** @param {ReplicaSet} set */
export const stateOf = (set) => set.view?.state ?? "progressing";

/**
 * Returns whether the clusters have gone back, or are going, because the release has failed.
 * @param {ReplicaSet} set
 */
export const isRolledBack = (set) => ["rolling-back", "rolled-back", "rollback-incomplete"].includes(stateOf(set));

/**
 * Returns the style and the words that sum a set up.
 * @param {ReplicaSet} set
 * @returns {[string, string]}
 */
export const standing = (set) => [SET_STATES[stateOf(set)], stateOf(set).replaceAll("-", " ")];

export const byName = new Intl.Collator("en", { numeric: true }).compare;

/**
 * Returns the sets, those that need attention first.
 * @param {Overview} overview
 * @returns {ReplicaSet[]}
 */
export function setsOf(overview) {
  const urgency = (/** @type {ReplicaSet} */ set) => Object.keys(SET_STATES).indexOf(stateOf(set));
  return actors(overview, "ReplicaSetAggregator").sort((one, other) => urgency(one) - urgency(other) || byName(one.actor, other.actor));
}
