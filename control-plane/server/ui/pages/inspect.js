// What a workload's page reads only on request: how the members differ from their manifests, and the YAML of the policy.

import { pathOf, REPORTS } from "../api.js";
import { h } from "../dom.js";
import { count } from "../format.js";
import { Panel } from "../panel.js";
import { badge, muted, reported, section } from "../widgets.js";
import { fieldList, namesOf } from "./changes.js";

/** @param {LiveDiff} diff */
function liveView({ groups, omitted }) {
  const group = (/** @type {LiveDiff["groups"][number]} */ { clusters, note, isInSync, fields, additions }) =>
    h(
      "div.change",
      h("div", h("strong", namesOf(clusters)), " ", note ? badge("warn", "Not compared") : isInSync ? badge("good", "In sync") : badge("warn", "Differs")),
      note && muted(note),
      fieldList(fields),
      additions.map(([manager, added]) => [muted(`Set in the member by ${manager}:`), fieldList(added)]),
    );
  return h("div.diff", muted("A removed value is the manifest's, and an added one the member's."), groups.map(group), omitted > 0 && muted(`${count(omitted, "more cluster")} not asked.`));
}

/** Returns the YAML of an object without its managedFields and kubectl's copy of it, which are in the way. @param {string} yaml */
function withoutManagers(yaml) {
  return yaml.replace(/^ {2}managedFields:.*\n(?: {2}[- ].*\n)*/m, "").replace(/^ {4}kubectl\.kubernetes\.io\/last-applied-configuration:.*\n(?: {6}.*\n)*/m, "").replace(/^ {2}annotations:\n(?! {4})/m, "");
}

/** @param {import("../page.js").Page} page @param {Dictionary} query Names the template. */
export function inspection(page, query) {
  /** @type {Panel<"live" | "policy">} */
  const panel = new Panel(page);

  /** @param {string} policy */
  function policyOf(policy) {
    const [name = "", namespace] = policy.split("/").reverse();
    return { verb: "get", group: "policy.karmada.io", resource: `${namespace ? "" : "cluster"}propagationpolicies`, namespace, name };
  }

  return {
    /** @param {WorkloadReport} report */
    buttons: ({ policy, clusters, isReadable }) => [
      isReadable && clusters.length > 0 && h("button", { type: "button", key: "live", onclick: () => panel.open("live") }, "Compare with members"),
      policy && page.can(policyOf(policy)) && h("button", { type: "button", key: "policy", onclick: () => panel.open("policy") }, "Show policy"),
    ],
    /** @param {WorkloadReport} report */
    section({ policy }) {
      if (!panel.subject) return undefined;
      const opened = panel.id;
      const close = panel.closeButton("Close");
      if (panel.subject === "live") {
        const diff = page.ask(`${REPORTS}/live`, { query: { ...query, opened } });
        return panel.view("Comparison", section("Manifests and members", close, reported(diff, "the objects in the members", liveView)));
      }
      const { resource, namespace, name } = policyOf(policy);
      const yaml = page.ask(pathOf("policy.karmada.io/v1alpha1", resource, { namespace, name }), { query: { opened }, accept: "application/yaml" });
      return panel.view("YAML", section(`Policy ${policy}`, close, h("pre.manifest", { tabindex: "0", role: "group", "aria-label": "Policy" }, reported(yaml, "the policy", withoutManagers))));
    },
  };
}
