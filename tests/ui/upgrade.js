// A FleetUpgrade of a cluster that its owner upgrades.

import assert from "node:assert/strict";

import { apply, ask, check, go, kubectl, link, press, scenario, section, sees } from "./browser.js";

await apply({ apiVersion: "hosted.evenkeel.io/v1alpha1", kind: "FleetUpgrade", metadata: { name: "next" }, spec: { clusterSelector: {}, kubernetesVersion: "1.37", evacuate: true } });
await kubectl("create clusterrolebinding viewers --clusterrole=view --user=viewer");

await scenario(async (open) => {
  const viewer = await open(await link("--user=viewer"));
  await sees(section(viewer, "What needs attention"), "Needs approval");
  await viewer.getByRole("link", { name: "next" }).click();
  await sees(section(viewer, "Versions"), "1.36", "m1");
  await sees(section(viewer, "next"), "0 of 1 cluster done", "its owner upgrades it to 1.37");
  assert.equal(await section(viewer, "next").getByRole("button").count(), 0);

  const page = await open(await link());
  await page.getByRole("link", { name: "Upgrades" }).click();
  const upgrade = section(page, "next");
  await upgrade.getByRole("button", { name: "Approve stage remaining" }).click();
  await sees(upgrade, "takes 1 cluster to Kubernetes 1.37, each after a drain", "The preflight finds nothing");
  await check(page, "upgrade-approval");
  await upgrade.getByRole("button", { name: "Cancel" }).click();
  assert.equal((await kubectl("get fleetupgrade next -o jsonpath={.status.approvals}")).trim(), "");
  await upgrade.getByRole("button", { name: "Approve stage remaining" }).click();
  await upgrade.getByRole("button", { name: "Upgrade stage remaining" }).click();
  await sees(upgrade, "Waits for a cluster's owner", "Kept drained");
  await check(page, "upgrade");
  await upgrade.getByRole("button", { name: "Pause" }).click();
  await sees(upgrade, "These clusters stay drained");
  await upgrade.getByRole("button", { name: "Resume" }).click();
  await sees(upgrade, "Waits for a cluster's owner");
  await go(page, "clusters", "m1");
  await press(page, "Uncordon");
  await sees(page, "a FleetUpgrade keeps cluster/m1 drained");
  await go(page, "upgrades");

  await ask("upgrade");
  await sees(upgrade, "Succeeded", "1 of 1 cluster done", "m1", "is approved by evenkeel-admin");
  await sees(section(page, "Versions"), "1.37");
});
