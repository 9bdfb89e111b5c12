// The hosted clusters, with those that need a decision first.

import { HOSTED_API, pathOf } from "../api.js";
import { h } from "../dom.js";
import { byName, NONE } from "../format.js";
import { keyOf } from "../live.js";
import { heading, link, loaded, pending, reported, table } from "../widgets.js";
import { severityRank, verdictBadge } from "./state.js";

export const HOSTED_CLUSTERS = pathOf(HOSTED_API, "hostedclusters");
export const LIST_HOSTED = { verb: "list", group: "hosted.evenkeel.io", resource: "hostedclusters" };

/** @param {HostedCluster} hosted */
export function cloudOf({ spec }) {
  const [provider, config = {}] = spec.aksConfig ? ["AKS", spec.aksConfig] : spec.eksConfig ? ["EKS", spec.eksConfig] : ["GKE", spec.gkeConfig];
  return { provider, config, location: String(config.resourceLocation || config.region || config.zone || NONE) };
}

/** Returns the cluster as the cloud last reported it. @param {HostedCluster} hosted */
export function upstreamOf({ status }) {
  return (status?.aksStatus ?? status?.eksStatus ?? status?.gkeStatus)?.upstreamSpec;
}

/** @param {HostedCluster} hosted */
export function versionOf(hosted) {
  return upstreamOf(hosted)?.kubernetesVersion;
}

/** @param {import("../page.js").Page} page @returns {import("../page.js").View} */
export function hostedListPage(page) {
  /** @type {import("../live.js").Live<HostedCluster>} */
  const live = page.watch(HOSTED_CLUSTERS, { view: "summary" });
  /** @param {HostedCluster[]} all @param {Record<string, Verdict>} verdicts */
  const view = (all, verdicts) => {
    const verdictOf = (/** @type {HostedCluster} */ { metadata: { name } }) => (Object.hasOwn(verdicts, name) ? verdicts[name] : undefined);
    const rank = (/** @type {HostedCluster} */ hosted) => severityRank(verdictOf(hosted) ?? { severity: "Notice" });
    return table(page, "Hosted clusters", all.sort((a, b) => rank(a) - rank(b) || byName(a, b)), keyOf, {
      Name: ({ metadata: { name } }) => link(["hosted", name], name),
      State: (hosted) => {
        const verdict = verdictOf(hosted);
        return verdict ? [verdictBadge(verdict), verdict.message && h("small", verdict.message)] : pending(undefined, "its state");
      },
      Phase: (hosted) => hosted.status?.phase ?? NONE,
      Provider: (hosted) => cloudOf(hosted).provider,
      Location: (hosted) => cloudOf(hosted).location,
      Version: (hosted) => versionOf(hosted) ?? NONE,
    });
  };
  const list = (/** @type {Record<string, Verdict>} */ verdicts) => loaded(live, "the hosted clusters", "There is no HostedCluster yet.", (all) => view(all, verdicts));
  return () => [heading("Hosted clusters"), h("section", reported(page.report("hosted", {}), "the hosted clusters", list))];
}
