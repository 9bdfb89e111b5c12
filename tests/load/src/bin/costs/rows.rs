//! The rows of the table, in the order in which they are measured. Questions come first, while the whole fleet is healthy.

use std::time::Duration;

use evenkeel_tests::fleet::objects::CLUSTERS;
use serde_json::{Value, json};

use crate::objects::{
    self, CLUSTERS_PER_TEAM, clusters_of, deployment, label_rules, object, policy_object, selectors,
};

/// The cluster that has a real agent, for the proxy.
pub const MEMBER: &str = "member";
/// The team whose objects change.
const TEAM: &str = "team-0";
const DEFINITIONS_PER_TEAM: usize = 5;
const READERS_PER_TEAM: usize = 2;
const ROLLOUT_API: &str = "rollout.evenkeel.io/v1alpha1";
const AUTOSCALING_API: &str = "autoscaling.karmada.io/v1alpha1";
const TRAFFIC_API: &str = "traffic.evenkeel.io/v1alpha1";

/// How the cost of a row may grow with the fleet.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Growth {
    /// It concerns as much in each fleet.
    OneObject,
    /// It concerns ten times as much in the larger one.
    Fleet,
    /// Like `Fleet`, and a user waits for it.
    Question,
}

pub enum Step {
    Create(Vec<Value>),
    Join(Value),
    Patch(String, Value),
    Delete(String),
    Get(String),
    /// Watches a collection until its first event.
    Watch(String),
    Command(String),
    Backup,
    Restore,
    /// Reports the Works in the clusters of [`TEAM`] as healthy.
    ReportTeam,
    Settle,
    /// Waits until evictions may start.
    EndWarmUp,
    StartMember,
}

pub struct Row {
    pub name: String,
    pub growth: Growth,
    /// What is done before the measurement.
    pub preparation: Vec<Step>,
    pub steps: Vec<Step>,
    /// How long the control plane has to be at rest after a change.
    pub settles_after: Option<Duration>,
}

fn read(name: &str, growth: Growth, steps: Vec<Step>) -> Row {
    Row {
        name: name.to_owned(),
        growth,
        preparation: Vec::new(),
        steps,
        settles_after: None,
    }
}

fn change(name: &str, growth: Growth, step: Step) -> Row {
    Row {
        settles_after: Some(Duration::from_millis(700)),
        ..read(name, growth, vec![step])
    }
}

fn get(paths: &[&str]) -> Vec<Step> {
    paths
        .iter()
        .map(|path| Step::Get((*path).to_owned()))
        .collect()
}

pub fn all(teams: usize) -> Vec<Row> {
    let groups = [
        commands(),
        pages(),
        lists(),
        kinds(),
        bulk(teams),
        clusters(teams),
        operations(),
    ];
    groups.into_iter().flatten().collect()
}

fn commands() -> Vec<Row> {
    let command = |words: &str, growth: Growth| {
        read(
            &format!("`{words}`"),
            growth,
            vec![Step::Command(words.to_owned())],
        )
    };
    vec![
        command("status --all-namespaces", Growth::Question),
        command("status --namespace team-0", Growth::Question),
        command("where deploy/web-1 --namespace team-0", Growth::Question),
        command(
            "where deploy/ingress --namespace platform",
            Growth::Question,
        ),
        command("why deploy/web-1 --namespace team-0", Growth::Question),
        command("diff deploy/web-1 --namespace team-0", Growth::Question),
        command("history deploy/web-1 --namespace team-0", Growth::Question),
        command("drain c0001 --dry-run", Growth::Question),
        command("confirm --all --dry-run", Growth::Question),
        command("survivability", Growth::Fleet),
    ]
}

/// A page is the requests that it needs for its first view.
fn pages() -> Vec<Row> {
    let page =
        |name: &str, paths: &[&str]| read(&format!("Page: {name}"), Growth::Question, get(paths));
    let clusters = format!("{CLUSTERS}?view=summary");
    let of_workload = ["where", "why", "history"]
        .map(|report| format!("/evenkeel/reports/{report}?namespace={TEAM}&name=deploy%2Fweb-1"));
    vec![
        page(
            "overview",
            &["/evenkeel/reports/status", "/evenkeel/reports/stops"],
        ),
        page("fleet", &[&clusters]),
        page(
            "a cluster",
            &["/apis/work.karmada.io/v1alpha2/resourcebindings?view=summary&cluster=c0001"],
        ),
        page("all workloads", &["/evenkeel/reports/workloads?limit=200"]),
        page(
            "a namespace",
            &["/evenkeel/reports/application?namespace=team-0"],
        ),
        page("a workload", &of_workload.each_ref().map(String::as_str)),
        page(
            "hosted clusters and upgrades",
            &["/evenkeel/reports/hosted", "/evenkeel/reports/upgrades"],
        ),
    ]
}

fn lists() -> Vec<Row> {
    let list = |name: &str, growth: Growth, path: &str| read(name, growth, get(&[path]));
    let works = "/apis/work.karmada.io/v1alpha1/works";
    let of_cluster = "/apis/work.karmada.io/v1alpha1/namespaces/karmada-es-c0001/works";
    vec![
        list("List the clusters", Growth::Fleet, CLUSTERS),
        list(
            "List all Deployments",
            Growth::Fleet,
            "/apis/apps/v1/deployments",
        ),
        list("List a cluster's Works", Growth::OneObject, of_cluster),
        list(
            "List the first 500 Works",
            Growth::OneObject,
            &format!("{works}?limit=500"),
        ),
        read(
            "Watch all Works, until the first",
            Growth::Question,
            vec![Step::Watch(works.to_owned())],
        ),
        list("Scrape the metrics", Growth::Fleet, "/metrics"),
    ]
}

/// Returns the rows that create, edit and delete one object of each kind.
fn kinds() -> Vec<Row> {
    let spec = |api_version: &str, kind: &str, namespace: &str, spec: Value| {
        object(api_version, kind, namespace, "extra", json!({"spec": spec}))
    };
    let policy =
        |kind: &str, namespace: &str, spec: Value| policy_object(kind, namespace, "extra", &spec);
    let one_workload = json!([{"apiVersion": "apps/v1", "kind": "Deployment", "namespace": TEAM, "labelSelector": {"matchLabels": {"app": "web-1"}}}]);
    let propagation = json!({"resourceSelectors": one_workload, "placement": {"clusterAffinity": clusters_of(TEAM)}});
    let overrides = json!({"resourceSelectors": one_workload, "overrideRules": label_rules("2")});
    let other_rules = json!({"spec": {"overrideRules": label_rules("3")}});
    let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "web-1"});
    let stages =
        |soak: &str| json!({"stages": [{"name": "all", "labelSelector": {}, "soak": soak}]});
    let taints = |key: &str| json!([{"key": key, "effect": "NoSchedule"}]);
    let scale_rules = |replicas: u32| json!([{"name": "year", "schedule": "0 0 1 1 *", "targetReplicas": replicas}]);
    let health = |answer: bool| json!({"healthInterpretation": {"luaScript": format!("function InterpretHealth(object) return {answer} end")}});
    let edits = [
        (
            deployment(TEAM, "extra", "spread", 9, "settings-0"),
            json!({"spec": {"replicas": 12}}),
        ),
        (
            objects::service(TEAM, "web-1"),
            json!({"spec": {"ports": [{"port": 8081}]}}),
        ),
        (
            objects::namespace("extra"),
            json!({"metadata": {"labels": {"tier": "gold"}}}),
        ),
        (
            object(
                "scheduling.k8s.io/v1",
                "PriorityClass",
                "",
                "extra",
                json!({"value": 7}),
            ),
            json!({"description": "edited"}),
        ),
        (
            policy("PropagationPolicy", TEAM, propagation.clone()),
            json!({"spec": {"priority": 1}}),
        ),
        (
            policy("ClusterPropagationPolicy", "", propagation),
            json!({"spec": {"priority": 1}}),
        ),
        (
            policy("OverridePolicy", TEAM, overrides.clone()),
            other_rules.clone(),
        ),
        (policy("ClusterOverridePolicy", "", overrides), other_rules),
        (
            spec(
                "policy.evenkeel.io/v1alpha1",
                "PlacementRestriction",
                "",
                json!({"namespaceSelector": {"matchLabels": {"team": TEAM}}, "clusterAffinity": clusters_of(TEAM)}),
            ),
            json!({"spec": {"allowedPriorityClasses": ["extra"]}}),
        ),
        (
            policy(
                "FederatedResourceQuota",
                TEAM,
                json!({"overall": {"pods": "9000"}}),
            ),
            json!({"spec": {"overall": {"pods": "9500"}}}),
        ),
        (
            policy(
                "ClusterTaintPolicy",
                "",
                json!({
                    "targetClusters": {"clusterNames": ["c0001"]}, "taints": taints("example.com/slow"),
                    "addOnConditions": [{"conditionType": "Slow", "operator": "In", "statusValues": ["True"]}],
                }),
            ),
            json!({"spec": {"taints": taints("example.com/slower")}}),
        ),
        (
            spec(
                "apps.karmada.io/v1alpha1",
                "WorkloadRebalancer",
                "",
                json!({"workloads": [{"apiVersion": "apps/v1", "kind": "Deployment", "namespace": TEAM, "name": "web-1"}]}),
            ),
            json!({"spec": {"ttlSecondsAfterFinished": 3600}}),
        ),
        (
            spec(
                AUTOSCALING_API,
                "FederatedHPA",
                TEAM,
                json!({"scaleTargetRef": target, "maxReplicas": 60}),
            ),
            json!({"spec": {"maxReplicas": 70}}),
        ),
        (
            spec(
                AUTOSCALING_API,
                "CronFederatedHPA",
                TEAM,
                json!({"scaleTargetRef": target, "rules": scale_rules(5)}),
            ),
            json!({"spec": {"rules": scale_rules(6)}}),
        ),
        (
            spec(ROLLOUT_API, "RolloutStrategy", "", stages("1m")),
            json!({"spec": stages("2m")}),
        ),
        (
            spec(
                "config.karmada.io/v1alpha1",
                "ResourceInterpreterCustomization",
                "",
                json!({"target": {"apiVersion": "example.com/v1", "kind": "Herd"}, "customizations": health(true)}),
            ),
            json!({"spec": {"customizations": health(false)}}),
        ),
        (
            spec(
                TRAFFIC_API,
                "GlobalEndpoint",
                TEAM,
                json!({"hostname": "shop.example.com", "source": {"kind": "Service", "name": "web-0"}}),
            ),
            json!({"spec": {"source": {"name": "web-6"}}}),
        ),
        (
            objects::definition(1_000_000),
            json!({"spec": {"names": {"shortNames": ["extra"]}}}),
        ),
    ];
    let mut rows = Vec::new();
    for (object, patch) in edits {
        let kind = object["kind"].as_str().unwrap_or_default().to_owned();
        let path = objects::path(&object);
        for (verb, step) in [
            ("create", Step::Create(vec![object])),
            ("edit", Step::Patch(path.clone(), patch)),
            ("delete", Step::Delete(path)),
        ] {
            rows.push(change(&format!("{kind}: {verb}"), Growth::OneObject, step));
        }
    }
    rows
}

/// Returns the changes that are ten times as large in the larger fleet.
fn bulk(teams: usize) -> Vec<Row> {
    let new_mode = || json!({"data": {"mode": "maintenance"}});
    let stages =
        json!({"spec": {"stages": [{"name": "all", "labelSelector": {}, "maxConcurrency": 2}]}});
    let policy = json!({
        "resourceSelectors": selectors("shape", "staged"), "propagateDeps": true, "rolloutStrategyName": "shared",
        "placement": {"clusterAffinity": clusters_of(TEAM)},
    });
    let shared = objects::config_map(TEAM, "shared", "dependency");
    let edit = Step::Patch(objects::path(&shared), new_mode());
    let mut staged = vec![
        object(ROLLOUT_API, "RolloutStrategy", "", "shared", stages),
        policy_object("PropagationPolicy", TEAM, "staged", &policy),
        shared,
    ];
    for number in 0..teams * READERS_PER_TEAM {
        staged.push(deployment(
            TEAM,
            &format!("reader-{number}"),
            "staged",
            1,
            "shared",
        ));
    }
    let of_add_ons = objects::path(&objects::config_map("platform", "settings", "add-on"));
    let definitions = (0..teams * DEFINITIONS_PER_TEAM).map(objects::definition);
    vec![
        change(
            "Edit a ConfigMap in every cluster",
            Growth::Fleet,
            Step::Patch(of_add_ons, new_mode()),
        ),
        Row {
            preparation: vec![
                Step::Create(staged),
                Step::Settle,
                Step::ReportTeam,
                Step::Settle,
                Step::ReportTeam,
            ],
            ..change(
                "Start the rollouts of a shared ConfigMap",
                Growth::Fleet,
                edit,
            )
        },
        change(
            "Install the CRDs",
            Growth::Fleet,
            Step::Create(definitions.collect()),
        ),
        read(
            "OpenAPI v2 with those CRDs",
            Growth::Fleet,
            get(&["/openapi/v2"]),
        ),
        read(
            "OpenAPI v3 of one group",
            Growth::Question,
            get(&["/openapi/v3", "/openapi/v3/apis/group0.example.com/v1"]),
        ),
    ]
}

/// A cluster concerns its team and the add-ons, whose bindings grow with the fleet.
fn clusters(teams: usize) -> Vec<Row> {
    let cluster =
        |name: &str, step: Step| change(&format!("A cluster {name}"), Growth::Fleet, step);
    let command = |words: &str| Step::Command(words.to_owned());
    let drain =
        json!({"spec": {"taints": [{"key": "cluster.evenkeel.io/drain", "effect": "NoExecute"}]}});
    let not_ready = json!({"status": {"conditions": [
        {"type": "Ready", "status": "False", "reason": "ClusterNotReachable", "message": "", "lastTransitionTime": "2026-01-01T00:00:00Z"},
    ]}});
    vec![
        cluster(
            "is relabelled",
            Step::Patch(
                format!("{CLUSTERS}/c0011"),
                json!({"metadata": {"labels": {"rack": "7"}}}),
            ),
        ),
        cluster("is cordoned", command("cordon c0012")),
        cluster("is uncordoned", command("uncordon c0012")),
        cluster("is paused", command("pause c0012")),
        cluster("is resumed", command("resume c0012")),
        Row {
            preparation: vec![Step::EndWarmUp],
            ..cluster(
                "is drained",
                Step::Patch(format!("{CLUSTERS}/c0013"), drain),
            )
        },
        Row {
            preparation: vec![Step::EndWarmUp],
            settles_after: Some(Duration::from_secs(3)),
            ..cluster(
                "fails",
                Step::Patch(format!("{CLUSTERS}/c0014/status"), not_ready),
            )
        },
        // It comes last, because its workloads go on waiting for a report.
        cluster(
            "joins",
            Step::Join(objects::cluster(teams * CLUSTERS_PER_TEAM, 1)),
        ),
    ]
}

fn operations() -> Vec<Row> {
    let pods = format!("{CLUSTERS}/{MEMBER}/proxy/api/v1/pods");
    vec![
        read("Store: `backup`", Growth::Fleet, vec![Step::Backup]),
        read("Store: `restore`", Growth::Fleet, vec![Step::Restore]),
        Row {
            preparation: vec![Step::StartMember],
            ..read(
                "List a member's pods through the proxy",
                Growth::OneObject,
                get(&[&pods]),
            )
        },
    ]
}
