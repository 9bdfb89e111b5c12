// The Kubernetes versions across the fleet, and the progress of each FleetUpgrade.

import { CLUSTER_API, HOSTED_API, pathOf, ROLLOUT_API, send } from "../api.js";
import { h } from "../dom.js";
import { byName, conditionOf, count, groupBy, NONE } from "../format.js";
import { keyOf } from "../live.js";
import { badge, button, heading, link, loaded, muted, section, table } from "../widgets.js";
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

/** @param {Page} page @param {FleetUpgrade} upgrade */
function actions(page, upgrade) {
  const [{ name }, { paused = false }, stage] = [upgrade.metadata, upgrade.spec, upgrade.status?.stage];
  const body = { apiVersion: ROLLOUT_API, kind: "ClusterRolloutApproval", metadata: { name }, spec: { rolloutKind: "FleetUpgrade", rolloutName: name, stage } };
  const approve = () => page.act(() => send(pathOf(ROLLOUT_API, "clusterrolloutapprovals"), { method: "POST", body }), `Stage ${stage} is approved.`);
  const patch = { method: "PATCH", query: { fieldManager: "evenkeel-ui" }, body: { spec: { paused: !paused } } };
  const pause = () => page.act(() => send(pathOf(HOSTED_API, "fleetupgrades", { name }), patch), `The upgrade ${paused ? "goes on" : "is paused"}.`);
  const mayApprove = conditionOf(upgrade, "Ready")?.reason === "NeedsApproval" && page.can({ verb: "create", group: "rollout.evenkeel.io", resource: "clusterrolloutapprovals" });
  return h(
    "div.actions.decision",
    { key: stage },
    mayApprove && [button(page, `Approve stage ${stage}`, approve, { style: "primary" }), h("span.muted", "An upgrade cannot be undone.")],
    page.can({ ...LIST_UPGRADES, verb: "patch", name }) && button(page, paused ? "Resume" : "Pause", pause),
  );
}

/** @param {Page} page @param {FleetUpgrade} upgrade */
function upgradeSection(page, upgrade) {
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
        State: ({ state, drained, message, blocks = [] }) => [
          stateBadge(state),
          drained && [" ", badge("neutral", "Kept drained")],
          message && h("small", message),
          blocks.map((block) => h("small", h("code", block.id), block.confirmed ? " (confirmed) " : " ", block.message)),
        ],
        "Steps left": ({ steps }) => steps?.join(", ") ?? NONE,
      }),
      approvals.map(({ stage, user }) => muted(`Stage ${stage} is approved by ${user}.`)),
      actions(page, upgrade),
    ],
  );
}

/** @param {Page} page @returns {import("../page.js").View} */
export function upgradesPage(page) {
  /** @type {import("../live.js").Live<FleetUpgrade>} */
  const upgrades = page.watch(UPGRADES);
  const versions = () => {
    /** @type {import("../live.js").Live<Cluster>} */
    const clusters = page.watch(pathOf(CLUSTER_API, "clusters"), { view: "summary" });
    return section("Versions", loaded(clusters, "the clusters", "No cluster has joined yet.", (all) => versionTable(page, all)));
  };
  const hasEnded = (/** @type {FleetUpgrade} */ upgrade) => Number(upgrade.status?.phase === "Succeeded");
  const sections = (/** @type {FleetUpgrade[]} */ all) => all.sort((a, b) => hasEnded(a) - hasEnded(b) || byName(a, b)).map((upgrade) => h("div", { key: keyOf(upgrade) }, upgradeSection(page, upgrade)));
  return () => [heading("Upgrades"), page.can(LIST_CLUSTERS) && versions(), loaded(upgrades, "the upgrades", "There is no FleetUpgrade.", sections)];
}
