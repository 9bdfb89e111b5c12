// Scale, restart and roll back, as kubectl does them: by an edit of the template.

import { call, hasGeneration, patchShown, pathOf, REPORTS, serverTime } from "../api.js";
import { h, valueOf } from "../dom.js";
import { onSubmit, Panel } from "../panel.js";
import { button, notice } from "../widgets.js";
import { fieldList } from "./changes.js";

/** @typedef {{action: "scale" | "restart" | "undo", template: Template, chosen?: string}} Question What is asked, the template as it was then, and the revision that is selected. */
/** @typedef {{text: string, field?: import("../dom.js").Child, details?: import("../dom.js").Child, verb: string, carryOut: (fields: Dictionary) => unknown}} Form */

const MAX_REPLICAS = 2 ** 31 - 1;
const SCALABLE = ["Deployment", "StatefulSet", "ReplicaSet"];
const RESTARTABLE = ["Deployment", "StatefulSet", "DaemonSet"];

/** @param {PodTemplateRevision} revision */
function revisionLabel({ number, time, images, passed }) {
  const mark = passed === null ? "" : passed ? " (passed all stages)" : " (did not pass)";
  return `${images.join(", ")}${mark} · ${time ? new Date(time).toLocaleString() : ""} · kubectl's revision ${number}`;
}

/** @param {import("../page.js").Page} page @param {Dictionary} query Names the template. */
export function workloadActions(page, query) {
  /** @type {Panel<Question>} */
  const panel = new Panel(page);

  /** @param {Question} question @param {() => Promise<unknown>} write @param {string} success */
  function submit({ action }, write, success) {
    return panel.submit(write, success, async () => ({ action, template: await call(`${REPORTS}/template`, { query }) }));
  }

  /** @param {WorkloadReport} report @param {Question} question @returns {Form} */
  function formOf(report, question) {
    const { action, template } = question;
    const path = pathOf(template.apiVersion, template.resource, report);
    const staged = report.revision ? " Under its rollout strategy, a new pod template passes the stages." : "";
    const kept = template.keepsPods ? " Its update strategy leaves running pods as they are, until you delete them or lower the partition." : "";
    if (action === "scale") {
      const shown = template.replicas ?? 1;
      const isAsShown = (/** @type {Scale} */ { spec }) => (spec.replicas ?? 0) === shown;
      return {
        text: `The template has ${shown} replicas, which its policy divides or duplicates.${report.autoscalers?.length ? " Its FederatedHPA will set them again." : ""}`,
        field: h("label.field", "Replicas", h("input", { name: "replicas", type: "number", min: 0, max: MAX_REPLICAS, required: true, value: shown, "data-first": true })),
        verb: "Scale",
        carryOut: ({ replicas }) => submit(question, () => patchShown(`${path}/scale`, isAsShown, { spec: { replicas: Number(replicas) } }), `The template has ${replicas} replicas.`),
      };
    }
    if (action === "restart") {
      const change = () => ({ spec: { template: { metadata: { annotations: { "kubectl.kubernetes.io/restartedAt": new Date(serverTime()).toISOString() } } } } });
      return {
        text: `${kept ? "This gives the template a new pod template." : "This replaces the pods in all clusters."}${kept}${staged}`,
        verb: "Restart",
        carryOut: () => submit(question, () => patchShown(path, hasGeneration(template), change()), "The restart is in the template. Each cluster follows as its policy allows."),
      };
    }
    const earlier = template.revisions.slice(0, -1).reverse();
    // The revision before the present one may have failed too, so only one that is known to be good is preselected.
    const preselected = earlier.find(({ passed }) => passed);
    const options = earlier.map((revision) => h("option", { value: revision.number, selected: revision === preselected }, revisionLabel(revision)));
    const selected = question.chosen === undefined ? preselected : earlier.find(({ number }) => String(number) === question.chosen);
    const onchange = (/** @type {Event} */ event) => {
      question.chosen = valueOf(event);
      page.update(true);
    };
    return {
      details: selected && h("div.diff", h("div.change", fieldList(selected.changes))),
      text: `This gives the template an earlier pod template, and leaves ConfigMaps and Secrets as they are.${kept}${staged} A GitOps tool would undo it.`,
      field: h("label.field", "Return to", h("select", { name: "revision", required: true, onchange, "data-first": true }, h("option", { value: "" }, "Choose a revision"), options)),
      verb: "Roll back",
      carryOut({ revision }) {
        const chosen = earlier.find(({ number }) => String(number) === revision);
        const change = [{ op: "replace", path: "/spec/template", value: chosen?.template }];
        return submit(question, () => patchShown(path, hasGeneration(template), change), `The template is back at ${chosen?.images.join(", ")}.`);
      },
    };
  }

  return {
    /** @param {WorkloadReport} report */
    buttons({ group, kind, namespace, name, isReadable }) {
      if (group !== "apps" || !isReadable) return undefined;
      /** @type {{value?: Template}} */
      const { value: template } = page.report("template", query);
      if (!template?.generation) return undefined;
      const may = (/** @type {string | undefined} */ subresource) => page.can({ verb: "patch", group, resource: template.resource, subresource, namespace, name });
      // The last poll may be seconds old.
      const ask = (/** @type {Question["action"]} */ action) => async () => panel.open({ action, template: await call(`${REPORTS}/template`, { query }).catch(() => template) });
      return [
        SCALABLE.includes(kind) && may("scale") && button(page, "Scale…", ask("scale")),
        RESTARTABLE.includes(kind) && may(undefined) && button(page, "Restart…", ask("restart")),
        template.revisions.length > 1 && may(undefined) && button(page, "Roll back…", ask("undo")),
      ];
    },

    /** @param {WorkloadReport} report */
    question(report) {
      if (!panel.subject) return undefined;
      const { action, template } = panel.subject;
      const { text, field, details, verb, carryOut } = formOf(report, panel.subject);
      if (action !== "scale" && template.refusal) return panel.view(verb, notice("neutral", [h("p", template.refusal), panel.closeButton("Close")]));
      const form = h("form.actions", { onsubmit: onSubmit(carryOut) }, field, h("button.primary", `${verb} ${report.name}`), panel.closeButton());
      return panel.view(verb, notice("warn", [h("p", text), template.warning && h("p", h("strong", template.warning)), form, details]));
    },
  };
}
