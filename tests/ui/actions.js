// Each action does what its form has shown, by the keyboard alone, and no page says more than it knows. The members are real.

import assert from "node:assert/strict";

import { apply, ask, check, command, eventually, go, inMember, kubectl, link, press, scenario, section, sees } from "./browser.js";
import { DIVIDED, podTemplate, policyOf, strategy, workload } from "./manifests.js";

const { NS: namespace } = process.env;
const hub = (words) => kubectl(`${words} -n ${namespace}`);
const field = (object, path) => hub(`get ${object} -o jsonpath={${path}}`);
const reaches = (name, state) => eventually(async () => JSON.parse(await command("where", name, "-n", namespace, "-o", "json")).state, state);
const focusedText = (page) => page.evaluate(() => document.activeElement.textContent);

const web = workload("Deployment", "web", { replicas: 6 });
const nightly = { apiVersion: "batch/v1", kind: "CronJob", metadata: { name: "web", namespace }, spec: { schedule: "@yearly", jobTemplate: { spec: { template: podTemplate("nightly") } } } };
nightly.spec.jobTemplate.spec.template.spec.restartPolicy = "Never";
const staged = workload("Deployment", "staged");
const balancer = { apiVersion: "v1", kind: "Service", metadata: { name: "front", namespace }, spec: { selector: { app: "elsewhere" }, ports: [{ port: 80 }] } };
await kubectl("label cluster m1 ring=canary");
await apply(
  strategy("two", [{ name: "first", labelSelector: { matchLabels: { ring: "canary" } }, requireApproval: true }, { name: "after", labelSelector: {} }]),
  ...[web, nightly, staged, balancer, workload("Deployment", "unclaimed")],
  ...[policyOf(web, ["m1", "m2"], { placement: DIVIDED }), policyOf(nightly), policyOf(staged, ["m1", "m2"], { rolloutStrategyName: "two" }), policyOf(balancer, ["m2"])],
);
await kubectl("create clusterrole clusters --verb=get,list,watch,patch --resource=clusters.cluster.karmada.io");
await kubectl("create clusterrolebinding ann --clusterrole=clusters --user=ann");
await hub("create rolebinding team --clusterrole=view --user=bob");

async function scaling(page) {
  await go(page, "workloads", namespace, "web-deployment");
  await press(page, "Scale…");
  await page.getByLabel("Replicas").fill("9");
  await page.keyboard.press("Escape");
  await page.getByLabel("Replicas").waitFor({ state: "detached" });
  assert.equal(await focusedText(page), "Scale…");
  await page.keyboard.press("Enter");
  await eventually(() => page.getByLabel("Replicas").inputValue(), "6");
  await page.getByLabel("Replicas").fill("2");
  await hub("scale deployment web --replicas=8");
  await page.getByLabel("Replicas").press("Enter");
  await sees(page, "nothing was written", "The template has 8 replicas");
  assert.equal(await field("deployment web", ".spec.replicas"), "8");
  await page.getByLabel("Replicas").fill("6");
  await press(page, "Scale web");
  await eventually(() => field("deployment web", ".spec.replicas"), "6");
}

async function restarting(page) {
  await hub("rollout pause deployment/web");
  await press(page, "Restart…");
  await sees(page, "The Deployment is paused");
  assert.equal(await page.getByRole("button", { name: "Restart web" }).count(), 0);
  await hub("rollout resume deployment/web");
  await go(page, "workloads", namespace, "deployment%2Funclaimed");
  await press(page, "Restart…");
  await sees(page, "has no pods to replace");
}

async function rollingBack(page, open) {
  await reaches("deploy/staged", "Healthy");
  for (const image of ["app:2", "app:3"]) {
    await hub(`set image deployment/staged app=${image}`);
    await reaches("deploy/staged", "NeedsApproval");
    if (image === "app:2") {
      const team = await open(await link("--user=bob"));
      await go(team, "workloads", namespace, "staged-deployment");
      await eventually(async () => (await team.locator(".stages h3").allInnerTexts()).map((text) => text.split(/\s/)[0]).join(), "first,after");
      await go(team, "what-if", "cluster", "mistyped");
      await sees(team, "Whether the fleet survives is not known");
      await team.close();
    }
    await command("reject", "deploy/staged", "-n", namespace, "--yes");
    await reaches("deploy/staged", "RolledBack");
  }
  await go(page, "workloads", namespace, "staged-deployment");
  const choice = page.getByLabel("Return to");
  await press(page, "Roll back…");
  await choice.selectOption("2");
  assert.match(await choice.locator("option:checked").innerText(), /^app:2 \(did not pass\) · \d/);
  await check(page, "roll-back");
  await press(page, "Roll back…");
  await eventually(() => choice.inputValue(), "1");
  assert.match(await choice.locator("option:checked").innerText(), /^app:1 \(passed all stages\)/);
  await press(page, "Roll back staged");
  await eventually(() => field("deployment staged", ".spec.template.spec.containers[0].image"), "app:1");
  await sees(section(page, "Timeline"), "Rolled back to an earlier pod template");
}

async function podsOfACronJob(page) {
  await inMember("m1", `create job by-hand --from=cronjob/web -n ${namespace}`);
  await go(page, "workloads", namespace, "web-cronjob");
  await sees(section(page, "Pods"), "by-hand-");
  assert.equal(await section(page, "Pods").locator("tbody tr").count(), 1);
  await press(page, await page.getByRole("button", { name: /^Show log of by-hand/ }).getAttribute("aria-label"));
  await sees(page.getByRole("log"), "/by-hand-");
}

async function draining(page, open) {
  const ann = await open(await link("--user=ann"));
  await sees(ann, "You may read only a part of the fleet");
  await go(ann, "clusters", "m2");
  await press(ann, "Drain…");
  await sees(ann, "this plan is incomplete");
  assert.equal(await ann.getByText("No workload would move").count(), 0);
  await ann.close();

  await go(page, "clusters", "m2");
  await press(page, "Drain…");
  await sees(page.getByRole("table", { name: "The plan" }).getByRole("row", { name: /^Service/ }), /^.?Blocks$/);
  const db = workload("StatefulSet", "db", { serviceName: "db" });
  db.spec.template.metadata.annotations = { "kubectl.kubernetes.io/default-container": "markup" };
  db.spec.template.spec.containers.push({ name: "markup", image: "app:1" });
  await apply(db, policyOf(db));
  await reaches("sts/db", "Healthy");
  await press(page, "Drain m2");
  await sees(page, "The plan has changed", `StatefulSet ${namespace}/db`);
  await check(page, "drain-changed");
  assert.equal(await kubectl("get cluster m2 -o jsonpath={.spec.taints}"), "");
}

async function logsOfAStatefulSet(page) {
  await go(page, "workloads", namespace, "db-statefulset");
  await press(page, "Show log of db-0@m2");
  await sees(page.getByRole("log"), "/db-0", "<b>log</b>");
  await page.getByLabel("Container").selectOption("app");
  await page.getByLabel("Before the last restart").press("Space");
  await sees(page.getByRole("log"), "the previous run");
  await page.keyboard.press("Escape");
  await page.getByRole("log").waitFor({ state: "detached" });
}

async function losingTheOnlyService(page) {
  await go(page, "what-if", "cluster", "m2");
  await sees(page, "The fleet does not survive", `Service ${namespace}/front is left in no cluster`);
  assert.match(await command("survivability", "--lose=cluster"), /m2 +NO/);
}

async function searching(page) {
  await kubectl("create namespace later");
  const map = (index) => ({ apiVersion: "v1", kind: "ConfigMap", metadata: { name: `map-${index}`, namespace: "later", labels: { number: `n${index}` } } });
  const policy = { apiVersion: "policy.karmada.io/v1alpha1", kind: "PropagationPolicy", metadata: { name: "maps", namespace: "later" }, spec: { resourceSelectors: [{ apiVersion: "v1", kind: "ConfigMap" }], placement: { clusterAffinity: { clusterNames: ["none"] } } } };
  await kubectl("create --validate=false -f -", { apiVersion: "v1", kind: "List", items: [policy, ...Array.from({ length: 320 }, (_, index) => map(index))] });
  await go(page, "workloads");
  await page.getByLabel("Namespace").selectOption("later");
  await sees(page, "20 more objects not shown");
  await page.getByRole("searchbox").fill("number in (n99, n7), map-9");
  await eventually(async () => (await page.locator("tbody th a").allInnerTexts()).join(), "map-99");
  await page.getByRole("link", { name: "map-99" }).press("Enter");
  await sees(page.locator(".heading"), "ConfigMap");
  await page.goBack();
  await eventually(async () => (await page.locator("tbody th a").allInnerTexts()).join(), "map-99");
  await page.getByRole("searchbox").fill("number in (");
  await sees(page, "is no label selector");
  await kubectl("delete namespace later --wait=false");
}

async function failingOver(page) {
  await go(page, "workloads", namespace, "web-deployment");
  await reaches("deploy/web", "Healthy");
  await ask("stop the agent of m2");
  await sees(section(page, "Health in each cluster").getByRole("row", { name: /^m1/ }), "6/6");
  await sees(page.locator(".heading"), "6 replicas");
  await hub("set image statefulset/db app=app:never");
  await go(page, "workloads", namespace, "db-statefulset");
  await sees(section(page, "Health in each cluster").getByRole("row", { name: /^m1/ }).locator(".running"), "app:never");
  const away = section(page, "Health in each cluster").getByRole("row", { name: /^m2/ });
  await sees(away, "last seen more than");
  assert.doesNotMatch(await away.locator(".running").innerText(), /never/);
}

async function signingOut(page) {
  const token = () => page.evaluate(() => localStorage.getItem("evenkeel.token"));
  const isValid = (bearer) => page.evaluate(async (bearer) => (await fetch("/ui/api/session", { headers: { Authorization: `Bearer ${bearer}` } })).ok, bearer);
  const first = await token();
  await page.goto(await link());
  await eventually(async () => (await token()) !== first, true);
  assert.equal(await isValid(first), false);
  await sees(page, "What needs attention");
  await page.context().setOffline(true);
  await press(page, "Sign out");
  await sees(page, "You are still signed in.");
  await page.context().setOffline(false);
  const second = await token();
  await press(page, "Sign out");
  await sees(page, "You are signed out.");
  assert.equal(await isValid(second), false);
}

await scenario(async (open) => {
  const page = await open(await link());
  await sees(page, "What needs attention");
  for (const step of [scaling, restarting, rollingBack, podsOfACronJob, draining, logsOfAStatefulSet, losingTheOnlyService, searching, failingOver, signingOut]) {
    console.log(step.name);
    await step(page, open);
  }
});
