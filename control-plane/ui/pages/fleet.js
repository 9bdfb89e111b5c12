// The fleet: clusters with problems, then the others by region. Only the rows near the screen are in the document.

import { h } from "../dom.js";
import { byName, count, groupBy, NONE, pairs } from "../format.js";
import { badge, heading, link, loaded, muted, search } from "../widgets.js";
import { capacity, heartbeats, NO_REGION, providerOf, readiness, watchClusters } from "./cluster-state.js";

export const LIST_CLUSTERS = { verb: "list", group: "cluster.karmada.io", resource: "clusters" };
const COLUMNS = ["Cluster", "Readiness", "Last heartbeat", "Version", "Provider", "CPU", "Memory"];
const ROW_REMS = 3.25;
/** The rows that are rendered above and below the screen, so that the keyboard can reach the next one. */
const SPARE_ROWS = 10;

/** @typedef {{title: string, note: string}} Group */

/** Each word must be part of the name, the region, the provider or a label. A word with `=` must be a whole label. @param {string} text */
function matcher(text) {
  const words = text.toLowerCase().split(/\s+/).filter(Boolean);
  return (/** @type {Cluster} */ cluster) =>
    words.every((word) => {
      const labels = pairs(cluster.metadata.labels).map((label) => label.toLowerCase());
      if (/=./.test(word)) return labels.includes(word);
      return [cluster.metadata.name, cluster.spec.region, providerOf(cluster), ...labels].some((part) => part?.toLowerCase().includes(word));
    });
}

/** @param {Cluster[]} clusters @returns {(Cluster | Group)[]} */
function arrange(clusters) {
  const { bad = [], warn = [] } = Object.groupBy(clusters.sort(byName), (cluster) => readiness(cluster).tone);
  const problems = new Set([...bad, ...warn]);
  const regions = groupBy(clusters, (cluster) => cluster.spec.region ?? NO_REGION).flatMap(([title, members]) => {
    const fine = members.filter((cluster) => !problems.has(cluster));
    const above = members.length - fine.length;
    return fine.length > 0 ? [{ title, note: count(fine.length, "cluster") + (above ? `, and ${above} above` : "") }, ...fine] : [];
  });
  return problems.size > 0 ? [{ title: "Needs attention", note: count(problems.size, "cluster") }, ...problems, ...regions] : regions;
}

/** @param {Cluster[]} clusters @param {boolean} isLoaded */
function totals(clusters, isLoaded) {
  if (!isLoaded) return clusters.length > 0 && `Loading: ${count(clusters.length, "cluster")} so far…`;
  const regions = new Set(clusters.map((cluster) => cluster.spec.region).filter(Boolean));
  const problems = clusters.filter((cluster) => readiness(cluster).tone !== "good").length;
  const verdict = problems === 0 ? "All are ready." : `${problems} ${problems === 1 ? "needs" : "need"} attention.`;
  return clusters.length > 0 && `${count(clusters.length, "cluster")} in ${count(regions.size, "region")}. ${verdict}`;
}

/** @param {import("../page.js").Page} page @returns {import("../page.js").View} */
export function fleetPage(page) {
  const live = watchClusters(page);
  const lastHeartbeat = heartbeats(page);
  let filter = "";
  let shown = { version: -1, filter, rows: /** @type {(Cluster | Group)[]} */ ([]), totals: /** @type {string | false} */ (false) };
  for (const type of ["scroll", "resize"]) addEventListener(type, () => page.update(true), { signal: page.signal, passive: true });

  /** @param {Cluster | Group} item @param {number} index */
  function row(item, index) {
    const position = { "aria-rowindex": index + 2 };
    if ("title" in item) {
      return h("tr.group", { key: `group ${item.title}`, ...position }, h("th", { colspan: 2, scope: "colgroup" }, item.title, h("span.muted", item.note)), h("td", { colspan: 5 }));
    }
    const { name } = item.metadata;
    const { tone, text, reason } = readiness(item);
    const cells = [
      [link(["clusters", name], name), tone !== "good" && h("small", item.spec.region ?? NO_REGION)],
      [badge(tone, text), reason && h("small", { title: reason }, reason)],
      lastHeartbeat(item),
      item.status?.kubernetesVersion ?? NONE,
      providerOf(item),
      capacity(item, "cpu"),
      capacity(item, "memory"),
    ];
    return h("tr", { key: name, ...position }, cells.map((cell) => h("td", cell)));
  }

  function grid() {
    const { rows } = shown;
    if (rows.length === 0) return muted("No cluster matches the search.");
    const height = ROW_REMS * parseFloat(getComputedStyle(document.documentElement).fontSize);
    const top = document.querySelector("table.fleet tbody")?.getBoundingClientRect().top ?? 0;
    const size = Math.ceil(innerHeight / height) + 2 * SPARE_ROWS;
    const first = Math.max(0, Math.min(Math.floor(-top / height) - SPARE_ROWS, rows.length - size));
    const visible = rows.slice(first, first + size);
    const spacer = (/** @type {string} */ key, /** @type {number} */ skipped) =>
      skipped > 0 && h("tr.spacer", { key, "aria-hidden": "true", "--rows": skipped }, h("td"));
    return h(
      "table.fleet",
      { "aria-label": "Clusters", "aria-rowcount": rows.length + 1, "--row": `${ROW_REMS}rem` },
      h("thead", h("tr", { "aria-rowindex": 1 }, COLUMNS.map((title) => h("th", { scope: "col" }, title)))),
      h("tbody", spacer("above", first), visible.map((item, index) => row(item, first + index)), spacer("below", rows.length - first - visible.length)),
    );
  }

  return () => {
    if (shown.version !== live.version || shown.filter !== filter) {
      shown = { version: live.version, filter, rows: arrange(live.items.filter(matcher(filter))), totals: totals(live.items, live.isLoaded) };
    }
    const box = search("Search clusters", "Name, region or label=value", (text) => {
      filter = text;
      page.update(true);
    });
    const empty = ["No cluster has joined yet. ", link(["add-cluster"], "Add a cluster"), "."];
    return [heading("Fleet", shown.totals, Boolean(shown.totals || filter) && box), h("section", loaded(live, "the clusters", empty, grid))];
  };
}
