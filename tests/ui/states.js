// Takes a fleet of two real members through its states in a random order. After each step, the commands, kubectl's tables and the pages
// have to give every cluster and workload the same state, and the images that they show have to be those in the members.

import { apply, ask, command, eventually, go, inMember, kubectl, link, scenario, section } from "./browser.js";
import { podTemplate, policyOf, strategy, workload } from "./manifests.js";

const { NS: namespace, EVENKEEL_UI_SEED } = process.env;
let seed = Number(EVENKEEL_UI_SEED ?? 1 + Math.floor(Math.random() * 1e9));
console.log(`EVENKEEL_UI_SEED=${seed}`);

function shuffled(items) {
  const random = () => (seed = (seed * 48271) % 2147483647);
  return items.map((item) => [random(), item]).sort(([a], [b]) => a - b).map(([, item]) => item);
}

const hub = (words) => kubectl(`${words} -n ${namespace}`);
const patch = (object, change) => kubectl(["patch", ...object.split(" "), "-n", namespace, "--type=merge", "-p", JSON.stringify(change)]);
const where = async (name) => JSON.parse(await command("where", `deploy/${name}`, "-n", namespace, "-o", "json"));
const reaches = (name, state) => eventually(async () => (await where(name)).state, state);
const setImage = (name, image) => hub(`set image deployment/${name} app=${image}`);

async function place(name, { clusters = shuffled(["m1", "m2"]), spec, policy } = {}) {
  const deployment = workload("Deployment", name, spec);
  await apply(deployment, policyOf(deployment, clusters, policy));
}

async function run(name, options) {
  await place(name, options);
  await reaches(name, "Healthy");
}

async function stage(name, strategyName) {
  await run(name, { policy: { rolloutStrategyName: strategyName } });
  await setImage(name, "app:2");
}

/** How a Deployment gets into each state. */
const WORKLOAD_STATES = {
  Healthy: place,
  NoPolicy: (name) => apply(workload("Deployment", name)),
  Unplaced: (name) => place(name, { clusters: ["none"] }),
  Degraded: (name) => place(name, { spec: { template: podTemplate(name, "missing:1") } }),
  Progressing: (name) => place(name, { spec: { minReadySeconds: 3000, progressDeadlineSeconds: 6000 } }),
  NeedsApproval: (name) => stage(name, "approval"),
  RollingOut: (name) => stage(name, "soak"),
  RolloutPaused: async (name) => {
    await apply(strategy("gone", [{ name: "all", labelSelector: {} }]));
    await run(name, { policy: { rolloutStrategyName: "gone" } });
    await patch(`propagationpolicy ${name}-deployment`, { spec: { rolloutStrategyName: "absent" } });
    await setImage(name, "app:2");
  },
  RolledBack: async (name) => {
    await stage(name, "approval");
    await reaches(name, "NeedsApproval");
    await command("reject", `deploy/${name}`, "-n", namespace, "--yes");
  },
  Suspended: async (name) => {
    await run(name);
    await patch(`propagationpolicy ${name}-deployment`, { spec: { suspension: { dispatching: true } } });
    await eventually(async () => (await where(name)).clusters.every(({ message }) => message.includes("suspended")), true);
    await setImage(name, "app:2");
    await inMember("m2", `set image deployment/${name} app=app:by-hand -n ${namespace}`);
  },
  ApplyFailed: async (name) => {
    await run(name);
    // The member rejects a new selector, and so the image that comes with it.
    const plaintext = [{ path: "/spec/selector/matchLabels/extra", operator: "add", value: "x" }, { path: "/spec/template/metadata/labels/extra", operator: "add", value: "x" }];
    const overriders = { plaintext, imageOverrider: [{ component: "Tag", operator: "replace", value: "rejected" }] };
    const resourceSelectors = [{ apiVersion: "apps/v1", kind: "Deployment", name }];
    await apply({ apiVersion: "policy.karmada.io/v1alpha1", kind: "OverridePolicy", metadata: { name, namespace }, spec: { resourceSelectors, overrideRules: [{ overriders }] } });
  },
  OutOfSync: async (name) => {
    await run(name);
    await inMember("m1", `set env deployment/${name} DEBUG=yes -n ${namespace}`);
  },
  QuotaExceeded: async (name) => {
    await apply({ apiVersion: "policy.karmada.io/v1alpha1", kind: "FederatedResourceQuota", metadata: { name, namespace }, spec: { overall: { cpu: "1m" } } });
    await run(name);
    await hub(`set resources deployment/${name} --requests=cpu=100m`);
  },
  AwaitingConfirmation: async (name) => {
    // The members have no provisioner.
    const access = { accessModes: ["ReadWriteOnce"], storageClassName: namespace };
    const volume = { ...access, capacity: { storage: "1Gi" }, nfs: { server: "nfs.invalid", path: "/data" } };
    await inMember("m1", "create -f -", { apiVersion: "v1", kind: "PersistentVolume", metadata: { name: namespace }, spec: volume });
    const spec = { ...access, resources: { requests: { storage: "1Gi" } } };
    await apply({ apiVersion: "v1", kind: "PersistentVolumeClaim", metadata: { name, namespace }, spec });
    const template = podTemplate(name);
    template.spec.volumes = [{ name: "data", persistentVolumeClaim: { claimName: name } }];
    await run(name, { clusters: ["m1"], spec: { template }, policy: { propagateDeps: true } });
    await patch(`propagationpolicy ${name}-deployment`, { spec: { placement: { clusterAffinity: { clusterNames: ["m2"] } } } });
  },
  Moving: async (name) => {
    await run(name, { clusters: ["m1"] });
    await patch(`deployment ${name}`, { spec: { minReadySeconds: 3000, progressDeadlineSeconds: 6000 } });
    await patch(`propagationpolicy ${name}-deployment`, { spec: { placement: { clusterAffinity: { clusterNames: ["m2"] } } } });
  },
};

const setTaints = (taints) => kubectl(["patch", "cluster", "spare", "--type=merge", "-p", JSON.stringify({ spec: { taints } })]);
const setReady = (status) => {
  const ready = { type: "Ready", status, reason: "Probed", message: "The probe has answered.", lastTransitionTime: "2026-01-01T00:00:00Z" };
  return kubectl(["patch", "cluster", "spare", "--subresource=status", "--type=merge", "-p", JSON.stringify({ status: { conditions: [ready] } })]);
};
/** Each state of a cluster, with its cluster, the way into it, and the way back. `spare` has no workloads and no agent. */
const CLUSTER_STATES = [
  ["Cordoned", "m2", () => command("cordon", "m2"), () => command("uncordon", "m2")],
  ["Paused", "m1", () => command("pause", "m1").then(() => setImage("healthy", "app:paused")), () => command("resume")],
  ["NotReady", "m2", () => ask("stop the agent of m2").then(() => setImage("healthy", "app:away")), () => ask("start the agent of m2")],
  ["Draining", "m1", () => command("drain", "m1", "--timeout=1s").catch(String), () => command("uncordon", "m1")],
  ["Drained", "spare", () => command("drain", "spare"), () => command("uncordon", "spare")],
  ["OutOfService", "spare", () => setTaints([{ key: "cluster.evenkeel.io/out-of-service", effect: "NoExecute" }]), () => setTaints([])],
  ["Unreviewed", "spare", () => setTaints([{ key: "cluster.karmada.io/unschedulable", value: "unreviewed", effect: "NoSchedule" }]), () => setTaints([])],
];

const stateIn = (part) => part.locator("[data-state]").first().getAttribute("data-state", { timeout: 5000 });
const rowOf = (page, name) => page.getByRole("row").filter({ has: page.getByRole("link", { name, exact: true }) });

async function visit(page, ...parts) {
  await go(page, "add-cluster");
  await page.getByRole("heading", { name: "Add a cluster" }).waitFor();
  await go(page, ...parts);
  return page;
}

/** Returns what each screen says about a cluster. `status` and the overview list only those that are not Active. */
async function statesOfCluster(page, name) {
  const status = JSON.parse(await command("status", "-A", "-o", "json"));
  const listed = [...status.problems.filter(({ kind, state }) => kind.startsWith("Cluster") && state !== "DrainBlocked"), ...status.maintenance];
  const table = (await kubectl(`get cluster ${name} --no-headers`)).split(/ +/).at(-2);
  await visit(page, "overview");
  await section(page, "What needs attention").waitFor();
  const entries = page.locator("li.problem > .title, tbody tr").filter({ hasText: new RegExp(`^(Clusters? )?${name}\\W`) });
  const overview = await entries.locator('[data-state]:not([data-state="DrainBlocked"])').evaluateAll((badges) => badges[0]?.dataset.state ?? "Active");
  const fleet = await stateIn(rowOf(await visit(page, "clusters"), name));
  const own = await stateIn((await visit(page, "clusters", name)).locator(".heading"));
  return { status: listed.find((entry) => entry.name === name)?.state ?? "Active", table, overview, fleet, own };
}

/** Returns how the screens differ on a Deployment from `where`, and how that differs from the members. */
async function differencesOfWorkload(page, name) {
  const report = await where(name);
  const status = JSON.parse(await command("status", "-n", namespace, "-o", "json"));
  const states = {
    status: status.problems.find((problem) => problem.name === name)?.state ?? (report.nextStep && report.staleClusters.length === 0 ? "not listed" : report.state),
    list: await stateIn(rowOf(await visit(page, `workloads?search=${name}`), name)),
    matrix: await stateIn(rowOf(await visit(page, "workloads", namespace), name).getByRole("cell").first()),
    own: await stateIn((await visit(page, "workloads", namespace, `deployment%2F${name}`)).locator(".heading")),
  };
  const differences = Object.entries(states).filter(([, state]) => state !== report.state).map(([screen, state]) => `${screen} says ${state}, and where ${report.state}`);
  for (const copy of report.clusters) {
    const actual = await inMember(copy.name, `get deployment ${name} -n ${namespace} --ignore-not-found -o jsonpath={.spec.template.spec.containers[*].image}`);
    const row = section(page, "Health in each cluster").getByRole("row", { name: new RegExp(`^${copy.name}`) });
    const shown = (await row.locator(".running code").allInnerTexts()).join(" ");
    if (copy.images.join(" ") !== actual || shown !== actual) differences.push(`${copy.name} has ${actual}, where says ${copy.images}, and the page ${shown}`);
  }
  return differences.map((difference) => `${name}: ${difference}`).join("\n");
}

async function expectCluster(page, name, state) {
  const expected = { status: state, table: state, overview: state, fleet: state, own: state };
  await eventually(async () => JSON.stringify(await statesOfCluster(page, name)), JSON.stringify(expected));
}

await kubectl("label cluster m1 ring=canary");
await apply(
  strategy("approval", [{ name: "all", labelSelector: {}, requireApproval: true }]),
  strategy("soak", [{ name: "canary", labelSelector: { matchLabels: { ring: "canary" } }, soak: "1h" }, { name: "rest", labelSelector: {} }]),
  { apiVersion: "cluster.karmada.io/v1alpha1", kind: "Cluster", metadata: { name: "spare" }, spec: { syncMode: "Pull" } },
);

await scenario(async (open) => {
  const page = await open(await link());
  await section(page, "What needs attention").waitFor();
  await expectCluster(page, "spare", "NotReady");
  // The script stands in for the agent of spare.
  const renew = () => kubectl(["patch", "lease", "spare", "-n", "karmada-cluster", "--type=merge", "-p", JSON.stringify({ spec: { renewTime: new Date().toISOString().replace("Z", "000Z") } })]);
  await apply({ apiVersion: "coordination.k8s.io/v1", kind: "Lease", metadata: { name: "spare", namespace: "karmada-cluster" }, spec: {} });
  setInterval(() => renew().then(() => setReady("True")).catch(String), 2000).unref();
  await expectCluster(page, "spare", "Active");

  const names = [];
  for (const [state, enter] of shuffled(Object.entries(WORKLOAD_STATES))) {
    console.log(state);
    const name = state.toLowerCase();
    names.push(name);
    await enter(name);
    await reaches(name, state);
    await eventually(() => differencesOfWorkload(page, name), "");
  }
  for (const [state, cluster, enter, leave] of shuffled(CLUSTER_STATES)) {
    console.log(state);
    await enter();
    await expectCluster(page, cluster, state);
    for (const name of ["healthy", ...shuffled(names).slice(0, 3)]) await eventually(() => differencesOfWorkload(page, name), "");
    await leave();
    await expectCluster(page, cluster, "Active");
  }
  await kubectl(["patch", "cluster", "spare", "--type=json", "-p", '[{"op":"add","path":"/metadata/finalizers/-","value":"example.com/keep"}]']);
  await kubectl("delete cluster spare --wait=false");
  await expectCluster(page, "spare", "Terminating");
});
