// What a page reads and does. All of it ends when the user leaves the page.

import { ApiError, call, REPORTS, sleep } from "./api.js";
import { Live } from "./live.js";

/** @typedef {{verb: string, group: string, resource: string, subresource?: string, namespace?: string, name?: string}} Access */
/** @typedef {() => import("./dom.js").Child} View */
/** @typedef {{value?: unknown, error?: ApiError, isShown: boolean}} Poll */

const RETRY_MILLISECONDS = 5000;
const POLL_MILLISECONDS = 3000;
/** How long a success is shown. A failure stays until it is dismissed. */
const SUCCESS_MILLISECONDS = 8000;
/** How long clicks are ignored after a write. The button under the pointer may by then be the one that undoes it. */
const DOUBLE_CLICK_MILLISECONDS = 600;

/** Returns the part of the address that names the page. */
export function addressPath() {
  return location.hash.replace(/\?.*/, "");
}

function parameters() {
  return new URLSearchParams(location.hash.slice(addressPath().length));
}

export class Page {
  #lifetime = new AbortController();
  /** @type {Map<string, Live<never>>} */
  #watches = new Map();
  /** @type {Map<string, {value?: unknown, error?: ApiError}>} */
  #answers = new Map();
  /** @type {Map<string, Poll>} */
  #polls = new Map();
  /** Ends the pauses of the polls. */
  #pause = new AbortController();
  signal = this.#lifetime.signal;
  /** Whether a write is in flight. */
  isBusy = false;
  /** The outcome of the last write. @type {{tone: Tone, text: string} | undefined} */
  outcome;

  /** @param {User} user @param {(isUrgent?: boolean) => void} update Renders the page again: soon, or in the next frame. */
  constructor(user, update) {
    this.user = user;
    this.update = update;
  }

  close() {
    this.#lifetime.abort();
  }

  /** Whether the page shows objects that may be out of date. A 503 comes from a member, and concerns only its section. */
  get isStale() {
    return [...this.#watches.values()].some((live) => live.isStale && live.error?.code !== 503) || [...this.#polls.values()].some((poll) => poll.value && poll.error);
  }

  restartWatches() {
    for (const live of this.#watches.values()) live.restart();
  }

  /** Returns a collection that stays current. @template {ApiObject} T @param {string} path @param {Dictionary} [query] @returns {Live<T>} */
  watch(path, query = {}) {
    const key = JSON.stringify([path, query]);
    const live = this.#watches.get(key) ?? new Live(path, query, this.signal, () => this.update());
    this.#watches.set(key, live);
    return live;
  }

  /** Watches one object. @template {ApiObject} T @param {string} path @param {string} name @param {Dictionary} [query] @returns {Live<T>} */
  watchOne(path, name, query) {
    return this.watch(path, { ...query, fieldSelector: `metadata.name=${name.replace(/[\\,=]/g, "\\$&")}` });
  }

  /**
   * Sends a request that changes nothing, once for the page, and returns its answer so far. It is repeated if the server fails.
   * @template T @param {string} path @param {import("./api.js").Options} [options] @returns {{value?: T, error?: ApiError}}
   */
  ask(path, options) {
    const key = JSON.stringify([path, options]);
    if (!this.#answers.has(key)) {
      this.#answers.set(key, {});
      void (async () => {
        while (!this.signal.aborted) {
          const value = await call(path, { ...options, signal: this.signal }).catch(ApiError.from);
          this.#answers.set(key, value instanceof ApiError ? { error: value } : { value });
          this.update();
          if (!(value instanceof ApiError) || [400, 403, 404].includes(value.code)) return;
          await sleep(RETRY_MILLISECONDS, this.signal);
        }
      })();
    }
    return /** @type {{value?: T}} */ (this.#answers.get(key));
  }

  /** Returns the latest answer of a report. @template T @param {string} route @param {Dictionary} query @returns {{value?: T, error?: ApiError}} */
  report(route, query) {
    return this.poll(`${REPORTS}/${route}`, query);
  }

  /**
   * Returns the latest answer to a request, which is sent again for as long as the page shows it.
   * @template T @param {string} path @param {Dictionary} query @returns {{value?: T, error?: ApiError}}
   */
  poll(path, query) {
    const key = JSON.stringify([path, query]);
    let poll = this.#polls.get(key);
    if (!poll) {
      poll = { isShown: true };
      this.#polls.set(key, poll);
      void this.#repeat(poll, path, query).then(() => this.#polls.delete(key));
    }
    poll.isShown = true;
    return /** @type {{value?: T}} */ (poll);
  }

  /** @param {Poll} poll @param {string} path @param {Dictionary} query */
  async #repeat(poll, path, query) {
    while (poll.isShown && !this.signal.aborted) {
      const started = Date.now();
      if (!document.hidden || !poll.value) {
        const answer = await call(path, { query, signal: this.signal }).catch(ApiError.from);
        poll.error = answer instanceof ApiError ? answer : undefined;
        if (!poll.error) poll.value = answer;
        else if ([400, 403, 404].includes(poll.error.code)) poll.value = undefined;
        // The rendering sets this again, if the page still shows the answer.
        poll.isShown = false;
        this.update();
      }
      // A report that is costly is read less often.
      await sleep(Math.max(POLL_MILLISECONDS, 10 * Math.min(Date.now() - started, POLL_MILLISECONDS)), AbortSignal.any([this.signal, this.#pause.signal]));
    }
    this.update();
  }

  /** Returns a parameter of the address, such as a filter. @param {string} name */
  parameter(name) {
    return parameters().get(name) ?? "";
  }

  /** Puts a parameter into the address, so that a link and the browser's Back keep it. @param {string} name @param {string} value */
  setParameter(name, value) {
    const all = parameters();
    if (value) all.set(name, value);
    else all.delete(name);
    history.replaceState(null, "", `${addressPath()}${all.size > 0 ? `?${all}` : ""}`);
    this.update(true);
  }

  /** Returns whether the user may do something, or `undefined` until that is known. @param {Access} resourceAttributes */
  can(resourceAttributes) {
    const body = { apiVersion: "authorization.k8s.io/v1", kind: "SelfSubjectAccessReview", spec: { resourceAttributes } };
    /** @type {{value?: {status: {allowed: boolean}}}} */
    const review = this.ask("/apis/authorization.k8s.io/v1/selfsubjectaccessreviews", { method: "POST", body });
    return review.value?.status.allowed;
  }

  dismiss() {
    this.outcome = undefined;
    this.update(true);
  }

  /** Carries out a write, and reports how it went. @param {() => Promise<unknown>} write @param {string} [success] */
  async act(write, success) {
    if (this.isBusy) return;
    [this.isBusy, this.outcome] = [true, undefined];
    this.update(true);
    try {
      await write();
      const outcome = (this.outcome = success ? { tone: "good", text: success } : undefined);
      void sleep(SUCCESS_MILLISECONDS).then(() => this.outcome === outcome && this.dismiss());
      this.update(true);
      await sleep(DOUBLE_CLICK_MILLISECONDS);
      // An answer that has just come may not have been rendered yet.
      for (const poll of this.#polls.values()) poll.isShown = true;
      this.#pause.abort();
      this.#pause = new AbortController();
    } catch (error) {
      this.outcome = { tone: "bad", text: ApiError.from(error).message };
    }
    this.isBusy = false;
    this.update(true);
  }
}
