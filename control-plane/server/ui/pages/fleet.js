// The fleet: one row for each cluster, by default with problems first. Only the rows near the screen are in the document.

import { h } from "../dom.js";
import { byName, compareText, count, NONE, pairs, quantity } from "../format.js";
import { heading, link, loaded, muted, pending } from "../widgets.js";
import { firstClusterHint } from "./add-cluster.js";
import { capacity, heartbeats, providerOf, watchClusters } from "./cluster-state.js";
import { searchControls } from "./filter.js";
import { severityRank, stateText, verdictBadge } from "./state.js";

export const LIST_CLUSTERS = { verb: "list", group: "cluster.karmada.io", resource: "clusters" };
const ROW_REMS = 3.25;
const STATES = ["NotReady", "Joining", "OutOfService", "Paused", "Unreviewed", "Restored", "Terminating", "Draining", "Drained", "Cordoned", "Behind", "Active"];
/** The rows that are rendered above and below the screen, so that the keyboard can reach the next one. */
const SPARE_ROWS = 10;

/** @param {string} resource */
const load = (resource) => (/** @type {Cluster} */ { status }) => -quantity(status?.resourceSummary?.allocated?.[resource]) / (quantity(status?.resourceSummary?.allocatable?.[resource]) || 1);

/** The columns, each with the value that it sorts by. @type {Record<string, ((cluster: Cluster) => string | number) | undefined>} */
const COLUMNS = {
  Cluster: (cluster) => cluster.metadata.name,
  State: (cluster) => severityRank(cluster.verdict),
  Region: (cluster) => cluster.spec.region ?? "",
  Version: (cluster) => cluster.status?.kubernetesVersion ?? "",
  Provider: providerOf,
  Heartbeat: undefined,
  CPU: load("cpu"),
  Memory: load("memory"),
  Labels: (cluster) => pairs(cluster.metadata.labels).join(),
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
  const byState = Map.groupBy(clusters.map(({ verdict }) => verdict).sort((a, b) => severityRank(a) - severityRank(b)), ({ state }) => state);
  const states = [...byState].map(([state, all]) => `${all.length.toLocaleString("en")} ${stateText(state).toLowerCase()}`);
  return clusters.length > 0 && `${count(clusters.length, "cluster")} in ${count(regions.size, "region")}: ${states.join(", ")}.`;
}

/** @param {import("../page.js").Page} page @returns {import("../page.js").View} */
export function fleetPage(page) {
  const live = watchClusters(page);
  const lastHeartbeat = heartbeats(page);
  const filter = searchControls(page, "clusters", STATES);
  let order = { title: "State", isReversed: false };
  /** Sorting thousands of rows for each frame would make the scrolling stutter. @type {{version: number, matches?: string[], order: typeof order, rows: Cluster[], totals: string | false}} */
  let shown = { version: -1, order, rows: [], totals: false };
  for (const type of ["scroll", "resize"]) addEventListener(type, () => page.update(true), { signal: page.signal, passive: true });

  /** @param {Cluster} item @param {number} index */
  function row(item, index) {
    const { name, labels } = item.metadata;
    const { message } = item.verdict;
    const cells = [
      h("div.clamp", { title: name }, link(["clusters", name], name)),
      h("div.clamp", { title: message || undefined }, verdictBadge(item.verdict), message && h("span.muted", ` ${message}`)),
      h("div.clamp", { title: item.spec.region }, item.spec.region ?? NONE),
      h("div.clamp", { title: item.status?.kubernetesVersion }, item.status?.kubernetesVersion ?? NONE),
      h("div.clamp", { title: providerOf(item) }, providerOf(item)),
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
    if (rows.length === 0) return live.isLoaded && muted("No cluster matches the search.");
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
    /** @type {{value?: string[], error?: import("../api.js").ApiError}} */
    const { value: matches, error } = filter.isActive() ? page.report("clusters", filter.query()) : {};
    if (shown.version !== live.version || shown.matches !== matches || shown.order !== order) {
      const names = matches && new Set(matches);
      const rows = arrange(live.items.filter(({ metadata }) => !names || names.has(metadata.name)), order);
      shown = { version: live.version, matches, order, rows, totals: totals(live.items, live.isLoaded) };
    }
    const list = filter.isActive() && !matches ? pending(error, "the matches") : loaded(live, "the clusters", firstClusterHint(page), grid);
    return [heading("Fleet", shown.totals, Boolean(shown.totals || filter.isActive()) && filter.view()), h("section", list)];
  };
}
