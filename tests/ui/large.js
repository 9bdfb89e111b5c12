// A fleet of several pages, whose last cluster is not ready. Prints how long it takes to load and to scroll.

import assert from "node:assert/strict";

import { check, go, kubectl, link, scenario, sees } from "./browser.js";

const size = Number(process.env.CLUSTERS);
const last = `c${String(size - 1).padStart(5, "0")}`;

await scenario(async (open) => {
  let release;
  const released = new Promise((resolve) => (release = resolve));
  const lists = [];
  const page = await open(await link(), async (page) => {
    page.on("response", (response) => /clusters\?.*limit/.test(response.url()) && lists.push(response.text()));
    await page.route(/continue=[^&]/, (route) => released.then(() => route.continue()));
  });
  await sees(page, `${size - 1} of ${size}`);
  await go(page, "clusters");
  await sees(page, "c00000", "250 clusters so far");
  release();
  await sees(page, `${size.toLocaleString("en")} clusters in 8 regions`);
  assert.ok((await Promise.all(lists)).every((text) => !/apiEnablements|managedFields/.test(text)));
  assert.match(await page.locator("tbody tr").first().innerText(), new RegExp(`^${last}[^]*Not ready`));
  await check(page, "large");

  await page.unroute(/continue=[^&]/);
  const started = Date.now();
  await page.reload();
  await sees(page, "c00000");
  const first = Date.now() - started;
  await sees(page, "clusters in 8 regions");
  console.log(`The first rows came after ${first} ms, and all ${size} clusters after ${Date.now() - started} ms.`);
  const frames = await page.evaluate(async () => {
    const times = [];
    for (let before = performance.now(); times.length < 100; before = performance.now()) {
      scrollBy(0, 120);
      await new Promise(requestAnimationFrame);
      times.push(performance.now() - before);
    }
    return times.sort((a, b) => a - b);
  });
  console.log(`While scrolling, a frame took ${frames[50].toFixed(0)} ms (median) and ${frames[95].toFixed(0)} ms (p95).`);
  await page.keyboard.press("End");
  await page.getByRole("row").and(page.locator(`[aria-rowindex="${size + 1}"]`)).waitFor();
  assert.ok((await page.getByRole("row").count()) < 50);

  await page.getByRole("button", { name: "Cluster", exact: true }).click();
  await page.keyboard.press("Home");
  await page.locator('tr[aria-rowindex="2"]', { hasText: "c00000" }).waitFor();

  await kubectl("label cluster c00123 ring=canary");
  const names = async (text, first) => {
    await page.getByLabel("Search clusters").fill(text);
    await page.locator("tbody tr:only-child", { hasText: first }).waitFor();
  };
  await names("ring=canary", "c00123");
  await sees(page.locator("tbody"), "ring=canary");
  await names("C00321", "c00321");
  await page.getByLabel("Search clusters").fill("ring=can");
  await sees(page, "No cluster matches the search.");
});
