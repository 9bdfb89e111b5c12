// One template: where it is and why, its version and health in each cluster, its rollout, its pods and its timeline.

import { pathOf, PLACEMENT_API, WORK_API } from "../api.js";
import { h } from "../dom.js";
import { ago, count } from "../format.js";
import { facts, heading, link, loaded, muted, notice, pending, section, table } from "../widgets.js";
import { workloadActions } from "./actions.js";
import { timelineSection } from "./changes.js";
import { clusterName, copySections } from "./copies.js";
import { eventSection } from "./events.js";
import { inspection } from "./inspect.js";
import { podSections } from "./pods.js";
import { rolloutSection } from "./rollout.js";
import { spreadSection } from "./spread.js";
import { trafficSection } from "./traffic.js";
import { CLUSTER_SCOPED, templateBadges, toneOf } from "./state.js";

/** @typedef {import("../page.js").Page} Page */

/** @param {Page} page @param {Dictionary} query @param {Explanation} explanation */
function otherClustersSection(page, query, { status: { tried = [] } }) {
  /** @type {{value?: {groups: {isPlaced: boolean, clusters: string[], count: number, reason: string}[]}}} */
  const { value: reasons } = page.report("why", query);
  const others = reasons?.groups.filter((group) => !group.isPlaced) ?? [];
  const groups = table(page, "Clusters not chosen", others, (group) => group.reason, {
    Clusters: ({ clusters: names, count: total }) => [
      names.map((name, index) => [index > 0 && ", ", clusterName(page, name)]),
      total > names.length && `${names.length > 0 ? ", and " : ""}${total - names.length} more`,
    ],
    Reason: (group) => group.reason,
  });
  const terms = tried.map((term) => muted(`The affinity ${term.name} was tried first: ${term.reason}`));
  return others.length + tried.length > 0 && section("Why not the other clusters", others.length > 0 && groups, terms);
}

/** @param {AutoscalerReport} autoscaler */
function autoscalerSection({ name, minReplicas, maxReplicas, metrics, lastDecision, lastScaleTime, problems }) {
  return section(
    "Autoscaling",
    problems.map((problem) => notice("warn", problem)),
    facts([
      ["FederatedHPA", `${name}, with ${minReplicas} to ${maxReplicas} replicas`],
      ["Metrics", metrics.map((metric) => h("div", metric))],
      ["Last decision", lastScaleTime ? `${lastDecision}, ${ago(lastScaleTime)}` : "None yet"],
    ]),
  );
}

/** @param {Page} page @param {string} scope @param {string} name The name of a binding, or `TYPE/NAME`. @returns {import("../page.js").View} */
export function workloadPage(page, scope, name) {
  const [namespace, prefix] = scope === CLUSTER_SCOPED ? [undefined, "cluster"] : [scope, ""];
  const query = { namespace: namespace ?? "", name };
  const [pods, copies, actions, inspect] = [podSections(page, query), copySections(page, query), workloadActions(page, query), inspection(page, query)];

  /** @param {WorkloadReport} report @param {import("../dom.js").Child} rollout */
  function boundSections(report, rollout) {
    /** @type {import("../live.js").Live<Binding>} */
    const { item: binding } = page.watchOne(pathOf(WORK_API, `${prefix}resourcebindings`, { namespace }), report.binding, { view: "summary" });
    /** @type {import("../live.js").Live<Explanation>} */
    const explanations = page.watchOne(pathOf(PLACEMENT_API, `${prefix}placementexplanations`, { namespace }), report.binding);
    const explanation = explanations.item;
    return [
      rollout,
      copies(report, explanation),
      report.traffic?.map((traffic) => trafficSection(page, traffic)),
      report.autoscalers?.map(autoscalerSection),
      // An approver may read no more than the report.
      explanations.error?.code !== 403 &&
        loaded(explanations, "the placement", "The scheduler has not explained this placement yet.", () => explanation && [spreadSection(page, explanation, report.staleClusters, report.kind), otherClustersSection(page, query, explanation)]),
      binding && pods(binding, report),
      timelineSection(page, query),
      binding && eventSection(page, binding.spec.resource),
    ];
  }

  return () => {
    /** @type {{value?: WorkloadReport, error?: import("../api.js").ApiError}} */
    const { value: report, error } = page.report("where", query);
    if (!report) return [heading(name), error?.code === 404 ? muted("No workload of this name is placed, or you may not read it.") : pending(error, "this workload")];
    const { kind, state, message, policy, since, binding, nextStep, replicas } = report;
    const about = [replicas > 0 && count(replicas, "replica"), policy && `policy ${policy}`, since && `changed ${ago(since)}`].filter(Boolean).map((text) => ` · ${text}`);
    const rollout = binding && rolloutSection(page, namespace, binding, report, query);
    const isTold = rollout && ["NeedsApproval", "RolledBack", "RolloutPaused", "RollingOut"].includes(state);
    return [
      heading(report.name, [templateBadges(report), kind, namespace && [" in ", link(["workloads", namespace], namespace)], about], [inspect.buttons(report), actions.buttons(report)]),
      actions.question(report),
      message && !isTold && notice(toneOf(state), [message, !binding && h("small", `Next: ${nextStep}`)]),
      inspect.section(report),
      binding && boundSections(report, rollout),
    ];
  };
}
