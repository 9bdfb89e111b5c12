// The emergency stop: the button that pauses changes to members, and the list of what resuming would change.

import { call, CLUSTER_API, pathOf, send } from "../api.js";
import { h } from "../dom.js";
import { button, notice, reported } from "../widgets.js";

const PAUSED = "delivery.evenkeel.io/paused";
const MAX_CHANGES = 200;

/** @typedef {{effect: string, cluster: string, namespace: string, kind: string, name: string, detail: string}} PendingChange */

/** @param {Cluster} cluster */
export function isPaused(cluster) {
  return cluster.metadata.annotations?.[PAUSED] !== undefined;
}

/**
 * Returns the button and the question of the stop of one cluster, or without a name of the whole fleet.
 * @param {import("../page.js").Page} page @param {string} [name]
 */
export function emergencyStop(page, name) {
  let isAsking = false;
  const what = name ?? "the fleet";

  /** @param {boolean} value */
  function ask(value) {
    isAsking = value;
    page.update(true);
  }

  /** @param {boolean} pauses */
  function set(pauses) {
    isAsking = false;
    const body = { metadata: { annotations: { [PAUSED]: pauses ? JSON.stringify({ fleet: !name }) : null } } };
    const write = async () => {
      /** @type {Cluster[]} */
      const all = name ? [] : (await call(pathOf(CLUSTER_API, "clusters"))).items;
      const names = name ? [name] : all.filter((one) => pauses || isPaused(one)).map((one) => one.metadata.name);
      for (let start = 0; start < names.length; start += 16) {
        const batch = names.slice(start, start + 16);
        await Promise.all(batch.map((one) => send(pathOf(CLUSTER_API, "clusters", { name: one }), { method: "PATCH", query: { fieldManager: "evenkeel-ui" }, body })));
      }
    };
    return page.act(write, pauses ? `Changes to ${what} are paused.` : `Changes to ${what} go on.`);
  }

  /** @param {PendingChange[]} all */
  function list(all) {
    const changes = all.filter((one) => !name || one.cluster === name);
    const line = (/** @type {PendingChange} */ one) => h("li", `${one.effect} ${one.kind} ${one.namespace && `${one.namespace}/`}${one.name} in ${one.cluster}${one.detail && `: ${one.detail}`}`);
    const rest = changes.length > MAX_CHANGES && h("li", `and ${changes.length - MAX_CHANGES} more`);
    return changes.length > 0 ? h("ul.plan", { "aria-label": "What would change" }, changes.slice(0, MAX_CHANGES).map(line), rest) : h("p", "Nothing would change.");
  }

  return {
    /** @param {{canPause: boolean, canResume: boolean}} state */
    buttons: ({ canPause, canResume }) =>
      page.can({ verb: "patch", group: "cluster.karmada.io", resource: "clusters", name }) && [
        canPause && button(page, "Pause changes", () => set(true)),
        canResume && button(page, "Resume…", () => ask(true)),
      ],
    question: () =>
      isAsking &&
      notice("warn", [
        reported(page.report("pending", {}), "the changes that wait", list),
        h("div.actions", button(page, `Resume ${what}`, () => set(false), { style: "primary" }), button(page, "Cancel", () => ask(false))),
      ]),
  };
}
