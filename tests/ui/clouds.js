// What the pages say about hosted clusters and upgrades during a stop, a failure and a slow preflight. blue is in EKS, and green in AKS.

import assert from "node:assert/strict";

import { apply, ask, check, command, eventually, go, kubectl, link, press, scenario, section, sees } from "./browser.js";

const fault = (value) => ask(JSON.stringify(value));
const size = () => kubectl("get hostedcluster green -o jsonpath={.status.aksStatus.upstreamSpec.nodePools[0].count}");

async function resize(page, cluster, pool, nodes) {
  await go(page, "hosted", cluster);
  await press(page, `Edit the pool ${pool}`);
  await page.getByLabel("Size").fill(nodes);
  await press(page, "Preview");
}

await scenario(async (open) => {
  const page = await open(await link());
  await sees(page, "Nothing needs attention.");
  await resize(page, "blue", "workers", "9");
  await sees(page.getByRole("status"), "desiredSize: 9 is not valid: must not be greater than maxSize (5)");
  assert.equal(await page.getByRole("button", { name: "Apply the edit" }).count(), 0);

  await go(page, "overview");
  await press(page, "Pause changes…");
  await page.getByLabel("Reason").fill("a drill");
  await page.keyboard.press("Enter");
  await sees(page.getByRole("complementary"), "evenkeel-admin has paused all changes in the fleet: a drill.");
  for (const path of [["clusters"], ["clusters", "green"], ["hosted"], ["hosted", "green"]]) {
    await go(page, ...path);
    await page.locator('main [data-state="Paused"]').first().waitFor();
    assert.equal(await page.locator('[data-state="InSync"], [data-state="Active"]').count(), 0, path.join("/"));
  }
  assert.match(await kubectl("get hostedcluster green"), / Paused$/);
  await resize(page, "green", "system", "1");
  await press(page, "Apply the edit");
  await sees(section(page, "Node pools"), "The spec has 1.");
  assert.match(await command("resume", "--dry-run"), /Shrink +green +HostedCluster green/);
  await go(page, "overview");
  await press(page, "Resume…");
  await sees(page.getByRole("list", { name: "What would change" }), "Shrink", "HostedCluster green");
  await check(page, "resume");

  const other = await open(await link());
  await sees(other, "What needs attention");
  await resize(other, "green", "system", "2");
  await press(other, "Apply the edit");
  await sees(other, "The pool system is edited.");
  await other.close();
  await press(page, "Resume the fleet");
  await sees(page, "The plan has changed", "Nothing would change.");
  await press(page, "Resume the fleet");
  await sees(page, "Nothing needs attention.");
  assert.equal(await size(), "2");

  await fault({ kind: "late", path: "/insights", seconds: 20 });
  await kubectl("label cluster blue ring=canary");
  await apply({ apiVersion: "hosted.evenkeel.io/v1alpha1", kind: "FleetUpgrade", metadata: { name: "next" }, spec: { clusterSelector: { matchLabels: { ring: "canary" } }, kubernetesVersion: "1.35" } });
  await go(page, "upgrades");
  await press(page, "Approve stage remaining");
  await sees(page.getByRole("list", { name: "The preflight" }), "Still checking");
  assert.match(await kubectl("get fleetupgrade next"), / UpgradeNeedsApproval /);
  await kubectl("delete fleetupgrade next");

  await fault({ kind: "fails", method: "PUT", path: "agentPools/system", code: "QuotaExceeded", message: "no cores are left", times: 100 });
  await resize(page, "green", "system", "4");
  await press(page, "Apply the edit");
  await sees(section(page, "Operation"), "no cores are left");
  await go(page, "overview");
  await sees(section(page, "What needs attention"), "green", "Not in sync");
  await eventually(async () => /HostedCluster green: NotSynced/.test(await command("status", "-A")), true);
  assert.doesNotMatch(await page.locator("main").innerText(), /[{}\\]/, "a raw error is shown");
});
