// Whether the fleet survives the loss of each region, zone and cluster, as the command `survivability` says it.

import { ApiError, call, pathOf, PLACEMENT_API } from "../api.js";
import { h } from "../dom.js";
import { compareText, NONE } from "../format.js";
import { badge, link, loaded, section, table } from "../widgets.js";
import { watchClusters, zonesOf } from "./cluster-state.js";

export const SIMULATE = { verb: "create", group: "placement.evenkeel.io", resource: "placementsimulations" };
export const SIMULATIONS = pathOf(PLACEMENT_API, "placementsimulations");
/** The losses that are simulated without a click. */
const LOSSES_PER_STEP = 30;

/** @type {Record<string, (cluster: Cluster) => string[]>} */
export const DOMAINS = { region: ({ spec }) => (spec.region ? [spec.region] : []), zone: zonesOf, cluster: ({ metadata }) => [metadata.name] };

/** @param {string} key @param {string} value @param {{omitUnharmed?: boolean}} [options] */
export function simulationOf(key, value, options) {
  const without = key === "cluster" ? { clusters: [value] } : { domains: [{ key, value }] };
  return { apiVersion: PLACEMENT_API, kind: "PlacementSimulation", spec: { without, ...options } };
}

/** @param {Simulation} simulation */
function survivalBadge({ status }) {
  if (status?.survives === "Yes") return badge("good", "Yes");
  return status?.survives === "No" ? badge("bad", "No") : [badge("neutral", "Unknown"), h("small", "You may not read everything.")];
}

/** @param {import("../page.js").Page} page */
export function survivabilitySection(page) {
  /** @type {Map<string, Simulation | ApiError>} */
  const answers = new Map();
  let [limit, isRunning] = [LOSSES_PER_STEP, false];
  /** @typedef {{key: string, value: string}} Loss */
  const idOf = (/** @type {Loss} */ { key, value }) => `${key}/${value}`;

  /** Simulates one loss at a time. Its answer renders the page, which asks for the next. @param {Loss} loss */
  async function simulate(loss) {
    isRunning = true;
    const body = simulationOf(loss.key, loss.value, { omitUnharmed: true });
    answers.set(idOf(loss), await call(SIMULATIONS, { method: "POST", body, signal: page.signal }).catch(ApiError.from));
    isRunning = false;
    page.update(true);
  }

  /** @param {(simulation: Simulation) => import("../dom.js").Child} view @param {boolean} [tellsErrors] */
  const cell = (view, tellsErrors) => (/** @type {Loss} */ loss) => {
    const answer = answers.get(idOf(loss));
    if (!answer) return tellsErrors && h("span.muted", { "aria-busy": "true" }, "Simulating…");
    return answer instanceof ApiError ? tellsErrors && [badge("warn", "Unknown"), h("small", answer.message)] : view(answer);
  };

  /** @param {Cluster[]} clusters */
  function view(clusters) {
    const all = Object.entries(DOMAINS).flatMap(([key, of]) => [...new Set(clusters.flatMap(of))].sort(compareText).map((value) => ({ key, value })));
    const losses = all.slice(0, limit);
    const next = losses.find((loss) => !answers.has(idOf(loss)));
    if (next && !isRunning && !page.signal.aborted) void simulate(next);
    const more = () => {
      limit += LOSSES_PER_STEP;
      page.update(true);
    };
    return [
      table(page, "Survivability", losses, idOf, {
        Loss: ({ key, value }) => [h("span.muted", `${key} `), link(["what-if", key, value], value)],
        Survives: cell(survivalBadge, true),
        Moved: cell(({ status }) => String((status?.workloads ?? []).filter(({ before, after }) => JSON.stringify(before) !== JSON.stringify(after)).length)),
        "Short by": cell(({ status }) => status?.shortBy ?? NONE),
      }),
      all.length > limit && h("button.more", { type: "button", onclick: more }, `Simulate more (${all.length - limit} left)`),
    ];
  }

  return () => section("Survivability", loaded(watchClusters(page), "the clusters", "No cluster has joined yet.", (clusters) => watchClusters(page).isLoaded && view(clusters)));
}
