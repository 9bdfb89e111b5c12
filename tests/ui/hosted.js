// A hosted cluster that is edited in its console and in its spec at the same time.

import assert from "node:assert/strict";
import { join } from "node:path";

import { apply, check, eventually, go, kubectl, link, MARKUP, run, scenario, section, sees } from "./browser.js";

const { BIN_DIR, CLOUD } = process.env;
const cloud = (...words) => run(join(BIN_DIR, "simulate"), ["cloud", "--console", CLOUD, ...words]);
const field = (path) => kubectl(`get hostedcluster lisbon -o jsonpath={${path}}`);
const labels = { team: "shop", tier: "gold" };
const nodePools = [{ name: "workers", initialNodeCount: 1 }];
const file = {
  apiVersion: "hosted.evenkeel.io/v1alpha1",
  kind: "HostedCluster",
  metadata: { name: "lisbon" },
  spec: { gkeConfig: { clusterName: "lisbon", projectID: "demo", region: "europe-west1", imported: false, labels, nodePools } },
};

await apply(file);
await eventually(() => field('.status.conditions[?(@.type=="Synced")].status'), "True");
await kubectl("create clusterrolebinding viewers --clusterrole=view --user=viewer");

await scenario(async (open) => {
  const page = await open(await link());
  await page.getByRole("link", { name: "Hosted clusters" }).click();
  await page.getByRole("link", { name: "lisbon" }).click();
  await sees(page, "In sync");

  const pool = section(page, "Node pools");
  await pool.getByRole("button", { name: "Edit the pool workers" }).click();
  await pool.getByLabel("Size").fill("3");
  await pool.getByRole("button", { name: "Preview" }).click();
  await sees(pool.getByRole("list", { name: "The plan" }), "nodePools[workers]");
  await check(page, "hosted-pool-edit");
  assert.equal(await field(".spec.gkeConfig.nodePools[0].initialNodeCount"), "1");
  const size = () => field(".status.gkeStatus.upstreamSpec.nodePools[0].initialNodeCount");
  await eventually(() => pool.getByRole("button", { name: "Apply the edit" }).click({ timeout: 1000 }).catch(String).then(size), "3");
  nodePools[0].initialNodeCount = 3;
  await sees(page, "In sync");

  // The console's edit runs until it is told to finish, so that the two edits meet.
  await cloud("edit", "lisbon", "/resourceLabels", JSON.stringify({ team: MARKUP, tier: "silver" }), "--takes=1h");
  await sees(section(page, "Operation"), /^.?Running/);
  await kubectl(["patch", "hostedcluster", "lisbon", "--type=merge", "-p", '{"spec":{"gkeConfig":{"labels":{"team":"web","tier":"bronze"}}}}']);
  await cloud("finish", "lisbon");
  const differences = section(page, "Where the spec and the cloud differ");
  await sees(differences.getByRole("row", { name: /^labels\[team\]/ }), '"web"', MARKUP, '"shop"');
  await sees(section(page, "Effective spec").getByRole("row", { name: "labels[team]" }), "Managed, in conflict");
  await sees(section(page, "Effective spec").getByRole("row", { name: "nodePools[workers].initialNodeCount" }), /^.?Managed/);
  await check(page, "hosted-conflict");

  const viewer = await open(await link("--user=viewer"));
  await sees(section(viewer, "What needs attention"), "lisbon", "labels[team]");
  await viewer.getByRole("link", { name: "Hosted clusters" }).click();
  await sees(viewer, "Conflict", "labels[tier]");
  await check(viewer, "hosted-list");
  await viewer.getByRole("link", { name: "lisbon" }).click();
  await sees(section(viewer, "Where the spec"), "In conflict");
  await sees(section(viewer, "Events"), "Conflict");
  assert.equal(await viewer.locator("main").getByRole("button").count(), 0);
  await go(viewer, "workloads");

  // The controller may write the status between the page and the click, and a user then clicks again.
  const clickUntil = (name, read, expected) =>
    eventually(() => page.getByRole("button", { name }).click({ timeout: 1000 }).catch(String).then(read), expected);
  await clickUntil("Keep mine: labels[team]", () => field(".status.gkeStatus.upstreamSpec.labels.team"), "web");
  assert.equal(await field(".status.gkeStatus.upstreamSpec.labels.tier"), "silver");
  await clickUntil("Take cloud's: labels[tier]", () => field(".spec.gkeConfig.labels.tier"), "silver");
  await sees(page, "In sync");

  // The file lacks a later edit, so applying it again would delete nodes.
  await kubectl(["patch", "hostedcluster", "lisbon", "--type=json", "-p", '[{"op":"add","path":"/spec/gkeConfig/nodePools/-","value":{"name":"extra","initialNodeCount":1}}]']);
  const pools = () => field(".status.gkeStatus.syncedSpec.nodePools[*].name");
  await eventually(pools, "workers extra");
  await apply(file);
  await sees(section(page, "Operations to confirm"), "nodePools[extra]", "Disruptive");
  await check(page, "hosted-held");
  assert.equal(await pools(), "workers extra");
  await clickUntil("Confirm: nodePools[extra]", pools, "workers");

  // Keeping the removal of a pool that the console has changed deletes nodes, so it takes a second step.
  await kubectl(["patch", "hostedcluster", "lisbon", "--type=json", "-p", '[{"op":"add","path":"/spec/gkeConfig/nodePools/-","value":{"name":"batch","initialNodeCount":1}}]']);
  await eventually(pools, "workers batch");
  await sees(page, "In sync");
  await cloud("edit", "lisbon", "/initialNodeCount", "5", "--pool=batch", "--takes=1h");
  await kubectl(["patch", "hostedcluster", "lisbon", "--type=json", "-p", '[{"op":"remove","path":"/spec/gkeConfig/nodePools/1"}]']);
  await cloud("finish", "lisbon");
  await page.getByText("Keep mine…").click();
  await sees(differences, "This deletes nodePools[batch] in the cloud");
  await check(page, "hosted-pool");
  await clickUntil("Take cloud's: nodePools[batch]", () => field(".spec.gkeConfig.nodePools[1].initialNodeCount"), "5");

  // An imported cluster manages only the fields that its spec has.
  await kubectl("delete hostedcluster lisbon --cascade=orphan");
  await apply({ ...file, metadata: { name: "observed" }, spec: { gkeConfig: { clusterName: "lisbon", projectID: "demo", region: "europe-west1", imported: true } } });
  await go(page, "hosted", "observed");
  await sees(section(page, "Effective spec").getByRole("row", { name: "kubernetesVersion" }), "Not managed");
});
