// A form or a view that opens on a page. It takes the focus, closes on Escape, and then gives the focus back.

import { Outdated } from "./api.js";
import { h } from "./dom.js";
import { button } from "./widgets.js";

let openings = 0;

/** @template T What the panel is about. */
export class Panel {
  /** It is `undefined` while the panel is closed. @type {T | undefined} */
  subject;
  /** It differs for each opening, so that neither typed text nor an answer of an earlier one is shown. */
  id = "";
  /** @type {Element | null} */
  #opener = null;
  #onClose;

  /** @param {import("./page.js").Page} page @param {() => void} [onClose] */
  constructor(page, onClose) {
    this.page = page;
    this.#onClose = onClose;
    const onKey = (/** @type {KeyboardEvent} */ event) => {
      // Of several open panels, only that with the focus closes.
      const focused = document.activeElement?.closest(".panel");
      if (event.key === "Escape" && (!focused || focused.id === this.id)) this.close();
    };
    addEventListener("keydown", onKey, { signal: page.signal });
  }

  /** @param {T} subject */
  open(subject) {
    if (!document.activeElement?.closest(".panel")) this.#opener = document.activeElement;
    openings += 1;
    this.subject = subject;
    this.id = `panel-${openings}`;
    this.page.update(true);
    requestAnimationFrame(() => {
      const panel = document.getElementById(this.id);
      /** @type {HTMLElement | null} */ (panel?.querySelector("[data-first]") ?? panel)?.focus();
    });
  }

  close() {
    if (this.subject === undefined) return;
    this.subject = undefined;
    this.#onClose?.();
    this.page.update(true);
    const opener = this.#opener?.isConnected ? this.#opener : document.querySelector("main");
    /** @type {HTMLElement | null} */ (opener)?.focus();
  }

  /**
   * Carries out the panel's action, and closes it. If what it showed is outdated, it opens again with the subject that `renew` gives.
   * @param {() => Promise<unknown>} write @param {string} success @param {() => Promise<T> | T} [renew]
   */
  submit(write, success, renew) {
    return this.page.act(async () => {
      try {
        await write();
      } catch (error) {
        if (error instanceof Outdated && renew) this.open(await renew());
        throw error;
      }
      this.close();
    }, success);
  }

  /** @param {string} [text] */
  closeButton(text = "Cancel") {
    return button(this.page, text, () => this.close());
  }

  /** @param {string} label @param {import("./dom.js").Children} children */
  view(label, ...children) {
    return h("div.panel", { id: this.id, key: this.id, role: "group", "aria-label": label, tabindex: "-1" }, children);
  }
}

/** Returns a handler that gets the fields of a form as they are on the screen. @param {(fields: Dictionary) => unknown} handle */
export function onSubmit(handle) {
  return (/** @type {Event} */ event) => {
    event.preventDefault();
    const fields = new FormData(/** @type {HTMLFormElement} */ (event.target));
    return handle(Object.fromEntries([...fields].map(([name, value]) => [name, String(value)])));
  };
}
