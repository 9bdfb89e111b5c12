// A hosted cluster's node pools, and the edit of a pool's size and version with a preview of the cloud's operations.

import { HOSTED_API, pathOf, send, warningsOf } from "../api.js";
import { h, valueOf } from "../dom.js";
import { NONE } from "../format.js";
import { button, muted, notice, section, table } from "../widgets.js";
import { cloudOf } from "./hosted-list.js";

/** Where each cloud's config has its pools, and the paths of their fields. */
const FIELDS = {
  AKS: { list: "/spec/aksConfig/nodePools", name: "name", Size: "count", Version: "orchestratorVersion", type: "vmSize", min: "minCount", max: "maxCount" },
  EKS: { list: "/spec/eksConfig/nodeGroups", name: "nodegroupName", Size: "desiredSize", Version: "version", type: "instanceType", min: "minSize", max: "maxSize" },
  GKE: { list: "/spec/gkeConfig/nodePools", name: "name", Size: "initialNodeCount", Version: "version", type: "config.machineType", min: "autoscaling.minNodeCount", max: "autoscaling.maxNodeCount" },
};
const EDITABLE = /** @type {const} */ (["Size", "Version"]);

/** @param {unknown} pool @param {string} path */
function read(pool, path) {
  const value = path.split(".").reduce((parent, key) => /** @type {Config | undefined} */ (parent)?.[key], pool);
  return value === undefined || value === null ? "" : String(value);
}

/** @param {import("../page.js").Page} page @param {string} name */
export function nodePoolSection(page, name) {
  const path = pathOf(HOSTED_API, "hostedclusters", { name });
  /** The pool that is being edited, what was typed, and the patch that was previewed. @type {{pool: string, typed: Dictionary, preview?: {patch: object[], lines: string[]}} | undefined} */
  let edit;
  const change = (/** @type {typeof edit} */ next) => {
    edit = next;
    page.update(true);
  };

  return (/** @type {HostedCluster} */ hosted, /** @type {boolean | undefined} */ mayEdit) => {
    const { provider, config } = cloudOf(hosted);
    const fields = FIELDS[/** @type {keyof typeof FIELDS} */ (provider)];
    const poolsOf = (/** @type {Config | undefined} */ parent) => /** @type {Config[]} */ (parent?.[fields.list.split("/").at(-1) ?? ""] ?? []);
    const nameOf = (/** @type {Config} */ pool) => read(pool, fields.name);
    const [written, effective] = [poolsOf(config), poolsOf(hosted.status?.effectiveSpec)];
    const pools = [...effective, ...written.filter((pool) => !effective.some((other) => nameOf(other) === nameOf(pool)))];
    const indexOf = (/** @type {string} */ pool) => written.findIndex((other) => nameOf(other) === pool);
    if (pools.length === 0) return undefined;

    /** @param {NonNullable<typeof edit>} current */
    function form(current) {
      const index = indexOf(current.pool);
      const shown = pools.find((pool) => nameOf(pool) === current.pool);
      if (index < 0) return notice("warn", `The spec no longer has the pool ${current.pool}.`);
      const write = (/** @type {object[]} */ body, /** @type {Dictionary} */ query = {}) => send(path, { method: "PATCH", query: { fieldManager: "evenkeel-ui", ...query }, body });
      const changes = () =>
        EDITABLE.filter((title) => current.typed[title] && current.typed[title] !== read(shown, fields[title])).map((title) => ({
          op: "add",
          path: `${fields.list}/${index}/${fields[title]}`,
          value: title === "Size" ? Number(current.typed[title]) : current.typed[title],
        }));
      const onsubmit = (/** @type {Event} */ event) => {
        event.preventDefault();
        // The write fails if the spec has changed since its preview.
        const patch = [{ op: "test", path: "/metadata/generation", value: hosted.metadata.generation }, ...changes()];
        void page.act(async () => (current.preview = { patch, lines: patch.length > 1 ? warningsOf(await write(patch, { dryRun: "All" })) : [] }));
      };
      const input = (/** @type {(typeof EDITABLE)[number]} */ title) => {
        const oninput = (/** @type {Event} */ event) => change({ pool: current.pool, typed: { ...current.typed, [title]: valueOf(event).trim() } });
        return h("label.field", title, h("input", { value: read(shown, fields[title]), oninput, ...(title === "Size" ? { type: "number", min: 0, step: 1 } : { autocomplete: "off" }) }));
      };
      const { preview } = current;
      const apply = () => page.act(() => write(preview?.patch ?? []).then(() => change(undefined)), `The pool ${current.pool} is edited.`);
      return h(
        "div.editor",
        { key: current.pool },
        h("h3", `Edit ${current.pool}`),
        h("form.actions", { onsubmit }, EDITABLE.map(input), h("button", "Preview"), button(page, "Cancel", () => change(undefined))),
        preview?.patch.length === 1 && muted("Nothing is changed."),
        preview && preview.patch.length > 1 && [h("ul.plan", { "aria-label": "The plan" }, preview.lines.map((line) => h("li", line))), button(page, "Apply the edit", apply, { style: "primary" })],
      );
    }

    const editButton = (/** @type {Config} */ pool) =>
      indexOf(nameOf(pool)) < 0 ? h("span.muted", "Not in the spec") : button(page, "Edit…", () => change({ pool: nameOf(pool), typed: {} }), { label: `Edit the pool ${nameOf(pool)}`, style: "quiet" });
    return section(
      "Node pools",
      table(page, "Node pools", pools, nameOf, {
        Name: nameOf,
        "Machine type": (pool) => read(pool, fields.type) || NONE,
        Size: (pool) => read(pool, fields.Size) || NONE,
        Range: (pool) => (Number(read(pool, fields.max)) > 0 ? `${read(pool, fields.min) || 0} to ${read(pool, fields.max)}` : NONE),
        Version: (pool) => read(pool, fields.Version) || NONE,
        ...(mayEdit ? { Edit: editButton } : {}),
      }),
      edit && form(edit),
    );
  };
}
