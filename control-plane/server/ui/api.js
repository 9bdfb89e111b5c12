// Requests to the control plane. The credential is a bearer token and never a cookie, so another origin cannot send it.

const TOKEN_KEY = "evenkeel.token";
const MAX_CONFLICTS = 10;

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

/** An action was not carried out, because what the user has seen is no longer so. */
export class Outdated extends ApiError {
  /** @param {string} what */
  constructor(what) {
    super(409, `${what} has changed in the meantime, so nothing was written. Check it, and confirm again.`);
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
  throw new ApiError(response.status, describeFailure(response.status, status));
}

/**
 * Words a Status for a person. The message of an invalid object repeats its kind and quotes whole values as JSON, so its causes are used.
 * @param {number} code @param {{message?: string, details?: {causes?: {field?: string, reason?: string, message?: string}[]}}} status
 */
function describeFailure(code, { message, details }) {
  const causes = code === 422 ? (details?.causes ?? []) : [];
  if (causes.length > 0) {
    const line = (/** @type {(typeof causes)[number]} */ cause) => {
      const why = cause.message?.replace(/^Invalid value: (?:"(?:[^"\\]*\\.)+[^"\\]*"|[{[].*[}\]]): /, "").replace(/^Invalid value: (.*?): /, "$1 is not valid: ");
      return `${cause.field}: ${why}`;
    };
    return `This is not accepted. ${causes.map(line).join("; ")}.`;
  }
  if (code === 403 && message?.includes(" cannot ")) return "Your roles do not allow this.";
  return message ?? `The request failed with status ${code}.`;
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
 * Patches an object, unless the part that an action depends on is no longer as the page showed it. Other changes, such as those of
 * its status, do not matter. A list is a JSON patch, and anything else a merge patch.
 * @template {ApiObject} T @param {string} path @param {(current: T) => boolean} isAsShown
 * @param {object[] | {metadata?: object, spec?: object}} change @param {Dictionary} [query]
 */
export async function patchShown(path, isAsShown, change, query) {
  for (let conflicts = 0; conflicts < MAX_CONFLICTS; conflicts += 1) {
    /** @type {T} */
    const current = await call(path);
    const { name, resourceVersion } = current.metadata;
    if (!isAsShown(current)) throw new Outdated(name);
    const body = Array.isArray(change)
      ? [{ op: "replace", path: "/metadata/resourceVersion", value: resourceVersion }, ...change]
      : { ...change, metadata: { ...change.metadata, resourceVersion } };
    try {
      return await send(path, { method: "PATCH", query: { fieldManager: "evenkeel-ui", ...query }, body });
    } catch (error) {
      if (ApiError.from(error).code !== 409) throw error;
    }
  }
  throw new Outdated("The object");
}

/** Returns a test of whether an object still has the spec that was shown. @param {{uid?: string, generation?: number | null}} shown */
export function hasGeneration({ uid, generation }) {
  return (/** @type {ApiObject} */ { metadata }) => metadata.uid === uid && metadata.generation === generation;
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
