// One placed object: where it is and why, its health in each cluster, its rollout and its pods.

import { pathOf, PLACEMENT_API, WORK_API } from "../api.js";
import { h } from "../dom.js";
import { count, NONE } from "../format.js";
import { badge, heading, healthBadge, link, loaded, muted, notice, section, table } from "../widgets.js";
import { eventSection } from "./events.js";
import { LIST_CLUSTERS } from "./fleet.js";
import { podSections } from "./pods.js";
import { rolloutSection } from "./rollout.js";
import { spreadSection } from "./spread.js";
import { CLUSTER_SCOPED, workloadState } from "./workloads.js";

/** @typedef {import("../page.js").Page} Page */

/** In the reason for a cluster, the member's diagnosis follows this. */
const PROBLEM = "; pods not running: ";

/** Returns the clusters that are not Ready, so that only their last report is known. @param {Binding} binding */
function staleClusters(binding) {
  const reports = binding.status?.aggregatedStatus ?? [];
  return reports.filter((report) => report.appliedMessage?.includes("stale:")).map((report) => report.clusterName);
}

/** @param {Page} page @param {string} name */
function clusterName(page, name) {
  return page.can(LIST_CLUSTERS) ? link(["clusters", name], name) : name;
}

/** @param {Page} page @param {Explanation} explanation @param {Binding | undefined} binding */
function healthSection(page, explanation, binding) {
  const reports = new Map(binding?.status?.aggregatedStatus?.map((report) => [report.clusterName, report]));
  const clusters = (explanation.status.clusters ?? []).toSorted((a, b) => Number(a.health === "Healthy") - Number(b.health === "Healthy"));
  if (clusters.length === 0) return undefined;
  const words = (/** @type {PlacedCluster} */ { name, reason = "" }) => {
    const { appliedMessage, status: { conditions, replicas, readyReplicas = 0 } = {} } = reports.get(name) ?? {};
    const messages = [
      appliedMessage,
      reason.split(PROBLEM)[1],
      typeof replicas === "number" && `${readyReplicas} of ${count(replicas, "replica")} ready`,
      ...(Array.isArray(conditions) ? conditions.map((condition) => condition?.message) : []),
    ].filter(Boolean);
    return messages.length > 0 ? messages.map((message) => h("div", String(message))) : NONE;
  };
  return section(
    "Health in each cluster",
    table(page, "Health", clusters, (cluster) => cluster.name, {
      Cluster: (cluster) => h("span.nowrap", clusterName(page, cluster.name)),
      Health: (cluster) => healthBadge(cluster.health),
      "The member says": words,
      Placement: (cluster) => cluster.reason?.split(PROBLEM)[0],
    }),
  );
}

/** @param {Page} page @param {Explanation} explanation */
function otherClustersSection(page, { status: { others = [], tried = [] } }) {
  const groups = table(page, "Clusters not chosen", others, (group) => group.reason, {
    Clusters: ({ names = [], count: total }) => [
      names.map((name, index) => [index > 0 && ", ", clusterName(page, name)]),
      total > names.length && `${names.length > 0 ? ", and " : ""}${total - names.length} more`,
    ],
    Reason: (group) => group.reason,
  });
  const terms = tried.map((term) => muted(`The affinity ${term.name} was tried first: ${term.reason}`));
  return others.length + tried.length > 0 && section("Why not the other clusters", others.length > 0 && groups, terms);
}

/** @param {Page} page @param {string} scope @param {string} name The name of the binding. @returns {import("../page.js").View} */
export function workloadPage(page, scope, name) {
  const [namespace, prefix] = scope === CLUSTER_SCOPED ? [undefined, "cluster"] : [scope, ""];
  const bindings = pathOf(WORK_API, `${prefix}resourcebindings`, { namespace });
  /** @type {import("../live.js").Live<BindingSummary>} */
  const live = page.watchOne(bindings, name, { view: "detail" });
  /** @type {import("../live.js").Live<Explanation>} */
  const explanations = page.watchOne(pathOf(PLACEMENT_API, `${prefix}placementexplanations`, { namespace }), name);
  const pods = podSections(page);
  return () => {
    const [binding, explanation] = [live.item, explanations.item];
    if (!binding) return [heading(name), loaded(live, "this workload", "No workload of this name is placed.", () => undefined)];
    const { resource, replicas } = binding.spec;
    const { tone, text, reason } = workloadState(binding);
    const stale = staleClusters(binding);
    const policy = explanation?.spec.policy;
    const about = [`${resource.kind}${namespace ? ` in ${namespace}` : ""}`, replicas && count(replicas, "replica"), policy && `policy ${policy}`];
    return [
      heading(resource.name, [badge(tone, text), about.filter(Boolean).join(" · ")]),
      reason && notice(tone, reason),
      rolloutSection(page, namespace, name),
      loaded(explanations, "the placement", "The scheduler has not explained this placement yet.", () => explanation && [
        spreadSection(page, explanation, stale, resource.kind),
        healthSection(page, explanation, binding),
        otherClustersSection(page, explanation),
      ]),
      pods(binding, stale),
      eventSection(page, resource),
    ];
  };
}
