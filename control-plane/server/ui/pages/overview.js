// The first page: all that needs attention, with the next step.

import { h } from "../dom.js";
import { ago, count } from "../format.js";
import { address, badge, heading, link, muted, notice, reported, section, table } from "../widgets.js";
import { firstClusterHint } from "./add-cluster.js";
import { releaseDecision } from "./release.js";
import { SEVERITY_TONES, stateBadge, templateLink, urgency, verdictBadge } from "./state.js";
import { emergencyStop } from "./stop.js";

/** @param {Problem} problem @param {boolean} mayReadClusters */
function subject(problem, mayReadClusters) {
  const { kind, namespace, name } = problem;
  // An autoscaler and a GlobalEndpoint have no page of their own.
  const isFleet = !problem.binding && (!namespace || kind.endsWith("FederatedHPA") || kind === "GlobalEndpoint");
  const page = { HostedCluster: ["hosted", name], FleetUpgrade: ["upgrades"], Namespace: ["workloads", name], Cluster: mayReadClusters && ["clusters", name] }[kind];
  const own = !isFleet && !["Leftover", "SecondInstance"].includes(problem.state) ? templateLink(problem) : page ? link(page, name) : name;
  return h("strong", h("span.muted", `${kind} `), namespace && [link(["workloads", namespace], namespace), " / "], own);
}

/** @param {import("../page.js").Page} page @param {Problem} problem @param {boolean} mayReadClusters */
function problemItem(page, problem, mayReadClusters) {
  const { kind, namespace, name, state, severity, message, since, nextStep, affected, affectedCount } = problem;
  const tone = SEVERITY_TONES[severity];
  const item = (/** @type {Summary} */ one) => h("li", h("span", `${one.kind} ${one.namespace && `${one.namespace} / `}`, templateLink(one)), stateBadge(one.state));
  const [, command, rest] = /^((?:kubectl|evenkeel-control-plane) .*?)((?: shows | lists |, or ).*)?$/.exec(nextStep) ?? [];
  return h(
    `li.problem.${tone}`,
    { key: `${kind}/${namespace}/${name}/${state}` },
    h("div.title", subject(problem, mayReadClusters), stateBadge(state, tone), since && h("span.muted", `began ${ago(since)}`)),
    message && h("p", message),
    affectedCount > 0 &&
      h("details", { open: affectedCount <= 5 }, h("summary", `It affects ${count(affectedCount, "object")}`), h("ul.affected", affected.map(item), affectedCount > affected.length && h("li", `and ${affectedCount - affected.length} more`))),
    kind === "Namespace" && state === "NeedsApproval" && releaseDecision(page, name),
    h("small", "Next: ", command ? [h("code", command), rest] : nextStep),
  );
}

/** @param {Status} status */
function tiles({ problemCount, states, readyClusters, clusters, coverage }) {
  const total = Object.values(states).reduce((sum, number) => sum + number, 0);
  const tile = (/** @type {Tone} */ tone, /** @type {string} */ figure, /** @type {string} */ text, /** @type {string} */ path) => h(`a.tile.${tone}`, { href: address([path]) }, h("strong", figure), text);
  const counted = Object.entries(states).sort(([a], [b]) => urgency(a) - urgency(b));
  return [
    h(
      "div.tiles",
      tile(problemCount > 0 ? "bad" : coverage === "Complete" ? "good" : "neutral", String(problemCount), problemCount === 1 ? "problem needs attention" : "problems need attention", "overview"),
      typeof clusters === "number" && tile(readyClusters === clusters ? "good" : "bad", `${readyClusters} of ${clusters}`, "clusters are Ready", "clusters"),
      tile((states.Healthy ?? 0) === total ? "good" : "warn", `${states.Healthy ?? 0} of ${total}`, "objects are healthy", "workloads"),
    ),
    counted.length > 1 && h("ul.states", { "aria-label": "Objects by state" }, counted.map(([state, number]) => h("li", { key: state }, stateBadge(state), ` ${number}`))),
  ];
}

/** @param {import("../page.js").Page} page @param {Status} status */
function maintenanceSection(page, { maintenance }) {
  const columns = {
    Cluster: (/** @type {Named} */ { name }) => link(["clusters", name], name),
    State: (/** @type {Named} */ cluster) => [verdictBadge(cluster), h("small", cluster.message)],
  };
  return maintenance.length > 0 && section("In maintenance", table(page, "In maintenance", maintenance, ({ name }) => name, columns));
}

/** @param {Status} status */
function leftBehindSection({ leftBehind, leftBehindCount }) {
  const items = leftBehind.map(({ cluster, namespace, kind, name, since }) =>
    h("li", `${kind} ${namespace && `${namespace} / `}${name} in ${cluster} `, since && h("span.muted", ago(since))),
  );
  return (
    leftBehindCount > 0 &&
    section(
      "Left behind",
      muted("These objects are in the members, and are no longer managed."),
      h("ul", items),
      leftBehindCount > leftBehind.length && muted(`${leftBehindCount - leftBehind.length} more are not shown.`),
    )
  );
}

/** @param {import("../page.js").Page} page @returns {import("../page.js").View} */
export function overviewPage(page) {
  const stop = emergencyStop(page);
  /** @param {Status} status */
  const view = (status) => {
    const { problems, problemCount, clusters, coverage } = status;
    const allClear = coverage === "Complete" ? h("p", badge("good", "Nothing needs attention.")) : muted("You may read only a part of the fleet. That part has no problem.");
    return [
      tiles(status),
      clusters === 0 && notice("neutral", firstClusterHint(page)),
      section(
        "What needs attention",
        problemCount === 0 ? allClear : h("ul.problems", problems.map((problem) => problemItem(page, problem, typeof clusters === "number"))),
        problemCount > problems.length && muted(`${problemCount - problems.length} more are not shown.`),
      ),
      maintenanceSection(page, status),
      leftBehindSection(status),
    ];
  };
  return () => {
    /** @type {{value?: Status}} */
    const report = page.report("status", {});
    /** The list of problems may be cut short. @type {{value?: Problem[]}} */
    const { value: stops = [] } = page.report("stops", {});
    const isPaused = stops.some(({ state }) => state === "Paused");
    return [heading("Overview", undefined, Boolean(report.value?.clusters) && stop.buttons(isPaused)), stop.question(), reported(report, "the overview", view)];
  };
}
