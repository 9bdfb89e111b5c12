// The templates of all namespaces, with problems first, or one namespace as an application.

import { h } from "../dom.js";
import { count, NONE } from "../format.js";
import { address, heading, link, muted, notice, reported, select, table } from "../widgets.js";
import { applicationView } from "./application.js";
import { noWorkloads, searchControls } from "./filter.js";
import { CLUSTER_SCOPED, TEMPLATE_STATES, templateBadges, templateLink } from "./state.js";

/** This stands in an address where a namespace would. */
const ALL = "(all)";
/** The most rows of the list. A search reaches the others. */
const MAX_ROWS = 300;

/** @param {import("../page.js").Page} page @param {Listing} listing @param {boolean} isSearch */
function listView(page, { rows, total, coverage }, isSearch) {
  if (rows.length === 0) return noWorkloads(isSearch, coverage);
  return [
    table(page, "Workloads", rows, ({ group, kind, namespace, name }) => `${group}/${kind}/${namespace}/${name}`, {
      Name: templateLink,
      Namespace: ({ namespace }) => (namespace ? link(["workloads", namespace], namespace) : NONE),
      Kind: ({ kind }) => kind,
      State: (row) => [templateBadges(row), row.message && h("small", row.message)],
      Replicas: ({ placement }) => placement?.replicas || NONE,
      "Healthy clusters": ({ placement }) => (placement ? `${placement.healthy} of ${placement.clusters}` : NONE),
    }),
    total > rows.length && muted(`The list ends after ${rows.length} of ${count(total, "object")}. A search covers all of them.`),
    coverage === "LimitedByRights" && muted("You may read only some workloads, so the list is incomplete."),
  ];
}

/** @param {import("../page.js").Page} page @param {string | undefined} chosen @returns {import("../page.js").View} */
export function workloadsPage(page, chosen) {
  const filter = searchControls(page, "workloads", TEMPLATE_STATES);
  const application = applicationView(page);

  /** @param {string} scope */
  function content(scope) {
    if (scope !== ALL && scope !== CLUSTER_SCOPED) return application(scope, filter);
    const query = { ...filter.query(), clusterScoped: String(scope === CLUSTER_SCOPED), limit: String(MAX_ROWS) };
    return reported(page.report("workloads", query), "these workloads", (/** @type {Listing} */ listing) => listView(page, listing, filter.isActive()));
  }

  return () => {
    /** Namespaces and roles come and go during a session. @type {{value?: User}} */
    const { value: user = page.user } = page.poll("/ui/api/session", {});
    const { hasAllNamespaces, namespaces } = user;
    const scope = chosen ?? (hasAllNamespaces ? ALL : namespaces[0]);
    if (!scope) return [heading("Workloads"), notice("neutral", "You may not read the workloads of any namespace. Ask an administrator for the role view.")];
    const mayListClusterScoped = page.can({ verb: "list", group: "work.karmada.io", resource: "clusterresourcebindings" });
    const scopes = new Set([...(hasAllNamespaces ? [ALL] : []), ...namespaces, ...(mayListClusterScoped ? [CLUSTER_SCOPED] : []), scope]);
    const controls = [select("Namespace", [...scopes], scope, (next) => location.assign(address(["workloads", next]))), filter.view()];
    return [heading("Workloads", undefined, controls), h("section", content(scope))];
  };
}
