// How the pages word and colour the states that the control plane computes.

import { h } from "../dom.js";
import { badge, link } from "../widgets.js";

/** This stands in an address where a namespace would. No namespace can have such a name. */
export const CLUSTER_SCOPED = "(cluster-scoped)";

/** The states of templates in the order of their urgency, and then those of other problems. @type {Record<string, [Tone, string]>} */
const STATES = {
  Unplaced: ["bad", "Unplaced"],
  ApplyFailed: ["bad", "Apply failed"],
  Degraded: ["bad", "Degraded"],
  AwaitingConfirmation: ["warn", "Awaiting confirmation"],
  RolledBack: ["warn", "Rolled back"],
  RolloutPaused: ["warn", "Rollout paused"],
  OutOfSync: ["warn", "Out of sync"],
  QuotaExceeded: ["warn", "Quota exceeded"],
  NeedsApproval: ["warn", "Needs approval"],
  NoPolicy: ["warn", "No policy"],
  ClusterNotReady: ["warn", "Cluster not ready"],
  Moving: ["neutral", "Moving"],
  RollingOut: ["neutral", "Rolling out"],
  FollowsRollout: ["neutral", "Follows a rollout"],
  Suspended: ["neutral", "Suspended"],
  Progressing: ["neutral", "Progressing"],
  Deleting: ["neutral", "Deleting"],
  Healthy: ["good", "Healthy"],
  NotReady: ["bad", "Not ready"],
  Active: ["good", "Active"],
  InSync: ["good", "In sync"],
  WaitingForWindow: ["neutral", "Waits for a window"],
  OutOfService: ["warn", "Out of service"],
  Behind: ["warn", "Behind"],
  DrainBlocked: ["warn", "Drain blocked"],
  CertificateExpires: ["warn", "Certificate expires"],
  CredentialsInvalid: ["bad", "No valid credential"],
  OperationHeld: ["warn", "Awaiting confirmation"],
  AutoscalingImpaired: ["warn", "Autoscaling impaired"],
  ScheduledScalingFailed: ["warn", "Scheduled scaling failed"],
  NotSynced: ["warn", "Not in sync"],
  UpgradeFailed: ["bad", "Upgrade failed"],
  UpgradeBlocked: ["warn", "Upgrade blocked"],
  UpgradeStalled: ["warn", "Upgrade stalled"],
  UpgradeNeedsApproval: ["warn", "Needs approval"],
  UpgradePaused: ["warn", "Upgrade paused"],
  UpgradeWaitsForOwner: ["warn", "Waits for a cluster's owner"],
};

/** @type {Record<Severity, Tone>} */
export const SEVERITY_TONES = { Critical: "bad", Warning: "warn", Notice: "neutral", Good: "good" };

/** @type {Record<string, Tone>} */
const JOB_TONES = { Succeeded: "good", Failed: "bad" };

/** Shows how far a job is. Nothing else has a phase. @param {string | undefined} phase */
export function jobBadge(phase) {
  return phase && badge(JOB_TONES[phase] ?? "neutral", phase);
}

/** Shows the state of a template. For a job that is in order, its phase says more. @param {{state: string, jobPhase?: string}} template */
export function templateBadges({ state, jobPhase }) {
  return jobPhase && state === "Healthy" ? jobBadge(jobPhase) : [stateBadge(state), jobBadge(jobPhase)];
}

/** @param {string} state */
export function stateText(state) {
  return STATES[state]?.[1] ?? state;
}

/** Orders verdicts with the most severe first. @param {{severity: Severity}} verdict */
export function severityRank({ severity }) {
  return Object.keys(SEVERITY_TONES).indexOf(severity);
}

/** @param {Verdict} verdict */
export function verdictBadge({ state, severity }) {
  return stateBadge(state, SEVERITY_TONES[severity]);
}

/** @param {string} state */
export function toneOf(state) {
  return STATES[state]?.[0] ?? "warn";
}

/** @param {string} state */
export function urgency(state) {
  return Object.keys(STATES).indexOf(state);
}

export const TEMPLATE_STATES = Object.keys(STATES).slice(0, urgency("Healthy") + 1);

/** @param {string} state @param {Tone} [tone] */
export function stateBadge(state, tone = toneOf(state)) {
  return h("span", { "data-state": state }, badge(tone, stateText(state)));
}

/** @param {{kind: string, namespace?: string, name: string, binding: string}} template */
export function templateLink({ kind, namespace, name, binding }) {
  return link(["workloads", namespace || CLUSTER_SCOPED, binding || `${kind.toLowerCase()}/${name}`], name);
}

/** Shows images by their last part, such as `web:1.4`. @param {string[]} images */
export function shortImages(images) {
  return images.map((image) => h("code.image", { title: image }, image.replace(/^.*\//, "").replace(/(@sha256:\w{8})\w+/, "$1…")));
}
