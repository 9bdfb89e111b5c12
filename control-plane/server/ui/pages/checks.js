// The measurements of metric checks, each as a small plot with its bounds.

import { h } from "../dom.js";
import { count } from "../format.js";
import { muted } from "../widgets.js";

/** @type {Record<string, Tone>} */
const TONES = { Passed: "good", Failed: "bad", NoData: "neutral" };
const MAX_PLOTS = 12;

/** @param {CheckStatus} check */
function plot({ name, cluster, min, max, failures = 0, message, measurements = [] }) {
  const bounds = [min, max].filter((bound) => bound !== undefined);
  const numbers = measurements.map(({ value = "" }) => Number.parseFloat(value.replace("inf", "Infinity")));
  const finite = [0, ...bounds, ...numbers].filter(Number.isFinite);
  const [low, high] = [Math.min(...finite), Math.max(...finite)];
  const height = (/** @type {number} */ value) => Math.min(1, Math.max(0, (value - low) / (high - low || 1))) || 0;
  const limits = [min !== undefined && `at least ${min}`, max !== undefined && `at most ${max}`].filter(Boolean).join(" and ");
  const values = measurements.map(({ value }) => value ?? "no data");
  return h(
    "li",
    { key: `${cluster} ${name}` },
    h("strong", `${name} in ${cluster}`),
    h(
      "div.plot",
      { role: "img", "aria-label": `The measurements, oldest first: ${values.join(", ")}` },
      bounds.map((bound) => h("span.bound", { "--height": height(bound) })),
      measurements.map(({ time, result = "" }, index) => h(`span.point.${TONES[result]}`, { "--height": height(numbers[index] ?? 0), title: `${values[index]} at ${time}` })),
    ),
    h("small", `Last: ${values.at(-1)}. It must be ${limits}. ${count(failures, "failure")}.`),
    measurements.at(-1)?.result === "NoData" && h("small", message),
  );
}

/** The checks with the most failures come first. @param {CheckStatus[]} [checks] */
export function checkPlots(checks = []) {
  const sorted = [...checks].sort((a, b) => (b.failures ?? 0) - (a.failures ?? 0));
  return sorted.length > 0 && [h("ul.checks", { "aria-label": "Metric checks" }, sorted.slice(0, MAX_PLOTS).map(plot)), sorted.length > MAX_PLOTS && muted(`${sorted.length - MAX_PLOTS} more checks are not shown.`)];
}
