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
  OutOfService: ["warn", "Out of service"],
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

/** @param {string} state */
export function toneOf(state) {
  return STATES[state]?.[0] ?? "warn";
}

/** @param {string} state */
export function urgency(state) {
  return Object.keys(STATES).indexOf(state);
}

/** The states of templates, with the words for each. */
export const TEMPLATE_STATES = Object.entries(STATES).slice(0, urgency("Healthy") + 1).map(([state, [, text]]) => ({ state, text }));

/** @param {string} state @param {Tone} [tone] */
export function stateBadge(state, tone = toneOf(state)) {
  return h("span", { "data-state": state }, badge(tone, STATES[state]?.[1] ?? state));
}

/** @param {{kind: string, namespace?: string, name: string, binding: string}} template */
export function templateLink({ kind, namespace, name, binding }) {
  return link(["workloads", namespace || CLUSTER_SCOPED, binding || `${kind.toLowerCase()}/${name}`], name);
}

/** Shows images by their last part, such as `web:1.4`. @param {string[]} images */
export function shortImages(images) {
  return images.map((image) => h("code.image", { title: image }, image.replace(/^.*\//, "").replace(/(@sha256:\w{8})\w+/, "$1…")));
}
