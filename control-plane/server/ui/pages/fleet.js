// The fleet: one row for each cluster, by default with problems first. Only the rows near the screen are in the document.

import { h } from "../dom.js";
import { byName, compareText, count, NONE, pairs, quantity } from "../format.js";
import { badge, heading, link, loaded, muted, search, select } from "../widgets.js";
import { capacity, heartbeats, providerOf, readiness, watchClusters } from "./cluster-state.js";

export const LIST_CLUSTERS = { verb: "list", group: "cluster.karmada.io", resource: "clusters" };
const ROW_REMS = 2.5;
/** The rows that are rendered above and below the screen, so that the keyboard can reach the next one. */
const SPARE_ROWS = 10;

/** @param {string} resource */
const load = (resource) => (/** @type {Cluster} */ { status }) => -quantity(status?.resourceSummary?.allocated?.[resource]) / (quantity(status?.resourceSummary?.allocatable?.[resource]) || 1);

/** The columns, each with the value that it sorts by. @type {Record<string, ((cluster: Cluster) => string | number) | undefined>} */
const COLUMNS = {
  Cluster: (cluster) => cluster.metadata.name,
  Readiness: (cluster) => ["bad", "warn", "good"].indexOf(readiness(cluster).tone),
  Region: (cluster) => cluster.spec.region ?? "",
  Version: (cluster) => cluster.status?.kubernetesVersion ?? "",
  Provider: providerOf,
  Heartbeat: undefined,
  CPU: load("cpu"),
  Memory: load("memory"),
  Labels: (cluster) => pairs(cluster.metadata.labels).join(),
};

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

/** @type {Record<string, (cluster: Cluster) => boolean>} */
const STATES = {
  Any: () => true,
  "Needs attention": (cluster) => readiness(cluster).tone !== "good",
  "Not ready": (cluster) => readiness(cluster).tone === "bad",
  Ready: (cluster) => readiness(cluster).text.startsWith("Ready"),
};

/** @param {Cluster[]} clusters @param {{title: string, isReversed: boolean}} order */
function arrange(clusters, { title, isReversed }) {
  const keyed = clusters.map((cluster) => ({ cluster, key: COLUMNS[title]?.(cluster) ?? "" }));
  const compare = (/** @type {string | number} */ a, /** @type {string | number} */ b) => (typeof a === "number" ? a - Number(b) : compareText(a, String(b)));
  return keyed.sort((a, b) => (isReversed ? -1 : 1) * compare(a.key, b.key) || byName(a.cluster, b.cluster)).map(({ cluster }) => cluster);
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
  let [filter, state] = ["", "Any"];
  let order = { title: "Readiness", isReversed: false };
  let shown = { version: -1, filter, state, order, rows: /** @type {Cluster[]} */ ([]), totals: /** @type {string | false} */ (false) };
  for (const type of ["scroll", "resize"]) addEventListener(type, () => page.update(true), { signal: page.signal, passive: true });

  /** @param {Cluster} item @param {number} index */
  function row(item, index) {
    const { name, labels } = item.metadata;
    const { tone, text, reason } = readiness(item);
    const cells = [
      link(["clusters", name], name),
      [badge(tone, text), reason && h("span.muted", { title: reason }, ` ${reason}`)],
      item.spec.region ?? NONE,
      item.status?.kubernetesVersion ?? NONE,
      providerOf(item),
      lastHeartbeat(item),
      capacity(item, "cpu"),
      capacity(item, "memory"),
      h("span.labels", { title: pairs(labels).join("\n") }, pairs(labels).map((label) => h("span", label))),
    ];
    return h("tr", { key: name, "aria-rowindex": index + 2 }, cells.map((cell) => h("td", cell)));
  }

  /** @param {string} title */
  function columnHead(title) {
    const isCurrent = order.title === title;
    const onclick = () => {
      order = { title, isReversed: isCurrent && !order.isReversed };
      page.update(true);
    };
    return h("th", { scope: "col", "aria-sort": isCurrent && (order.isReversed ? "descending" : "ascending") }, COLUMNS[title] ? h("button.sort", { type: "button", onclick }, title) : title);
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
      h("thead", h("tr", { "aria-rowindex": 1 }, Object.keys(COLUMNS).map(columnHead))),
      h("tbody", spacer("above", first), visible.map((item, index) => row(item, first + index)), spacer("below", rows.length - first - visible.length)),
    );
  }

  return () => {
    if (shown.version !== live.version || shown.filter !== filter || shown.state !== state || shown.order !== order) {
      shown = { version: live.version, filter, state, order, rows: arrange(live.items.filter(matcher(filter)).filter((cluster) => STATES[state]?.(cluster)), order), totals: totals(live.items, live.isLoaded) };
    }
    const box = search("Search clusters", "Name, region or label=value", (text) => {
      filter = text;
      page.update(true);
    });
    const states = select("State", Object.keys(STATES), state, (chosen) => {
      state = chosen;
      page.update(true);
    });
    const empty = ["No cluster has joined yet. ", link(["add-cluster"], "Add a cluster"), "."];
    return [heading("Fleet", shown.totals, Boolean(shown.totals || filter) && [states, box]), h("section", loaded(live, "the clusters", empty, grid))];
  };
}
