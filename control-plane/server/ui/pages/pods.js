// A workload's pods in all members, read through the context `fleet`.

import { pathOf } from "../api.js";
import { h } from "../dom.js";
import { ago, byName, compareText, conditionOf, NONE, pairs } from "../format.js";
import { CLUSTER_ANNOTATION, keyOf } from "../live.js";
import { badge, loaded, pending, section, table } from "../widgets.js";
import { Log } from "./log.js";

const FLEET_PATH = "/apis/search.karmada.io/v1alpha1/proxying/karmada/proxy";
/** The kinds that run pods without having replicas. No other template without replicas is read, and so no Secret. */
const POD_KINDS = ["CronJob", "DaemonSet", "Deployment", "Job", "Pod", "ReplicaSet", "StatefulSet"];

/** @typedef {import("../page.js").Page} Page */

/** @param {Pod} pod */
function clusterOf(pod) {
  return pod.metadata.annotations?.[CLUSTER_ANNOTATION] ?? "";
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

/**
 * Returns the query that selects a template's pods. Without a selector, they are told by their names.
 * @param {Page} page @param {Reference} resource @returns {{query?: Dictionary, error?: import("../api.js").ApiError}}
 */
function podQuery(page, { apiVersion, kind, namespace, name }) {
  if (kind === "Pod") return { query: { fieldSelector: `metadata.name=${name}` } };
  if (kind === "Job") return { query: { labelSelector: `job-name=${name}` } };
  /** @type {{value?: {resources: {name: string, kind: string}[]}, error?: import("../api.js").ApiError}} */
  const discovery = page.ask(pathOf(apiVersion, "").slice(0, -1));
  const plural = discovery.value?.resources.find((served) => served.kind === kind && !served.name.includes("/"))?.name;
  if (!plural) return { error: discovery.error };
  /** @type {{value?: Template, error?: import("../api.js").ApiError}} */
  const template = page.ask(pathOf(apiVersion, plural, { namespace, name }));
  if (!template.value) return { error: template.error };
  const { selector, template: pod } = template.value.spec ?? {};
  return { query: { labelSelector: selectorText(selector ?? {}) || selectorText({ matchLabels: pod?.metadata?.labels }) } };
}

/** @param {Page} page @returns {(binding: Binding, stale: string[]) => import("../dom.js").Child} */
export function podSections(page) {
  const log = new Log(page);
  /** @type {string | undefined} */
  let listedWith;
  return ({ spec: { resource, replicas } }, stale) => {
    const { kind, namespace, name } = resource;
    if (!namespace || !(replicas || POD_KINDS.includes(kind))) return undefined;
    const { query, error } = podQuery(page, resource);
    if (!query) return section("Pods", pending(error, "the pods"));
    const path = FLEET_PATH + pathOf("v1", "pods", { namespace });
    /** @type {import("../live.js").Live<Pod>} */
    const live = page.watch(path, query);
    // A watch is silent about a cluster that leaves or returns. Only a list says which clusters did not answer.
    if ((listedWith ?? String(stale)) !== String(stale)) live.restart();
    listedWith = String(stale);
    const mayReadLogs = page.can({ verb: "get", group: "", resource: "pods", subresource: "log", namespace });
    const logButton = (/** @type {Pod} */ pod) => {
      const fullName = `${pod.metadata.name}@${clusterOf(pod)}`;
      const containers = [...pod.spec.containers, ...(pod.spec.initContainers ?? [])].map((container) => container.name);
      const onclick = () => log.open(`${path}/${encodeURIComponent(fullName)}/log`, fullName, containers);
      return h("button.quiet", { type: "button", "aria-label": `Show log of ${fullName}`, onclick }, "Show log");
    };
    const view = (/** @type {Pod[]} */ all) => {
      const pods = all.filter((pod) => query.labelSelector !== "" || pod.metadata.name.startsWith(`${name}-`));
      return table(page, "Pods", pods.sort((a, b) => compareText(clusterOf(a), clusterOf(b)) || byName(a, b)), keyOf, {
        Pod: (pod) => pod.metadata.name,
        Cluster: clusterOf,
        State: (pod) => (stale.includes(clusterOf(pod)) ? badge("warn", "Unknown") : podBadge(pod)),
        Restarts: (pod) => pod.status?.containerStatuses?.reduce((sum, container) => sum + (container.restartCount ?? 0), 0) ?? 0,
        Node: (pod) => pod.spec.nodeName ?? NONE,
        Created: (pod) => h("span.nowrap", ago(pod.metadata.creationTimestamp)),
        ...(mayReadLogs ? { Log: logButton } : {}),
      });
    };
    return [section("Pods", loaded(live, "the pods", "No pod is running.", view)), log.view()];
  };
}
