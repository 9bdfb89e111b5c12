// The placed objects of one namespace or of all, with problems first.

import { pathOf, WORK_API } from "../api.js";
import { h } from "../dom.js";
import { byName, compareText, conditionOf, NONE } from "../format.js";
import { keyOf } from "../live.js";
import { address, badge, heading, link, loaded, muted, notice, search, select, table } from "../widgets.js";

/** These stand in an address where a namespace would. No namespace can have such a name. */
export const CLUSTER_SCOPED = "(cluster-scoped)";
const ALL = "(all)";

/** @param {Binding} binding */
export function workloadLink({ metadata, spec }) {
  return link(["workloads", metadata.namespace ?? CLUSTER_SCOPED, metadata.name], spec.resource.name);
}

/** @param {BindingSummary} binding @returns {{tone: Tone, text: string, reason?: string}} */
export function workloadState(binding) {
  const [scheduled, applied, degraded, inSync] = ["Scheduled", "FullyApplied", "Degraded", "InSync"].map((type) => conditionOf(binding, type));
  const { clusters, healthy } = binding.summary;
  if (scheduled?.status === "False") return { tone: "bad", text: "Not scheduled", reason: scheduled.message };
  if (degraded?.status === "True") return { tone: "bad", text: "Degraded", reason: degraded.message };
  if (inSync?.status === "False") return { tone: "warn", text: "Not in sync", reason: inSync.message };
  if (clusters === 0) return { tone: "neutral", text: "In no cluster" };
  if (applied?.status !== "True") return { tone: "warn", text: "Not fully applied", reason: applied?.message };
  return healthy < clusters ? { tone: "warn", text: "Not healthy everywhere" } : { tone: "good", text: "Healthy" };
}

/** @param {BindingSummary} binding */
function severity(binding) {
  return ["bad", "warn", "neutral", "good"].indexOf(workloadState(binding).tone);
}

/** @param {import("../page.js").Page} page @param {string | undefined} chosen @returns {import("../page.js").View} */
export function workloadsPage(page, chosen) {
  const { hasAllNamespaces, namespaces } = page.user;
  const scope = chosen ?? (hasAllNamespaces ? ALL : namespaces[0]);
  if (!scope) {
    return () => [heading("Workloads"), notice("neutral", "You may not read the workloads of any namespace. Ask an administrator for the role view.")];
  }
  const path = scope === CLUSTER_SCOPED ? pathOf(WORK_API, "clusterresourcebindings") : pathOf(WORK_API, "resourcebindings", scope === ALL ? {} : { namespace: scope });
  /** @type {import("../live.js").Live<BindingSummary>} */
  const live = page.watch(path, { view: "summary" });
  let filter = "";

  /** @param {BindingSummary[]} all */
  function view(all) {
    const bindings = all
      .filter(({ spec: { resource } }) => `${resource.kind} ${resource.namespace}/${resource.name}`.toLowerCase().includes(filter))
      .sort((a, b) => severity(a) - severity(b) || compareText(a.metadata.namespace ?? "", b.metadata.namespace ?? "") || byName(a, b));
    if (bindings.length === 0) return muted("No workload matches the search.");
    return table(page, "Workloads", bindings, keyOf, {
      Name: workloadLink,
      Namespace: (binding) => binding.metadata.namespace ?? NONE,
      Kind: (binding) => binding.spec.resource.kind,
      State: (binding) => {
        const { tone, text, reason } = workloadState(binding);
        return [badge(tone, text), reason && h("small", reason)];
      },
      Replicas: (binding) => binding.spec.replicas || NONE,
      "Healthy clusters": ({ summary }) => `${summary.healthy} of ${summary.clusters}`,
    });
  }

  return () => {
    const mayListClusterScoped = page.can({ verb: "list", group: "work.karmada.io", resource: "clusterresourcebindings" });
    const scopes = new Set([...(hasAllNamespaces ? [ALL] : []), ...namespaces, ...(mayListClusterScoped ? [CLUSTER_SCOPED] : []), scope]);
    const controls = [
      select("Namespace", [...scopes], scope, (next) => location.assign(address(["workloads", next]))),
      search("Search workloads", "Name or kind", (text) => {
        filter = text.trim().toLowerCase();
        page.update(true);
      }),
    ];
    return [heading("Workloads", undefined, controls), h("section", loaded(live, "these workloads", "No policy has placed anything here yet.", view))];
  };
}
