// A Deployment in the real members m1 and m2, as the administrator and a member of its team see it.

import assert from "node:assert/strict";

import { apply, ask, check, eventually, go, kubectl, link, MARKUP, scenario, section, sees } from "./browser.js";

const { NS: namespace } = process.env;
const labels = { app: "web" };
const pod = { containers: [{ name: "markup", image: "app:1" }], volumes: [{ name: "key", secret: { secretName: "key" } }] };
const topologySpreadConstraints = ["topology.kubernetes.io/zone", "topology.evenkeel.io/cluster"].map((topologyKey) => ({
  topologyKey,
  maxSkew: 1,
  whenUnsatisfiable: "ScheduleAnyway",
}));
const patchCluster = (name, patch) => kubectl(["patch", "cluster", name, "--type=merge", "-p", JSON.stringify(patch)]);

await patchCluster("m1", { metadata: { labels: { ring: "canary" } }, spec: { region: "eu-west" } });
await patchCluster("m2", { spec: { region: "us-east" } });
await apply(
  { apiVersion: "cluster.karmada.io/v1alpha1", kind: "Cluster", metadata: { name: "spare" }, spec: { syncMode: "Pull", region: "eu-west" } },
  {
    apiVersion: "rollout.evenkeel.io/v1alpha1",
    kind: "RolloutStrategy",
    metadata: { name: "careful" },
    spec: { stages: [{ name: "canary", labelSelector: { matchLabels: { ring: "canary" } } }, { name: "production", labelSelector: {}, requireApproval: true }] },
  },
  { apiVersion: "v1", kind: "Secret", metadata: { name: "key", namespace }, stringData: { key: "hunter2hunter2" } },
  { apiVersion: "apps/v1", kind: "Deployment", metadata: { name: "web", namespace }, spec: { replicas: 4, selector: { matchLabels: labels }, template: { metadata: { labels }, spec: pod } } },
  {
    apiVersion: "policy.karmada.io/v1alpha1",
    kind: "PropagationPolicy",
    metadata: { name: "web", namespace },
    spec: {
      resourceSelectors: [{ apiVersion: "apps/v1", kind: "Deployment" }],
      rolloutStrategyName: "careful",
      propagateDeps: true,
      placement: { topologySpreadConstraints, clusterAffinity: { clusterNames: ["m1", "m2"] } },
    },
  },
  { apiVersion: "v1", kind: "Event", metadata: { name: "markup", namespace }, involvedObject: { kind: "Deployment", name: "web", namespace }, reason: "Noted", message: MARKUP, type: "Warning" },
);
await kubectl(`create rolebinding team -n ${namespace} --clusterrole=view --group=team`);

await scenario(async (open) => {
  const page = await open(await link());
  await page.getByRole("link", { name: "Workloads" }).click();
  await sees(page.getByRole("row", { name: "Deployment" }), "2 of 2");
  await check(page, "workloads");

  const requests = [];
  page.on("request", (request) => requests.push(request.url()));
  await page.getByRole("link", { name: "key" }).click();
  await sees(section(page, "Health in each cluster"), "m2");
  await check(page, "secret");
  assert.ok(!requests.some((url) => /secrets|works/.test(new URL(url).pathname)), "the page of a Secret reads its content");

  await go(page, "workloads", namespace, "web-deployment");
  await sees(section(page, "Placement"), "Regions", "eu-west", "Zones", "Skew", "2 of 2");
  await sees(section(page, "Health in each cluster"), "Healthy");
  await sees(section(page, "Why not the other clusters"), "spare");
  await sees(section(page, "Events"), MARKUP);
  await kubectl(`set image -n ${namespace} deployment/web markup=app:2`);
  await sees(section(page, "Rollout"), "Needs approval", "Passed");
  await page.getByRole("button", { name: /Show log of .*@m2/ }).first().click();
  await sees(page.getByRole("log"), "<img src=x onerror=alert(1)><b>log</b>", /(tick\s+){3}/);
  await check(page, "workload");

  const team = await open(await link("--user=ann", "--group=team"));
  await team.getByRole("link", { name: "web", exact: true }).click();
  await sees(team, "Needs approval", "Show log", "Zones");
  await check(team, "team");
  assert.deepEqual(await team.getByRole("navigation").getByRole("link").allInnerTexts(), ["Workloads", "What if"]);
  assert.equal(await team.getByRole("button", { name: /Approve/ }).count(), 0);
  await go(team, "clusters");
  await sees(team, "You may not read the clusters.");
  await check(team, "forbidden");

  await page.getByRole("button", { name: "Approve revision 2" }).click();
  await sees(section(page, "Rollout"), "Approved by", "Succeeded");
  await eventually(() => kubectl(`get stagedrollout -n ${namespace} web-deployment -o jsonpath={.status.stableRevision}`), "2");

  await kubectl(`set image -n ${namespace} deployment/web markup=registry.example/missing:broken`);
  await sees(section(page, "Health in each cluster").getByRole("row", { name: /^m1/ }), "ImagePullBackOff");
  await sees(section(page, "Pods"), "ImagePullBackOff");
  await check(page, "workload-unhealthy");
  await kubectl(`set image -n ${namespace} deployment/web markup=app:2`);
  await sees(page.locator(".heading"), /^.?Healthy/);

  await kubectl("delete cluster spare");
  await page.getByRole("link", { name: "What if" }).click();
  await page.getByLabel("Name").fill("us-east");
  await page.keyboard.press("Enter");
  await sees(section(page, "What would move"), "m1: 2 → 4", "m2: 2 → 0");
  await check(page, "what-if");
  await patchCluster("m1", { spec: { region: "us-east" } });
  await page.getByRole("button", { name: "Simulate" }).click();
  await sees(section(page, "What would not run"), "4 replicas");
  await check(page, "what-if-short");
  await go(page, "what-if", "region", "atlantis");
  await sees(page.locator(".notice"), "atlantis");

  await go(page, "clusters", "m2");
  await sees(section(page, "Workloads").getByRole("row", { name: "Deployment" }), "Healthy");
  await page.getByRole("link", { name: "Fleet" }).click();
  const row = page.getByRole("row", { name: /^m2/ });
  await sees(row, "Ready", "s ago");
  await go(team, "workloads", namespace, "web-deployment");
  await sees(section(team, "Pods"), "m2");
  await ask("kill the agent of m2");
  await sees(section(team, "Pods"), "cluster m2 did not answer");
  assert.equal(await section(team, "Pods").getByRole("row", { name: /m2.*Running/ }).count(), 0);
  await sees(row, "ClusterStatusUnknown");
  await eventually(async () => (await page.locator("tbody tr").nth(1).innerText()).slice(0, 2), "m2");
  await check(page, "fleet");
  await row.getByRole("link").click();
  await sees(section(page, "Workloads").getByRole("row", { name: "Deployment" }), "Unknown");
  await sees(section(page, "Events"), "ClusterStatusUnknown");
  await check(page, "cluster-unknown");
  await go(page, "workloads", namespace, "web-deployment");
  await sees(section(page, "Health in each cluster").getByRole("row", { name: /^m2/ }), "Unknown");
  await sees(section(page, "Placement"), "2? of 2");
  await check(page, "workload-unknown");
  assert.equal(await page.locator(".heading .good, .chart .good").count(), 0, "a workload in a dead cluster is shown as healthy");
});
