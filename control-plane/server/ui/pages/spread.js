// The picture of a workload's replicas over regions, zones and clusters, planned against actual.

import { h } from "../dom.js";
import { compareText, groupBy } from "../format.js";
import { badge, muted, notice, section } from "../widgets.js";
import { NO_REGION, watchClusters, zonesOf } from "./cluster-state.js";
import { LIST_CLUSTERS } from "./fleet.js";

const REGION = "topology.kubernetes.io/region";
const CLUSTER = "topology.evenkeel.io/cluster";
const ZONE = "topology.kubernetes.io/zone";
/** The most bars in a chart. Those that differ from the plan come first. */
const MAX_BARS = 40;

/** @typedef {{value: string, planned?: number, actual?: number, isStale?: boolean}} Domain */

/** @param {string} title @param {Domain[]} domains @param {SpreadConstraint} [constraint] */
function chart(title, domains, constraint) {
  const most = domains.reduce((most, { planned = 0, actual = 0 }) => Math.max(most, planned, actual), 1);
  const isOff = (/** @type {Domain} */ { planned = 0, actual = 0, isStale }) => Number(isStale || planned !== actual);
  const shown = domains.toSorted((a, b) => isOff(b) - isOff(a)).slice(0, MAX_BARS).sort((a, b) => compareText(a.value, b.value));
  const bar = (/** @type {Domain} */ { value, planned = 0, actual = 0, isStale }) =>
    h(
      "li",
      { key: value },
      h("span", value),
      h("span.bars", { "aria-hidden": "true", "data-stale": isStale, "--planned": planned / most, "--actual": actual / most }),
      h(planned === actual && !isStale ? "span" : "strong", `${actual}${isStale ? "?" : ""} of ${planned}`),
    );
  const { maxSkew = 0, planned: { skew: planned = 0 } = {}, actual: { skew: actual = 0 } = {} } = constraint ?? {};
  const isUnsure = domains.some((domain) => domain.isStale);
  return h(
    "div.chart",
    { key: title },
    h("h3", title),
    h("ul", shown.map(bar)),
    domains.length > shown.length && muted(`${domains.length - shown.length} more are not shown.`),
    constraint && h("p", badge(actual > maxSkew || isUnsure ? "warn" : "good", `Skew ${actual}${isUnsure ? "?" : ""}`), h("span.muted", ` · planned ${planned}, limit ${maxSkew}`)),
  );
}

/** @param {import("../page.js").Page} page @param {Domain[]} clusters */
function regionChart(page, clusters) {
  if (!page.can(LIST_CLUSTERS)) return undefined;
  const fleet = watchClusters(page);
  if (!fleet.isLoaded) return undefined;
  const regionOf = new Map(fleet.items.map((cluster) => [cluster.metadata.name, cluster.spec.region]));
  const regions = groupBy(clusters, (cluster) => regionOf.get(cluster.value) ?? NO_REGION).map(([value, members]) => ({
    value,
    planned: members.reduce((sum, member) => sum + (member.planned ?? 0), 0),
    actual: members.reduce((sum, member) => sum + (member.actual ?? 0), 0),
    isStale: members.some((member) => member.isStale),
  }));
  return chart("Regions", regions);
}

/**
 * Returns whether a domain has a cluster that is not Ready. Every domain may, if that cluster's own are not known.
 * @param {import("../page.js").Page} page @param {string[]} stale @param {string} key @returns {(domain: string) => boolean}
 */
function staleDomains(page, stale, key) {
  const fleet = stale.length > 0 && page.can(LIST_CLUSTERS) ? watchClusters(page).items : [];
  const own = stale.map((name) => {
    const cluster = fleet.find((one) => one.metadata.name === name);
    return cluster && key === ZONE ? zonesOf(cluster) : cluster?.spec.region && key === REGION ? [cluster.spec.region] : [];
  });
  return (domain) => own.some((domains) => domains.length === 0 || domains.includes(domain));
}

/** @param {import("../page.js").Page} page @param {Explanation} explanation @param {string[]} stale Clusters that are not Ready. @param {string} kind */
export function spreadSection(page, { status: { clusters: placed = [], constraints = [], summary } }, stale, kind) {
  // The clusters that are not chosen have a section of their own.
  const chosen = summary?.split(" Not chosen: ")[0];
  const clusters = placed.map(({ name, replicas, running, ready }) => ({ value: name, planned: replicas, actual: ready ?? running, isStale: stale.includes(name) }));
  // A Job that has finished lacks no replicas.
  if (!clusters.some(({ planned, actual }) => actual || (planned && kind !== "Job"))) return section("Placement", h("p", chosen));
  const titles = /** @type {Dictionary} */ ({ [REGION]: "Regions", [ZONE]: "Zones" });
  const on = (/** @type {string} */ key) => constraints.find((constraint) => constraint.topologyKey === key);
  const charts = constraints
    .filter((constraint) => constraint.topologyKey !== CLUSTER)
    .toSorted((a, b) => Number(b.topologyKey === REGION) - Number(a.topologyKey === REGION))
    .map((constraint) => {
      const isStale = staleDomains(page, stale, constraint.topologyKey);
      const domains = (constraint.domains ?? []).map((domain) => ({ ...domain, isStale: isStale(domain.value) }));
      return chart(titles[constraint.topologyKey] ?? constraint.topologyKey, domains, constraint);
    });
  return section(
    "Placement",
    h("p", chosen),
    stale.length > 0 && notice("warn", `Not Ready: ${stale.slice(0, MAX_BARS).join(", ")}. A number with "?" may include replicas that no longer run there.`),
    h("div.charts", !on(REGION) && regionChart(page, clusters), charts, chart("Clusters", clusters, on(CLUSTER))),
    muted(["Each bar shows the actual replicas, inside the outline of the planned ones.", !on(ZONE) && " Zones are planned and reported only for a workload that is spread over them."]),
  );
}
