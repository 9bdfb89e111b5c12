// A template in each of its clusters: its health, its version, and the manifest that the cluster is sent.

import { REPORTS } from "../api.js";
import { h } from "../dom.js";
import { NONE } from "../format.js";
import { healthBadge, link, reported, section, staleIf, table } from "../widgets.js";
import { LIST_CLUSTERS } from "./fleet.js";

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

/** @param {import("../page.js").Page} page @param {Dictionary} query Names the template. */
export function copySections(page, query) {
  /** The cluster whose manifest is open, and when it was opened. @type {{cluster: string, opened: string} | undefined} */
  let shown;
  const show = (/** @type {string | undefined} */ cluster) => {
    shown = cluster ? { cluster, opened: String(Date.now()) } : undefined;
    page.update(true);
    requestAnimationFrame(() => /** @type {HTMLElement | null} */ (document.querySelector("pre.manifest"))?.focus());
  };
  const manifestSection = () =>
    shown &&
    section(
      `Manifest for ${shown.cluster}`,
      h("button", { type: "button", onclick: () => show(undefined) }, "Close"),
      h("pre.manifest", { tabindex: "0", role: "group", "aria-label": "Manifest" }, reported(page.ask(`${REPORTS}/manifest`, { query: { ...query, ...shown } }), "the manifest", (manifest) => JSON.stringify(manifest, null, 2))),
    );

  return (/** @type {WorkloadReport} */ report, /** @type {Explanation | undefined} */ explanation) => {
    const copies = report.clusters.toSorted((a, b) => Number(a.health === "Healthy") - Number(b.health === "Healthy"));
    const reasons = new Map(explanation?.status.clusters?.map(({ name, reason }) => [name, reason?.split(PROBLEM)[0]]));
    const version = (/** @type {ClusterReport} */ { images, revision, generation }) => [
      images.map((image) => h("code.image", image)),
      h("small", revision ? `revision ${revision}` : Boolean(generation) && `generation ${generation}`),
    ];
    const columns = table(page, "Health", copies, (copy) => copy.name, {
      Cluster: (copy) => [h("span.nowrap", clusterName(page, copy.name)), reasons.get(copy.name) !== "chosen" && h("small", reasons.get(copy.name))],
      Health: (copy) => [healthBadge(copy.health), copy.message && h("small", copy.message)],
      Ready: readyReplicas,
      Version: version,
      Overrides: (copy) => copy.overrides.join(", ") || NONE,
      Manifest: (copy) => copy.generation !== null && h("button.quiet", { type: "button", "aria-label": `Show the manifest for ${copy.name}`, onclick: () => show(copy.name) }, "Show"),
    });
    return [copies.length > 0 && section("Health in each cluster", columns), manifestSection()];
  };
}
