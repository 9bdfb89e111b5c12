// The page for someone who is not signed in.

import { ApiError } from "../api.js";
import { h } from "../dom.js";
import { findIssuer, startOidc } from "../session.js";
import { heading, notice, pending } from "../widgets.js";

/**
 * @param {(isUrgent: boolean) => void} update @param {string | undefined} message
 * @param {boolean} isRenewal Whether to go to the issuer at once. @returns {import("../page.js").View}
 */
export function signInPage(update, message, isRenewal) {
  /** @type {import("../dom.js").Child} */
  let oidc;
  findIssuer()
    .then((issuer) => {
      if (!issuer) return;
      oidc = h("p", h("button.primary", { type: "button", onclick: () => startOidc(issuer) }, "Sign in with OpenID Connect"));
      return isRenewal ? startOidc(issuer) : undefined;
    })
    .catch((error) => (oidc = pending(ApiError.from(error), "the settings of OpenID Connect")))
    .finally(() => update(true));
  return () =>
    h(
      "section.sign-in",
      heading("Sign in"),
      message && notice("neutral", message),
      oidc,
      h("p", "This command prints a link that signs you in:"),
      h("pre", "evenkeel-control-plane ui --kubeconfig FILE"),
    );
}
