// The events of one object, newest first.

import { pathOf } from "../api.js";
import { h } from "../dom.js";
import { ago } from "../format.js";
import { keyOf } from "../live.js";
import { badge, loaded, section, table } from "../widgets.js";

/** @param {ApiEvent} event */
function timeOf(event) {
  return event.lastTimestamp ?? event.metadata.creationTimestamp ?? "";
}

/** @param {import("../page.js").Page} page @param {{kind: string, name: string, namespace?: string}} object */
export function eventSection(page, { kind, name, namespace }) {
  const fieldSelector = `involvedObject.kind=${kind},involvedObject.name=${name.replace(/[\\,=]/g, "\\$&")}`;
  /** @type {import("../live.js").Live<ApiEvent>} */
  const live = page.watch(pathOf("v1", "events", { namespace }), { fieldSelector });
  const view = (/** @type {ApiEvent[]} */ events) =>
    table(page, "Events", events.sort((a, b) => timeOf(b).localeCompare(timeOf(a)) || Number(b.metadata.resourceVersion) - Number(a.metadata.resourceVersion)), keyOf, {
      When: (event) => h("span.nowrap", ago(timeOf(event))),
      Reason: (event) => badge(event.type === "Warning" ? "warn" : "neutral", event.reason ?? ""),
      Message: (event) => [event.message, (event.count ?? 1) > 1 && h("span.muted", ` (${event.count} times)`)],
    });
  return section("Events", loaded(live, "the events", "There are no recent events.", view));
}
