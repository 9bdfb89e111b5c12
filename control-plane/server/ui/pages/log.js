// Follows the log of one container.

import { ApiError, linesOf, send } from "../api.js";
import { h } from "../dom.js";
import { muted, notice, section, select } from "../widgets.js";

const MAX_LINES = 1000;
const MAX_LINE_LENGTH = 4000;

export class Log {
  #stream = new AbortController();
  /** @type {{path: string, pod: string, containers: string[], container: string, lines: string[], end?: ApiError | true} | undefined} */
  #shown;

  /** @param {import("../page.js").Page} page */
  constructor(page) {
    this.page = page;
  }

  /** @param {string} path @param {string} pod @param {string[]} containers @param {string} [container] */
  async open(path, pod, containers, container = containers[0] ?? "") {
    this.#close();
    /** @type {{lines: string[], end?: ApiError | true}} */
    const state = { lines: [] };
    const shown = (this.#shown = Object.assign(state, { path, pod, containers, container }));
    const signal = AbortSignal.any([this.page.signal, this.#stream.signal]);
    requestAnimationFrame(() => /** @type {HTMLElement | null} */ (document.querySelector(".log"))?.focus());
    try {
      const response = await send(path, { query: { container, follow: "true", tailLines: String(MAX_LINES) }, signal });
      for await (const lines of linesOf(response, MAX_LINE_LENGTH)) {
        shown.lines = shown.lines.concat(lines).slice(-MAX_LINES);
        this.page.update();
      }
      shown.end = true;
    } catch (error) {
      shown.end = ApiError.from(error);
    }
    this.page.update();
  }

  #close() {
    this.#stream.abort();
    [this.#stream, this.#shown] = [new AbortController(), undefined];
    this.page.update(true);
  }

  view() {
    if (!this.#shown) return undefined;
    const { path, pod, containers, container, lines, end } = this.#shown;
    return section(
      `Log of ${pod}`,
      h(
        "div.actions",
        select("Container", containers, container, (next) => this.open(path, pod, containers, next)),
        end && h("button", { type: "button", onclick: () => this.open(path, pod, containers, container) }, "Follow again"),
        h("button", { type: "button", key: "close", onclick: () => this.#close() }, "Close"),
      ),
      end instanceof ApiError && notice("bad", `The log broke off: ${end.message}`),
      h("div.log", { role: "log", "aria-live": "off", "aria-label": "Log", tabindex: "0" }, h("pre", lines.join("\n"))),
      !(end instanceof ApiError) && muted(end ? "The log has ended." : `Following. The last ${MAX_LINES} lines are kept.`),
    );
  }
}
