// The Kubernetes versions across the fleet, and the progress of each FleetUpgrade.

import { call, CLUSTER_API, hasGeneration, HOSTED_API, Outdated, patchShown, pathOf, ROLLOUT_API, send } from "../api.js";
import { h } from "../dom.js";
import { byName, conditionOf, count, groupBy, NONE } from "../format.js";
import { keyOf } from "../live.js";
import { Panel } from "../panel.js";
import { badge, button, heading, link, loaded, muted, notice, pending, reported, section, table } from "../widgets.js";
import { checkPlots } from "./checks.js";
import { clusterName } from "./copies.js";
import { LIST_CLUSTERS } from "./fleet.js";
import { verdictBadge } from "./state.js";

export const LIST_UPGRADES = { verb: "list", group: "hosted.evenkeel.io", resource: "fleetupgrades" };
const UPGRADES = pathOf(HOSTED_API, "fleetupgrades");
const DONE = ["Upgraded", "Unchanged", "Skipped"];
/** @type {Record<string, Tone>} */
const TONES = { Upgraded: "good", Failed: "bad", Pending: "neutral", Unchanged: "neutral" };
const MAX_NAMED = 12;

/** @typedef {import("../page.js").Page} Page */

/** @param {string} state */
function stateBadge(state) {
  return badge(TONES[state] ?? "warn", state.replace(/(?<=[a-z])[A-Z]/g, (letter) => ` ${letter.toLowerCase()}`));
}

/** @param {Page} page @param {Cluster[]} clusters */
function versionTable(page, clusters) {
  const groups = groupBy(clusters.sort(byName), (cluster) => /\d+\.\d+/.exec(cluster.status?.kubernetesVersion ?? "")?.[0] ?? "Unknown");
  return table(page, "Versions", groups, ([version]) => version, {
    Version: ([version]) => version,
    Count: ([, members]) => count(members.length, "cluster"),
    Clusters: ([, members]) => [members.slice(0, MAX_NAMED).map(({ metadata: { name } }, index) => [index > 0 && ", ", link(["clusters", name], name)]), members.length > MAX_NAMED && ` and ${members.length - MAX_NAMED} more`],
  });
}

/** @param {Page} page @param {FleetUpgrade} upgrade @param {object} spec @param {string} done */
function patch(page, { metadata }, spec, done) {
  return page.act(() => patchShown(pathOf(HOSTED_API, "fleetupgrades", { name: metadata.name }), hasGeneration(metadata), { spec }), done);
}

/** Confirms the block of a failed step, which sends the step again. @param {Page} page @param {FleetUpgrade} upgrade @param {ClusterUpgrade} cluster */
function retryButton(page, upgrade, { name, blocks = [] }) {
  const failure = blocks.find(({ type, confirmed }) => type === "OperationFailed" && !confirmed);
  if (!failure || !page.can({ ...LIST_UPGRADES, verb: "patch", name: upgrade.metadata.name })) return false;
  const spec = { confirmedBlocks: [...(upgrade.spec.confirmedBlocks ?? []), failure.id] };
  return h("div.actions", button(page, `Retry the step of ${name}`, () => patch(page, upgrade, spec, `The step of ${name} is sent again.`)));
}

/** @param {ClusterUpgrade} cluster @param {Coverage | undefined} coverage */
function preflight({ name, steps = [], blocks = [], message }, coverage) {
  const findings = blocks.map((block) => `${block.confirmed ? "Confirmed" : "Blocked"}: ${block.message}`);
  if (coverage !== "Complete") findings.push("Still checking. It does not start before its preflight has passed.");
  if (findings.length === 0) findings.push(message ? `It waits: ${message}.` : "The preflight finds nothing.");
  return h("li", `${name}: ${steps.join(", ") || "no step"}. `, findings.map((line) => h("div", line)));
}

/** Returns the clusters that the stage of an upgrade has yet to take. @param {FleetUpgrade} upgrade */
function dueClusters({ status: { stage, clusters = [] } = {} }) {
  return clusters.filter((cluster) => cluster.stage === stage && !DONE.includes(cluster.state));
}

/** Returns a text that changes with what an approval is about. @param {FleetUpgrade} upgrade */
function planOf(upgrade) {
  const clusters = dueClusters(upgrade).map(({ name, steps, blocks }) => [name, steps, blocks]);
  return JSON.stringify([upgrade.metadata.uid, upgrade.spec.evacuate, upgrade.status?.stage, clusters]);
}

/** @param {Panel<string>} panel @param {FleetUpgrade} upgrade @param {UpgradeReport} report */
function approvalQuestion(panel, upgrade, { preflights }) {
  const { metadata: { name }, spec, status: { stage } = {} } = upgrade;
  const approve = async () => {
    if (planOf(await call(pathOf(HOSTED_API, "fleetupgrades", { name }))) !== planOf(upgrade)) throw new Outdated("The plan");
    const body = { apiVersion: ROLLOUT_API, kind: "ClusterRolloutApproval", metadata: { name }, spec: { rolloutKind: "FleetUpgrade", rolloutName: name, stage } };
    await send(pathOf(ROLLOUT_API, "clusterrolloutapprovals"), { method: "POST", body });
  };
  const due = dueClusters(upgrade);
  const question = notice("warn", [
    h("p", `Stage ${stage} takes ${count(due.length, "cluster")} to Kubernetes ${spec.kubernetesVersion}, ${spec.evacuate ? "each after a drain" : "without a drain"}. Evenkeel cannot undo an upgrade.`),
    h("ul.plan", { "aria-label": "The preflight" }, due.map((cluster) => preflight(cluster, preflights[cluster.name]))),
    h("div.actions", button(panel.page, `Upgrade stage ${stage}`, () => panel.submit(approve, `Stage ${stage} is approved.`), { style: "primary" }), panel.closeButton()),
  ]);
  return panel.view("Approval", question);
}

/** The subject of the `panel` is the stage whose approval waits for the second answer. @param {Panel<string>} panel @param {FleetUpgrade} upgrade @param {UpgradeReport} report */
function actions(panel, upgrade, report) {
  const { page } = panel;
  const { metadata: { name, uid }, spec: { paused = false }, status: { stage } = {} } = upgrade;
  const key = `${uid} ${stage}`;
  const pause = () => patch(page, upgrade, { paused: !paused }, `The upgrade ${paused ? "goes on" : "is paused"}.`);
  const mayApprove = conditionOf(upgrade, "Ready")?.reason === "NeedsApproval" && page.can({ verb: "create", group: "rollout.evenkeel.io", resource: "clusterrolloutapprovals" });
  return [
    h(
      "div.actions.decision",
      mayApprove && button(page, `Approve stage ${stage}`, () => panel.open(key), { style: "primary" }),
      page.can({ ...LIST_UPGRADES, verb: "patch", name }) && button(page, paused ? "Resume" : "Pause", pause, { key: "pause" }),
    ),
    mayApprove && panel.subject === key && approvalQuestion(panel, upgrade, report),
  ];
}

/** @param {Panel<string>} panel @param {FleetUpgrade} upgrade @param {UpgradeReport | undefined} report */
function upgradeSection(panel, upgrade, report) {
  const { page } = panel;
  const { phase, clusters = [], approvals = [] } = upgrade.status ?? {};
  const done = clusters.filter(({ state }) => DONE.includes(state)).length;
  return section(
    `${upgrade.metadata.name}: Kubernetes ${upgrade.spec.kubernetesVersion}`,
    report ? h("p", verdictBadge(report), ` ${done} of ${count(clusters.length, "cluster")} done. ${report.message}`) : pending(undefined, "its state"),
    table(page, `Clusters of ${upgrade.metadata.name}`, clusters, ({ name }) => name, {
      Stage: ({ stage }) => stage ?? NONE,
      Cluster: ({ name, provider }) => [clusterName(page, name), h("small", provider ?? "Not hosted")],
      Version: ({ version }) => version ?? NONE,
      State: ({ name, state, drained, message, nextStep, blocks = [] }) => [
        stateBadge(state),
        drained && [" ", badge("neutral", "Kept drained")],
        report?.preflights[name] === "Running" && h("small", "Still checking."),
        message && !blocks.some((block) => block.message.includes(message)) && h("small", message),
        blocks.map((block) => h("small", h("code", block.id), block.confirmed ? " (confirmed) " : " ", block.message)),
        nextStep && h("small", `Next step: ${nextStep}.`),
        retryButton(page, upgrade, { name, state, blocks }),
      ],
      "Steps left": ({ steps }) => steps?.join(", ") ?? NONE,
    }),
    checkPlots(upgrade.status?.checks),
    approvals.map(({ stage, user }) => muted(`Stage ${stage} is approved by ${user}.`)),
    phase !== "Succeeded" && report && actions(panel, upgrade, report),
  );
}

/** @param {Page} page @returns {import("../page.js").View} */
export function upgradesPage(page) {
  /** @type {import("../live.js").Live<FleetUpgrade>} */
  const upgrades = page.watch(UPGRADES);
  /** @type {Panel<string>} */
  const panel = new Panel(page);
  const versions = () => {
    /** @type {import("../live.js").Live<Cluster>} */
    const clusters = page.watch(pathOf(CLUSTER_API, "clusters"), { view: "summary" });
    return section("Versions", loaded(clusters, "the clusters", "No cluster has joined yet.", (all) => versionTable(page, all)));
  };
  const hasEnded = (/** @type {FleetUpgrade} */ upgrade) => Number(upgrade.status?.phase === "Succeeded");
  const sections = (/** @type {FleetUpgrade[]} */ all) =>
    reported(page.report("upgrades", {}), "the states of the upgrades", (/** @type {Record<string, UpgradeReport>} */ reports) =>
      all.sort((a, b) => hasEnded(a) - hasEnded(b) || byName(a, b)).map((upgrade) => h("div", { key: keyOf(upgrade) }, upgradeSection(panel, upgrade, reports[upgrade.metadata.uid ?? ""]))),
    );
  return () => [heading("Upgrades"), page.can(LIST_CLUSTERS) && versions(), loaded(upgrades, "the upgrades", "There is no FleetUpgrade.", sections)];
}
