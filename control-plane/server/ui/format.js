// Writes times, quantities and values as text.

import { serverTime } from "./api.js";

/** @type {Record<string, number>} */
const SUFFIXES = { n: 1e-9, u: 1e-6, m: 1e-3, k: 1e3, M: 1e6, G: 1e9, T: 1e12, P: 1e15, E: 1e18 };
const BINARY_UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];
const numbers = new Intl.NumberFormat("en", { maximumFractionDigits: 1 });

export const NONE = "–";
export const compareText = new Intl.Collator("en", { numeric: true }).compare;

/** @param {ApiObject} a @param {ApiObject} b */
export function byName(a, b) {
  return compareText(a.metadata.name, b.metadata.name);
}

/** Returns the number of a Kubernetes quantity. @param {string} [text] */
export function quantity(text = "0") {
  const [, number = text, suffix = ""] = /^(.*\d\.?)([KMGTPE]i|[numkMGTPE])$/.exec(text) ?? [];
  const factor = suffix.endsWith("i") ? 1024 ** ("KMGTPE".indexOf(suffix.charAt(0)) + 1) : (SUFFIXES[suffix] ?? 1);
  return Number(number) * factor;
}

/** Returns a part and its whole, such as `1.5 of 16 GiB`. @param {string} resource @param {number} part @param {number} whole */
export function share(resource, part, whole) {
  const power = resource === "memory" ? Math.floor(Math.log2(Math.max(whole, 1)) / 10) : 0;
  const unit = resource === "memory" ? ` ${BINARY_UNITS[power]}` : "";
  return `${numbers.format(part / 1024 ** power)} of ${numbers.format(whole / 1024 ** power)}${unit}`;
}

/** Returns a number with its noun. @param {number} number @param {string} noun */
export function count(number, noun) {
  return `${numbers.format(number)} ${noun}${number === 1 ? "" : "s"}`;
}

/** @param {string} time */
export function secondsSince(time) {
  return (serverTime() - Date.parse(time)) / 1000;
}

/** @param {string | undefined} time */
export function ago(time) {
  if (!time) return NONE;
  const seconds = Math.max(0, secondsSince(time));
  const units = /** @type {const} */ ([[86400, "d"], [3600, "h"], [60, "min"]]);
  const [size, unit] = units.find(([size]) => seconds >= 2 * size) ?? [1, "s"];
  return `${Math.floor(seconds / size)} ${unit} ago`;
}

/** @param {Dictionary} [entries] */
export function pairs(entries = {}) {
  return Object.entries(entries).map(([key, value]) => `${key}=${value}`);
}

/** Returns a value of a provider config. @param {unknown} value */
export function valueText(value) {
  if (value === undefined || value === null) return "not set";
  const line = JSON.stringify(value);
  return line.length > 60 ? JSON.stringify(value, null, 1) : line;
}

/** @param {{status?: {conditions?: Condition[]}} | undefined} object @param {string} type */
export function conditionOf(object, type) {
  return object?.status?.conditions?.find((condition) => condition.type === type);
}

/** Groups items by a name, in the order of the names. @template T @param {T[]} items @param {(item: T) => string} nameOf */
export function groupBy(items, nameOf) {
  return [...Map.groupBy(items, nameOf)].sort(([a], [b]) => compareText(a, b));
}
