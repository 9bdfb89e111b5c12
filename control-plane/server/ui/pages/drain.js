// Cordon, uncordon, and the drain with its plan.

import { call, CLUSTER_API, Outdated, patchShown, pathOf, REPORTS } from "../api.js";
import { h } from "../dom.js";
import { NONE } from "../format.js";
import { Panel } from "../panel.js";
import { badge, button, notice, reported, table } from "../widgets.js";
import { CORDON, DRAIN, hasTaint, isSameTaint } from "./cluster-state.js";
import { SIMULATE } from "./survivability.js";
import { trafficEffects } from "./traffic.js";

/** @typedef {import("../page.js").Page} Page */

/** @param {Page} page @param {DrainPlan} plan */
function planView(page, { rows, traffic, notes, coverage }) {
  const lines = (/** @type {string[]} */ texts) => (texts.length > 0 ? texts.map((text) => h("div", text)) : NONE);
  return [
    rows.length === 0 && coverage === "Complete" && h("p", "No workload would move."),
    rows.length > 0 &&
      table(page, "The plan", rows, (row) => row.object, {
        Object: (row) => row.object,
        Replicas: (row) => lines(row.replicas),
        "Claims left": (row) => lines(row.claims),
        Plan: (row) => [row.blocks && h("div", badge("bad", "Blocks")), row.holdsData && h("div", badge("warn", "Holds data")), row.plan],
      }),
    traffic.length > 0 && trafficEffects(page, traffic),
    notes.map((note) => h("p", coverage === "Complete" ? note : h("strong", note))),
  ];
}

/** @param {Page} page @param {string} name */
export function drainActions(page, name) {
  /** @type {Panel<true>} */
  const panel = new Panel(page);

  /** Replaces the taints of cordon and drain. @param {Cluster} shown @param {Taint[]} wanted */
  function setTaints(shown, wanted) {
    const taints = shown.spec.taints ?? [];
    const kept = taints.filter((taint) => ![CORDON, DRAIN].some((own) => isSameTaint(own, taint)));
    const isAsShown = (/** @type {Cluster} */ { spec }) => JSON.stringify(spec.taints ?? []) === JSON.stringify(taints);
    return patchShown(pathOf(CLUSTER_API, "clusters", { name }), isAsShown, { spec: { taints: [...kept, ...wanted] } });
  }

  /** @param {Cluster} cluster @param {DrainPlan} shown @param {Taint} taint */
  function drain(cluster, shown, taint) {
    const write = async () => {
      /** @type {DrainPlan} */
      const current = await call(`${REPORTS}/drain`, { query: { cluster: name } });
      if (current.version !== shown.version) throw new Outdated("The plan");
      await setTaints(cluster, [CORDON, taint]);
    };
    return panel.submit(write, `Cluster ${name} is being drained.`, () => true);
  }

  return {
    /** @param {Cluster} cluster */
    buttons: (cluster) =>
      page.can({ verb: "patch", group: "cluster.karmada.io", resource: "clusters", name }) && [
        hasTaint(cluster, CORDON) || hasTaint(cluster, DRAIN)
          ? button(page, "Uncordon", () => page.act(() => setTaints(cluster, []), `Cluster ${name} is uncordoned.`), { key: "cordon" })
          : button(page, "Cordon", () => page.act(() => setTaints(cluster, [CORDON]), `Cluster ${name} takes no new workloads.`), { key: "cordon" }),
        !hasTaint(cluster, DRAIN) && page.can(SIMULATE) && button(page, "Drain…", () => panel.open(true)),
      ],

    /** @param {Cluster} cluster */
    question(cluster) {
      if (!panel.subject) return undefined;
      /** @type {{value?: DrainPlan}} */
      const answer = page.ask(`${REPORTS}/drain`, { query: { cluster: name, opened: panel.id } });
      const plan = answer.value;
      const confirmations = plan && [
        button(page, `Drain ${name}`, () => drain(cluster, plan, DRAIN), { style: "primary" }),
        plan.rows.some((row) => row.holdsData) && button(page, `Drain ${name}, and leave the data behind`, () => drain(cluster, plan, { ...DRAIN, value: "leave-data" }), { style: "danger" }),
      ];
      const text = `Draining moves the workloads of ${name} to other clusters. Each leaves once its replacement is available. A duplicated workload that no further cluster can take is deleted here without a replacement.`;
      return panel.view("Drain", notice("warn", [h("p", text), reported(answer, "the plan", (value) => planView(page, value)), h("div.actions", confirmations, panel.closeButton())]));
    },
  };
}
