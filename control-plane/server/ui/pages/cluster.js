// One cluster: its conditions, zones, workloads and events, and cordon and drain.

import { CLUSTER_API, patchShown, pathOf, REPORTS, WORK_API } from "../api.js";
import { h } from "../dom.js";
import { byName, groupBy, NONE, pairs, quantity } from "../format.js";
import { keyOf } from "../live.js";
import { badge, button, chips, conditionTable, facts, heading, healthBadge, link, loaded, meter, muted, notice, reported, section, staleIf, table } from "../widgets.js";
import { capacity, CLUSTERS, CORDON, DRAIN, hasTaint, heartbeats, isSameTaint, isStale, providerOf, readiness, zonesOf } from "./cluster-state.js";
import { eventSection } from "./events.js";
import { emergencyStop, isPaused } from "./stop.js";
import { workloadLink } from "./workloads.js";
import { trafficEffects } from "./traffic.js";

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
      Name: (binding) => workloadLink(binding),
      Namespace: (binding) => binding.metadata.namespace,
      Kind: (binding) => binding.spec.resource.kind,
      Replicas: ({ summary }) => summary.inCluster?.replicas || NONE,
      Health: ({ summary }) => (summary.inCluster?.isLeaving ? badge("warn", "Leaving") : healthBadge(summary.inCluster?.health)),
    });
  };
  return section("Workloads", loaded(live, "the workloads of all namespaces", empty, view));
}

/** @param {Page} page @param {DrainPlan} plan */
function planView(page, { rows, traffic, notes }) {
  if (rows.length === 0) return h("p", "No workload would move.");
  const lines = (/** @type {string[]} */ texts) => (texts.length > 0 ? texts.map((text) => h("div.nowrap", text)) : NONE);
  return [
    table(page, "The plan", rows, (row) => row.object, { Object: (row) => row.object, Replicas: (row) => lines(row.replicas), "Claims left": (row) => lines(row.claims), Plan: (row) => row.plan }),
    traffic.length > 0 && trafficEffects(page, traffic),
    notes.map((note) => h("p", note)),
  ];
}

/** @param {Page} page @param {string} name @returns {import("../page.js").View} */
export function clusterPage(page, name) {
  /** @type {import("../live.js").Live<Cluster>} */
  const live = page.watchOne(CLUSTERS, name, { view: "detail" });
  const lastHeartbeat = heartbeats(page);
  /** When the plan of a drain was asked for, while that waits to be confirmed. @type {string | undefined} */
  let plan;
  const path = pathOf(CLUSTER_API, "clusters", { name });
  const stop = emergencyStop(page, name);

  /** Returns the taints of a cluster, with those of cordon and drain replaced. @param {Cluster} cluster @param {Taint[]} wanted */
  function withTaints(cluster, wanted) {
    const kept = (cluster.spec.taints ?? []).filter((taint) => ![CORDON, DRAIN].some((own) => isSameTaint(own, taint)));
    return { spec: { taints: [...kept, ...wanted] } };
  }

  /** @param {boolean} isAsked */
  function askDrain(isAsked) {
    plan = isAsked ? String(Date.now()) : undefined;
    page.update(true);
  }

  /** @param {Cluster} cluster @param {Taint[]} wanted @param {string} success */
  function setTaints(cluster, wanted, success) {
    plan = undefined;
    return page.act(() => patchShown(path, cluster, withTaints(cluster, wanted)), success);
  }

  /** @param {Cluster} cluster */
  function actions(cluster) {
    if (!page.can({ verb: "patch", group: "cluster.karmada.io", resource: "clusters", name })) return undefined;
    return [
      hasTaint(cluster, CORDON) || hasTaint(cluster, DRAIN)
        ? button(page, "Uncordon", () => setTaints(cluster, [], `Cluster ${name} takes workloads again.`))
        : button(page, "Cordon", () => setTaints(cluster, [CORDON], `Cluster ${name} takes no new workloads.`)),
      !hasTaint(cluster, DRAIN) && button(page, "Drain…", () => askDrain(true)),
      stop.buttons({ canPause: !isPaused(cluster), canResume: isPaused(cluster) }),
    ];
  }

  /** @param {Cluster} cluster */
  function drainQuestion(cluster) {
    return notice("warn", [
      h("p", `Draining moves the workloads of ${name} to other clusters. Each leaves once its replacement is available. A duplicated workload that no further cluster can take is deleted here without a replacement.`),
      reported(page.ask(`${REPORTS}/drain`, { query: { cluster: name, asked: plan ?? "" } }), "the plan", (/** @type {DrainPlan} */ value) => [
        planView(page, value),
        value.rows.some((row) => row.holdsData) &&
          h("div.actions", button(page, `Drain ${name}, and leave the data behind`, () => setTaints(cluster, [CORDON, { ...DRAIN, value: "leave-data" }], `Cluster ${name} is being drained.`))),
      ]),
      h(
        "div.actions",
        button(page, `Drain ${name}`, () => setTaints(cluster, [CORDON, DRAIN], `Cluster ${name} is being drained.`), { style: "primary" }),
        button(page, "Cancel", () => askDrain(false)),
      ),
    ]);
  }

  function blockedDrain() {
    /** @type {{value?: Status}} */
    const { value: status } = page.report("status", {});
    const problem = status?.problems.find((one) => one.state === "DrainBlocked" && one.name === name);
    return problem && notice("warn", problem.message);
  }

  return () => {
    const cluster = live.item;
    if (!cluster) return [heading(name), loaded(live, "this cluster", "The fleet has no cluster of this name.", () => undefined)];
    const { tone, text, reason } = readiness(cluster);
    const { totalNum = 0, readyNum = 0 } = cluster.status?.nodeSummary ?? {};
    const isHosted = cluster.metadata.annotations?.["hosted.evenkeel.io/provider"];
    return [
      heading(name, [badge(tone, text), reason], [isHosted && link(["hosted", name], "Hosted cluster"), link(["what-if", "cluster", name], "What if it is lost?"), actions(cluster)]),
      stop.question(),
      plan && drainQuestion(cluster),
      hasTaint(cluster, DRAIN) && blockedDrain(),
      isStale(cluster) && notice(tone, ["Its numbers are those of its last report. Check that its agent runs and can reach the control plane. ", h("code", `kubectl evenkeel doctor ${name}`), " says more."]),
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
