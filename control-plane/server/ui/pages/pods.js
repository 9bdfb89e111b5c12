// A workload's pods in all members, read through the context `fleet`.

import { pathOf } from "../api.js";
import { h } from "../dom.js";
import { ago, byName, compareText, conditionOf, NONE, pairs } from "../format.js";
import { CLUSTER_ANNOTATION, keyOf } from "../live.js";
import { badge, loaded, pending, section, table } from "../widgets.js";
import { Log } from "./log.js";

const FLEET_PATH = "/apis/search.karmada.io/v1alpha1/proxying/karmada/proxy";
const DEFAULT_CONTAINER = "kubectl.kubernetes.io/default-container";
/** The kinds that run pods without having replicas. */
const POD_KINDS = ["CronJob", "DaemonSet", "Deployment", "Job", "Pod", "ReplicaSet", "StatefulSet"];

/** @typedef {import("../page.js").Page} Page */

/** @param {Pod} pod */
function clusterOf(pod) {
  return pod.metadata.annotations?.[CLUSTER_ANNOTATION] ?? "";
}

/** A pod whose name other clusters may have too is listed as `NAME@CLUSTER`. @param {Pod} pod */
function nameInMember(pod) {
  return pod.metadata.name.replace(/@.*/, "");
}

/** @param {Pod} pod */
function podBadge(pod) {
  const waiting = pod.status?.containerStatuses?.map((container) => container.state?.waiting?.reason).find(Boolean);
  const phase = pod.status?.phase ?? "Unknown";
  if (pod.metadata.deletionTimestamp) return badge("neutral", "Terminating");
  if (waiting) return badge(/Creating|Initializing/.test(waiting) ? "warn" : "bad", waiting);
  if (phase === "Succeeded" || conditionOf(pod, "Ready")?.status === "True") return badge("good", phase);
  return badge(phase === "Failed" ? "bad" : "warn", phase === "Running" ? "Not ready" : phase);
}

/** @param {LabelSelector} selector */
function selectorText({ matchLabels, matchExpressions }) {
  const terms = (matchExpressions ?? []).map(({ key, operator, values }) => {
    if (operator === "Exists" || operator === "DoesNotExist") return operator === "Exists" ? key : `!${key}`;
    return `${key} ${operator.toLowerCase()} (${values?.join(",")})`;
  });
  return [...pairs(matchLabels ?? {}), ...terms].join(",");
}

/** @param {Page} page @param {Dictionary} templateQuery Names the template. @returns {(binding: Binding, report: WorkloadReport) => import("../dom.js").Child} */
export function podSections(page, templateQuery) {
  const log = new Log(page);
  /** @type {string | undefined} */
  let listedWith;
  return ({ spec: { replicas } }, { group, kind, namespace, name, isReadable, staleClusters: stale }) => {
    if (!namespace || !(replicas || POD_KINDS.includes(kind))) return undefined;
    /** @type {{value?: Partial<Template>, error?: import("../api.js").ApiError}} */
    const { value: template, error } = isReadable ? page.report("template", templateQuery) : { value: {} };
    if (!template) return section("Pods", pending(error, "the pods"));
    // The server follows each pod's owners. The selector only spares the members from sending the other pods.
    const query = { workload: `${group}/${kind}/${name}`, labelSelector: selectorText(template.podSelector ?? {}) };
    const path = FLEET_PATH + pathOf("v1", "pods", { namespace });
    /** @type {import("../live.js").Live<Pod>} */
    const live = page.watch(path, query);
    // A watch is silent about a cluster that leaves or returns. Only a list says which clusters did not answer.
    if ((listedWith ?? String(stale)) !== String(stale)) live.restart();
    listedWith = String(stale);
    const mayReadLogs = page.can({ verb: "get", group: "", resource: "pods", subresource: "log", namespace });
    const logButton = (/** @type {Pod} */ pod) => {
      const fullName = `${nameInMember(pod)}@${clusterOf(pod)}`;
      const containers = [...pod.spec.containers, ...(pod.spec.initContainers ?? [])].map((container) => container.name);
      const container = containers.find((known) => known === pod.metadata.annotations?.[DEFAULT_CONTAINER]) ?? containers[0] ?? "";
      const onclick = () => log.open({ path: `${path}/${encodeURIComponent(fullName)}/log`, pod: fullName, containers, container, isPrevious: false });
      return h("button.quiet", { type: "button", "aria-label": `Show log of ${fullName}`, onclick }, "Show log");
    };
    const view = (/** @type {Pod[]} */ pods) => {
      return table(page, "Pods", pods.sort((a, b) => compareText(clusterOf(a), clusterOf(b)) || byName(a, b)), keyOf, {
        Pod: nameInMember,
        Cluster: clusterOf,
        State: (pod) => (stale.includes(clusterOf(pod)) ? badge("warn", "Unknown") : podBadge(pod)),
        Restarts: (pod) => pod.status?.containerStatuses?.reduce((sum, container) => sum + (container.restartCount ?? 0), 0) ?? 0,
        Node: (pod) => pod.spec.nodeName ?? NONE,
        Created: (pod) => h("span.nowrap", ago(pod.metadata.creationTimestamp)),
        ...(mayReadLogs ? { Log: logButton } : {}),
      });
    };
    return [section("Pods", loaded(live, "the pods", live.warnings.length > 0 ? "The other clusters have no pod." : "No pod is running.", view)), log.view()];
  };
}
