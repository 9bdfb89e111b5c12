// Simulates the loss of a region, a zone or a cluster.

import { ApiError, send, warningsOf } from "../api.js";
import { h, valueOf } from "../dom.js";
import { compareText, count, NONE, pairs } from "../format.js";
import { address, badge, chips, heading, muted, notice, section, select, table } from "../widgets.js";
import { watchClusters } from "./cluster-state.js";
import { LIST_CLUSTERS } from "./fleet.js";
import { DOMAINS, simulationOf, SIMULATIONS, survivabilitySection } from "./survivability.js";
import { trafficEffects } from "./traffic.js";

const MAX_CAUSES = 5;
const MAX_SUGGESTIONS = 100;

/** @typedef {import("../page.js").Page} Page */

/** Describes the clusters whose replicas change. @param {SimulatedWorkload} workload */
function moves({ before = [], after = [] }) {
  const [from, to] = [before, after].map((targets) => new Map(targets.map(({ name, replicas = 0 }) => [name, replicas])));
  const names = [...new Set([...before, ...after].map((target) => target.name))].filter((name) => from?.get(name) !== to?.get(name));
  return names.sort(compareText).map((name) => {
    const [old, next] = [from?.get(name), to?.get(name)];
    return old || next ? `${name}: ${old ?? 0} → ${next ?? 0}` : `${name}: ${next === undefined ? "leaves" : "arrives"}`;
  });
}

/** @param {Simulation} simulation @param {number} moved */
function verdictView({ status: { survives, shortBy, causes = [], partial } = {} }, moved) {
  if (survives === "Yes") return notice("good", `The fleet survives. ${moved > 0 ? `${count(moved, "workload")} would move, and all replicas would find capacity.` : "No workload would move."}`);
  if (survives !== "No") return notice("neutral", "Whether the fleet survives is not known, because you may not read all clusters and workloads. The name is not checked either, and only the objects that you may read are listed.");
  return notice("bad", [
    `The fleet does not survive. It falls short by ${shortBy}.`,
    partial && " This covers only what you may read.",
    h("ul.plan", causes.slice(0, MAX_CAUSES).map((cause) => h("li", cause)), causes.length > MAX_CAUSES && h("li", `and ${causes.length - MAX_CAUSES} more`)),
  ]);
}

/** @param {Page} page @param {Simulation} simulation */
function results(page, simulation) {
  const { workloads = [], clusters = [], traffic = [] } = simulation.status ?? {};
  const { short = [], stuck = [], moved = [] } = Object.groupBy(workloads, (workload) => (workload.unplacedReplicas ? "short" : workload.reason ? "stuck" : "moved"));
  const name = (/** @type {SimulatedWorkload} */ { resource }) => `${resource.kind} ${[resource.namespace, resource.name].filter(Boolean).join("/")}`;
  const change = (/** @type {SimulatedWorkload} */ workload) => chips(moves(workload)) || NONE;
  return [
    h("div", { role: "status" }, verdictView(simulation, moved.length)),
    short.length > 0 &&
      section("What would not run", table(page, "Unplaced", short, name, {
        Workload: name,
        Lacks: (workload) => [badge("bad", count(workload.unplacedReplicas ?? 0, "replica")), h("small", pairs(workload.unplacedRequests).join(", "))],
        Why: (workload) => workload.message ?? workload.reason,
        Moves: change,
      })),
    stuck.length > 0 &&
      section("What would keep running, but not as its policy asks", table(page, "Stuck", stuck, name, { Object: name, Why: (workload) => h("details", h("summary", workload.reason), workload.message), Moves: change })),
    moved.length > 0 && section("What would move", table(page, "Moves", moved, name, { Workload: name, Replicas: change })),
    traffic.length > 0 && section("Where the requests would go", trafficEffects(page, traffic)),
    clusters.length > 0 &&
      section("Affected clusters", table(page, "Affected clusters", clusters, (cluster) => cluster.name, {
        Cluster: (cluster) => cluster.name,
        Effect: (cluster) => (cluster.lost ? "It is lost." : "It loses some nodes."),
        "Its remaining nodes lack": (cluster) => pairs(cluster.shortfall).join(", ") || NONE,
      })),
  ];
}

/** @param {Page} page @param {string} [askedKey] @param {string} [askedValue] @returns {import("../page.js").View} */
export function whatIfPage(page, askedKey = "region", askedValue = "") {
  let [key, value] = [Object.hasOwn(DOMAINS, askedKey) ? askedKey : "region", askedValue];
  /** @type {import("../dom.js").Child | (() => import("../dom.js").Child)} */
  let outcome;

  async function simulate() {
    outcome = h("p.muted", { "aria-busy": "true" }, "Simulating…");
    page.update(true);
    try {
      const response = await send(SIMULATIONS, { method: "POST", body: simulationOf(key, value), signal: page.signal });
      const [simulation, time] = [await response.json(), new Date().toLocaleTimeString()];
      outcome = () => [warningsOf(response).map((warning) => notice("warn", warning)), results(page, simulation), muted(`Simulated at ${time}.`)];
    } catch (error) {
      outcome = notice("bad", ApiError.from(error).message);
    }
    page.update(true);
  }

  /** @param {Event} event */
  function onsubmit(event) {
    event.preventDefault();
    value = value.trim();
    if (location.hash === address(["what-if", key, value])) void simulate();
    else location.assign(address(["what-if", key, value]));
  }

  /** @param {string} nextKey @param {string} nextValue */
  function choose(nextKey, nextValue) {
    [key, value] = [nextKey, nextValue];
    page.update(true);
  }

  const survivability = survivabilitySection(page);
  if (value) void simulate();
  return () => {
    const known = page.can(LIST_CLUSTERS) ? [...new Set(watchClusters(page).items.flatMap((cluster) => DOMAINS[key]?.(cluster) ?? []))] : [];
    const suggestions = known.filter((name) => name.includes(value)).sort(compareText).slice(0, MAX_SUGGESTIONS);
    const input = { key, list: "domains", required: true, value, autocomplete: "off", placeholder: suggestions[0] && `For example ${suggestions[0]}` };
    return [
      heading("What if", "The scheduler works out what a loss would do, on a copy of its state. Nothing changes."),
      h(
        "section",
        h(
          "form.actions",
          { onsubmit },
          select("Lose a", Object.keys(DOMAINS), key, (next) => choose(next, "")),
          h("label.field", "Name", h("input", { ...input, oninput: (event) => choose(key, valueOf(event)) })),
          h("datalist", { id: "domains" }, suggestions.map((name) => h("option", { key: name, value: name }))),
          h("button.primary", "Simulate"),
        ),
      ),
      typeof outcome === "function" ? outcome() : outcome,
      !askedValue && page.can(LIST_CLUSTERS) && survivability(),
    ];
  };
}
