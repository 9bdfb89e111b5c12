// A namespace as an application: its workloads by cluster, with their Services and configuration folded under them.

import { h } from "../dom.js";
import { compareText, count, NONE } from "../format.js";
import { healthBadge, muted, reported } from "../widgets.js";
import { readyReplicas } from "./copies.js";
import { noWorkloads } from "./filter.js";
import { shortImages, stateBadge, templateBadges, templateLink, urgency } from "./state.js";

/** The most columns. Clusters in which something is not healthy come first. */
const MAX_CLUSTERS = 30;

/** @param {Used[]} templates */
function columnsOf(templates) {
  const copies = templates.flatMap((template) => template.clusters);
  const names = new Set([...copies.filter((copy) => copy.health !== "Healthy"), ...copies].map((copy) => copy.name));
  return { shown: [...names].slice(0, MAX_CLUSTERS).sort(compareText), total: names.size };
}

/** @param {ClusterReport | undefined} copy */
function cell(copy) {
  if (!copy) return h("td.muted", NONE);
  return h("td", { title: copy.message || undefined }, healthBadge(copy.health), copy.wanted !== null && [" ", readyReplicas(copy)], shortImages(copy.images), copy.sent && h("small", "a change is not there yet"), copy.outdated > 0 && h("small", `${copy.outdated} not updated`), copy.overrides.length > 0 && h("small", "overridden"));
}

/** @param {import("../page.js").Page} page @returns {(namespace: string, filter: ReturnType<typeof import("./filter.js").searchControls>) => import("../dom.js").Child} */
export function applicationView(page) {
  /** The bindings of the workloads that are unfolded. @type {Set<string>} */
  const unfolded = new Set();

  /** @param {Used} template @param {Used[]} all @param {string[]} columns */
  function rows(template, all, columns) {
    const { binding } = template;
    const used = all.filter((other) => other.usedBy.includes(binding));
    const isOpen = unfolded.has(binding);
    const toggle = () => {
      if (!unfolded.delete(binding)) unfolded.add(binding);
      page.update(true);
    };
    const worst = used.map((one) => one.state).sort((a, b) => urgency(a) - urgency(b))[0] ?? "Healthy";
    const fold = used.length > 0 && h("small", h("button.quiet", { type: "button", "aria-expanded": String(isOpen), onclick: toggle }, `${isOpen ? "Hide" : "Show"} ${count(used.length, "object")} that it uses`), !isOpen && worst !== "Healthy" && worst !== template.state && [" ", stateBadge(worst)]);
    const row = (/** @type {Used} */ one) => {
      const copies = new Map(one.clusters.map((copy) => [copy.name, copy]));
      return h(
        one === template ? "tr" : "tr.used",
        { key: `${binding}/${one.kind}/${one.name}` },
        h("th", { scope: "row" }, templateLink(one), h("span.muted", ` ${one.kind}`), one === template && fold),
        h("td", { title: one.message || undefined }, templateBadges(one)),
        columns.map((name) => cell(copies.get(name))),
      );
    };
    return [template, ...(isOpen ? used : [])].map(row);
  }

  return (namespace, filter) =>
    reported(page.report("application", { namespace, ...filter.query() }), "these workloads", (/** @type {Application} */ { templates, omitted, coverage }) => {
      if (templates.length === 0) return noWorkloads(filter.isActive(), coverage);
      const top = templates.filter((one) => one.usedBy.length === 0);
      const { shown, total } = columnsOf(templates);
      const head = h("thead", h("tr", ["Workload", "State", ...shown].map((title) => h("th", { scope: "col" }, title))));
      return [
        h("div.scroller", { tabindex: "0", role: "group", "aria-label": "Workloads by cluster" }, h("table.matrix", { "aria-label": "Workloads" }, head, h("tbody", top.map((one) => rows(one, templates, shown))))),
        total > shown.length && muted(`${count(total - shown.length, "more cluster")} not shown. A workload's page lists all of its own.`),
        omitted > 0 && muted(`${count(omitted, "more object")} not shown. A search covers all of them.`),
        coverage === "LimitedByRights" && muted("You may read only some workloads, so the list is incomplete."),
      ];
    });
}
