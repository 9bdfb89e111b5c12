// Follows the log of one container.

import { ApiError, linesOf, send } from "../api.js";
import { h } from "../dom.js";
import { Panel } from "../panel.js";
import { muted, notice, section, select } from "../widgets.js";

const MAX_LINES = 1000;
const MAX_LINE_LENGTH = 4000;

/** @typedef {{path: string, pod: string, containers: string[], container: string, isPrevious: boolean}} Source */
/** @typedef {{source: Source, lines: string[], end?: ApiError | true}} Reading */

export class Log {
  #stream = new AbortController();
  /** @type {Panel<Reading>} */
  #panel;

  /** @param {import("../page.js").Page} page */
  constructor(page) {
    this.page = page;
    this.#panel = new Panel(page, () => this.#stream.abort());
  }

  /** @param {Source} source */
  open(source) {
    const reading = { source, lines: [] };
    this.#panel.open(reading);
    void this.#follow(reading);
  }

  /** Shows another log in the open panel, whose controls keep the focus. @param {Source} source */
  #switchTo(source) {
    const reading = { source, lines: [] };
    this.#panel.subject = reading;
    this.page.update(true);
    void this.#follow(reading);
  }

  /** @param {Reading} reading */
  async #follow(reading) {
    this.#stream.abort();
    this.#stream = new AbortController();
    const signal = AbortSignal.any([this.page.signal, this.#stream.signal]);
    const { path, container, isPrevious } = reading.source;
    const query = { container, tailLines: String(MAX_LINES), [isPrevious ? "previous" : "follow"]: "true" };
    try {
      for await (const lines of linesOf(await send(path, { query, signal }), MAX_LINE_LENGTH)) {
        reading.lines = reading.lines.concat(lines).slice(-MAX_LINES);
        this.page.update();
      }
      reading.end = true;
    } catch (error) {
      reading.end = ApiError.from(error);
    }
    this.page.update();
  }

  view() {
    if (!this.#panel.subject) return undefined;
    const { source, lines, end } = this.#panel.subject;
    const { pod, containers, container, isPrevious } = source;
    const lacksPrevious = isPrevious && end instanceof ApiError && end.code === 400;
    const content = section(
      `Log of ${pod}`,
      h(
        "div.actions",
        select("Container", containers, container, (next) => this.#switchTo({ ...source, container: next })),
        h("label.field", h("input", { type: "checkbox", checked: isPrevious, onchange: () => this.#switchTo({ ...source, isPrevious: !isPrevious }) }), "Before the last restart"),
        end && !isPrevious && h("button", { type: "button", onclick: () => this.#switchTo(source) }, "Follow again"),
        this.#panel.closeButton("Close"),
      ),
      lacksPrevious && notice("neutral", `The node has no log of an earlier run of ${container}.`),
      !lacksPrevious && end instanceof ApiError && notice("bad", `The log broke off: ${end.message}`),
      h("div.log", { role: "log", "aria-live": "off", "aria-label": "Log", tabindex: "0", "data-first": true }, h("pre", lines.join("\n"))),
      !(end instanceof ApiError) && muted(end ? "The log has ended." : `Following. The last ${MAX_LINES} lines are kept.`),
    );
    return this.#panel.view(pod, content);
  }
}
