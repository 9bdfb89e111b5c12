// What changed: the diff of a revision, and the timeline of a template's moves and revisions.

import { h } from "../dom.js";
import { ago } from "../format.js";
import { muted, reported, section } from "../widgets.js";

const MAX_NAMED_CLUSTERS = 8;
/** @type {Dictionary} */
const CAUSES = {
  ApplicationFailure: "Application failover",
  Cancelled: "Move cancelled",
  DriftRepaired: "Drift repaired",
  FleetChanged: "Fleet changed",
  PodTemplate: "New pod template",
  PolicyChanged: "Policy changed",
  ReplicasStuck: "Stuck replicas moved",
  RequestsChanged: "Requests changed",
  RolledBack: "Rolled back",
  RolloutPaused: "Rollout paused",
  SpreadViolated: "Spread restored",
  TaintUntolerated: "Evicted by a taint",
  Undone: "Rolled back to an earlier pod template",
};

/** @param {string} line A line of a unified diff. */
function diffLine(line) {
  if (line.startsWith("@")) return h("samp.muted", line);
  return h({ "-": "del", "+": "ins" }[line.charAt(0)] ?? "samp", line.slice(1));
}

/** @param {ObjectChange["fields"]} fields */
export function fieldList(fields) {
  const field = (/** @type {ObjectChange["fields"][number]} */ { path, before, after, lines }) =>
    h("li", { key: path }, h("code", path), lines?.map(diffLine) ?? [before !== null && h("del", before), after !== null && h("ins", after)]);
  return fields.length > 0 && h("ul", fields.map(field));
}

/** @param {ObjectChange} object */
function objectView({ kind, name, changedBy, note, fields }) {
  return h("div.change", h("div", h("strong", `${kind} ${name}`), changedBy && h("span.muted", ` · last edited by ${changedBy}`)), note && muted(note), fieldList(fields));
}

/** @param {string[]} clusters */
export function namesOf(clusters) {
  return clusters.slice(0, MAX_NAMED_CLUSTERS).join(", ") + (clusters.length > MAX_NAMED_CLUSTERS ? ` and ${clusters.length - MAX_NAMED_CLUSTERS} more` : "");
}

/** @param {Diff} diff */
export function diffView({ revision, groups }) {
  return groups.map(({ clusters, from, objects }) => {
    const names = namesOf(clusters);
    const title = `${from === 0 ? `Revision ${revision} is the first` : `Revision ${from} → ${revision}`}${names && ` in ${names}`}`;
    return h("div.diff", h("h3", title), objects.length > 0 ? objects.map(objectView) : muted("Nothing changes."));
  });
}

/** @param {import("../page.js").Page} page @param {Dictionary} query Names the template. */
export function timelineSection(page, query) {
  /** @type {{value?: Diff}} */
  const { value: diff } = page.report("diff", query);
  const item = (/** @type {HistoryEntry} */ { time, cause, change, message }) =>
    h("li", h("time.muted", { datetime: time, title: ago(time) }, new Date(time).toLocaleString()), h("div", h("strong", CAUSES[cause] ?? cause), ` ${change}`, message && h("small", message)));
  const view = (/** @type {HistoryEntry[]} */ entries) => (entries.length > 0 ? h("ol.timeline", entries.toReversed().map(item)) : muted("No placement is recorded."));
  return section(
    "Timeline",
    reported(page.report("history", query), "the timeline", view),
    diff && !diff.isStaged && diff.groups.length > 0 && h("details", h("summary", "The last change of the pod template"), diffView(diff)),
  );
}
