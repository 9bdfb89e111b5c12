// Signs in with a link, or with OpenID Connect's authorization code flow and PKCE. The control plane talks to the issuer.

import { ApiError, call, token } from "./api.js";

const FLOW_KEY = "evenkeel.flow";
const SIGNED_IN_KEY = "evenkeel.oidc-sign-in";
/** A token that is rejected sooner than this is not renewed, because that could loop. */
const MIN_SESSION_MILLISECONDS = 30_000;

/** @typedef {{authorizationEndpoint: string, clientId: string, scope: string}} Issuer */

const redirectUri = `${location.origin}/ui/`;

/** @param {Uint8Array} bytes */
function base64Url(bytes) {
  return btoa(String.fromCharCode(...bytes)).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
}

function randomText() {
  return base64Url(crypto.getRandomValues(new Uint8Array(32)));
}

/** Returns the issuer, or `undefined` if the UI has no OIDC client. */
export async function findIssuer() {
  return /** @type {{issuer?: Issuer}} */ (await call("/ui/api/oidc", { isAnonymous: true })).issuer;
}

/** Leaves for the issuer, which sends the browser back to the current page. @param {Issuer} issuer */
export async function startOidc({ authorizationEndpoint, clientId, scope }) {
  const flow = { state: randomText(), nonce: randomText(), verifier: randomText(), hash: location.hash };
  sessionStorage.setItem(FLOW_KEY, JSON.stringify(flow));
  const digest = await crypto.subtle.digest("SHA-256", new TextEncoder().encode(flow.verifier));
  const url = new URL(authorizationEndpoint);
  const query = {
    response_type: "code",
    client_id: clientId,
    redirect_uri: redirectUri,
    scope,
    state: flow.state,
    nonce: flow.nonce,
    code_challenge: base64Url(new Uint8Array(digest)),
    code_challenge_method: "S256",
  };
  for (const [name, value] of Object.entries(query)) url.searchParams.set(name, value);
  location.assign(url);
}

/** @param {string} path @param {object} body */
async function exchange(path, body) {
  /** @type {{token: string}} */
  const session = await call(path, { method: "POST", body, isAnonymous: true });
  // Once the earlier token is forgotten, no sign-out could end its session.
  if (token.get()) await endSession();
  token.set(session.token);
}

/** Ends the session of the stored token, or throws an `ApiError` if that may still be valid. */
async function endSession() {
  const headers = { Authorization: `Bearer ${token.get()}` };
  const response = await fetch("/ui/api/session", { method: "DELETE", headers, credentials: "omit", signal: AbortSignal.timeout(5000) }).catch(() => undefined);
  if (!response?.ok && response?.status !== 401) throw new ApiError(0, "The control plane did not end your session.");
}

/** Completes a sign-in if the address has a link's code or the issuer's answer, and takes that out of the browser's history. */
export async function completeSignIn() {
  const query = new URLSearchParams(location.search);
  const code = /^#code=(.*)/.exec(location.hash)?.[1];
  if (code) {
    history.replaceState(null, "", "/ui/");
    await exchange("/ui/api/session", { code });
    localStorage.removeItem(SIGNED_IN_KEY);
  } else if (query.has("state") || query.has("error")) {
    const flow = JSON.parse(sessionStorage.getItem(FLOW_KEY) ?? "{}");
    sessionStorage.removeItem(FLOW_KEY);
    history.replaceState(null, "", `/ui/${flow.hash ?? ""}`);
    if (!flow.state || (query.get("state") ?? flow.state) !== flow.state) throw new ApiError(400, "This sign-in did not start here. Sign in again.");
    if (query.has("error")) throw new ApiError(401, `The issuer refused the sign-in: ${query.get("error_description") ?? query.get("error")}`);
    await exchange("/ui/api/oidc", { code: query.get("code") ?? "", verifier: flow.verifier, nonce: flow.nonce, redirectUri });
    localStorage.setItem(SIGNED_IN_KEY, String(Date.now()));
  }
}

/** Forgets a rejected token, and returns whether it was an ID token that has expired, which the issuer can replace. */
export function dropToken() {
  const since = localStorage.getItem(SIGNED_IN_KEY);
  token.clear();
  localStorage.removeItem(SIGNED_IN_KEY);
  return since !== null && Date.now() - Number(since) > MIN_SESSION_MILLISECONDS;
}

export async function signOut() {
  await endSession();
  dropToken();
}
