// The emergency stop: the notice on every page, the form that pauses changes, and the plan of a resume.

import { call, CLUSTER_API, Outdated, patchShown, pathOf, REPORTS, send } from "../api.js";
import { h } from "../dom.js";
import { ago } from "../format.js";
import { onSubmit, Panel } from "../panel.js";
import { badge, button, notice, reported } from "../widgets.js";

const PAUSED = "delivery.evenkeel.io/paused";
const MAX_CHANGES = 200;
const MAX_NOTICES = 3;
const CONCURRENT_WRITES = 16;

/** @typedef {import("../page.js").Page} Page */

/** @param {Cluster} cluster */
export function isPaused(cluster) {
  return cluster.metadata.annotations?.[PAUSED] !== undefined;
}

/** Names the pauses of the fleet, each with its author and its reason. @param {Page} frame */
export function stopNotices(frame) {
  /** @type {{value?: Problem[]}} */
  const { value: stops = [] } = frame.report("stops", {});
  const line = (/** @type {Problem} */ { name, message, since }) => h("div", h("strong", `Paused clusters: ${name.replaceAll(",", ", ")}. `), message, since && h("span.muted", ` Began ${ago(since)}.`));
  return stops.length > 0 && notice("warn", [stops.slice(0, MAX_NOTICES).map(line), stops.length > MAX_NOTICES && `The overview has ${stops.length - MAX_NOTICES} more.`]);
}

/** @param {string} name */
function clusterPath(name) {
  return pathOf(CLUSTER_API, "clusters", { name });
}

/** Writes to each of many clusters. A failure does not stop the others. @template T @param {T[]} items @param {(item: T) => Promise<unknown>} write */
async function writeAll(items, write) {
  const results = [];
  for (let start = 0; start < items.length; start += CONCURRENT_WRITES) {
    results.push(...(await Promise.allSettled(items.slice(start, start + CONCURRENT_WRITES).map(write))));
  }
  const failures = results.filter((result) => result.status === "rejected");
  const error = failures[0]?.reason;
  if (!error) return;
  if (items.length > 1) error.message = `${failures.length} of ${items.length} clusters were not changed, and the others were. ${error.message}`;
  throw error;
}

/** @param {PendingChange} change */
function changeItem({ effect, kind, namespace, name, cluster, detail }) {
  const isHarmful = effect === "Delete" || effect === "Shrink";
  return h("li", isHarmful ? badge("warn", effect) : effect, ` ${kind} ${namespace && `${namespace}/`}${name} in ${cluster}${detail && `: ${detail}`}`);
}

/** @param {ResumePlan} plan */
function planView({ lifted, remaining, changes, coverage }) {
  const rest = changes.length > MAX_CHANGES && h("li", `and ${changes.length - MAX_CHANGES} more, which kubectl evenkeel resume --dry-run lists`);
  return [
    lifted.map((stop) => h("p", `This lifts the stop of ${stop}`)),
    remaining.map((stop) => h("p", `This leaves the stop of ${stop}`)),
    changes.length > 0 && h("ul.plan", { "aria-label": "What would change" }, changes.slice(0, MAX_CHANGES).map(changeItem), rest),
    coverage !== "Complete" && h("p", h("strong", "This list is incomplete."), " You may not read all Works, hosted clusters, upgrades and GlobalEndpoints."),
    coverage === "Complete" && changes.length === 0 && lifted.length > 0 && h("p", "Nothing would change."),
    lifted.length === 0 && h("p", remaining.length > 0 ? "A colleague's stop is lifted on the page of its cluster." : "No cluster is paused."),
  ];
}

/**
 * Returns the buttons and the forms of the stop of one cluster, or without a name of the whole fleet.
 * @param {Page} page @param {string} [name]
 */
export function emergencyStop(page, name) {
  /** @type {Panel<"pause" | "resume">} */
  const panel = new Panel(page);
  const what = name ?? "the fleet";
  const query = { clusters: name ?? "" };

  /** The server adds the stop to those that a cluster has. @param {string} reason */
  async function pause(reason) {
    /** @type {List<Cluster> | undefined} */
    const fleet = name ? undefined : await call(pathOf(CLUSTER_API, "clusters"), { query: { view: "summary" } });
    const names = fleet?.items.map(({ metadata }) => metadata.name) ?? [what];
    const body = { metadata: { annotations: { [PAUSED]: JSON.stringify({ fleet: !name, reason }) } } };
    await writeAll(names, (cluster) => send(clusterPath(cluster), { method: "PATCH", query: { fieldManager: "evenkeel-ui" }, body }));
  }

  /** @param {ResumePlan} shown */
  async function resume(shown) {
    /** @type {ResumePlan} */
    const current = await call(`${REPORTS}/resume`, { query });
    if (current.version !== shown.version) throw new Outdated("The plan");
    await writeAll(shown.writes, ({ cluster, before, after }) =>
      patchShown(clusterPath(cluster), ({ metadata }) => metadata.annotations?.[PAUSED] === before, { metadata: { annotations: { [PAUSED]: after } } }),
    );
  }

  function pauseForm() {
    const onsubmit = onSubmit(({ reason = "" }) => panel.submit(() => pause(reason.trim()), `Changes to ${what} are paused.`));
    const reason = h("label.field", "Reason", h("input.wide", { name: "reason", maxlength: 500, autocomplete: "off", "data-first": true }));
    return [h("p", `Nothing changes in ${what} until the stop is lifted. Every user sees your name and the reason.`), h("form.actions", { onsubmit }, reason, h("button.primary", `Pause ${what}`), panel.closeButton())];
  }

  function resumeForm() {
    /** @type {{value?: ResumePlan}} */
    const answer = page.ask(`${REPORTS}/resume`, { query: { ...query, opened: panel.id } });
    const plan = answer.value;
    const success = plan?.remaining.length ? "The stop is lifted, and another one stays." : `Changes to ${what} go on.`;
    const confirm = plan && plan.writes.length > 0 && button(page, `Resume ${what}`, () => panel.submit(() => resume(plan), success, () => "resume"), { style: "primary" });
    return [reported(answer, "the changes that wait", planView), h("div.actions", confirm, panel.closeButton())];
  }

  return {
    /** @param {boolean} canResume */
    buttons: (canResume) =>
      page.can({ verb: "patch", group: "cluster.karmada.io", resource: "clusters", name }) && [
        button(page, "Pause changes…", () => panel.open("pause")),
        canResume && button(page, "Resume…", () => panel.open("resume")),
      ],
    question: () => panel.subject && panel.view("Emergency stop", notice("warn", panel.subject === "pause" ? pauseForm() : resumeForm())),
  };
}
