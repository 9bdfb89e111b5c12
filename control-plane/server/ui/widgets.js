// The elements that several pages share.

import { h, valueOf } from "./dom.js";
import { ago, count, NONE, share, valueText } from "./format.js";

/** @typedef {import("./dom.js").Child} Child */
/** @typedef {import("./page.js").Page} Page */

/** Each tone has a shape, so that no state is told by colour alone. */
const SHAPES = { good: "✓", warn: "!", bad: "✕", neutral: "–" };
const ROWS_PER_STEP = 100;
const MAX_VALUE_LINES = 6;

/** @param {string[]} parts */
export function address(parts) {
  return `#/${parts.map(encodeURIComponent).join("/")}`;
}

/** @param {string[]} parts @param {Child} text */
export function link(parts, text) {
  return h("a", { href: address(parts) }, text);
}

/** @param {Tone} tone @param {string} text */
export function badge(tone, text) {
  return h(`span.badge.${tone}`, h("span.shape", { "aria-hidden": "true" }, SHAPES[tone]), text);
}

/** @param {string} [health] */
export function healthBadge(health = "Unknown") {
  return badge(health === "Healthy" ? "good" : health === "Unhealthy" ? "bad" : ["Pending", "Updating", "Leaving"].includes(health) ? "neutral" : "warn", health);
}

/** @param {Tone} tone @param {Child} text */
export function notice(tone, text) {
  return h(`div.notice.${tone}`, h("span.shape", { "aria-hidden": "true" }, SHAPES[tone]), h("div", text));
}

/** @param {string} title @param {Child} [subtitle] @param {Child} [actions] */
export function heading(title, subtitle, actions) {
  return h("div.heading", h("div", h("h1", title), subtitle && h("p.muted", subtitle)), h("div.actions", actions));
}

/** @param {string} title @param {Child[]} children */
export function section(title, ...children) {
  return h("section", { key: title }, h("h2", title), children);
}

/** @param {Child} text */
export function muted(text) {
  return h("p.muted", text);
}

/** @param {[string, Child][]} entries */
export function facts(entries) {
  return h("dl.facts", entries.map(([name, value]) => h("div", h("dt", name), h("dd", value === 0 ? "0" : value || NONE))));
}

/** @param {string[]} texts */
export function chips(texts) {
  return texts.length > 0 && h("ul.chips", texts.map((text) => h("li", text)));
}

/** Shows a value of a provider config. A long one, such as a node pool, is folded. @param {unknown} value */
export function valueView(value) {
  const text = valueText(value);
  if (typeof value !== "object" || !value || text.split("\n").length <= MAX_VALUE_LINES) return h("code", text);
  return h("details", h("summary", count(Object.keys(value).length, Array.isArray(value) ? "item" : "field")), h("code", text));
}

/** A button for a write. It keeps the focus while it waits. @param {Page} page @param {string} text @param {() => unknown} onclick @param {{label?: string, style?: string, key?: string}} [options] */
export function button(page, text, onclick, { label, style = "plain", key = text } = {}) {
  return h(`button.${style}`, { type: "button", key, "aria-label": label, "aria-disabled": String(page.isBusy), onclick }, text);
}

/** @param {string} label @param {string[]} options @param {string} current @param {(option: string) => void} onChange */
export function select(label, options, current, onChange) {
  const items = options.map((value) => h("option", { key: value, value, selected: value === current }, value));
  return h("label.field", label, h("select", { onchange: (event) => onChange(valueOf(event)) }, items));
}

/** Shows how much of a resource is requested. @param {string} resource @param {number} used @param {number} total */
export function meter(resource, used, total) {
  if (!total) return NONE;
  const bar = h("span.bar", { "aria-hidden": "true", "--size": Math.min(1, used / total) });
  return h("span.meter", h("span", share(resource, used, total)), bar);
}

/** @type {WeakMap<Page, Map<string, number>>} */
const rowLimits = new WeakMap();

/**
 * A table that shows its rows a hundred at a time. On a narrow screen each row becomes a list of named values.
 * @template T @param {Page} page @param {string} name @param {T[]} items @param {(item: T) => string} keyOf
 * @param {Record<string, (item: T) => Child>} columns
 */
export function table(page, name, items, keyOf, columns) {
  const limits = rowLimits.get(page) ?? new Map();
  rowLimits.set(page, limits);
  const limit = limits.get(name) ?? ROWS_PER_STEP;
  const row = (/** @type {T} */ item) =>
    h("tr", { key: keyOf(item) }, Object.entries(columns).map(([title, cell]) => h("td", { "data-title": title }, h("div", cell(item)))));
  const showMore = () => {
    limits.set(name, limit + ROWS_PER_STEP);
    page.update(true);
  };
  const head = h("thead", h("tr", Object.keys(columns).map((title) => h("th", { scope: "col" }, title))));
  return [
    h("table.list", { "aria-label": name, key: name }, head, h("tbody", items.slice(0, limit).map(row))),
    items.length > limit && h("button.more", { type: "button", onclick: showMore }, `Show more (${items.length - limit} left)`),
  ];
}

/** Says why there is nothing to show yet. @param {import("./api.js").ApiError | undefined} error @param {string} what */
export function pending(error, what) {
  if (!error) return h("p.muted", { "aria-busy": "true" }, `Loading ${what}…`);
  if (error.code === 403) return notice("neutral", `You may not read ${what}.`);
  if (error.code === 400) return notice("warn", error.message);
  return notice("bad", `Failed to read ${what}: ${error.message}`);
}

/**
 * Shows a collection, or says that it is loading, forbidden or empty.
 * @template {ApiObject} T @param {import("./live.js").Live<T>} live @param {string} what @param {Child} empty @param {(items: T[]) => Child} view
 */
export function loaded(live, what, empty, view) {
  const { items } = live;
  if (items.length === 0 && (live.error || !live.isLoaded)) return pending(live.error, what);
  return [
    live.error && live.error.code !== 0 && notice("warn", `This may be out of date: ${live.error.message}`),
    live.warnings.map((warning) => notice("warn", warning)),
    !live.isLoaded && pending(undefined, `more of ${what}`),
    items.length > 0 ? view(items) : muted(empty),
  ];
}

/**
 * Shows a report, or says that it is loading or forbidden.
 * @template T @param {{value?: T, error?: import("./api.js").ApiError}} report @param {string} what @param {(value: T) => Child} view
 */
export function reported({ value, error }, what, view) {
  return value ? view(value) : pending(error, what);
}

/** Marks numbers that are the last report of a cluster which is not Ready. @param {boolean} isStale @param {Child} numbers */
export function staleIf(isStale, numbers) {
  return isStale && numbers && numbers !== NONE ? h("span.stale", { title: "As last reported" }, numbers) : numbers;
}

/** @param {Page} page @param {Condition[]} [conditions] */
export function conditionTable(page, conditions = []) {
  if (conditions.length === 0) return muted("No condition has been reported yet.");
  return table(page, "Conditions", conditions, (condition) => condition.type, {
    Type: (condition) => condition.type,
    Status: (condition) => condition.status,
    Reason: (condition) => condition.reason,
    Message: (condition) => condition.message,
    Changed: (condition) => h("span.nowrap", ago(condition.lastTransitionTime)),
  });
}
