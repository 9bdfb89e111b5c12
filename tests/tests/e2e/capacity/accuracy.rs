//! Compares the estimate with how many pods the real kube-scheduler places, over seeded states of a member.

use std::time::Duration;

use evenkeel_tests::{
    harness::{Agent, ControlPlane, Target, Timings, eventually},
    real::objects::{ObjectError, Objects},
};
use futures::{StreamExt as _, stream};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use serde_json::{Value, json};

const PODS: &str = "/api/v1/namespaces/default/pods";
const NODES: &str = "/api/v1/nodes";
const TOPOLOGY: &str = "/apis/topology.evenkeel.io/v1alpha1/clustertopologies/m1";
const TIMEOUT: Duration = Duration::from_mins(2);
/// More replicas than any state takes.
const WANTED: usize = 100_000;
const GPU: &str = "nvidia.com/gpu";
/// The CPUs, the GiB of memory and the GPUs of each instance type.
const INSTANCE_TYPES: [(i64, i64, i64); 7] = [
    (2, 8, 0),
    (4, 8, 0),
    (8, 64, 0),
    (16, 30, 0),
    (32, 128, 0),
    (16, 64, 2),
    (48, 192, 8),
];

struct State {
    nodes: Vec<Value>,
    running: Vec<Value>,
    /// The spec of the pods that are to be placed.
    probe: Value,
}

fn pod_spec(requests: &Value) -> Value {
    let mut limits = requests.clone();
    limits
        .as_object_mut()
        .unwrap()
        .retain(|name, _| name == GPU || name.starts_with("hugepages-"));
    json!({"containers": [{"name": "c", "image": "c", "resources": {"requests": requests, "limits": limits}}]})
}

/// Every 25th state has more nodes than a report has rows.
fn state(seed: u64) -> State {
    let mut random = StdRng::seed_from_u64(seed);
    let is_large = seed % 25 == 24;
    let count = if is_large {
        random.random_range(300..400)
    } else {
        random.random_range(1..=24)
    };
    let types: Vec<_> = (0..random.random_range(1..=4))
        .map(|_| *INSTANCE_TYPES.choose(&mut random).unwrap())
        .collect();
    let (has_type_label, has_gpu_taint) = (random.random_bool(0.7), random.random_bool(0.6));
    let (mut nodes, mut running) = (Vec::new(), Vec::new());
    for index in 0..count {
        let (name, (cpus, gibs, gpus)) = (
            format!("n{seed}-{index}"),
            *types.choose(&mut random).unwrap(),
        );
        let mut labels = json!({
            "kubernetes.io/hostname": name, "topology.kubernetes.io/zone": format!("s{seed}-{}", index % 3),
            "disk": if random.random_bool(0.4) { "ssd" } else { "hdd" },
        });
        if has_type_label {
            labels["node.kubernetes.io/instance-type"] = format!("t{cpus}-{gibs}").into();
        }
        let mut taints = Vec::new();
        for (key, has_it) in [
            (GPU, gpus > 0 && has_gpu_taint),
            ("dedicated", random.random_bool(0.1)),
            ("node.kubernetes.io/disk-pressure", random.random_bool(0.03)),
        ] {
            taints.extend(has_it.then(|| json!({"key": key, "effect": "NoSchedule"})));
        }
        let (mut cpu, mut memory, mut free_gpus) = (cpus * 1000 - 90, gibs * 950, gpus);
        let slots = ["8", "17", "29", "110"].choose(&mut random).unwrap();
        let resources = json!({
            "cpu": format!("{cpu}m"), "memory": format!("{}Ki", memory * 1024 + 412), "pods": slots,
            "ephemeral-storage": "47233297124", "hugepages-2Mi": if cpus >= 16 { "1Gi" } else { "0" }, GPU: gpus.to_string(),
        });
        nodes.push(json!({
            "apiVersion": "v1", "kind": "Node", "metadata": {"name": name, "labels": labels},
            "spec": {"taints": taints, "unschedulable": random.random_bool(0.05)},
            "status": {"capacity": resources, "allocatable": resources, "conditions": [{"type": "Ready", "status": "True"}]},
        }));
        for _ in 0..random.random_range(i32::from(is_large)..=2) {
            let taken = [cpu, memory, free_gpus].map(|free| random.random_range(0..=free * 9 / 10));
            (cpu, memory, free_gpus) = (cpu - taken[0], memory - taken[1], free_gpus - taken[2]);
            let mut spec = pod_spec(&json!({
                "cpu": format!("{}m", taken[0]), "memory": format!("{}Mi", taken[1]), GPU: taken[2].to_string(),
                "ephemeral-storage": format!("{}Gi", random.random_range(0..15)),
            }));
            spec["nodeName"] = name.as_str().into();
            running.push(spec);
        }
    }
    let &(cpus, gibs, _) = types.choose(&mut random).unwrap();
    let percent = random.random_range(if is_large { 30..70 } else { 8..70 });
    let mut requests = json!({
        "cpu": format!("{}m", cpus * 10 * percent), "memory": format!("{}M", gibs * 10 * random.random_range(2..=percent)),
    });
    let has_gpus = types.iter().any(|(.., gpus)| *gpus > 0);
    for (resource, amounts, chance) in [
        (GPU, ["1", "2", "4"], if has_gpus { 0.5 } else { 0.05 }),
        ("ephemeral-storage", ["1Gi", "10Gi", "25G"], 0.3),
        ("hugepages-2Mi", ["128Mi", "512Mi", "1Gi"], 0.08),
    ] {
        if random.random_bool(chance) {
            requests[resource] = (*amounts.choose(&mut random).unwrap()).into();
        }
    }
    let mut probe = pod_spec(&requests);
    if !requests[GPU].is_null() || random.random_bool(0.2) {
        probe["tolerations"] = json!([{"key": GPU, "operator": "Exists"}]);
    }
    match random.random_range(0..10) {
        0 | 1 => probe["nodeSelector"] = json!({"disk": "ssd"}),
        2 => {
            let other_zones = json!({"key": "topology.kubernetes.io/zone", "operator": "NotIn", "values": [format!("s{seed}-0")]});
            probe["affinity"]["nodeAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] =
                json!({"nodeSelectorTerms": [{"matchExpressions": [other_zones]}]});
        }
        3 => {
            probe["affinity"]["podAntiAffinity"]["requiredDuringSchedulingIgnoredDuringExecution"] = json!([{"topologyKey": "kubernetes.io/hostname", "labelSelector": {"matchLabels": {"app": "probe"}}}]);
        }
        _ => {}
    }
    State {
        nodes,
        running,
        probe,
    }
}

async fn create_all(member: &Objects, path: &str, objects: impl Iterator<Item = Value>) {
    let create = async |object| drop(member.create(path, &object).await.unwrap());
    stream::iter(objects).for_each_concurrent(8, create).await;
}

fn pod(app: &str, spec: &Value) -> Value {
    json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"generateName": format!("{app}-"), "labels": {"app": app}}, "spec": spec})
}

/// Returns how many replicas a control plane would place, once it has the reports of a state.
async fn estimate(hub: &Objects, state: &State) -> usize {
    eventually("the state is reported", TIMEOUT, async || {
        let topology = hub.get(TOPOLOGY).await.unwrap().unwrap_or_default();
        let cluster = hub
            .get("/apis/cluster.karmada.io/v1alpha1/clusters/m1")
            .await
            .unwrap()
            .unwrap_or_default();
        let cells = || topology["spec"]["cells"].as_array().into_iter().flatten();
        let number = |amount: &Value| amount.as_str().map_or(0, |text| text.parse().unwrap());
        let zone = &state.nodes[0]["metadata"]["labels"]["topology.kubernetes.io/zone"];
        let found = (
            cells().any(|cell| cell["labels"]["topology.kubernetes.io/zone"] == *zone),
            cells()
                .map(|cell| usize::try_from(cell["ready"].as_u64().unwrap()).unwrap())
                .sum::<usize>(),
            cells()
                .map(|cell| number(&cell["requested"]["pods"]))
                .sum::<usize>(),
            number(&cluster["status"]["resourceSummary"]["allocated"]["pods"]),
            cluster["status"]["nodeSummary"]["totalNum"] == state.nodes.len(),
        );
        let expected = (
            true,
            state.nodes.len(),
            state.running.len(),
            state.running.len(),
            true,
        );
        (found == expected)
            .then_some(())
            .ok_or(format!("{found:?}"))
    })
    .await;
    let (metadata, labels) = (
        json!({"name": "probe", "namespace": "default"}),
        json!({"app": "probe"}),
    );
    let scheduling =
        json!({"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Aggregated"});
    let simulation = json!({"apiVersion": "placement.evenkeel.io/v1alpha1", "kind": "PlacementSimulation", "spec": {"apply": [
        {"apiVersion": "policy.karmada.io/v1alpha1", "kind": "PropagationPolicy", "metadata": metadata, "spec": {
            "resourceSelectors": [{"apiVersion": "apps/v1", "kind": "Deployment"}], "placement": {"replicaScheduling": scheduling}}},
        {"apiVersion": "apps/v1", "kind": "Deployment", "metadata": metadata, "spec": {
            "replicas": WANTED, "selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": state.probe}}},
    ]}});
    let answer = hub
        .create(
            "/apis/placement.evenkeel.io/v1alpha1/placementsimulations",
            &simulation,
        )
        .await
        .unwrap();
    let workload = &answer["status"]["workloads"][0];
    let placed = workload["after"][0]["replicas"].as_u64().unwrap_or(0);
    let placed = usize::try_from(placed).unwrap();
    assert_eq!(workload["unplacedReplicas"], WANTED - placed, "{answer}");
    placed
}

/// Creates pods until kube-scheduler finds no node for one, and returns how many it has placed.
async fn fill(member: &Objects, probe: &Value, mut batch: usize) -> usize {
    loop {
        create_all(
            member,
            PODS,
            std::iter::repeat_n(pod("probe", probe), batch),
        )
        .await;
        let (placed, refused) =
            eventually("kube-scheduler has tried every pod", TIMEOUT, async || {
                let pods = member
                    .list(&format!("{PODS}?labelSelector=app%3Dprobe"))
                    .await
                    .unwrap();
                let placed = pods
                    .iter()
                    .filter(|pod| pod["spec"]["nodeName"].is_string())
                    .count();
                let refused = pods
                    .iter()
                    .filter(|pod| pod["status"]["conditions"][0]["reason"] == "Unschedulable")
                    .count();
                (placed + refused == pods.len())
                    .then_some((placed, refused))
                    .ok_or(format!("{placed} + {refused} of {}", pods.len()))
            })
            .await;
        if refused > 0 {
            return placed;
        }
        batch = 1 + placed / 10;
    }
}

#[derive(Debug, Default)]
struct Tally {
    /// The states with an estimate of zero in which a replica fits.
    false_zeros: usize,
    /// The states with an estimate within 10% or one replica.
    close: usize,
    too_high: usize,
}

async fn compare(seeds: std::ops::Range<u64>) {
    let mut target = Target::dedicated("m1").await;
    target.kubernetes().stop_kubelet();
    let timings = Timings {
        monitor_grace: Duration::from_secs(30),
        status_frequency: Duration::from_millis(500),
        probe_timeout: Duration::from_millis(400),
        threshold: Duration::from_mins(1),
        ..Timings::SHORT
    };
    let control_plane = ControlPlane::start_with(timings, &[]).await;
    let _agent = Agent::join(&control_plane, &target);
    control_plane
        .wait_for_full_status("m1", crate::e2e::JOINS)
        .await;
    let hub = Objects(control_plane.client().await);
    let member = Objects(target.client.clone());
    let count = seeds.clone().count();
    let mut with_room = 0;
    let mut tally = Tally::default();
    for seed in seeds {
        let state = state(seed);
        for collection in [PODS, NODES] {
            // Deleting thousands of objects can outlast one request.
            while let Err(error) = member.delete(collection, "Background").await {
                assert!(matches!(error, ObjectError::TimedOut(_)), "{error}");
            }
        }
        create_all(
            &member,
            PODS,
            state.running.iter().map(|spec| pod("running", spec)),
        )
        .await;
        create_all(&member, NODES, state.nodes.iter().cloned()).await;
        let estimate = estimate(&hub, &state).await;
        let truth = fill(&member, &state.probe, estimate + 1).await;
        with_room += usize::from(truth > 0);
        println!(
            "seed {seed}: {} nodes take {truth}, estimated as {estimate}",
            state.nodes.len()
        );
        tally.false_zeros += usize::from(estimate == 0 && truth > 0);
        tally.close += usize::from(estimate.abs_diff(truth) <= (truth / 10).max(1));
        tally.too_high += usize::from(estimate > truth);
    }
    println!("Of {count} states, {with_room} take a replica: {tally:?}");
    assert!(with_room * 2 >= count, "too few states take a replica");
    assert_eq!(tally.false_zeros, 0);
    assert!(tally.close * 100 >= count * 95);
    assert!(tally.too_high * 100 <= count);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_estimate_matches_kube_scheduler() {
    compare(0..8).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "takes ten minutes: ./tests/run.sh accuracy"]
async fn the_estimate_matches_kube_scheduler_in_200_states() {
    compare(0..200).await;
}
