//! The same pods and samples go to the real kube-controller-manager as one cluster, and to the agent's sampler and the decision as three.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use evenkeel_autoscaling::{
    decision::decide,
    metric::{Metric, Target as MetricTarget},
    workload::{ClusterShare, Workload},
};
use evenkeel_member::{autoscaling::sample::Sampler, client::ApiClient};
use evenkeel_shared::autoscaling::{
    FederatedHPA, MetricType,
    report::{MetricQuery, WorkloadQuery},
};
use evenkeel_simulate::clock;
use evenkeel_tests::{
    harness::{Target, eventually},
    real::objects::Objects,
};
use futures::{FutureExt as _, StreamExt as _, stream};
use jiff::{SignedDuration, Timestamp};
use rand::{RngExt as _, SeedableRng as _, rngs::StdRng, seq::IndexedRandom as _};
use serde_json::{Value, json};

use super::metrics_api::{self, Asked};
use crate::e2e::delivery::fixture::ApiServer;

const SETS: u64 = 200;
const SHARDS: [&str; 3] = ["a", "b", "c"];
const PODS: &str = "/api/v1/namespaces/default/pods";
const WIDGETS: &str = "/apis/example.com/v1/namespaces/default/widgets";
const AUTOSCALERS: &str = "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers";
/// A kind that can be scaled, and whose pods no controller touches.
const CRD: &str = "{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: widgets.example.com},
  spec: {group: example.com, scope: Namespaced, names: {kind: Widget, plural: widgets}, versions: [{name: v1, served: true, storage: true,
    schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: true}},
    subresources: {scale: {specReplicasPath: .spec.replicas, statusReplicasPath: .status.replicas, labelSelectorPath: .status.selector}}}]}}";

struct Pod {
    object: Value,
    status: Value,
    is_terminating: bool,
    /// The CPU in millicores, the memory in MiB and the custom metric, unless the pod has no sample.
    usage: Option<[i64; 3]>,
}

/// One workload with its pods, its samples and its autoscaler.
struct Set {
    name: String,
    replicas: i32,
    pods: Vec<Pod>,
    /// The series of the external metric in each shard. The object's metric is their sum.
    series: [i64; 3],
    spec: Value,
}

fn pick<T: Clone>(random: &mut StdRng, choices: &[T]) -> T {
    choices.choose(random).unwrap().clone()
}

fn pod(random: &mut StdRng, set: &str, index: usize, load: i64, now: Timestamp) -> Pod {
    let ago = |seconds: i64| (now - SignedDuration::from_secs(seconds)).to_string();
    let running = |started: i64, ready: &str, changed: i64| json!({"phase": "Running", "startTime": ago(started), "conditions": [{"type": "Ready", "status": ready, "lastTransitionTime": ago(changed)}]});
    // A young pod stays younger than five minutes for as long as the test takes.
    let status = match random.random_range(0..20) {
        0 => json!({"phase": "Pending"}),
        1 => json!({"phase": "Failed"}),
        2 => running(0, "False", 0),
        3 => running(0, "True", 0),
        4 => running(3600, "False", 3590),
        5 => running(3600, "False", 60),
        6 => json!({"phase": "Running"}),
        _ => running(3600, "True", 3500),
    };
    let container = |name: &str, cpu: i64| json!({"name": name, "image": "app", "resources": {"requests": {"cpu": format!("{cpu}m"), "memory": "100Mi"}}});
    let mut spec = json!({"schedulerName": "none", "containers": [container("app", pick(random, &[200, 200, 300]))]});
    let mut second = container("proxy", 100);
    if random.random_ratio(1, 60) {
        second["resources"] = json!({});
    }
    if random.random_bool(0.5) {
        second["restartPolicy"] = "Always".into();
        spec["initContainers"] = json!([second]);
    } else {
        spec["containers"].as_array_mut().unwrap().push(second);
    }
    let labels = json!({"set": set, "shard": pick(random, &SHARDS)});
    let metadata = json!({"name": format!("{set}-{index}"), "labels": labels, "finalizers": ["example.com/hold"]});
    let is_sampled = random.random_ratio(9, 10);
    Pod {
        object: json!({"metadata": metadata, "spec": spec}),
        status,
        is_terminating: random.random_ratio(1, 20),
        usage: is_sampled.then(|| {
            [150, 100, 100].map(|usual| usual * load * random.random_range(80..=120) / 10_000)
        }),
    }
}

fn metric(random: &mut StdRng, set: &str) -> Value {
    let resource = pick(
        random,
        &[
            json!({"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 50}}),
            json!({"name": "cpu", "target": {"type": "Utilization", "averageUtilization": 120}}),
            json!({"name": "cpu", "target": {"type": "AverageValue", "averageValue": "170m"}}),
            json!({"name": "memory", "target": {"type": "Utilization", "averageUtilization": 70}}),
            json!({"name": "memory", "target": {"type": "AverageValue", "averageValue": "120Mi"}}),
        ],
    );
    let whole = pick(
        random,
        &[
            json!({"type": "Value", "value": "300"}),
            json!({"type": "AverageValue", "averageValue": "90"}),
        ],
    );
    let name = if random.random_ratio(1, 12) {
        "absent"
    } else {
        "requests"
    };
    match random.random_range(0..6) {
        0 | 1 => json!({"type": "Resource", "resource": resource}),
        2 => {
            json!({"type": "ContainerResource", "containerResource": {"name": resource["name"], "container": "app", "target": resource["target"]}})
        }
        3 => {
            json!({"type": "Pods", "pods": {"metric": {"name": name}, "target": {"type": "AverageValue", "averageValue": "100"}}})
        }
        4 => json!({"type": "Object", "object": {"metric": {"name": name}, "target": whole,
            "describedObject": {"apiVersion": "v1", "kind": "Service", "name": set}}}),
        _ => {
            json!({"type": "External", "external": {"metric": {"name": name, "selector": {"matchLabels": {"set": set}}}, "target": whole}})
        }
    }
}

fn generate(seed: u64, now: Timestamp) -> Set {
    let (random, name) = (&mut StdRng::seed_from_u64(seed), format!("set{seed}"));
    let (count, load) = (
        random.random_range(2..=9),
        pick(random, &[20, 50, 85, 100, 115, 150, 250]),
    );
    let pods: Vec<_> = (0..count)
        .map(|index| pod(random, &name, index, load, now))
        .collect();
    let metrics: Vec<_> = (0..pick(random, &[1, 1, 2, 3]))
        .map(|_| metric(random, &name))
        .collect();
    let mut spec = json!({"scaleTargetRef": {"apiVersion": "example.com/v1", "kind": "Widget", "name": name},
        "minReplicas": pick(random, &[1, 1, 1, 3]), "maxReplicas": pick(random, &[8, 40, 40]), "metrics": metrics});
    if random.random_ratio(4, 5) {
        let mut rules = || {
            let policy = |type_: &str, value: i32| json!({"type": type_, "value": value, "periodSeconds": 600});
            json!({"stabilizationWindowSeconds": pick(random, &[0, 0, 0, 0, 0, 600]),
                "selectPolicy": pick(random, &["Max", "Max", "Max", "Max", "Min", "Min", "Disabled"]),
                "policies": [policy("Pods", pick(random, &[1, 4, 20])), policy("Percent", pick(random, &[30, 100, 100]))]})
        };
        spec["behavior"] = json!({"scaleUp": rules(), "scaleDown": rules()});
    }
    Set {
        replicas: i32::try_from(count).unwrap() + pick(random, &[0, 0, 0, 0, -1, 2]),
        series: [0; 3].map(|_| load * random.random_range(80..=120) / 100),
        name,
        pods,
        spec,
    }
}

fn items(sets: &[Set], asked: &Asked, now: Timestamp) -> Option<Vec<Value>> {
    let path: Vec<_> = asked.path.iter().map(String::as_str).collect();
    let name = asked
        .labels
        .get("set")
        .map_or(*path.get(1).unwrap_or(&""), String::as_str);
    let set = sets.iter().find(|set| set.name == name)?;
    let is_asked = |shard: &str| asked.labels.get("shard").is_none_or(|one| one == shard);
    let pods = set.pods.iter().filter_map(|pod| {
        let metadata = &pod.object["metadata"];
        Some((
            metadata,
            pod.usage
                .filter(|_| is_asked(metadata["labels"]["shard"].as_str().unwrap()))?,
        ))
    });
    let custom = |object: Value, value: i64| json!({"describedObject": object, "metric": {"name": "requests"}, "timestamp": now, "value": value.to_string()});
    Some(match (asked.group, &path[..]) {
        ("metrics.k8s.io", _) => pods
            .map(|(metadata, [cpu, memory, _])| {
                let container = |name: &str, part: i64| json!({"name": name, "usage": {"cpu": format!("{}n", cpu * 999_999 / part), "memory": format!("{}Mi", memory / part)}});
                json!({"metadata": {"name": metadata["name"], "namespace": asked.namespace, "labels": metadata["labels"]},
                    "timestamp": now, "window": "15.2s", "containers": [container("app", 1), container("proxy", 4)]})
            })
            .collect(),
        (_, ["pods", "*", "requests"]) => pods.map(|(metadata, usage)| custom(json!({"kind": "Pod", "name": metadata["name"]}), usage[2])).collect(),
        (_, ["services", _, "requests"]) => vec![custom(json!({"kind": "Service", "name": name}), set.series.iter().sum())],
        (_, ["requests"]) => (SHARDS.into_iter().zip(set.series).filter(|(shard, _)| is_asked(shard)))
            .map(|(shard, value)| json!({"metricName": "requests", "metricLabels": {"shard": shard}, "timestamp": now, "value": value.to_string()}))
            .collect(),
        _ => return None,
    })
}

async fn create(objects: &Objects, set: &Set) {
    for pod in &set.pods {
        let path = format!(
            "{PODS}/{}",
            pod.object["metadata"]["name"].as_str().unwrap()
        );
        objects.create(PODS, &pod.object).await.unwrap();
        objects
            .merge(&format!("{path}/status"), &json!({"status": pod.status}))
            .await
            .unwrap();
        if pod.is_terminating {
            // The garbage collector would otherwise mark it as failed between the two decisions.
            objects
                .merge(
                    &format!("{path}/status"),
                    &json!({"status": {"phase": "Succeeded"}}),
                )
                .await
                .unwrap();
            objects.delete(&path, "Background").await.unwrap();
        }
    }
    let existing =
        (set.pods.iter()).filter(|pod| !pod.is_terminating && pod.status["phase"] != "Failed");
    let widget = json!({"apiVersion": "example.com/v1", "kind": "Widget", "metadata": {"name": set.name}, "spec": {"replicas": set.replicas},
        "status": {"replicas": existing.count(), "selector": format!("set={}", set.name)}});
    objects.create(WIDGETS, &widget).await.unwrap();
}

/// Returns the decision for a set whose shards are clusters. An external metric is local to each, and an object's is shared.
async fn decide_for_fleet(sampler: &Sampler, set: &Set) -> i32 {
    let mut spec = set.spec.clone();
    for metric in spec["metrics"].as_array_mut().unwrap() {
        for (source, scope) in [("external", "Local"), ("object", "Shared")] {
            if let Some(source) = metric.get_mut(source) {
                source["scope"] = scope.into();
            }
        }
    }
    let autoscaler: FederatedHPA = serde_json::from_value(json!({"spec": spec})).unwrap();
    let mut samples = Vec::new();
    for shard in SHARDS {
        let selector = format!("set={},shard={shard}", set.name);
        let query = |metric: Metric<'_>| MetricQuery {
            type_: Some(metric.type_.clone()),
            name: metric.name.into(),
            container: metric.container.into(),
            selector: if *metric.type_ == MetricType::External {
                selector.clone()
            } else {
                String::new()
            },
            needs_requests: matches!(metric.target, MetricTarget::Utilization(_)),
            object_resource: "services".into(),
            object_name: set.name.clone(),
        };
        let query = WorkloadQuery {
            namespace: "default".into(),
            metrics: Metric::all(&autoscaler.spec)
                .unwrap()
                .into_iter()
                .map(query)
                .collect(),
            selector,
            ..WorkloadQuery::default()
        };
        samples.push(sampler.sample(&query).await);
    }
    // In one cluster, a metric that cannot be read for some pods is read for none.
    for index in 0..autoscaler.spec.metrics.len() {
        let mut errors = samples
            .iter()
            .map(|sample| sample.metrics[index].error.clone());
        let error = errors.find(|error| !error.is_empty()).unwrap_or_default();
        for sample in &mut samples {
            sample.metrics[index].error.clone_from(&error);
        }
    }
    let clusters = SHARDS
        .into_iter()
        .zip(&samples)
        .map(|(name, sample)| ClusterShare {
            name,
            assigned: sample.pods,
            is_leaving: false,
            is_ready: true,
            pin: None,
            takes_growth: true,
            sample: Ok(sample),
        });
    let workload = Workload {
        replicas: set.replicas,
        is_divided: true,
        has_selector: true,
        clusters: clusters.collect(),
    };
    decide(&autoscaler, &workload, |_| None, clock::now()).desired_replicas
}

/// Returns the first decision of each HorizontalPodAutoscaler: the size in its first event, or else the replicas that it left alone.
async fn first_decisions(objects: &Objects) -> Result<BTreeMap<String, i64>, String> {
    let autoscalers = objects.list(AUTOSCALERS).await.unwrap();
    let events = "/api/v1/namespaces/default/events?fieldSelector=reason%3DSuccessfulRescale";
    // A list is sorted by name, and the name of an event ends in its time.
    let events = objects.list(events).await.unwrap();
    let decision = |autoscaler: &Value| {
        let (name, status) = (&autoscaler["metadata"]["name"], &autoscaler["status"]);
        let replicas = if status["lastScaleTime"].is_null() {
            status["currentReplicas"].as_i64()
        } else {
            let first = events
                .iter()
                .find(|event| event["involvedObject"]["name"] == *name);
            first.and_then(|event| {
                event["message"]
                    .as_str()?
                    .strip_prefix("New size: ")?
                    .split(';')
                    .next()?
                    .parse()
                    .ok()
            })
        };
        let replicas = replicas.ok_or_else(|| format!("{name} has not decided: {status}"))?;
        Ok((name.as_str().unwrap().to_owned(), replicas))
    };
    autoscalers.iter().map(decision).collect()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "it takes minutes, so the stage accuracy runs it"]
async fn decisions_are_those_of_kube_controller_manager() {
    let member = Target::dedicated("member").await;
    let (objects, now) = (
        Objects(member.client.clone()),
        Timestamp::from_second(clock::now().as_second()).unwrap(),
    );
    let sets: Arc<[Set]> = (0..SETS).map(|seed| generate(seed, now)).collect();
    let served = Arc::clone(&sets);
    metrics_api::install(
        &member,
        Arc::new(move |asked| std::future::ready(items(&served, &asked, now)).boxed()),
    )
    .await;
    let api = ApiServer::for_member(&member, "default");
    api.apply(CRD).await;
    api.run("wait --for=condition=Established crd/widgets.example.com")
        .await;
    stream::iter(&*sets)
        .for_each_concurrent(8, |set| create(&objects, set))
        .await;
    for set in &*sets {
        let autoscaler = json!({"metadata": {"name": set.name}, "spec": set.spec});
        objects.create(AUTOSCALERS, &autoscaler).await.unwrap();
    }
    let theirs = eventually("all have decided", Duration::from_mins(3), async || {
        tokio::time::sleep(Duration::from_secs(2)).await;
        first_decisions(&objects).await
    })
    .await;
    objects.delete(AUTOSCALERS, "Background").await.unwrap();

    let sampler = Sampler::new(&ApiClient::new(
        member.client.clone(),
        Duration::from_secs(20),
    ));
    let (mut directions, mut differences) = (BTreeMap::<_, usize>::new(), Vec::new());
    for set in &*sets {
        let (ours, theirs) = (
            i64::from(decide_for_fleet(&sampler, set).await),
            theirs[&set.name],
        );
        *directions
            .entry(theirs.cmp(&set.replicas.into()))
            .or_default() += 1;
        differences.extend((ours != theirs).then(|| {
            format!(
                "{}: from {} to {ours}, not {theirs}: {}",
                set.name, set.replicas, set.spec
            )
        }));
    }
    println!("kube-controller-manager's decisions, beside the replicas before: {directions:?}");
    assert!(differences.is_empty(), "{}", differences.join("\n"));
    assert!(
        directions.len() == 3 && directions.values().all(|count| *count >= 30),
        "{directions:?}"
    );
}
