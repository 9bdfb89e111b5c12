// Saves the page of the demo's Deployment. screenshot.sh runs this.

import { eventually, go, kubectl, link, scenario, sees } from "./browser.js";

// The demo's failover has left a cluster empty, which gets the new replicas once it has returned.
await eventually(() => kubectl("get clusters -o jsonpath={..taints[*].key}"), "");
await kubectl("scale deployment web -n shop --replicas=18");

await scenario(async (open) => {
  const page = await open(await link());
  await sees(page, "clusters are Ready");
  await go(page, "workloads", "shop", "web-deployment");
  await sees(page, "Regions", "Health in each cluster", "Show log", "Scaled", "Skew 0");
  await sees(page.locator(".heading"), /^.?Healthy/);
  await page.setViewportSize({ width: 1280, height: 900 });
  await page.screenshot({ path: process.argv[2] });
});
