#!/usr/bin/env python3
"""Records the state that a release leaves behind, for the tests in tests/tests/e2e/compatibility.

Usage: record-release.py BINARIES OUTPUT

BINARIES is a folder with evenkeel-control-plane, evenkeel-agent and simulate of that release, which is 0.2.0 or later.
The script also needs etcd, etcdctl and libfaketime. All servers listen on the loopback interface.
"""

import base64
import datetime
import json
import os
import pathlib
import re
import shutil
import socket
import ssl
import subprocess
import sys
import tarfile
import tempfile
import time
import urllib.error
import urllib.request

# The programs run at this date, so that every recorded certificate has already expired. A test that
# depends on the real date therefore fails today, and not some years from now.
EPOCH = datetime.datetime(2015, 1, 1, 12, tzinfo=datetime.UTC).timestamp()
OFFSET = int(EPOCH - time.time())
FAKETIME = {
    "LD_PRELOAD": "/usr/lib/x86_64-linux-gnu/faketime/libfaketimeMT.so.1",
    "FAKETIME": f"{OFFSET:+d}",
    "FAKETIME_DONT_FAKE_MONOTONIC": "1",
}
X509_V_FLAG_NO_CHECK_TIME = 0x200000

CLUSTERS = "/apis/cluster.karmada.io/v1alpha1/clusters"
POLICIES = "/apis/policy.karmada.io/v1alpha1/namespaces/shop"
BINDINGS = "/apis/work.karmada.io/v1alpha2/namespaces/shop/resourcebindings"
WORKS = "/apis/work.karmada.io/v1alpha1/namespaces/karmada-es-{}/works"
DEPLOYMENTS = "/apis/apps/v1/namespaces/shop/deployments"
HOSTED = "/apis/hosted.evenkeel.io/v1alpha1/hostedclusters"
RBAC = "/apis/rbac.authorization.k8s.io/v1/namespaces/shop"
CORE = "/api/v1/namespaces/shop"
ROLLOUTS = "/apis/rollout.evenkeel.io/v1alpha1"
KEY_FILE = "--encryption-key-file=encryption.key"

BINARIES, OUTPUT = (pathlib.Path(argument).resolve() for argument in sys.argv[1:3])
ports = iter(range(19000, 20000))
processes = []
variables = {}


def free_address():
    # The kernel gives no port of this range to a client before the program has bound it.
    while True:
        port = next(ports)
        with socket.socket() as probe:
            if probe.connect_ex(("127.0.0.1", port)):
                return f"127.0.0.1:{port}"


def start(program, *arguments):
    with open(f"{len(processes)}.log", "w") as log:
        process = subprocess.Popen([program, *arguments], env=FAKETIME | variables, stdout=log, stderr=log)
    processes.append(process)
    return process


def stop(process):
    process.terminate()
    process.wait()


def run(program, *arguments):
    return subprocess.check_output([BINARIES / program, *arguments], env=FAKETIME, text=True)


def wait(description, check):
    """Returns the first result of `check` that is true."""
    deadline, last_error = time.monotonic() + 60, None
    while time.monotonic() < deadline:
        try:
            if result := check():
                return result
        except (OSError, LookupError) as error:
            last_error = error
        time.sleep(0.2)
    sys.exit(f"timed out waiting until {description}: {last_error}")


class Client:
    """A JSON client for one server."""

    def __init__(self, url, token=None, tls=None):
        self.url, self.token = url, token
        self.opener = urllib.request.build_opener(urllib.request.ProxyHandler({}), urllib.request.HTTPSHandler(context=tls))

    @classmethod
    def from_kubeconfig(cls, path):
        text = pathlib.Path(path).read_text()
        # The first server is the control plane itself, and the second that of the context `fleet`.
        fields = dict(reversed(re.findall(r'([a-z-]+)"?: "?([^\s",]+)', text)))
        tls = ssl.create_default_context(cadata=base64.b64decode(fields["certificate-authority-data"]).decode())
        tls.verify_flags |= X509_V_FLAG_NO_CHECK_TIME
        if "client-key-data" in fields:
            pem = b"".join(base64.b64decode(fields[f"client-{part}-data"]) for part in ("certificate", "key"))
            pathlib.Path("client.pem").write_bytes(pem)
            tls.load_cert_chain("client.pem")
        return cls(fields["server"], fields.get("token"), tls)

    def send(self, method, path, body=None):
        headers = {"Content-Type": "application/merge-patch+json" if method == "PATCH" else "application/json"}
        if self.token:
            headers["Authorization"] = f"Bearer {self.token}"
        data = body if body is None or isinstance(body, bytes) else json.dumps(body).encode()
        try:
            with self.opener.open(urllib.request.Request(self.url + path, data, headers, method=method)) as response:
                text = response.read()
        except urllib.error.HTTPError as error:
            raise OSError(f"{method} {path}: {error.code} {error.read().decode()}") from error
        return json.loads(text) if text.startswith((b"{", b"[")) else text

    def get(self, path):
        return self.send("GET", path)

    def create(self, path, kind, name, **fields):
        version = "v1" if path.startswith("/api/") else "/".join(path.split("/")[2:4])
        return self.send("POST", path, {"apiVersion": version, "kind": kind, "metadata": {"name": name}, **fields})

    def objects(self, path):
        """Returns the objects of a collection by their paths."""
        prefix, plural = path.rsplit("/", 1)
        found = {}
        for item in self.get(path)["items"]:
            metadata = item["metadata"]
            scope = f"/namespaces/{metadata['namespace']}" if "namespace" in metadata and "/namespaces/" not in path else ""
            key = f"{prefix}{scope}/{plural}/{metadata['name']}"
            found[key] = self.get(key)
        return found


def start_control_plane(data, *flags):
    arguments = ["--data-dir", data, "--bind", free_address(), "--failover", "--failover-interval=10ms", KEY_FILE]
    process = start(BINARIES / "evenkeel-control-plane", *arguments, "--cluster-monitor-period=1s", *flags)
    wait("the control plane is ready", lambda: Client.from_kubeconfig(f"{data}/admin.kubeconfig").get("/readyz"))
    return process, Client.from_kubeconfig(f"{data}/admin.kubeconfig")


class Member:
    """A simulated member cluster and its agent."""

    def __init__(self, api, name):
        control, kubeconfig = free_address(), f"{name}.kubeconfig"
        start(BINARIES / "simulate", "member", "--name", name, "--kubeconfig", kubeconfig, "--control", control)
        self.client = wait(f"{name} serves", lambda: Client.from_kubeconfig(kubeconfig))
        self.switches = Client(f"http://{control}")
        output = run("evenkeel-control-plane", "token", "create", "--data-dir=data", "--cluster-name", name)
        join = re.search(r"^\s*evenkeel-agent (.*)", output, re.MULTILINE)[1].split()
        flags = ["--kubeconfig", kubeconfig, "--identity-dir", f"identities/{name}", "--health-bind", free_address()]
        self.agent = start(BINARIES / "evenkeel-agent", *join, *flags)

        def is_schedulable():
            cluster = api.get(f"{CLUSTERS}/{name}")
            return cluster["status"]["resourceSummary"] and not cluster["spec"].get("taints")

        wait(f"{name} is Ready", is_schedulable)

    def objects(self):
        """Returns the namespace whose UID identifies the member, and what the agent applied."""
        namespaces = {path: self.client.get(path) for path in ("/api/v1/namespaces/kube-system", CORE)}
        return namespaces | self.client.objects(DEPLOYMENTS)


def create_plain_objects(api):
    api.create("/api/v1/namespaces", "Namespace", "shop")
    api.create(f"{CORE}/secrets", "Secret", "database", stringData={"password": "test-password"})
    api.create(f"{CORE}/configmaps", "ConfigMap", "settings", data={"greeting": "grüß dich"})
    api.create(f"{CORE}/serviceaccounts", "ServiceAccount", "reader")
    api.create(f"{RBAC}/roles", "Role", "reader", rules=[{"apiGroups": [""], "resources": ["configmaps"], "verbs": ["get"]}])
    subjects = [{"kind": "ServiceAccount", "name": "reader", "namespace": "shop"}]
    role = {"apiGroup": "rbac.authorization.k8s.io", "kind": "Role", "name": "reader"}
    api.create(f"{RBAC}/rolebindings", "RoleBinding", "reader", subjects=subjects, roleRef=role)
    schema = {"type": "object", "properties": {"spec": {"type": "object", "properties": {"size": {"type": "integer"}}}}}
    crd = {
        "group": "example.com",
        "scope": "Namespaced",
        "names": {"plural": "widgets", "kind": "Widget"},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": {"openAPIV3Schema": schema}}],
    }
    api.create(
        "/apis/apiextensions.k8s.io/v1/customresourcedefinitions", "CustomResourceDefinition", "widgets.example.com", spec=crd
    )
    widgets = "/apis/example.com/v1/namespaces/shop/widgets"
    wait("the CRD is served", lambda: api.create(widgets, "Widget", "small", spec={"size": 3}))


def selectors(name):
    return [{"apiVersion": "apps/v1", "kind": "Deployment", "name": name}]


def deploy(api, name, replicas, **policy):
    labels = {"app": name}
    template = {"metadata": {"labels": labels}, "spec": {"containers": [{"name": name, "image": "example.com/app:1"}]}}
    api.create(
        DEPLOYMENTS, "Deployment", name, spec={"replicas": replicas, "selector": {"matchLabels": labels}, "template": template}
    )
    api.create(
        f"{POLICIES}/propagationpolicies", "PropagationPolicy", name, spec={"resourceSelectors": selectors(name), **policy}
    )
    wait(f"{name} is ready", lambda: api.get(f"{DEPLOYMENTS}/{name}")["status"]["readyReplicas"] == replicas)


def only(*clusters):
    return {"clusterAffinity": {"clusterNames": clusters}}


def weighted(**weights):
    weight_list = [{"targetCluster": {"clusterNames": [name]}, "weight": weight} for name, weight in weights.items()]
    scheduling = {
        "replicaSchedulingType": "Divided",
        "replicaDivisionPreference": "Weighted",
        "weightPreference": {"staticWeightList": weight_list},
    }
    return only(*weights) | {
        "replicaScheduling": scheduling,
        "clusterTolerations": [{"key": "maintenance", "operator": "Exists"}],
    }


def start_evictions(api, alpha):
    """Leaves an eviction, a replica handover and a failover timer in progress. All of them wait for alpha."""
    affinities = [{"affinityName": name, "clusterNames": [name]} for name in ("beta", "alpha")]
    overriders = {"labelsOverrider": [{"operator": "add", "value": {"overridden": "yes"}}]}
    overrides = {"resourceSelectors": selectors("evicted"), "overrideRules": [{"overriders": overriders}]}
    api.create(f"{POLICIES}/overridepolicies", "OverridePolicy", "evicted", spec=overrides)
    deploy(api, "evicted", 2, placement={"clusterAffinities": affinities})
    deploy(api, "divided", 4, placement=weighted(alpha=1, beta=3))
    alpha.switches.send("PUT", "/", {"frozen": True})

    api.send("PATCH", f"{POLICIES}/propagationpolicies/divided", {"spec": {"placement": weighted(alpha=3, beta=1)}})
    wait("the handover has started", lambda: "gives-up-since" in json.dumps(api.get(WORKS.format("beta"))))
    api.send("PATCH", f"{CLUSTERS}/beta", {"spec": {"taints": [{"key": "maintenance", "effect": "NoExecute"}]}})
    wait("the eviction has started", lambda: api.get(f"{BINDINGS}/evicted-deployment")["spec"]["gracefulEvictionTasks"])
    api.send("PATCH", f"{DEPLOYMENTS}/unhealthy", {"spec": {"replicas": 2}})
    timers = "placement.evenkeel.io/memory"
    wait("the timer runs", lambda: "Unhealthy" in api.get(f"{BINDINGS}/unhealthy-deployment")["metadata"]["annotations"][timers])


def start_rollout(api):
    """Leaves a revision that has passed its stage in alpha, and waits for an approval before it reaches beta."""
    api.send("PATCH", f"{CLUSTERS}/alpha", {"metadata": {"labels": {"ring": "canary"}}})
    stages = [
        {"name": "canary", "labelSelector": {"matchLabels": {"ring": "canary"}}},
        {"name": "production", "labelSelector": {}, "requireApproval": True},
    ]
    api.create(f"{ROLLOUTS}/rolloutstrategies", "RolloutStrategy", "approved", spec={"stages": stages})
    deploy(api, "staged", 2, placement=weighted(alpha=1, beta=1), rolloutStrategyName="approved", propagateDeps=True)
    rollout = f"{ROLLOUTS}/namespaces/shop/stagedrollouts/staged-deployment"
    wait("the first revision is stable", lambda: api.get(rollout)["status"]["phase"] == "Succeeded")
    # The Secret makes a Work and a RolloutSnapshot that are stored encrypted.
    container = {"name": "staged", "image": "example.com/app:2", "envFrom": [{"secretRef": {"name": "database"}}]}
    api.send("PATCH", f"{DEPLOYMENTS}/staged", {"spec": {"template": {"spec": {"containers": [container]}}}})
    wait("the rollout waits", lambda: "Waiting for the approval" in api.get(rollout)["status"]["message"])


def start_drain(api):
    """Leaves a drain of gamma that waits for alpha."""
    drain = start(BINARIES / "evenkeel-control-plane", "drain", "gamma", "--data-dir=data")
    wait("the drain has started", lambda: api.get(f"{BINDINGS}/drained-deployment")["spec"]["gracefulEvictionTasks"])
    stop(drain)


def start_hosted_operation(api, cloud):
    """Leaves an AKS cluster with a disputed node pool and a running update."""
    keys = {"AZURE_SUBSCRIPTION_ID": "s", "AZURE_CLIENT_ID": "test-cloud", "AZURE_CLIENT_SECRET": "test-cloud-secret"}
    api.create(f"{CORE}/secrets", "Secret", "azure", stringData=keys)
    pools = [{"name": "blue", "mode": "System", "count": 1}]
    config = {
        "azureCredentialSecret": "shop:azure",
        "clusterName": "azure",
        "resourceGroup": "g",
        "resourceLocation": "westeurope",
    }
    config |= {"imported": False, "tags": {"team": "a"}, "nodePools": pools}
    api.create(HOSTED, "HostedCluster", "azure", spec={"aksConfig": config})

    def refreshed_status():
        api.send(
            "PATCH", f"{HOSTED}/azure", {"metadata": {"annotations": {"hosted.evenkeel.io/refresh": str(time.monotonic_ns())}}}
        )
        time.sleep(1)
        return api.get(f"{HOSTED}/azure")["status"]

    wait("the creation has started", lambda: refreshed_status()["operation"]["id"])
    cloud.send("POST", "/console/clusters/azure/finish")
    wait("the hosted cluster is active", lambda: refreshed_status()["phase"] == "Active")

    # The cloud and the spec each add the same pool with a different size.
    form = b"grant_type=client_credentials&client_id=test-cloud&client_secret=test-cloud-secret&scope=https://management.azure.com/.default"
    cloud.token = cloud.send("POST", "/tenant/oauth2/v2.0/token", form)["access_token"]
    pool = "/subscriptions/s/resourceGroups/g/providers/Microsoft.ContainerService/managedClusters/azure/agentPools/green"
    cloud.send("PUT", f"{pool}?api-version=2025-03-01", {"properties": {"mode": "User", "count": 2}})
    cloud.send("POST", "/console/clusters/azure/finish")
    pools.append({"name": "green", "mode": "User", "count": 3})
    api.send("PATCH", f"{HOSTED}/azure", {"spec": {"aksConfig": {"nodePools": pools}}})
    wait("the pool is disputed", lambda: "disputed" in json.dumps(refreshed_status()))

    api.send("PATCH", f"{HOSTED}/azure", {"spec": {"aksConfig": {"tags": {"team": "b"}}}})

    def is_updating():
        # This check requests no refresh, because a write conflict would lose the ID that the cloud gave the operation.
        operation = api.get(f"{HOSTED}/azure")["status"]["operation"]
        return operation["request"]["type"] == "updateCluster" and "/operations/" in operation["id"]

    wait("the update has started", is_updating)


def stored_objects(api):
    """Returns all objects except Leases, which change with every heartbeat."""
    prefixes = ["/api/v1"] + [
        f"/apis/{version['groupVersion']}" for group in api.get("/apis")["groups"] for version in group["versions"]
    ]
    found = {}
    for prefix in prefixes:
        for resource in api.get(prefix)["resources"]:
            if "create" in resource["verbs"] and "list" in resource["verbs"] and resource["name"] != "leases":
                found |= api.objects(f"{prefix}/{resource['name']}")
    return found


def dump_etcd():
    """Moves a copy of the store into etcd, serves from it, and returns the keys that outlive the process."""
    client, peer = free_address(), f"http://{free_address()}"
    urls = [f"--{flag}-client-urls=http://{client}" for flag in ("listen", "advertise")]
    urls += [f"--listen-peer-urls={peer}", f"--initial-advertise-peer-urls={peer}", f"--initial-cluster=default={peer}"]
    start(shutil.which("etcd"), "--data-dir=etcd", *urls)
    wait("etcd serves", lambda: Client(f"http://{client}").get("/health"))
    shutil.copytree("data", "migrated")
    store = f"--store=etcd://{client}/fleet"
    run("evenkeel-control-plane", "migrate", "to-etcd", "--data-dir=migrated", store, KEY_FILE)
    stop(start_control_plane("replica", store)[0])
    dump = json.loads(subprocess.check_output(["etcdctl", f"--endpoints={client}", "get", "--prefix", "", "-w", "json"]))
    pairs = sorted(dump["kvs"], key=lambda pair: pair["mod_revision"])
    return [{"key": pair["key"], "value": pair.get("value", "")} for pair in pairs if "lease" not in pair]


def record():
    address = free_address()
    start(BINARIES / "simulate", "cloud", "serve", "--listen", address, "--cluster-takes=10m", "--pool-takes=10m")
    cloud = Client(f"http://{address}")
    variables.update(line.split("=", 1) for line in run("simulate", "cloud", "--console", cloud.url, "variables").split())
    control_plane, api = start_control_plane("data")
    create_plain_objects(api)
    members = {name: Member(api, name) for name in ("alpha", "beta", "gamma", "leaving", "removed")}

    api.send("DELETE", f"{CLUSTERS}/removed")
    wait("the cluster is removed", lambda: len(api.get(CLUSTERS)["items"]) == 4)
    stop(members.pop("removed").agent)
    start_hosted_operation(api, cloud)
    deploy(api, "retired", 1, placement=only("leaving"))
    failover = {"application": {"decisionConditions": {"tolerationSeconds": 3600}}}
    deploy(api, "unhealthy", 1, placement=only("alpha"), failover=failover, propagateDeps=True)
    start_rollout(api)
    affinities = [{"affinityName": name, "clusterNames": [name]} for name in ("gamma", "alpha")]
    deploy(api, "drained", 1, placement={"clusterAffinities": affinities})
    start_evictions(api, members["alpha"])
    start_drain(api)

    # Without its agent, the cluster that is deleted keeps waiting for the finalizers of its Works.
    time.sleep(2)
    for member in members.values():
        stop(member.agent)
    api.send("DELETE", f"{CLUSTERS}/leaving")
    wait("the removal has started", lambda: api.get(WORKS.format("leaving"))["items"][0]["metadata"]["deletionTimestamp"])
    # No agent runs, so all keep their certificates of the old CA.
    run("evenkeel-control-plane", "ca", "rotate", "--data-dir=data")
    request = {"apiVersion": "authentication.k8s.io/v1", "kind": "TokenRequest", "spec": {}}
    token = api.send("POST", f"{CORE}/serviceaccounts/reader/token", request)["status"]["token"]
    time.sleep(2)

    writes = [entry for entry in cloud.get("/console/log") if entry["method"] in ("PUT", "PATCH") and entry["status"] < 300]
    expected = {
        "serviceAccountToken": token,
        "objects": stored_objects(api),
        "members": {name: member.objects() for name, member in members.items()},
        "cloudWrites": [{key: entry[key] for key in ("method", "path", "body")} for entry in writes],
    }
    run("evenkeel-control-plane", "backup", "--data-dir=data", "--to", os.path.abspath("backup"))
    stop(control_plane)
    pathlib.Path("etcd.json").write_text(json.dumps(dump_etcd(), indent=1))
    expected["stoppedAt"] = int(time.time()) + OFFSET + 1
    pathlib.Path("expected.json").write_text(json.dumps(expected, indent=1))

    def anonymize(entry):
        return entry.replace(uid=0, gid=0, uname="", gname="", mtime=int(EPOCH), deep=False)

    with tarfile.open(OUTPUT / "state.tar.gz", "w:gz") as archive:
        for name in ("data", "backup", "etcd.json", "identities", "encryption.key", "expected.json"):
            archive.add(name, filter=anonymize)


with tempfile.TemporaryDirectory() as folder:
    os.chdir(folder)
    try:
        record()
    finally:
        for started in processes:
            started.kill()
            started.wait()
