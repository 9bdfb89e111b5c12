// From an empty fleet to a drained cluster, and what happens to a page when its connection or its session ends.

import assert from "node:assert/strict";
import { spawn } from "node:child_process";
import { createServer } from "node:http";
import { join } from "node:path";

import { ask, check, eventually, kubectl, link, MARKUP, press, run, scenario, section, sees } from "./browser.js";

const { BIN_DIR, DATA_DIR, MEMBER_KUBECONFIG } = process.env;
const taints = () => kubectl("get cluster paris -o jsonpath={.spec.taints[*].key}");

await scenario(async (open) => {
  const address = await link();
  const page = await open(address.replace("/ui/", "/ui"));
  await sees(page, "No cluster has joined yet.");
  assert.ok(!page.url().includes("code"), "the link's code stays in the history");
  await check(page, "empty");
  const second = await open(address);
  await sees(second, "has been used");
  await check(second, "sign-in");

  await page.getByRole("navigation").getByRole("link", { name: "Add a cluster" }).press("Enter");
  await page.getByLabel("Cluster name").fill("paris");
  await page.keyboard.press("Enter");
  await sees(page, "Waiting for the agent of paris", "--advertise");
  const copy = async (what) => {
    await page.getByRole("button", { name: `Copy the ${what}` }).click();
    await sees(page, `The ${what} is copied.`);
    return page.evaluate(() => navigator.clipboard.readText());
  };
  const member = { env: { ...process.env, KUBECONFIG: MEMBER_KUBECONFIG } };
  assert.match(await run("sh", ["-c", (await copy("command")).replace("apply", "apply --dry-run=client")], member), /deployment.apps\/evenkeel-agent/);
  await page.getByText("Run the agent outside the cluster").click();
  const [program, ...flags] = (await copy("agent's command line")).trim().split(" ");
  await check(page, "add-cluster");
  const agent = spawn(join(BIN_DIR, program), [...flags, "--identity-dir", join(DATA_DIR, "agent"), "--health-bind=127.0.0.1:0", "--kubeconfig", MEMBER_KUBECONFIG], { stdio: "ignore" });
  agent.unref();
  process.on("exit", () => agent.kill());
  await sees(section(page, "Wait for it"), "Active");

  // The API rejects markup in a label, so it is put into the response.
  await kubectl("label cluster paris note=PLACEHOLDER");
  await page.route(/view=detail/, async (route) => {
    if (route.request().url().includes("watch=")) return route.continue();
    const response = await route.fetch();
    await route.fulfill({ response, body: (await response.text()).replace("PLACEHOLDER", MARKUP) });
  });
  await page.getByRole("link", { name: "paris" }).click();
  await sees(page, `note=${MARKUP}`);
  assert.equal(await page.locator("main img, main b").count(), 0);
  await page.unroute(/view=detail/);
  await sees(section(page, "Zones"), / of /);
  await check(page, "cluster");

  // A write that follows a change which the page has not shown is rejected.
  await page.route(/fieldManager/, async (route) => {
    await kubectl(["patch", "cluster", "paris", "--type=merge", "-p", '{"spec":{"taints":[{"key":"theirs","effect":"NoSchedule"}]}}']);
    await route.continue();
  }, { times: 1 });
  await page.getByRole("button", { name: "Cordon", exact: true }).click();
  await sees(page, "nothing was written", "theirs:NoSchedule");
  assert.equal(await taints(), "theirs");
  await press(page, "Cordon");
  await eventually(taints, "theirs cluster.karmada.io/unschedulable");
  await sees(page.locator(".heading"), "Cordoned");
  await press(page, "Drain…");
  await sees(page, "Draining moves the workloads of paris", "No workload would move.");
  await check(page, "drain");
  await press(page, "Drain paris");
  await sees(page.locator(".heading"), /^.?Drained/);
  await press(page, "Uncordon");
  await eventually(taints, "theirs");

  const stop = () => kubectl(["get", "cluster", "paris", "-o", "jsonpath={.metadata.annotations.delivery\\.evenkeel\\.io/paused}"]);
  await press(page, "Pause changes…");
  await press(page, "Pause paris");
  await press(page, "Resume…");
  assert.match(await stop(), /"user":"[^"]/);
  await sees(page, "Nothing would change.");
  await press(page, "Resume paris");
  await eventually(stop, "");

  // Another origin in the same browser can neither write as the user nor frame the page.
  const origin = new URL(address).origin;
  const other = createServer((_, response) => response.setHeader("Content-Type", "text/html").end(`<iframe src="${origin}/ui/"></iframe>`)).listen(0, "127.0.0.1").unref();
  const visitor = await page.context().newPage();
  await visitor.goto(`http://127.0.0.1:${other.address().port}`);
  const answered = visitor.waitForResponse(/namespaces/);
  await visitor.evaluate((url) => fetch(url, { method: "POST", mode: "no-cors", credentials: "include", body: '{"metadata":{"name":"forged"}}' }).catch(String), `${origin}/api/v1/namespaces`);
  assert.equal((await answered).status(), 403);
  assert.ok(visitor.frames().every((frame) => !frame.url().startsWith(origin)));
  await visitor.close();

  await ask("STOP");
  await sees(page.getByRole("alert"), "Disconnected");
  await check(page, "disconnected");
  await ask("CONT");
  await ask("restart");
  await kubectl("label cluster paris back=again");
  await sees(page, "back=again");
  await page.getByText("Disconnected").waitFor({ state: "detached" });

  const token = await page.evaluate(() => localStorage.getItem("evenkeel.token"));
  await page.getByRole("button", { name: "Sign out" }).click();
  await sees(page, "You are signed out.");
  await page.evaluate((token) => localStorage.setItem("evenkeel.token", token), token);
  await page.reload();
  await sees(page, "Your session has ended.");
});
