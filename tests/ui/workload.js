// A Deployment in the real members m1 and m2, as the administrator and a member of its team see it.

import assert from "node:assert/strict";
import { createServer } from "node:http";

import { apply, ask, check, command, eventually, go, kubectl, link, MARKUP, scenario, section, sees } from "./browser.js";

const { NS: namespace, METRICS_PORT: metricsPort } = process.env;
const labels = { app: "web" };
const pod = { containers: [{ name: "markup", image: "app:1" }], volumes: [{ name: "key", secret: { secretName: "key" } }] };
const topologySpreadConstraints = ["topology.kubernetes.io/zone", "topology.evenkeel.io/cluster"].map((topologyKey) => ({
  topologyKey,
  maxSkew: 1,
  whenUnsatisfiable: "ScheduleAnyway",
}));
const patchCluster = (name, patch) => kubectl(["patch", "cluster", name, "--type=merge", "-p", JSON.stringify(patch)]);

const answer = () => JSON.stringify({ status: "success", data: { resultType: "scalar", result: [Date.now() / 1000, "0.02"] } });
createServer((_, response) => response.setHeader("Connection", "close").end(answer())).listen(Number(metricsPort), "127.0.0.1").unref();
const checks = [{ name: "errors", provider: "metrics", query: "errors", max: 0.05, interval: "1s" }];

await patchCluster("m1", { metadata: { labels: { ring: "canary" } }, spec: { region: "eu-west" } });
await patchCluster("m2", { spec: { region: "us-east" } });
await apply(
  { apiVersion: "cluster.karmada.io/v1alpha1", kind: "Cluster", metadata: { name: "spare" }, spec: { syncMode: "Pull", region: "eu-west" } },
  { apiVersion: "rollout.evenkeel.io/v1alpha1", kind: "MetricProvider", metadata: { name: "metrics" }, spec: { url: `http://127.0.0.1:${metricsPort}` } },
  {
    apiVersion: "rollout.evenkeel.io/v1alpha1",
    kind: "RolloutStrategy",
    metadata: { name: "careful" },
    spec: { stages: [{ name: "canary", labelSelector: { matchLabels: { ring: "canary" } }, checks }, { name: "production", labelSelector: {}, requireApproval: true }] },
  },
  { apiVersion: "v1", kind: "Secret", metadata: { name: "key", namespace }, stringData: { key: "hunter2hunter2" } },
  { apiVersion: "apps/v1", kind: "Deployment", metadata: { name: "web", namespace, labels: { tier: "front" } }, spec: { replicas: 4, selector: { matchLabels: labels }, template: { metadata: { labels, annotations: { notes: "first\nsecond\nthird" } }, spec: pod } } },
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

/** Waits until the page, the command, kubectl's table and the gauge all give web this state. */
async function agree(page, state, title) {
  await sees(page.locator(".heading"), title);
  await eventually(async () => JSON.parse(await command("where", "deploy/web", "-n", namespace, "-o", "json")).state, state);
  assert.match(await kubectl(`get resourcebinding web-deployment -n ${namespace}`), new RegExp(` ${state} `));
  assert.ok((await kubectl("get --raw /metrics")).includes(`evenkeel_workloads{workload_namespace="${namespace}",state="${state}"}`));
}

await scenario(async (open) => {
  const page = await open(await link());
  await sees(section(page, "What needs attention"), "spare");
  await page.getByRole("link", { name: "Workloads", exact: true }).click();
  await sees(page.getByRole("row", { name: "Deployment" }), "2 of 2");
  await check(page, "workloads");
  await page.getByRole("searchbox").fill("tier=front");
  await eventually(() => page.locator("tbody tr").count(), 1);
  await page.getByLabel("State").selectOption("Needs attention");
  await sees(page, "No workload matches");
  await page.getByLabel("State").selectOption({ label: "Any" });
  await page.getByRole("link", { name: namespace }).first().click();
  await sees(page.getByRole("row", { name: "Deployment" }), "app:1", "2/2");
  assert.equal(await page.getByRole("link", { name: "key" }).count(), 0);
  await page.getByRole("button", { name: "Show 1 object that it uses" }).click();
  await sees(page.getByRole("row", { name: "Secret" }), "Healthy");
  await check(page, "application");

  const requests = [];
  page.on("request", (request) => requests.push(request.url()));
  await page.getByRole("link", { name: "key" }).click();
  await sees(section(page, "Health in each cluster"), "m2");
  await page.getByRole("button", { name: "Show the manifest for m2" }).click();
  await sees(page.getByRole("group", { name: "Manifest" }), '"kind": "Secret"');
  assert.doesNotMatch(await page.locator("main").innerText(), /hunter2|aHVudGVy/);
  await check(page, "secret");
  assert.ok(!requests.some((url) => /secrets|works/.test(new URL(url).pathname)), "the page of a Secret reads its content");

  await go(page, "workloads", namespace, "web-deployment");
  await sees(section(page, "Placement"), "Regions", "eu-west", "Zones", "Skew", "2 of 2");
  await sees(section(page, "Health in each cluster"), "Healthy");
  await sees(section(page, "Why not the other clusters"), "spare", "clusterNames");
  await sees(section(page, "Events"), MARKUP);
  const template = { metadata: { annotations: { notes: "first\nchanged\nthird" } }, spec: { containers: [{ name: "markup", image: "app:2" }] } };
  await kubectl(["patch", "-n", namespace, "deployment/web", "-p", JSON.stringify({ spec: { template } })]);
  await sees(section(page, "Rollout").locator("ins"), "changed");
  await sees(section(page, "Rollout").locator("samp"), "third");
  await sees(section(page, "Rollout"), "Needs approval", "Passed", "Revision 1 → 2 in m1, m2");
  await sees(section(page, "Rollout").locator("del"), "app:1");
  await sees(section(page, "Rollout").locator("ins"), "app:2");
  await sees(page.getByRole("list", { name: "Metric checks" }), "errors in m1", "Last: 0.02. It must be at most 0.05.");
  const [point, bound] = await Promise.all([".point", ".bound"].map((part) => page.locator(`.plot ${part}`).first().boundingBox()));
  assert.ok(bound.y < point.y, "the bar stays below its bound");
  await agree(page, "NeedsApproval", "Needs approval");
  await page.getByRole("button", { name: "Show the manifest for m1" }).click();
  await sees(page.getByRole("group", { name: "Manifest" }), '"image": "app:2"');
  await page.getByRole("button", { name: /Show log of .*@m2/ }).first().click();
  await sees(page.getByRole("log"), "<img src=x onerror=alert(1)><b>log</b>", /(tick\s+){3}/);
  await check(page, "workload");

  const team = await open(await link("--user=ann", "--group=team"));
  await sees(section(team, "What needs attention"), "Needs approval", "kubectl evenkeel approve");
  await check(team, "overview-team");
  await team.getByRole("link", { name: "web", exact: true }).click();
  await sees(team, "Needs approval", "Show log", "Zones");
  await check(team, "team");
  assert.deepEqual(await team.getByRole("navigation").getByRole("link").allInnerTexts(), ["Overview", "Workloads", "What if"]);
  assert.equal(await team.getByRole("button", { name: /Approve|Scale|Restart|Roll back/ }).count(), 0);
  await go(team, "clusters");
  await sees(team, "You may not read the clusters.");
  await check(team, "forbidden");

  await page.getByRole("button", { name: "Approve revision 2" }).click();
  await sees(section(page, "Rollout"), "Approved by", "Succeeded");
  await eventually(() => kubectl(`get stagedrollout -n ${namespace} web-deployment -o jsonpath={.status.stableRevision}`), "2");

  await kubectl(`set image -n ${namespace} deployment/web markup=registry.example/missing:broken`);
  await sees(section(page, "Health in each cluster").getByRole("row", { name: /^m1/ }), "ImagePullBackOff");
  await sees(section(page, "Pods"), "ImagePullBackOff");
  await agree(page, "Degraded", "Degraded");
  await check(page, "workload-unhealthy");
  await kubectl(`set image -n ${namespace} deployment/web markup=app:4`);
  await page.getByRole("button", { name: "Reject revision 4" }).click();
  await agree(page, "RolledBack", "Rolled back");
  await kubectl(`rollout undo -n ${namespace} deployment/web --to-revision=2`);
  await agree(page, "Healthy", /^.?Healthy/);
  await sees(section(page, "Timeline"), "m1", "Approved", "Rolled back", "by evenkeel-admin");

  await page.getByRole("button", { name: "Show policy" }).click();
  await sees(page.getByRole("group", { name: "Policy" }), "rolloutStrategyName: careful");
  assert.doesNotMatch(await page.getByRole("group", { name: "Policy" }).innerText(), /fieldsV1/);
  await check(page, "policy");
  await page.getByRole("button", { name: "Compare with members" }).click();
  await sees(section(page, "Manifests and members"), "m1, m2", "In sync");
  await check(page, "live-diff");
  const idle = () => page.locator('button[aria-disabled="true"]').first().waitFor({ state: "detached" });
  await page.getByRole("button", { name: "Restart…" }).click();
  await page.getByRole("button", { name: "Restart web" }).click();
  await sees(section(page, "Rollout"), "restartedAt", "Needs approval");
  await idle();
  await page.getByRole("button", { name: /^Approve revision/ }).click();
  await agree(page, "Healthy", /^.?Healthy/);

  await kubectl("delete cluster spare");
  const cart = { app: "cart" };
  await apply({ apiVersion: "apps/v1", kind: "Deployment", metadata: { name: "cart", namespace }, spec: { replicas: 2, selector: { matchLabels: cart }, template: { metadata: { labels: cart }, spec: pod } } });
  await kubectl(`rollout status deployment/cart -n ${namespace}`);
  await kubectl(`rollout restart deployment/cart -n ${namespace}`);
  await apply(
    { apiVersion: "v1", kind: "Service", metadata: { name: "front", namespace }, spec: { selector: labels, ports: [{ port: 80 }], externalIPs: ["192.0.2.7"] } },
    { apiVersion: "policy.karmada.io/v1alpha1", kind: "PropagationPolicy", metadata: { name: "front", namespace }, spec: { resourceSelectors: [{ apiVersion: "v1", kind: "Service" }], placement: {} } },
    { apiVersion: "traffic.evenkeel.io/v1alpha1", kind: "GlobalEndpoint", metadata: { name: "front", namespace }, spec: { hostname: "shop.example.com", source: { kind: "Service", name: "front" } } },
  );
  await go(page, "overview");
  await sees(section(page, "What needs attention"), "2 rollouts wait for an approval");
  await page.getByText("What changes").click();
  await sees(section(page, "What needs attention"), "restartedAt", "Service front");
  await check(page, "release");
  await page.getByRole("button", { name: "Approve 2 rollouts" }).click();
  await kubectl(`rollout status deployment/cart -n ${namespace}`);
  await kubectl(`delete deployment cart -n ${namespace}`);
  await go(page, "workloads", namespace, "web-deployment");
  for (const name of [/^m1/, /^m2/]) await sees(section(page, "Traffic to shop.example.com").getByRole("row", { name }), "50%", "Published", "192.0.2.7");
  await page.getByRole("link", { name: "What if" }).click();
  await sees(section(page, "Survivability").getByRole("row", { name: "region us-east" }), "Yes");
  assert.match(await command("survivability", "--lose=region"), /us-east +yes/);
  await check(page, "survivability");
  await page.getByLabel("Name").fill("us-east");
  await page.keyboard.press("Enter");
  await sees(section(page, "What would move"), "m1: 2 → 4", "m2: 2 → 0");
  await sees(section(page, "Where the requests would go"), "m2 50%", "m1 100%");
  await check(page, "what-if");
  await patchCluster("m1", { spec: { region: "us-east" } });
  await page.getByRole("button", { name: "Simulate" }).click();
  await sees(section(page, "What would not run"), "4 replicas");
  await check(page, "what-if-short");
  await go(page, "what-if", "region", "atlantis");
  await sees(page.locator(".notice"), "atlantis");

  await go(page, "clusters", "m2");
  await sees(section(page, "Workloads").getByRole("row", { name: "Deployment" }), "Healthy");
  await page.getByRole("button", { name: "Drain…" }).click();
  await sees(page.getByRole("table", { name: "The plan" }), "web", "m2 2 → 0");
  await sees(page.getByRole("table", { name: "Traffic" }), "shop.example.com", "m1 100%");
  await check(page, "drain-plan");
  await page.getByRole("link", { name: "Fleet" }).click();
  const row = page.getByRole("row", { name: /^m2/ });
  await sees(row, "Active", "s ago");
  await go(team, "workloads", namespace, "web-deployment");
  await section(team, "Pods").getByRole("row", { name: /\sm2\s.*Running/ }).first().waitFor();
  await ask("kill the agent of m2");
  await sees(section(team, "Pods"), "cluster m2 did not answer");
  // The random part of a pod's name may contain "m2" too.
  assert.equal(await section(team, "Pods").getByRole("row", { name: /\sm2\s.*Running/ }).count(), 0);
  await sees(row, "Not ready");
  await eventually(async () => (await page.locator("tbody tr").first().innerText()).slice(0, 2), "m2");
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
  await agree(page, "ClusterNotReady", "Cluster not ready");
  await page.getByRole("link", { name: "Overview" }).click();
  // The members are shared, so the count may include the leftovers of other tests.
  await sees(page, /problems? needs? attention/, "It affects 3 objects", "kubectl evenkeel doctor m2");
  await check(page, "overview");
});
