// Where the requests for a GlobalEndpoint go, now and after a simulated change.

import { h } from "../dom.js";
import { NONE } from "../format.js";
import { badge, chips, muted, notice, section, table } from "../widgets.js";

/** @typedef {import("../page.js").Page} Page */

/** @param {number} [share] */
function shareBar(share = 0) {
  return h("span.meter", h("span", `${share}%`), h("span.bar", { "aria-hidden": "true", "--size": share / 100 }));
}

/** @param {Page} page @param {TrafficReport} report */
export function trafficSection(page, { name, hostname, targets, message, isProblem }) {
  return section(
    `Traffic to ${hostname}`,
    isProblem ? notice("warn", message) : muted(message),
    table(page, `Targets of ${name}`, targets, (target) => target.cluster, {
      Cluster: (target) => target.cluster,
      Share: (target) => shareBar(target.share),
      State: (target) => badge(target.state === "Published" && target.reason !== "LastTarget" ? "good" : target.state === "Unpublished" ? "neutral" : "warn", target.state),
      Addresses: (target) => chips(target.addresses ?? []) || NONE,
      Message: (target) => target.message ?? NONE,
    }),
  );
}

/** @param {Page} page @param {TrafficEffect[]} effects */
export function trafficEffects(page, effects) {
  const shares = (/** @type {Share[]} */ all = []) => chips(all.map(({ cluster, share }) => `${cluster} ${share}%`)) || NONE;
  return table(page, "Traffic", effects, ({ namespace, name }) => `${namespace}/${name}`, {
    "Traffic to": (effect) => effect.hostname,
    Now: (effect) => shares(effect.before),
    Afterwards: (effect) => [shares(effect.after), effect.message && notice("bad", effect.message)],
  });
}
