// Saves the page of the demo's Deployment. screenshot.sh runs this.

import { go, kubectl, link, scenario, sees } from "./browser.js";

// The demo's failover has left a cluster empty.
const workloads = [{ apiVersion: "apps/v1", kind: "Deployment", namespace: "shop", name: "web" }];
await kubectl("create -f -", { apiVersion: "apps.karmada.io/v1alpha1", kind: "WorkloadRebalancer", metadata: { name: "web" }, spec: { workloads } });

await scenario(async (open) => {
  const page = await open(await link());
  await sees(page, "clusters are Ready");
  await go(page, "workloads", "shop", "web-deployment");
  await sees(page, "Regions", "Health in each cluster", "Show log", "Rebalanced", "Skew 0");
  await sees(page.locator(".heading"), /^.?Healthy/);
  await page.setViewportSize({ width: 1280, height: 900 });
  await page.screenshot({ path: process.argv[2] });
});
