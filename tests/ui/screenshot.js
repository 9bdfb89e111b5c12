// Saves the page of the demo's Deployment. screenshot.sh runs this.

import { go, link, scenario, sees } from "./browser.js";

await scenario(async (open) => {
  const page = await open(await link());
  await sees(page, "clusters in");
  await go(page, "workloads", "shop", "web-deployment");
  await sees(page, "Regions", "Health in each cluster", "Show log");
  await page.setViewportSize({ width: 1280, height: 900 });
  await page.screenshot({ path: process.argv[2] });
});
