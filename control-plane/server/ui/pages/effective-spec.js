// A hosted cluster's effective spec, with each field marked as managed or not.

import { h } from "../dom.js";
import { badge, muted, section, table, valueView } from "../widgets.js";
import { cloudOf } from "./hosted-list.js";

/** The fields that name an item of a list, such as a node pool. */
const ITEM_KEYS = ["nodegroupName", "name"];

/** Expands the path of an atomic group, such as `pools[a].min+max`, into the paths of its fields. @param {string} path */
function expandGroup(path) {
  const [, parent = "", fields] = /^(.*\.)?(\w+(?:\+\w+)+)$/.exec(path) ?? [];
  return fields ? fields.split("+").map((field) => parent + field) : [path];
}

/**
 * Returns the leaves of a config, with paths as the controller writes them.
 * @param {unknown} value @param {string} path @param {Set<string>} managed @returns {[string, unknown][]}
 */
function leaves(value, path, managed) {
  const isWhole = managed.has(path) && !path.endsWith("]");
  if (typeof value !== "object" || value === null || isWhole || Object.keys(value).length === 0) return [[path, value]];
  const hasKeys = /(tags|labels)$/i.test(path) || [...managed].some((other) => other.startsWith(`${path}[`));
  if (!Array.isArray(value)) {
    return Object.entries(value).flatMap(([key, inner]) => leaves(inner, hasKeys ? `${path}[${key}]` : path ? `${path}.${key}` : key, managed));
  }
  const key = ITEM_KEYS.find((key) => value.every((item) => typeof item?.[key] === "string"));
  if (!key) return [[path, value]];
  return value.flatMap(({ [key]: name, ...item }) => leaves(item, `${path}[${name}]`, managed));
}

/** @param {import("../page.js").Page} page @param {HostedCluster} hosted */
export function effectiveSpecSection(page, hosted) {
  const { effectiveSpec, managedFields = [], conflicts = [], drift = [] } = hosted.status ?? {};
  if (!effectiveSpec) return section("Effective spec", muted("The cluster has not been read from its cloud yet."));
  const managed = new Set(managedFields.flatMap(expandGroup));
  const covers = (/** @type {Difference[]} */ differences, /** @type {string} */ path) =>
    differences.flatMap((difference) => expandGroup(difference.path)).some((other) => path === other || path.startsWith(`${other}.`));
  const mark = (/** @type {string} */ path) => {
    if (covers(conflicts, path)) return badge("bad", "Managed, in conflict");
    if (covers(drift, path)) return badge("warn", "Managed, not pushed yet");
    if (managed.has(path) || [...managed].some((other) => other.startsWith(`${path}[`))) return "Managed";
    const own = cloudOf(hosted).config[path];
    return h("span.muted", own !== undefined && typeof own !== "object" ? "Identity or access" : "Not managed");
  };
  const isSet = (/** @type {[string, unknown]} */ [path, value]) => managed.has(path) || !["null", '""', "[]", "{}"].includes(JSON.stringify(value));
  return section(
    "Effective spec",
    muted("A managed field is in the spec, and is kept in sync. The others show what the cloud reports, unless they are empty."),
    table(page, "Effective spec", leaves(effectiveSpec, "", managed).filter(isSet), ([path]) => path, {
      Field: ([path]) => h("code", path),
      Value: ([, value]) => valueView(value),
      Management: ([path]) => mark(path),
    }),
  );
}
