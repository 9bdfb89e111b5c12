// The stages of a workload's rollout, what it changes, and its approval.

import { pathOf, ROLLOUT_API, send } from "../api.js";
import { h } from "../dom.js";
import { badge, button, muted, pending, section } from "../widgets.js";
import { diffView } from "./changes.js";
import { checkPlots } from "./checks.js";

/** @type {Record<string, Tone>} */
const TONES = { Succeeded: "good", Updated: "good", Paused: "bad", RolledBack: "bad", Failed: "bad", Pending: "neutral", Unchanged: "neutral" };
const MAX_CLUSTERS_PER_STAGE = 20;

/** @param {string} state */
function stateBadge(state) {
  return badge(TONES[state] ?? "warn", state);
}

/** @param {import("../page.js").Page} page @param {string | undefined} namespace @param {string} name @param {WorkloadReport} report @param {Dictionary} query */
export function rolloutSection(page, namespace, name, report, query) {
  const prefix = namespace ? "" : "cluster";
  /** @type {import("../live.js").Live<Rollout>} */
  const { item: rollout } = page.watchOne(pathOf(ROLLOUT_API, `${prefix}stagedrollouts`, { namespace }), name);
  if (!rollout?.status) return undefined;
  const { phase = "", revision, stage: currentStage, message = "", stages: entered = [], approvals = [], clusters = [] } = rollout.status;
  const order = [...report.stages, ...entered.map((stage) => stage.name), currentStage, ...clusters.map((cluster) => cluster.stage)];

  /** @type {{value?: Diff, error?: import("../api.js").ApiError}} */
  const { value: diff, error } = page.report("diff", query);
  const waiting = report.revision === revision ? report.waitingStage : undefined;
  const running = report.revision === revision ? report.runningStage : undefined;
  const undecided = waiting ?? running;

  /** The buttons wait for the diff of their revision, so that nobody decides on another one. @param {string} stage */
  function decision(stage) {
    const resource = `${prefix}rolloutapprovals`;
    if (!page.can({ verb: "create", group: "rollout.evenkeel.io", resource, namespace }) || !diff || (diff.isStaged && diff.revision !== revision)) return undefined;
    const decide = (/** @type {boolean} */ reject) => () => {
      const body = { apiVersion: ROLLOUT_API, kind: `${namespace ? "" : "Cluster"}RolloutApproval`, metadata: { name }, spec: { rolloutName: name, revision, stage, reject } };
      return page.act(() => send(pathOf(ROLLOUT_API, resource, { namespace }), { method: "POST", body }), `Revision ${revision} is ${reject ? "rejected" : "approved"} for stage ${stage}.`);
    };
    return h(
      "div.actions.decision",
      { key: revision },
      waiting && button(page, `Approve revision ${revision}`, decide(false), { style: "primary" }),
      running && button(page, `Reject revision ${revision}`, decide(true), { style: "danger" }),
      h("span.muted", [waiting && `Approving opens the stage ${stage}.`, running && "Rejecting rolls the revision back."].filter(Boolean).join(" ")),
    );
  }

  /** @param {string | undefined} stage */
  function stageItem(stage) {
    const members = clusters.filter((cluster) => cluster.stage === stage).sort((a, b) => Number(Boolean(b.message)) - Number(Boolean(a.message)));
    if (!stage || (members.length === 0 && stage !== currentStage)) return undefined;
    const approval = approvals.find((approval) => approval.stage === stage);
    const isWaiting = stage === waiting && !approval;
    const hasPassed = phase === "Succeeded" || (stage !== currentStage && entered.some(({ name, endTime }) => name === stage && endTime));
    const state = isWaiting ? badge("warn", "Needs approval") : hasPassed ? badge("good", "Passed") : stateBadge(stage === currentStage ? phase : "Pending");
    const member = (/** @type {(typeof clusters)[number]} */ cluster) =>
      h("li", { key: cluster.name }, cluster.name, h("span.muted", ` · ${phase === "RolledBack" ? `${cluster.state === "Failed" ? `failed with revision ${revision}, now ` : ""}on` : `${cluster.state ?? "Updated"},`} revision ${cluster.revision}`), cluster.message && h("small", cluster.message));
    return h(
      "li",
      { key: stage },
      h("h3", stage, " ", state),
      h("ul", members.slice(0, MAX_CLUSTERS_PER_STAGE).map(member)),
      members.length > MAX_CLUSTERS_PER_STAGE && muted(`${members.length - MAX_CLUSTERS_PER_STAGE} more clusters are not shown.`),
      approval && muted(`Approved by ${approval.user}.`),
    );
  }

  return section(
    "Rollout",
    h("p", stateBadge(phase), ` Revision ${revision} with the strategy ${rollout.spec.strategyName}. ${message}`),
    h("ol.stages", [...new Set(order)].map(stageItem)),
    checkPlots(rollout.status.checks?.filter((check) => check.revision === revision)),
    diff ? diff.isStaged && diffView(diff) : phase !== "Succeeded" && pending(error, "the diff"),
    undecided && decision(undecided),
  );
}
