// Creates a bootstrap token for a new cluster, shows the command that joins it, and waits for the cluster.

import { ApiError, call, CLUSTER_API, find, pathOf, send } from "../api.js";
import { h, valueOf } from "../dom.js";
import { button, heading, link, loaded, muted, notice, section } from "../widgets.js";
import { CLUSTERS } from "./cluster-state.js";
import { verdictBadge } from "./state.js";

export const CREATE_TOKENS = { verb: "create", group: "", resource: "secrets", namespace: "kube-system" };

/** @typedef {import("../page.js").Page} Page */
/** @typedef {{secret: object, manifest: string, command: string, expiration: string, warnings: string[]}} Join */

/** @param {Page} page */
export function firstClusterHint(page) {
  return ["No cluster has joined yet.", page.can(CREATE_TOKENS) && [" ", link(["add-cluster"], "Add a cluster"), "."]];
}

/** Creates the token's Secret as the user. The control plane only renders it. @param {string} name */
async function createToken(name) {
  /** @type {Cluster | undefined} */
  const existing = await find(pathOf(CLUSTER_API, "clusters", { name }));
  if (existing && "id" in existing.spec) throw new ApiError(409, `The fleet already has a cluster named ${name}.`);
  const record = await find(pathOf("v1", "configmaps", { namespace: "karmada-cluster", name: `narrowed-agent-${name}` }));
  /** @type {Join} */
  const join = await call("/ui/api/join", { method: "POST", body: { name, record } });
  await send(pathOf("v1", "secrets", { namespace: "kube-system" }), { method: "POST", body: join.secret });
  return join;
}

/** @param {Page} page @param {string} what @param {string} text */
function copyable(page, what, text) {
  const copy = () =>
    navigator.clipboard.writeText(`${text}\n`).catch(() => Promise.reject(new ApiError(0, "The browser did not allow copying. Select the text instead.")));
  return [
    h("pre.command", { tabindex: "0", role: "group", "aria-label": `The ${what}` }, text),
    h("p", button(page, `Copy the ${what}`, () => page.act(copy, `The ${what} is copied.`))),
  ];
}

/** @param {Page} page @param {string} name */
function arrival(page, name) {
  /** @type {import("../live.js").Live<Cluster>} */
  const live = page.watchOne(CLUSTERS, name, { view: "summary" });
  const view = (/** @type {Cluster[]} */ clusters) =>
    clusters.map(({ verdict }) => h("p", verdictBadge(verdict), " ", link(["clusters", name], name), ` is in the fleet. ${verdict.message}`));
  return h("div", { role: "status" }, loaded(live, "the cluster", `Waiting for the agent of ${name}…`, view));
}

/** @param {Page} page @returns {import("../page.js").View} */
export function addClusterPage(page) {
  let typed = "";
  /** @type {(Join & {name: string}) | undefined} */
  let join;

  /** @param {Event} event */
  function onsubmit(event) {
    event.preventDefault();
    const name = typed.trim();
    void page.act(async () => (join = { ...(await createToken(name)), name }));
  }

  return () => {
    const title = heading("Add a cluster", "An agent in the cluster dials out to this control plane, so the cluster needs no open port.");
    if (page.can(CREATE_TOKENS) === false) return [title, notice("neutral", "You may not create bootstrap tokens, which are Secrets in kube-system.")];
    const input = h("input", { required: true, autocomplete: "off", autocapitalize: "none", pattern: "\\s*[a-z0-9]([\\-a-z0-9]*[a-z0-9])?\\s*", title: "Lower-case letters, digits and hyphens", oninput: (event) => (typed = valueOf(event)) });
    return [
      title,
      section("1. Name it", h("form.actions", { onsubmit }, h("label.field", "Cluster name", input), h("button.primary", "Create the command"))),
      join && [
        section(
          "2. Install the agent",
          join.warnings.map((warning) => notice("warn", warning)),
          h("p", `Run this with a kubeconfig of ${join.name}. Its token admits only that cluster, until ${new Date(join.expiration).toLocaleString()}.`),
          copyable(page, "command", `kubectl apply -f - <<'MANIFEST'\n${join.manifest.trimEnd()}\nMANIFEST`),
          h("details", h("summary", "Run the agent outside the cluster instead"), muted("The agent reaches the cluster through KUBECONFIG."), copyable(page, "agent's command line", join.command)),
        ),
        section("3. Wait for it", arrival(page, join.name)),
      ],
    ];
  };
}
