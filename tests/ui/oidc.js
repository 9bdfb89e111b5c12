// A sign-in at an OpenID Connect provider that others wrote.

import { check, eventually, kubectl, link, scenario, sees } from "./browser.js";

const { origin } = new URL(await link());
await kubectl("create namespace shop");
await kubectl("create rolebinding shop -n shop --clusterrole=view --group=shop");

await scenario(async (open) => {
  const page = await open(`${origin}/ui/?state=forged&code=1`);
  await sees(page, "This sign-in did not start here.");
  const signIn = page.getByRole("button", { name: "Sign in with OpenID Connect" });
  // The control plane may not have reached the issuer yet.
  await eventually(async () => {
    await page.goto(`${origin}/ui/#/workloads/shop`);
    await page.reload();
    return signIn.waitFor({ timeout: 3000 });
  }, undefined);
  await check(page, "sign-in-oidc");
  // The provider's page names a style sheet of another host.
  await page.route((url) => url.hostname !== "127.0.0.1", (route) => route.abort());
  const authorize = async () => {
    await page.waitForURL(`${process.env.ISSUER}/**`);
    await page.locator("input[name=sub]").first().fill("ann");
    await page.keyboard.press("Enter");
    await sees(page, "ann@example.com", "No policy has placed anything here yet.");
    await page.waitForURL(`${origin}/ui/#/workloads/shop`);
  };
  await signIn.click();
  await authorize();

  // A token that stops working after a while leads to the issuer without a click.
  await page.evaluate(() => {
    localStorage.setItem("evenkeel.token", "expired");
    localStorage.setItem("evenkeel.oidc-sign-in", "0");
    location.reload();
  });
  await authorize();
});
