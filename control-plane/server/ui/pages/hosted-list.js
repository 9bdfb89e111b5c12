// The hosted clusters, with those that need a decision first.

import { HOSTED_API, pathOf } from "../api.js";
import { h } from "../dom.js";
import { byName, conditionOf, count, NONE } from "../format.js";
import { keyOf } from "../live.js";
import { badge, heading, link, loaded, table } from "../widgets.js";

export const HOSTED_CLUSTERS = pathOf(HOSTED_API, "hostedclusters");
export const LIST_HOSTED = { verb: "list", group: "hosted.evenkeel.io", resource: "hostedclusters" };

/** @param {HostedCluster} hosted */
export function cloudOf({ spec }) {
  const [provider, config = {}] = spec.aksConfig ? ["AKS", spec.aksConfig] : spec.eksConfig ? ["EKS", spec.eksConfig] : ["GKE", spec.gkeConfig];
  return { provider, config, location: String(config.resourceLocation || config.region || config.zone || NONE) };
}

/** Returns the Kubernetes version that the cloud reports. @param {HostedCluster} hosted */
export function versionOf({ status }) {
  return (status?.aksStatus ?? status?.eksStatus ?? status?.gkeStatus)?.upstreamSpec?.kubernetesVersion;
}

/** @param {HostedCluster} hosted @returns {{tone: Tone, text: string, reason?: string}} */
export function syncState(hosted) {
  const { conflicts = [], heldOperations = [], phase } = hosted.status ?? {};
  const [synced, credentials] = [conditionOf(hosted, "Synced"), conditionOf(hosted, "CredentialsValid")];
  const held = heldOperations.filter((operation) => !operation.confirmed);
  if (credentials?.status === "False") return { tone: "bad", text: "No valid credential", reason: credentials.message };
  if (conflicts.length > 0) return { tone: "bad", text: count(conflicts.length, "conflict") };
  if (held.length > 0) return { tone: "warn", text: `${count(held.length, "operation")} to confirm` };
  if (hosted.metadata.deletionTimestamp) return { tone: "warn", text: "Being deleted", reason: synced?.status === "True" ? undefined : synced?.message };
  if (hosted.metadata.generation !== hosted.status?.observedGeneration) return { tone: "warn", text: "Not reconciled yet" };
  if (synced?.status === "True") return { tone: "good", text: "In sync" };
  return { tone: phase === "Failed" ? "bad" : "warn", text: "Not in sync", reason: synced?.message };
}

/** @param {import("../page.js").Page} page @returns {import("../page.js").View} */
export function hostedListPage(page) {
  /** @type {import("../live.js").Live<HostedCluster>} */
  const live = page.watch(HOSTED_CLUSTERS, { view: "summary" });
  const severity = (/** @type {HostedCluster} */ hosted) => ["bad", "warn", "good"].indexOf(syncState(hosted).tone);
  const view = (/** @type {HostedCluster[]} */ all) =>
    table(page, "Hosted clusters", all.sort((a, b) => severity(a) - severity(b) || byName(a, b)), keyOf, {
      Name: ({ metadata: { name } }) => link(["hosted", name], name),
      Sync: (hosted) => {
        const { tone, text, reason } = syncState(hosted);
        return [badge(tone, text), reason && h("small", reason)];
      },
      Phase: (hosted) => hosted.status?.phase ?? NONE,
      Provider: (hosted) => cloudOf(hosted).provider,
      Location: (hosted) => cloudOf(hosted).location,
      Version: (hosted) => versionOf(hosted) ?? NONE,
    });
  return () => [heading("Hosted clusters"), h("section", loaded(live, "the hosted clusters", "There is no HostedCluster yet.", view))];
}
