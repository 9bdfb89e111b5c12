// Scale, restart and roll back, as kubectl does them: by an edit of the template.

import { ApiError, pathOf, send, serverTime } from "../api.js";
import { h, valueOf } from "../dom.js";
import { button, notice, select } from "../widgets.js";

/** @typedef {{what: string, template: Template, value: string}} Question What is asked, the template as it was then, and the answer so far. */

const SCALABLE = ["Deployment", "StatefulSet", "ReplicaSet"];
const RESTARTABLE = ["Deployment", "StatefulSet", "DaemonSet"];

/** @param {import("../page.js").Page} page @param {Dictionary} query Names the template. */
export function workloadActions(page, query) {
  /** @type {Question | undefined} */
  let asked;

  /** @param {Question | undefined} question */
  function ask(question) {
    asked = question;
    page.update(true);
  }

  /** @param {WorkloadReport} report @param {Template} template @param {string} subresource @param {unknown} body @param {string} success */
  function write({ namespace, name }, { apiVersion, resource }, subresource, body, success) {
    asked = undefined;
    const path = pathOf(apiVersion, resource, { namespace, name }) + subresource;
    const explain = (/** @type {ApiError} */ error) =>
      Promise.reject(Array.isArray(body) && error.code === 422 ? new ApiError(422, `The template changed in the meantime or was rejected, so nothing was written. ${error.message}`) : error);
    return page.act(() => send(path, { method: "PATCH", query: { fieldManager: "evenkeel-ui" }, body }).catch(explain), success);
  }

  const label = (/** @type {Template["revisions"][number]} */ { number, images }) => `kubectl's revision ${number}: ${images.join(", ")}`;

  return {
    /** @param {WorkloadReport} report */
    buttons({ group, kind, namespace, name }) {
      if (group !== "apps") return undefined;
      /** @type {{value?: Template}} */
      const { value: template } = page.report("template", query);
      if (!template?.generation) return undefined;
      const may = (/** @type {string | undefined} */ subresource) => page.can({ verb: "patch", group, resource: template.resource, subresource, namespace, name });
      const previous = template.revisions.at(-2);
      return [
        SCALABLE.includes(kind) && may("scale") && button(page, "Scale…", () => ask({ what: "scale", template, value: String(template.replicas ?? 1) })),
        RESTARTABLE.includes(kind) && may(undefined) && button(page, "Restart…", () => ask({ what: "restart", template, value: "" })),
        previous && may(undefined) && button(page, "Roll back…", () => ask({ what: "undo", template, value: label(previous) })),
      ];
    },

    /** @param {WorkloadReport} report */
    question(report) {
      if (!asked) return undefined;
      const question = asked;
      const { what, template } = question;
      const earlier = template.revisions.slice(0, -1).reverse();
      const answer = (/** @type {string} */ value) => (question.value = value);
      const carryOut = (/** @type {Event} */ event) => {
        event.preventDefault();
        if (what === "scale") return write(report, template, "/scale", { spec: { replicas: Number(question.value) } }, `The template has ${question.value} replicas.`);
        if (what === "restart") {
          const annotations = { "kubectl.kubernetes.io/restartedAt": new Date(serverTime()).toISOString() };
          return write(report, template, "", { spec: { template: { metadata: { annotations } } } }, "The pods are being replaced.");
        }
        const value = earlier.find((one) => label(one) === question.value)?.template;
        const patch = [{ op: "test", path: "/metadata/generation", value: template.generation }, { op: "replace", path: "/spec/template", value }];
        return write(report, template, "", patch, `The template is back at ${question.value}.`);
      };
      const staged = report.revision ? " Under its rollout strategy, a new pod template passes the stages." : "";
      const [text, field, verb] =
        what === "scale"
          ? [
              `This sets the template's replicas, which its policy divides or duplicates.${report.autoscalers?.length ? " Its FederatedHPA will set them again." : ""}`,
              h("label.field", "Replicas", h("input", { type: "number", min: 0, required: true, value: template.replicas ?? 1, oninput: (event) => answer(valueOf(event)) })),
              "Scale",
            ]
          : what === "restart"
            ? [`This replaces the pods in all clusters.${staged}`, undefined, "Restart"]
            : [`This gives the template an earlier pod template, and leaves ConfigMaps and Secrets as they are.${staged} A GitOps tool would undo it.`, select("Return to", earlier.map(label), question.value, answer), "Roll back"];
      return notice("warn", [h("p", text), h("form.actions", { key: what, onsubmit: carryOut }, field, h("button.primary", `${verb} ${report.name}`), button(page, "Cancel", () => ask(undefined)))]);
    },
  };
}
