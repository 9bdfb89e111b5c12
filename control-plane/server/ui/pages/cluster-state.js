// What the pages say about a cluster: its taints, its capacity and its last heartbeat.

import { call, CLUSTER_API, pathOf } from "../api.js";
import { ago, conditionOf, NONE, quantity, secondsSince } from "../format.js";
import { meter, staleIf } from "../widgets.js";

export const CLUSTERS = pathOf(CLUSTER_API, "clusters");
export const CORDON = { key: "cluster.karmada.io/unschedulable", effect: "NoSchedule" };
export const DRAIN = { key: "cluster.evenkeel.io/drain", effect: "NoExecute" };
export const NO_REGION = "No region";
const HEARTBEAT_SECONDS = 10;

/** @param {import("../page.js").Page} page @returns {import("../live.js").Live<Cluster>} */
export function watchClusters(page) {
  return page.watch(CLUSTERS, { view: "summary" });
}

/** @param {Taint} a @param {Taint} b */
export function isSameTaint(a, b) {
  return a.key === b.key && a.effect === b.effect;
}

/** @param {Cluster} cluster @param {Taint} taint */
export function hasTaint(cluster, taint) {
  return (cluster.spec.taints ?? []).some((other) => isSameTaint(other, taint));
}

/** @param {Cluster} cluster */
export function zonesOf({ spec }) {
  return spec.zones ?? (spec.zone ? [spec.zone] : []);
}

/** @param {Cluster} cluster */
export function providerOf(cluster) {
  return cluster.spec.provider ?? cluster.metadata.annotations?.["hosted.evenkeel.io/provider"] ?? NONE;
}

/** @param {Cluster} cluster @param {string} resource */
export function capacity(cluster, resource) {
  const { allocated, allocatable } = cluster.status?.resourceSummary ?? {};
  return staleIf(isStale(cluster), meter(resource, quantity(allocated?.[resource]), quantity(allocatable?.[resource])));
}

/** Returns whether a cluster's numbers are those of its last report. @param {Cluster} cluster */
export function isStale(cluster) {
  return conditionOf(cluster, "Ready")?.status !== "True";
}

/**
 * Returns a function that says how old a cluster's last heartbeat is. A heartbeat causes no watch event, so the function reads a
 * cluster again once its next heartbeat is due. Only the clusters on the screen cost a request.
 * @param {import("../page.js").Page} page
 */
export function heartbeats(page) {
  /** @type {Map<string, {time?: string, asked: number}>} */
  const reads = new Map();
  return (/** @type {Cluster} */ cluster) => {
    const { name } = cluster.metadata;
    const read = reads.get(name) ?? { asked: 0 };
    const time = [cluster.status?.lastHeartbeatTime, read.time].filter(Boolean).sort().at(-1);
    const isDue = time && secondsSince(time) > HEARTBEAT_SECONDS && Date.now() - read.asked > 1000 * HEARTBEAT_SECONDS;
    if (isDue && !document.hidden && conditionOf(cluster, "Ready")?.status !== "Unknown") {
      reads.set(name, Object.assign(read, { asked: Date.now() }));
      call(pathOf(CLUSTER_API, "clusters", { name }), { query: { view: "summary" }, signal: page.signal }).then(
        (/** @type {Cluster} */ fresh) => {
          read.time = fresh.status?.lastHeartbeatTime;
          page.update();
        },
        // The age then keeps growing, which is the truth as far as it is known.
        () => undefined,
      );
    }
    return ago(time);
  };
}
