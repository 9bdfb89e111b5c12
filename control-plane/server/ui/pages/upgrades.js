// The Kubernetes versions across the fleet, and the progress of each FleetUpgrade.

import { CLUSTER_API, HOSTED_API, pathOf, ROLLOUT_API, send } from "../api.js";
import { h } from "../dom.js";
import { byName, conditionOf, count, groupBy, NONE } from "../format.js";
import { keyOf } from "../live.js";
import { badge, button, heading, link, loaded, muted, notice, section, table } from "../widgets.js";
import { checkPlots } from "./checks.js";
import { LIST_CLUSTERS } from "./fleet.js";

export const LIST_UPGRADES = { verb: "list", group: "hosted.evenkeel.io", resource: "fleetupgrades" };
const UPGRADES = pathOf(HOSTED_API, "fleetupgrades");
const DONE = ["Upgraded", "Unchanged", "Skipped"];
/** @type {Record<string, Tone>} */
const TONES = { Succeeded: "good", Upgraded: "good", Failed: "bad", Pending: "neutral", Unchanged: "neutral", Progressing: "neutral" };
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

/** @param {Page} page @param {FleetUpgrade} upgrade @param {object} body @param {string} done */
function patch(page, { metadata: { name } }, body, done) {
  return page.act(() => send(pathOf(HOSTED_API, "fleetupgrades", { name }), { method: "PATCH", query: { fieldManager: "evenkeel-ui" }, body }), done);
}

/** Confirms the block of a failed step, which sends the step again. @param {Page} page @param {FleetUpgrade} upgrade @param {ClusterUpgrade} cluster */
function retryButton(page, upgrade, { name, blocks = [] }) {
  const failure = blocks.find(({ type, confirmed }) => type === "OperationFailed" && !confirmed);
  if (!failure || !page.can({ ...LIST_UPGRADES, verb: "patch", name: upgrade.metadata.name })) return false;
  // The list is replaced as a whole, so the version keeps a colleague's confirmation from being lost.
  const body = { metadata: { resourceVersion: upgrade.metadata.resourceVersion }, spec: { confirmedBlocks: [...(upgrade.spec.confirmedBlocks ?? []), failure.id] } };
  return h("div.actions", button(page, `Retry the step of ${name}`, () => patch(page, upgrade, body, `The step of ${name} is sent again.`)));
}

/** @param {ClusterUpgrade} cluster */
function preflight({ name, steps = [], blocks = [], message }) {
  const findings = blocks.map((block) => `${block.confirmed ? "Confirmed" : "Blocked"}: ${block.message}`);
  const verdict = findings.length > 0 ? findings : [message ? `It waits: ${message}.` : "The preflight finds nothing."];
  return h("li", `${name}: ${steps.join(", ") || "no step"}. `, verdict.map((line) => h("div", line)));
}

/** @param {Page} page @param {FleetUpgrade} upgrade @param {() => void} close */
function approvalQuestion(page, { metadata: { name }, spec, status: { stage, clusters = [] } = {} }, close) {
  const body = { apiVersion: ROLLOUT_API, kind: "ClusterRolloutApproval", metadata: { name }, spec: { rolloutKind: "FleetUpgrade", rolloutName: name, stage } };
  const approve = () => page.act(() => send(pathOf(ROLLOUT_API, "clusterrolloutapprovals"), { method: "POST", body }).then(close), `Stage ${stage} is approved.`);
  const due = clusters.filter((one) => one.stage === stage && !DONE.includes(one.state));
  return notice("warn", [
    h("p", `Stage ${stage} takes ${count(due.length, "cluster")} to Kubernetes ${spec.kubernetesVersion}, ${spec.evacuate ? "each after a drain" : "without a drain"}. Evenkeel cannot undo an upgrade.`),
    h("ul.plan", { "aria-label": "The preflight" }, due.map(preflight)),
    h("div.actions", button(page, `Upgrade stage ${stage}`, approve, { style: "primary" }), button(page, "Cancel", close)),
  ]);
}

/** `asked` has the stages whose approval waits for the second answer. @param {Page} page @param {FleetUpgrade} upgrade @param {Set<string>} asked */
function actions(page, upgrade, asked) {
  const [{ name, uid }, { paused = false }, stage] = [upgrade.metadata, upgrade.spec, upgrade.status?.stage];
  const key = `${uid} ${stage}`;
  const ask = (/** @type {boolean} */ isOpen) => () => {
    if (isOpen) asked.add(key);
    else asked.delete(key);
    page.update(true);
  };
  const pause = () => patch(page, upgrade, { spec: { paused: !paused } }, `The upgrade ${paused ? "goes on" : "is paused"}.`);
  const mayApprove = conditionOf(upgrade, "Ready")?.reason === "NeedsApproval" && page.can({ verb: "create", group: "rollout.evenkeel.io", resource: "clusterrolloutapprovals" });
  if (mayApprove && asked.has(key)) return approvalQuestion(page, upgrade, ask(false));
  return h(
    "div.actions.decision",
    { key: stage },
    mayApprove && button(page, `Approve stage ${stage}`, ask(true), { style: "primary" }),
    page.can({ ...LIST_UPGRADES, verb: "patch", name }) && button(page, paused ? "Resume" : "Pause", pause),
  );
}

/** @param {Page} page @param {FleetUpgrade} upgrade @param {Set<string>} asked */
function upgradeSection(page, upgrade, asked) {
  const { phase, message, clusters = [], approvals = [] } = upgrade.status ?? {};
  const done = clusters.filter(({ state }) => DONE.includes(state)).length;
  return section(
    `${upgrade.metadata.name}: Kubernetes ${upgrade.spec.kubernetesVersion}`,
    h("p", stateBadge(conditionOf(upgrade, "Ready")?.reason ?? "Pending"), ` ${done} of ${count(clusters.length, "cluster")} done. ${message ?? ""}`),
    phase !== "Succeeded" && [
      table(page, `Clusters of ${upgrade.metadata.name}`, clusters, ({ name }) => name, {
        Stage: ({ stage }) => stage ?? NONE,
        Cluster: ({ name, provider }) => [link(["clusters", name], name), h("small", provider ?? "Not hosted")],
        Version: ({ version }) => version ?? NONE,
        State: ({ name, state, drained, message, nextStep, blocks = [] }) => [
          stateBadge(state),
          drained && [" ", badge("neutral", "Kept drained")],
          message && !blocks.some((block) => block.message.includes(message)) && h("small", message),
          blocks.map((block) => h("small", h("code", block.id), block.confirmed ? " (confirmed) " : " ", block.message)),
          nextStep && h("small", `Next step: ${nextStep}.`),
          retryButton(page, upgrade, { name, state, blocks }),
        ],
        "Steps left": ({ steps }) => steps?.join(", ") ?? NONE,
      }),
      checkPlots(upgrade.status?.checks),
      approvals.map(({ stage, user }) => muted(`Stage ${stage} is approved by ${user}.`)),
      actions(page, upgrade, asked),
    ],
  );
}

/** @param {Page} page @returns {import("../page.js").View} */
export function upgradesPage(page) {
  /** @type {import("../live.js").Live<FleetUpgrade>} */
  const upgrades = page.watch(UPGRADES);
  /** @type {Set<string>} */
  const asked = new Set();
  const versions = () => {
    /** @type {import("../live.js").Live<Cluster>} */
    const clusters = page.watch(pathOf(CLUSTER_API, "clusters"), { view: "summary" });
    return section("Versions", loaded(clusters, "the clusters", "No cluster has joined yet.", (all) => versionTable(page, all)));
  };
  const hasEnded = (/** @type {FleetUpgrade} */ upgrade) => Number(upgrade.status?.phase === "Succeeded");
  const sections = (/** @type {FleetUpgrade[]} */ all) => all.sort((a, b) => hasEnded(a) - hasEnded(b) || byName(a, b)).map((upgrade) => h("div", { key: keyOf(upgrade) }, upgradeSection(page, upgrade, asked)));
  return () => [heading("Upgrades"), page.can(LIST_CLUSTERS) && versions(), loaded(upgrades, "the upgrades", "There is no FleetUpgrade.", sections)];
}
