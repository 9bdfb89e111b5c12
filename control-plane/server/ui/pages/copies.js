// A template in each of its clusters: its health, its version, and the manifest that the cluster is sent.

import { REPORTS } from "../api.js";
import { h } from "../dom.js";
import { ago, NONE } from "../format.js";
import { Panel } from "../panel.js";
import { healthBadge, link, reported, section, staleIf, table } from "../widgets.js";
import { LIST_CLUSTERS } from "./fleet.js";
import { jobBadge } from "./state.js";

/** In the reason for a cluster, the member's diagnosis follows this. */
const PROBLEM = "; pods not running: ";

/** @param {import("../page.js").Page} page @param {string} name */
export function clusterName(page, name) {
  return page.can(LIST_CLUSTERS) ? link(["clusters", name], name) : name;
}

/** @param {ClusterReport} copy */
export function readyReplicas({ ready, wanted, health }) {
  return wanted === null ? NONE : staleIf(health === "Unknown", h("span.nowrap", `${ready}/${wanted}`));
}

/** @param {Version} version */
function versionView({ images, revision, generation }) {
  return [images.map((image) => h("code.image", image)), h("small", revision ? `revision ${revision}` : generation && `generation ${generation}`)];
}

/** Shows what the agent last saw in the member, and beside it what has been sent and is not there. @param {ClusterReport} copy */
function runningView(copy) {
  const { sent, seenBefore, isUnreported } = copy;
  return [
    h("div.running", isUnreported ? h("span.muted", "Not reported") : versionView(copy)),
    seenBefore && h("small", `last seen more than ${ago(seenBefore)}`),
    sent && h("div.sent", h("small", isUnreported ? "Sent, and not confirmed:" : "Sent, and not there:"), versionView(sent)),
  ];
}

/** @param {import("../page.js").Page} page @param {Dictionary} query Names the template. */
export function copySections(page, query) {
  /** The cluster whose manifest is open. @type {Panel<string>} */
  const panel = new Panel(page);
  const manifestSection = (/** @type {string} */ cluster) => {
    const manifest = page.ask(`${REPORTS}/manifest`, { query: { ...query, cluster, opened: panel.id } });
    const text = h("pre.manifest", { tabindex: "0", role: "group", "aria-label": "Manifest", "data-first": true }, reported(manifest, "the manifest", (value) => JSON.stringify(value, null, 2)));
    return panel.view(`Sent to ${cluster}`, section(`Manifest for ${cluster}`, panel.closeButton("Close"), text));
  };

  return (/** @type {WorkloadReport} */ report, /** @type {Explanation | undefined} */ explanation) => {
    const copies = report.clusters.toSorted((a, b) => Number(a.health === "Healthy") - Number(b.health === "Healthy"));
    const reasons = new Map(explanation?.status.clusters?.map(({ name, reason }) => [name, reason?.split(PROBLEM)[0]]));
    const columns = table(page, "Health", copies, (copy) => copy.name, {
      Cluster: (copy) => [clusterName(page, copy.name), reasons.get(copy.name) !== "chosen" && h("small", reasons.get(copy.name))],
      Health: (copy) => [(!copy.jobPhase || copy.health !== "Healthy") && healthBadge(copy.health), jobBadge(copy.jobPhase), copy.message && h("small", copy.message)],
      Ready: readyReplicas,
      Runs: runningView,
      Overrides: (copy) => copy.overrides.join(", ") || NONE,
      Manifest: (copy) => report.isReadable && copy.hasManifest && h("button.quiet", { type: "button", "aria-label": `Show the manifest for ${copy.name}`, onclick: () => panel.open(copy.name) }, "Show"),
    });
    return [copies.length > 0 && section("Health in each cluster", columns), panel.subject && manifestSection(panel.subject)];
  };
}
