// The stages of a workload's rollout, and their approval.

import { pathOf, ROLLOUT_API, send } from "../api.js";
import { h } from "../dom.js";
import { badge, button, muted, section } from "../widgets.js";

/** @type {Record<string, Tone>} */
const TONES = { Succeeded: "good", Updated: "good", Paused: "bad", RolledBack: "bad", Failed: "bad", Pending: "neutral", Unchanged: "neutral" };
const MAX_CLUSTERS_PER_STAGE = 20;

/** @param {string} state */
function stateBadge(state) {
  return badge(TONES[state] ?? "warn", state);
}

/** @param {import("../page.js").Page} page @param {string | undefined} namespace @param {string} name */
export function rolloutSection(page, namespace, name) {
  const prefix = namespace ? "" : "cluster";
  /** @type {import("../live.js").Live<Rollout>} */
  const { item: rollout } = page.watchOne(pathOf(ROLLOUT_API, `${prefix}stagedrollouts`, { namespace }), name);
  if (!rollout?.status) return undefined;
  const { phase = "", revision, stage: currentStage, message = "", stages: entered = [], approvals = [], clusters = [] } = rollout.status;
  /** Only the strategy has the order of the stages that are still ahead. @type {import("../live.js").Live<RolloutStrategy>} */
  const { item: strategy } = page.watchOne(pathOf(ROLLOUT_API, "rolloutstrategies"), rollout.spec.strategyName);
  const order = [...(strategy?.spec.stages ?? entered).map((stage) => stage.name), currentStage, ...clusters.map((cluster) => cluster.stage)];

  /** @param {string} stage */
  function approveButton(stage) {
    const resource = `${prefix}rolloutapprovals`;
    const kind = `${namespace ? "" : "Cluster"}RolloutApproval`;
    const body = { apiVersion: ROLLOUT_API, kind, metadata: { name }, spec: { rolloutName: name, revision, stage } };
    const approve = () => page.act(() => send(pathOf(ROLLOUT_API, resource, { namespace }), { method: "POST", body }), `Revision ${revision} is approved for stage ${stage}.`);
    return page.can({ verb: "create", group: "rollout.evenkeel.io", resource, namespace }) && h("p", { key: revision }, button(page, `Approve revision ${revision}`, approve, { style: "primary" }));
  }

  /** @param {string | undefined} stage */
  function stageItem(stage) {
    const members = clusters.filter((cluster) => cluster.stage === stage).sort((a, b) => Number(Boolean(b.message)) - Number(Boolean(a.message)));
    if (!stage || (members.length === 0 && stage !== currentStage)) return undefined;
    const approval = approvals.find((approval) => approval.stage === stage);
    const isWaiting = stage === currentStage && !approval && message.includes("Waiting for the approval");
    const hasPassed = phase === "Succeeded" || (stage !== currentStage && entered.some(({ name, endTime }) => name === stage && endTime));
    const state = isWaiting ? badge("warn", "Needs approval") : hasPassed ? badge("good", "Passed") : stateBadge(stage === currentStage ? phase : "Pending");
    const member = (/** @type {(typeof clusters)[number]} */ cluster) =>
      h("li", { key: cluster.name }, cluster.name, h("span.muted", ` · ${cluster.state ?? "Updated"}, revision ${cluster.revision}`), cluster.message && h("small", cluster.message));
    return h(
      "li",
      { key: stage },
      h("h3", stage, " ", state),
      h("ul", members.slice(0, MAX_CLUSTERS_PER_STAGE).map(member)),
      members.length > MAX_CLUSTERS_PER_STAGE && muted(`${members.length - MAX_CLUSTERS_PER_STAGE} more clusters are not shown.`),
      approval && muted(`Approved by ${approval.user}.`),
      isWaiting && approveButton(stage),
    );
  }

  return section("Rollout", h("p", stateBadge(phase), ` Revision ${revision} with the strategy ${rollout.spec.strategyName}. ${message}`), h("ol.stages", [...new Set(order)].map(stageItem)));
}
