// A FleetUpgrade whose step the cloud fails once.

import { check, link, scenario, section, sees } from "./browser.js";

await scenario(async (open) => {
  const page = await open(await link());
  await page.getByRole("link", { name: "Upgrades" }).click();
  const upgrade = section(page, "next");
  await sees(upgrade, "Upgrade failed", "a pod stays");
  await check(page, "upgrade-failed");
  await upgrade.getByRole("button", { name: "Retry the step of green" }).click();
  await sees(upgrade, "Succeeded", "1 of 1 cluster done");
});
