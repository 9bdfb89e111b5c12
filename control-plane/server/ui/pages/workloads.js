// The placed objects of all namespaces, with problems first, or one namespace as an application.

import { pathOf, WORK_API } from "../api.js";
import { h } from "../dom.js";
import { byName, compareText, NONE } from "../format.js";
import { keyOf } from "../live.js";
import { address, heading, link, loaded, muted, notice, select, table } from "../widgets.js";
import { applicationView } from "./application.js";
import { templateFilter } from "./filter.js";
import { CLUSTER_SCOPED, stateBadge, templateLink, urgency } from "./state.js";

/** This stands in an address where a namespace would. */
const ALL = "(all)";

/** @param {Binding} binding */
export function workloadLink({ metadata, spec }) {
  return templateLink({ ...spec.resource, binding: metadata.name });
}

/** @param {import("../page.js").Page} page @param {string | undefined} chosen @returns {import("../page.js").View} */
export function workloadsPage(page, chosen) {
  const { hasAllNamespaces, namespaces } = page.user;
  const scope = chosen ?? (hasAllNamespaces ? ALL : namespaces[0]);
  if (!scope) {
    return () => [heading("Workloads"), notice("neutral", "You may not read the workloads of any namespace. Ask an administrator for the role view.")];
  }
  const application = [ALL, CLUSTER_SCOPED].includes(scope) ? undefined : applicationView(page, scope);
  /** @type {() => import("../live.js").Live<BindingSummary>} */
  const watchBindings = () => page.watch(pathOf(WORK_API, scope === ALL ? "resourcebindings" : "clusterresourcebindings"), { view: "summary" });
  const list = () => loaded(watchBindings(), "these workloads", "No policy has placed anything here yet.", view);
  const filter = templateFilter(page, application ? scope : "");

  /** @param {BindingSummary[]} all */
  function view(all) {
    const matches = filter.predicate();
    const bindings = all
      .filter(({ spec, summary }) => matches({ ...spec.resource, state: summary.state }))
      .sort((a, b) => urgency(a.summary.state) - urgency(b.summary.state) || compareText(a.metadata.namespace ?? "", b.metadata.namespace ?? "") || byName(a, b));
    if (bindings.length === 0) return muted("No workload matches the search.");
    return table(page, "Workloads", bindings, keyOf, {
      Name: workloadLink,
      Namespace: ({ metadata: { namespace } }) => (namespace ? link(["workloads", namespace], namespace) : NONE),
      Kind: (binding) => binding.spec.resource.kind,
      State: ({ summary: { state, message } }) => [stateBadge(state), message && state !== "Deleting" && h("small", message)],
      Replicas: ({ summary }) => summary.replicas || NONE,
      "Healthy clusters": ({ summary }) => `${summary.healthy} of ${summary.clusters}`,
    });
  }

  return () => {
    const mayListClusterScoped = page.can({ verb: "list", group: "work.karmada.io", resource: "clusterresourcebindings" });
    const scopes = new Set([...(hasAllNamespaces ? [ALL] : []), ...namespaces, ...(mayListClusterScoped ? [CLUSTER_SCOPED] : []), scope]);
    const controls = [
      select("Namespace", [...scopes], scope, (next) => location.assign(address(["workloads", next]))),
      filter.controls(),
    ];
    return [heading("Workloads", undefined, controls), h("section", application ? application(filter) : list()), scope === ALL && muted("Workloads without a policy are on the page of their namespace, and cluster-scoped objects have an entry of their own in the list above.")];
  };
}
