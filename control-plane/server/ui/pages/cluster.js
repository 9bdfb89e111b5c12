// One cluster: its conditions, zones, workloads and events.

import { pathOf, WORK_API } from "../api.js";
import { h } from "../dom.js";
import { byName, groupBy, NONE, pairs, quantity } from "../format.js";
import { keyOf } from "../live.js";
import { badge, chips, conditionTable, facts, heading, healthBadge, link, loaded, meter, muted, notice, section, staleIf, table } from "../widgets.js";
import { capacity, CLUSTERS, DRAIN, hasTaint, heartbeats, isStale, providerOf, zonesOf } from "./cluster-state.js";
import { drainActions } from "./drain.js";
import { eventSection } from "./events.js";
import { LIST_HOSTED } from "./hosted-list.js";
import { SEVERITY_TONES, templateLink, verdictBadge } from "./state.js";
import { emergencyStop, isPaused } from "./stop.js";
import { SIMULATE } from "./survivability.js";

/** @typedef {import("../page.js").Page} Page */

const AGENT_VERSION = "agent.evenkeel.io/version";

/** @param {Page} page @param {string} name @param {boolean} isOld */
function zoneSection(page, name, isOld) {
  /** @type {import("../live.js").Live<ClusterTopology>} */
  const live = page.watchOne(pathOf("topology.evenkeel.io/v1alpha1", "clustertopologies"), name);
  const zones = groupBy(live.item?.spec.cells ?? [], (cell) => cell.labels?.["topology.kubernetes.io/zone"] ?? "No zone");
  /** @typedef {(typeof zones)[number]} Zone */
  const sum = (/** @type {Zone} */ [, cells], /** @type {(cell: Zone[1][number]) => number} */ of) => cells.reduce((total, cell) => total + of(cell), 0);
  const requested = (/** @type {string} */ resource) => (/** @type {Zone} */ zone) =>
    staleIf(isOld, meter(resource, sum(zone, (cell) => quantity(cell.requested?.[resource])), sum(zone, (cell) => quantity(cell.allocatable?.[resource]))));
  const empty = "The cluster has reported no nodes.";
  const view = () =>
    zones.length === 0
      ? muted(empty)
      : table(page, "Zones", zones, ([zone]) => zone, {
          Zone: ([zone]) => zone,
          "Ready nodes": (zone) => staleIf(isOld, `${sum(zone, (cell) => cell.ready ?? 0)} of ${sum(zone, (cell) => cell.nodes ?? 0)}`),
          "CPU requested": requested("cpu"),
          "Memory requested": requested("memory"),
        });
  return section("Zones", loaded(live, "the zones", empty, view));
}

/** @param {Page} page @param {string} cluster */
function workloadSection(page, cluster) {
  /** @type {import("../live.js").Live<BindingSummary>} */
  const live = page.watch(pathOf(WORK_API, "resourcebindings"), { view: "summary", cluster });
  const empty = "No namespaced object is placed in this cluster.";
  const view = (/** @type {BindingSummary[]} */ all) => {
    const rank = (/** @type {BindingSummary} */ { summary }) => ["Unhealthy", "Unknown", "Healthy"].indexOf(summary.inCluster?.health ?? "");
    const bindings = all.filter((binding) => binding.summary.inCluster).sort((a, b) => rank(a) - rank(b) || byName(a, b));
    if (bindings.length === 0) return live.isLoaded && muted(empty);
    return table(page, "Workloads", bindings, keyOf, {
      Name: ({ metadata, spec }) => templateLink({ ...spec.resource, binding: metadata.name }),
      Namespace: (binding) => binding.metadata.namespace,
      Kind: (binding) => binding.spec.resource.kind,
      Replicas: ({ summary }) => summary.inCluster?.replicas || NONE,
      Health: ({ summary }) => (summary.inCluster?.isLeaving ? badge("warn", "Leaving") : healthBadge(summary.inCluster?.health)),
    });
  };
  return section("Workloads", loaded(live, "the workloads of all namespaces", empty, view));
}

/** @param {Page} page @param {string} name @returns {import("../page.js").View} */
export function clusterPage(page, name) {
  /** @type {import("../live.js").Live<Cluster>} */
  const live = page.watchOne(CLUSTERS, name, { view: "detail" });
  const lastHeartbeat = heartbeats(page);
  const drain = drainActions(page, name);
  const stop = emergencyStop(page, name);

  function blockedDrain() {
    /** @type {{value?: Status}} */
    const { value: status } = page.report("status", {});
    const problem = status?.problems.find((one) => one.state === "DrainBlocked" && one.name === name);
    return problem && notice("warn", problem.message);
  }

  return () => {
    const cluster = live.item;
    if (!cluster) return [heading(name), loaded(live, "this cluster", "The fleet has no cluster of this name.", () => undefined)];
    const { verdict } = cluster;
    const { totalNum = 0, readyNum = 0 } = cluster.status?.nodeSummary ?? {};
    const isHosted = cluster.metadata.annotations?.["hosted.evenkeel.io/provider"];
    return [
      heading(name, [verdictBadge(verdict), verdict.message], [
        isHosted && page.can(LIST_HOSTED) && link(["hosted", name], "Hosted cluster"),
        page.can(SIMULATE) && link(["what-if", "cluster", name], "What if it is lost?"),
        drain.buttons(cluster),
        stop.buttons(isPaused(cluster)),
      ]),
      stop.question(),
      drain.question(cluster),
      hasTaint(cluster, DRAIN) && blockedDrain(),
      isStale(cluster) && notice(SEVERITY_TONES[verdict.severity], ["Its numbers are those of its last report. Check that its agent runs and can reach the control plane. ", h("code", `kubectl evenkeel doctor ${name}`), " says more."]),
      section(
        "Overview",
        facts([
          ["Region", cluster.spec.region],
          ["Zones", zonesOf(cluster).length > 0 && zonesOf(cluster).map((zone) => h("div", zone))],
          ["Provider", providerOf(cluster)],
          ["Version", cluster.status?.kubernetesVersion],
          ["Last heartbeat", cluster.spec.syncMode === "Push" ? "None, in push mode" : lastHeartbeat(cluster)],
          ["Agent", cluster.metadata.annotations?.[AGENT_VERSION]],
          ["Ready nodes", staleIf(isStale(cluster), `${readyNum} of ${totalNum}`)],
          ["CPU requested", capacity(cluster, "cpu")],
          ["Memory requested", capacity(cluster, "memory")],
          ["Pods", capacity(cluster, "pods")],
          ["Labels", chips(pairs(cluster.metadata.labels))],
          ["Taints", chips((cluster.spec.taints ?? []).map(({ key, value, effect }) => `${key}${value ? `=${value}` : ""}:${effect}`))],
        ]),
      ),
      workloadSection(page, name),
      zoneSection(page, name, isStale(cluster)),
      section("Conditions", conditionTable(page, cluster.status?.conditions)),
      eventSection(page, { kind: "Cluster", name }),
    ];
  };
}
