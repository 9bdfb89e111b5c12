// A hosted cluster's node pools, and the edit of a pool's size and version with a preview of the cloud's operations.

import { hasGeneration, HOSTED_API, patchShown, pathOf, warningsOf } from "../api.js";
import { h } from "../dom.js";
import { NONE } from "../format.js";
import { onSubmit, Panel } from "../panel.js";
import { button, muted, notice, section, table } from "../widgets.js";
import { cloudOf, upstreamOf } from "./hosted-list.js";

/** Where each cloud's config has its pools, and the paths of their fields. */
const FIELDS = {
  AKS: { list: "/spec/aksConfig/nodePools", name: "name", Size: "count", Version: "orchestratorVersion", type: "vmSize", min: "minCount", max: "maxCount" },
  EKS: { list: "/spec/eksConfig/nodeGroups", name: "nodegroupName", Size: "desiredSize", Version: "version", type: "instanceType", min: "minSize", max: "maxSize" },
  GKE: { list: "/spec/gkeConfig/nodePools", name: "name", Size: "initialNodeCount", Version: "version", type: "config.machineType", min: "autoscaling.minNodeCount", max: "autoscaling.maxNodeCount" },
};
/** @typedef {{patch: object[], lines: string[], shown: ApiObject["metadata"]}} Preview */

const EDITABLE = /** @type {const} */ (["Size", "Version"]);

/** @param {unknown} pool @param {string} path */
function read(pool, path) {
  const value = path.split(".").reduce((parent, key) => /** @type {Config | undefined} */ (parent)?.[key], pool);
  return value === undefined || value === null ? "" : String(value);
}

/** @param {import("../page.js").Page} page @param {string} name */
export function nodePoolSection(page, name) {
  const path = pathOf(HOSTED_API, "hostedclusters", { name });
  /** The pool that is being edited, and the edit that was previewed for a generation. @type {Panel<{pool: string, preview?: Preview}>} */
  const panel = new Panel(page);

  return (/** @type {HostedCluster} */ hosted, /** @type {boolean | undefined} */ mayEdit) => {
    const { provider, config } = cloudOf(hosted);
    const fields = FIELDS[/** @type {keyof typeof FIELDS} */ (provider)];
    const poolsOf = (/** @type {Config | undefined} */ parent) => /** @type {Config[]} */ (parent?.[fields.list.split("/").at(-1) ?? ""] ?? []);
    const nameOf = (/** @type {Config} */ pool) => read(pool, fields.name);
    const [written, effective] = [poolsOf(config), poolsOf(hosted.status?.effectiveSpec)];
    const upstream = poolsOf(upstreamOf(hosted));
    const pools = [...effective, ...written.filter((pool) => !effective.some((other) => nameOf(other) === nameOf(pool)))];
    const indexOf = (/** @type {string} */ pool) => written.findIndex((other) => nameOf(other) === pool);
    if (pools.length === 0) return undefined;

    /** A field that the spec does not set has the cloud's value. @param {string} pool @param {string} field */
    const specified = (pool, field) => read(written[indexOf(pool)], field) || read(effective.find((other) => nameOf(other) === pool), field);

    /** Shows what the cloud has, and beside it what the spec has yet to make of it. @param {string} field */
    const inForce = (field) => (/** @type {Config} */ pool) => {
      const actual = read(upstream.find((other) => nameOf(other) === nameOf(pool)), field);
      const wanted = read(written[indexOf(nameOf(pool))], field);
      return [actual || NONE, wanted && wanted !== actual && h("small", `The spec has ${wanted}.`)];
    };

    /** @param {NonNullable<typeof panel.subject>} edit */
    function form(edit) {
      const { pool, preview } = edit;
      const index = indexOf(pool);
      if (index < 0) return notice("warn", `The spec no longer has the pool ${pool}.`);
      const onsubmit = onSubmit((typed) => {
        /** @type {object[]} */
        const patch = [];
        for (const title of EDITABLE) {
          const text = typed[title]?.trim();
          if (text && text !== specified(pool, fields[title])) patch.push({ op: "add", path: `${fields.list}/${index}/${fields[title]}`, value: title === "Size" ? Number(text) : text });
        }
        edit.preview = undefined;
        return showPreview(edit, patch);
      });
      const oninput = () => {
        edit.preview = undefined;
        page.update(true);
      };
      const input = (/** @type {(typeof EDITABLE)[number]} */ title) => {
        const props = title === "Size" ? { type: "number", min: 0, step: 1, "data-first": true } : { autocomplete: "off" };
        return h("label.field", title, h("input", { name: title, value: specified(pool, fields[title]), oninput, ...props }));
      };
      const apply = (/** @type {Preview} */ { patch, shown }) => panel.submit(() => patchShown(path, hasGeneration(shown), patch), `The pool ${pool} is edited.`, () => ({ pool }));
      return h(
        "div.editor",
        h("h3", `Edit ${pool}`),
        h("form.actions", { onsubmit }, EDITABLE.map(input), h("button", "Preview"), panel.closeButton()),
        preview?.patch.length === 0 && muted("The spec has these values already."),
        preview && preview.patch.length > 0 && [h("ul.plan", { "aria-label": "The plan" }, preview.lines.map((line) => h("li", line))), button(page, "Apply the edit", () => apply(preview), { style: "primary" })],
      );
    }

    /** @param {NonNullable<typeof panel.subject>} edit @param {object[]} patch */
    function showPreview(edit, patch) {
      const shown = hosted.metadata;
      return page.act(async () => {
        const lines = patch.length > 0 ? warningsOf(await patchShown(path, hasGeneration(shown), patch, { dryRun: "All" })) : [];
        edit.preview = { patch, lines, shown };
      });
    }

    const editButton = (/** @type {Config} */ pool) =>
      indexOf(nameOf(pool)) < 0 ? h("span.muted", "Not in the spec") : button(page, "Edit…", () => panel.open({ pool: nameOf(pool) }), { label: `Edit the pool ${nameOf(pool)}`, style: "quiet" });
    return section(
      "Node pools",
      table(page, "Node pools", pools, nameOf, {
        Name: nameOf,
        "Machine type": (pool) => read(pool, fields.type) || NONE,
        Size: inForce(fields.Size),
        Range: (pool) => (Number(read(pool, fields.max)) > 0 ? `${read(pool, fields.min) || 0} to ${read(pool, fields.max)}` : NONE),
        Version: inForce(fields.Version),
        ...(mayEdit ? { Edit: editButton } : {}),
      }),
      panel.subject && panel.view("Edit a pool", form(panel.subject)),
    );
  };
}
