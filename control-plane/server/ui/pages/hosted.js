// One hosted cluster: its conflicts, its held and running operations, and its effective spec.

import { hasGeneration, HOSTED_API, patchShown, pathOf } from "../api.js";
import { h } from "../dom.js";
import { ago, conditionOf, valueText } from "../format.js";
import { badge, button, conditionTable, heading, loaded, muted, notice, pending, section, table, valueView } from "../widgets.js";
import { effectiveSpecSection } from "./effective-spec.js";
import { eventSection } from "./events.js";
import { cloudOf, HOSTED_CLUSTERS, versionOf } from "./hosted-list.js";
import { nodePoolSection } from "./node-pools.js";
import { SEVERITY_TONES, verdictBadge } from "./state.js";

const CONFIRM = "hosted.evenkeel.io/confirm";
const RESOLVE = "hosted.evenkeel.io/resolve";
/** The reasons of conflicts in which either side can win, and of those in which the cloud rejects the spec's value. */
const EITHER_SIDE = /^(changed in|removed from) /;
const ONLY_UPSTREAM = /^(the cloud sets it|the version cannot|can only be set)/;

/** @typedef {import("../page.js").Page} Page */

/** @param {Page} page @param {HostedCluster} hosted */
function mayEdit(page, { metadata: { name } }) {
  return page.can({ verb: "patch", group: "hosted.evenkeel.io", resource: "hostedclusters", name });
}

/** @param {Page} page @param {HostedCluster} hosted @param {Dictionary} annotations @param {string} success */
function annotate(page, hosted, annotations, success) {
  const shown = hosted.metadata;
  // Each annotation is a list, and is replaced as a whole.
  const isAsShown = (/** @type {HostedCluster} */ current) =>
    hasGeneration(shown)(current) && Object.keys(annotations).every((key) => current.metadata.annotations?.[key] === shown.annotations?.[key]);
  return page.act(() => patchShown(pathOf(HOSTED_API, "hostedclusters", { name: shown.name }), isAsShown, { metadata: { annotations } }), success);
}

/** Returns the choices that the controller has not finished with. @param {HostedCluster} hosted @returns {ConflictChoice[]} */
function openChoices({ metadata, status }) {
  const text = metadata.annotations?.[RESOLVE];
  try {
    return text && text !== status?.lastResolveRequest ? [...JSON.parse(text)] : [];
  } catch {
    return [];
  }
}

/** @param {Page} page @param {HostedCluster} hosted @param {Difference} difference @param {boolean} isConflict */
function resolution(page, hosted, { path, desired, upstream, reason = "" }, isConflict) {
  const choices = openChoices(hosted);
  const chosen = choices.find((choice) => JSON.stringify([choice.path, choice.desired, choice.upstream]) === JSON.stringify([path, desired, upstream]));
  const canAdopt = EITHER_SIDE.test(reason) || (ONLY_UPSTREAM.test(reason) && upstream !== undefined);
  const choose = (/** @type {string} */ text, /** @type {ConflictChoice["keep"]} */ keep, /** @type {string} */ success, style = "plain") => {
    const all = () => [...choices.filter((choice) => choice.path !== path), { path, keep, desired, upstream, time: new Date().toISOString() }];
    return mayEdit(page, hosted) && button(page, text, () => annotate(page, hosted, { [RESOLVE]: JSON.stringify(all()) }, success), { label: `${text}: ${path}`, style });
  };
  const take = choose("Take cloud's", "Upstream", `The cloud's value of ${path} will be written to the spec.`);
  if (chosen?.keep === "Upstream" && (canAdopt || !isConflict)) return badge("neutral", "Taking cloud's…");
  // A choice whose push is held, or has failed, can be taken back.
  if (!isConflict) return h("div.actions", badge("warn", /^(held|awaiting)/.test(reason) ? "Awaiting confirmation" : "To be pushed"), chosen && conditionOf(hosted, "Updating")?.status !== "True" && take);
  if (chosen && EITHER_SIDE.test(reason)) return badge("neutral", "Keeping mine…");
  if (!mayEdit(page, hosted)) return badge("bad", "In conflict");
  const keep = reason.startsWith("removed from")
    ? h("details", h("summary", "Keep mine…"), h("p", `This deletes ${path} in the cloud, with any nodes.`), choose("Delete in the cloud", "Desired", `${path} will be deleted.`, "danger"))
    : choose("Keep mine", "Desired", `The spec's value of ${path} will be sent to the cloud.`);
  return h("div.actions", EITHER_SIDE.test(reason) && keep, canAdopt ? take : muted("Edit the spec to resolve this."));
}

/** @param {Page} page @param {HostedCluster} hosted */
function differenceSection(page, hosted) {
  const { conflicts = [], drift = [] } = hosted.status ?? {};
  if (conflicts.length + drift.length === 0) return undefined;
  // A row whose values change is replaced, so that a click meant for the earlier values is lost.
  const keyOf = (/** @type {Difference} */ difference) => JSON.stringify(difference);
  return section(
    "Where the spec and the cloud differ",
    table(page, "Differences", [...conflicts, ...drift], keyOf, {
      Field: ({ path, reason }) => [h("code", path), h("small", reason)],
      "Desired (spec)": (difference) => valueView(difference.desired),
      "Upstream (in force)": (difference) => valueView(difference.upstream),
      "Last synced": (difference) => valueView(difference.synced),
      Resolution: (difference) => resolution(page, hosted, difference, conflicts.includes(difference)),
    }),
  );
}

/** @param {Page} page @param {HostedCluster} hosted */
function heldSection(page, hosted) {
  const held = hosted.status?.heldOperations ?? [];
  if (held.length === 0) return undefined;
  const named = (hosted.metadata.annotations?.[CONFIRM] ?? "").split(",").map((id) => id.trim());
  const confirmed = held.map(({ id }) => id).filter((id) => named.includes(id));
  const confirm = (/** @type {(typeof held)[number]} */ { id, path }) => {
    if (confirmed.includes(id)) return badge("good", "Confirmed");
    const onclick = () => annotate(page, hosted, { [CONFIRM]: [...confirmed, id].join(",") }, `The change of ${path} is confirmed.`);
    return mayEdit(page, hosted) ? button(page, "Confirm", onclick, { label: `Confirm: ${path}`, style: "danger" }) : badge("warn", "Awaiting confirmation");
  };
  return section(
    "Operations to confirm",
    table(page, "Operations to confirm", held, ({ id }) => id, {
      Field: ({ path }) => h("code", path),
      Risk: ({ risk = "" }) => badge(risk === "Safe" ? "neutral" : "warn", risk),
      Effect: ({ effect, reason }) => [`It would ${effect}.`, h("small", `It awaits confirmation because ${reason}.`)],
      Confirmation: confirm,
    }),
  );
}

/** @param {HostedCluster} hosted */
function operationSection(hosted) {
  const { operation, failedOperations = [] } = hosted.status ?? {};
  const updating = conditionOf(hosted, "Updating");
  const isOwn = operation && !operation.outcome;
  const running = updating?.status === "True" || isOwn;
  // The last operation keeps its failure after the edit behind it has been taken back.
  const failed = conditionOf(hosted, "Synced")?.status === "True" ? [] : [operation, ...failedOperations].filter((one) => one?.failure);
  return section(
    "Operation",
    running
      ? h("p", badge("warn", "Running"), ` ${updating?.status === "True" ? updating.message : hosted.status?.phase}`, h("span.muted", ` · started ${ago(isOwn ? operation.started : updating?.lastTransitionTime)}`))
      : muted("No operation is running."),
    isOwn && h("details", h("summary", "Request"), h("pre", valueText(operation.request))),
    failed.map((one) => notice("bad", `An operation failed: ${one?.failure}`)),
  );
}

/** @param {Page} page @param {string} name @returns {import("../page.js").View} */
export function hostedPage(page, name) {
  /** @type {import("../live.js").Live<HostedCluster>} */
  const live = page.watchOne(HOSTED_CLUSTERS, name);
  const nodePools = nodePoolSection(page, name);
  return () => {
    const hosted = live.item;
    if (!hosted) return [heading(name), loaded(live, "this hosted cluster", "There is no HostedCluster of this name.", () => undefined)];
    /** @type {{value?: Record<string, Verdict>, error?: import("../api.js").ApiError}} */
    const { value: verdicts = {}, error } = page.report("hosted", { name });
    const [verdict] = Object.values(verdicts);
    const { provider, location } = cloudOf(hosted);
    const about = [`${provider} in ${location}`, versionOf(hosted), hosted.status?.phase];
    return [
      heading(name, [verdict && verdictBadge(verdict), about.filter(Boolean).join(" · ")]),
      verdict ? verdict.message && notice(SEVERITY_TONES[verdict.severity], verdict.message) : pending(error, "its state"),
      heldSection(page, hosted),
      differenceSection(page, hosted),
      nodePools(hosted, mayEdit(page, hosted)),
      operationSection(hosted),
      section("Conditions", conditionTable(page, hosted.status?.conditions)),
      eventSection(page, { kind: "HostedCluster", name }),
      effectiveSpecSection(page, hosted),
    ];
  };
}
