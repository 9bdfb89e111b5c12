// Requests to the control plane. The credential is a bearer token and never a cookie, so another origin cannot send it.

const TOKEN_KEY = "evenkeel.token";

export const CLUSTER_API = "cluster.karmada.io/v1alpha1";
export const HOSTED_API = "hosted.evenkeel.io/v1alpha1";
export const PLACEMENT_API = "placement.evenkeel.io/v1alpha1";
export const ROLLOUT_API = "rollout.evenkeel.io/v1alpha1";
export const REPORTS = "/evenkeel/reports";
export const WORK_API = "work.karmada.io/v1alpha2";

export class ApiError extends Error {
  /** @param {number} code The HTTP status, or 0 if there was no response. @param {string} message */
  constructor(code, message) {
    super(message);
    this.code = code;
  }

  /** @param {unknown} error */
  static from(error) {
    return error instanceof ApiError ? error : new ApiError(0, "The control plane did not answer.");
  }
}

export const token = {
  get: () => localStorage.getItem(TOKEN_KEY),
  /** @param {string} value */
  set: (value) => localStorage.setItem(TOKEN_KEY, value),
  clear: () => localStorage.removeItem(TOKEN_KEY),
};

/** Emits `unauthorized` when the token is rejected. */
export const apiEvents = new EventTarget();

let clockOffset = 0;

/** Returns the control plane's time in milliseconds, so that ages are right whatever this machine's clock says. */
export function serverTime() {
  return Date.now() + clockOffset;
}

/**
 * Returns the path of a collection or an object.
 * @param {string} apiVersion @param {string} plural @param {{namespace?: string, name?: string}} [scope]
 */
export function pathOf(apiVersion, plural, { namespace, name } = {}) {
  const parts = [...apiVersion.split("/"), ...(namespace ? ["namespaces", namespace] : []), plural, ...(name ? [name] : [])];
  return `/${apiVersion === "v1" ? "api" : "apis"}/${parts.map(encodeURIComponent).join("/")}`;
}

/** @typedef {{method?: string, query?: Dictionary, body?: unknown, signal?: AbortSignal, isAnonymous?: boolean, accept?: string}} Options */

/** Sends a request, and throws an `ApiError` unless it succeeds. @param {string} path @param {Options} [options] */
export async function send(path, { method = "GET", query, body, signal, isAnonymous, accept } = {}) {
  const bearer = isAnonymous ? null : token.get();
  const headers = new Headers(bearer ? { Authorization: `Bearer ${bearer}` } : {});
  if (accept) headers.set("Accept", accept);
  if (body) headers.set("Content-Type", method === "PATCH" ? `application/${Array.isArray(body) ? "json" : "merge"}-patch+json` : "application/json");
  const url = query ? `${path}?${new URLSearchParams(query)}` : path;
  // A member answers the requests for logs, and must not redirect the token anywhere.
  const init = /** @type {const} */ ({ credentials: "omit", redirect: "error", cache: "no-store" });
  const response = await fetch(url, { ...init, method, headers, signal, body: JSON.stringify(body) }).catch((error) => {
    throw ApiError.from(error);
  });
  if (response.ok) return response;
  if (response.status === 401 && bearer && bearer === token.get()) apiEvents.dispatchEvent(new Event("unauthorized"));
  const status = await response.json().catch(() => ({}));
  throw new ApiError(response.status, status.message ?? `The request failed with status ${response.status}.`);
}

/** Sends a request, and decodes its response. One in a format of `accept` stays text. @template T @param {string} path @param {Options} [options] @returns {Promise<T>} */
export async function call(path, options) {
  const response = await send(path, options);
  return options?.accept ? /** @type {T} */ (await response.text()) : response.json();
}

/** Returns an object, or `undefined` if it does not exist. @template T @param {string} path @returns {Promise<T | undefined>} */
export function find(path) {
  return call(path).catch((/** @type {ApiError} */ error) => (error.code === 404 ? undefined : Promise.reject(error)));
}

/** Returns whether the control plane answers and follows its store, and reads its clock. */
export async function probeServer() {
  const options = { isAnonymous: true, signal: AbortSignal.timeout(5000) };
  const response = await send("/readyz?exclude=controllers&exclude=certificate", options).catch(ApiError.from);
  if (response instanceof ApiError) return response.code === 0 ? "unreachable" : response.code >= 500 ? "unready" : "ready";
  const offset = Date.parse(response.headers.get("Date") ?? "") + 500 - Date.now();
  clockOffset = Math.abs(offset) > 2000 ? offset : 0;
  return "ready";
}

/** Returns the texts of a response's Warning headers. @param {Response} response */
export function warningsOf(response) {
  const quoted = (response.headers.get("Warning") ?? "").matchAll(/299 - "((?:[^"\\]|\\.)*)"/g);
  return [...quoted].map(([, text = ""]) => text.replace(/\\(.)/g, "$1"));
}

/**
 * Patches an object, unless it has changed since this version of it.
 * @param {string} path @param {ApiObject} shown @param {{spec?: object, annotations?: Dictionary}} change
 */
export function patchShown(path, { metadata: { resourceVersion } }, { spec, annotations }) {
  const body = { metadata: { resourceVersion, annotations }, spec };
  return send(path, { method: "PATCH", query: { fieldManager: "evenkeel-ui" }, body }).catch((/** @type {ApiError} */ error) => {
    throw error.code === 409 ? new ApiError(409, "The object changed in the meantime, so nothing was written. Check it, and try again.") : error;
  });
}

/** Yields the lines of a streamed response, several at a time. @param {Response} response @param {number} [maxLength] */
export async function* linesOf(response, maxLength = Infinity) {
  const reader = response.body?.pipeThrough(new TextDecoderStream()).getReader();
  let rest = "";
  for (let chunk = await reader?.read(); chunk && !chunk.done; chunk = await reader?.read()) {
    const lines = (rest + chunk.value).split("\n").map((line) => (line.length > maxLength ? `${line.slice(0, maxLength)}…` : line));
    rest = lines.pop() ?? "";
    yield lines;
  }
  if (rest) yield [rest];
}

/** Waits, and ends early when the signal aborts. @param {number} milliseconds @param {AbortSignal} [signal] @returns {Promise<void>} */
export function sleep(milliseconds, signal) {
  return new Promise((resolve) => {
    const wake = () => {
      signal?.removeEventListener("abort", wake);
      resolve();
    };
    signal?.addEventListener("abort", wake);
    setTimeout(wake, milliseconds);
  });
}
