// The rollouts of a namespace that wait for an approval, as one decision.

import { pathOf, ROLLOUT_API, send } from "../api.js";
import { h } from "../dom.js";
import { count } from "../format.js";
import { button, pending } from "../widgets.js";
import { diffView } from "./changes.js";

/** Approves the revisions that were shown. The server refuses one that has been superseded since. @param {Undecided[]} release */
async function approve(release) {
  const decisions = release.map(({ namespace, binding: name, revision, stage }) => {
    const body = { apiVersion: ROLLOUT_API, kind: "RolloutApproval", metadata: { name }, spec: { rolloutName: name, revision, stage } };
    return send(pathOf(ROLLOUT_API, "rolloutapprovals", { namespace }), { method: "POST", body });
  });
  const refused = (await Promise.allSettled(decisions)).find((result) => result.status === "rejected");
  if (refused) throw refused.reason;
}

/** Returns the diff of a release and its button, for a user who may approve it. @param {import("../page.js").Page} page @param {string} namespace */
export function releaseDecision(page, namespace) {
  if (!page.can({ verb: "create", group: "rollout.evenkeel.io", resource: "rolloutapprovals", namespace })) return undefined;
  /** @type {{value?: Undecided[], error?: import("../api.js").ApiError}} */
  const { value: release, error } = page.report("release", { namespace });
  if (!release) return pending(error, "the diff");
  if (release.length === 0) return undefined;
  const rollouts = count(release.length, "rollout");
  const stages = [...new Set(release.map(({ stage }) => stage))].join(", ");
  return [
    h("details", h("summary", "What changes"), release.map(({ diff }) => diffView(diff))),
    h(
      "div.actions.decision",
      { key: release.map(({ binding, revision, stage }) => `${binding}/${revision}/${stage}`).join() },
      button(page, `Approve ${rollouts}`, () => page.act(() => approve(release), `Approved ${rollouts} for stage ${stages}.`), { style: "primary" }),
      h("span.muted", `Approving opens the stage ${stages}.`),
    ),
  ];
}
