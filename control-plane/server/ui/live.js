// Keeps a collection current with a list and a watch.

import { ApiError, linesOf, send, sleep, warningsOf } from "./api.js";

const PAGE_SIZE = "250";
const WATCH_SECONDS = "300";
const MAX_RETRY_MILLISECONDS = 8000;

/** The annotation that names the cluster of a pod. Pods of several clusters can share a name. */
export const CLUSTER_ANNOTATION = "resource.karmada.io/cached-from-cluster";

/** @param {ApiObject} object */
export function keyOf({ metadata }) {
  return `${metadata.namespace}/${metadata.name}/${metadata.annotations?.[CLUSTER_ANNOTATION]}`;
}

/** @template {ApiObject} T */
export class Live {
  /** @type {Map<string, T>} */
  #objects = new Map();
  #attempt = new AbortController();
  /** A number that grows with each change. */
  version = 0;
  /** Whether the first list is complete. Its pages are visible before that. */
  isLoaded = false;
  /** @type {ApiError | undefined} */
  error;
  /** @type {string[]} */
  warnings = [];

  /** @param {string} path @param {Dictionary} query @param {AbortSignal} signal @param {() => void} onChange */
  constructor(path, query, signal, onChange) {
    this.path = path;
    this.query = query;
    this.signal = signal;
    this.onChange = onChange;
    void this.#run();
  }

  get items() {
    return [...this.#objects.values()];
  }

  /** The object of a collection that is selected by name. */
  get item() {
    return this.#objects.values().next().value;
  }

  /** Whether the objects are those of an earlier time, because the watch has failed. */
  get isStale() {
    return this.error !== undefined && this.#objects.size > 0;
  }

  /** Gives up the current request, which may be waiting on a dead connection, and lists again. */
  restart() {
    this.#attempt.abort();
  }

  #changed() {
    this.version += 1;
    this.onChange();
  }

  async #run() {
    for (let delay = 500; !this.signal.aborted; delay = Math.min(2 * delay, MAX_RETRY_MILLISECONDS)) {
      this.#attempt = new AbortController();
      const signal = AbortSignal.any([this.signal, this.#attempt.signal]);
      try {
        let resourceVersion = await this.#list(signal);
        for (;;) {
          resourceVersion = await this.#watch(resourceVersion, signal);
          delay = 500;
          await sleep(250, signal);
        }
      } catch (thrown) {
        const error = ApiError.from(thrown);
        // A restart is no failure, and 410 only means that the watch has fallen too far behind.
        if (error.code === 410 || this.#attempt.signal.aborted) delay = 500;
        else this.error = error;
        this.#changed();
        await sleep(error.code === 403 ? 4 * MAX_RETRY_MILLISECONDS : delay, this.signal);
      }
    }
  }

  /** @param {AbortSignal} signal */
  async #list(signal) {
    const objects = this.isLoaded ? new Map() : this.#objects;
    objects.clear();
    for (let next = ""; ; ) {
      const response = await send(this.path, { query: { ...this.query, limit: PAGE_SIZE, continue: next }, signal }).catch((error) => {
        if (error.code === 403) this.#objects.clear();
        throw error;
      });
      const list = /** @type {List<T>} */ (await response.json());
      for (const object of list.items) objects.set(keyOf(object), object);
      next = list.metadata.continue ?? "";
      if (!next || !this.isLoaded) {
        [this.#objects, this.isLoaded, this.error, this.warnings] = [objects, !next, undefined, warningsOf(response)];
        this.#changed();
      }
      if (!next) return list.metadata.resourceVersion;
    }
  }

  /** Applies the events of one watch, and returns the last version. @param {string} resourceVersion @param {AbortSignal} signal */
  async #watch(resourceVersion, signal) {
    const query = { ...this.query, watch: "true", allowWatchBookmarks: "true", timeoutSeconds: WATCH_SECONDS, resourceVersion };
    for await (const lines of linesOf(await send(this.path, { query, signal }))) {
      for (const line of lines.filter(Boolean)) {
        const { type, object } = JSON.parse(line);
        if (type === "ERROR") throw new ApiError(object.code, object.message);
        resourceVersion = object.metadata.resourceVersion;
        if (type === "DELETED") this.#objects.delete(keyOf(object));
        else if (type !== "BOOKMARK") this.#objects.set(keyOf(object), object);
      }
      this.#changed();
    }
    return resourceVersion;
  }
}
