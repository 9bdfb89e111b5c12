//! The metric families of both programs.
//!
//! `/metrics` omits a family with labels until it has a sample, and only a sample shows the label names. This module
//! therefore runs a small fleet that produces a sample of every family.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
    time::Duration,
};

use base64::{Engine as _, prelude::BASE64_STANDARD};
use evenkeel_tests::{
    ca::Validity,
    clock::now,
    cloud::{Cloud, Settings, variables},
    harness::{Agent, ControlPlane, Folder, Target, Timings, etcd::Etcd, eventually},
};
use http::{Method, StatusCode};
use jiff::SignedDuration;
use serde_json::{Value, json};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

use super::{AGENT, CONTROL_PLANE, product_source};
use crate::e2e::{
    ARRIVES, JOINS,
    propagation::{create, deployment, deployments_path},
};

const CLUSTERS: &str = "/apis/cluster.karmada.io/v1alpha1/clusters";
const HOSTED_CLUSTERS: &str = "/apis/hosted.evenkeel.io/v1alpha1/hostedclusters";
const POLICIES: &str = "/apis/policy.karmada.io/v1alpha1/namespaces/default/propagationpolicies";

pub struct Family {
    /// The name that a query uses, so a counter's name ends in `_total`.
    pub name: String,
    pub metric_type: String,
    pub help: String,
    pub labels: BTreeSet<String>,
}

/// Returns the families of each program, sorted by name.
pub async fn scrape_all() -> [(&'static str, Vec<Family>); 2] {
    let cloud = Cloud::new(Settings {
        cluster: Duration::from_mins(10),
        group: Duration::from_mins(10),
        page: 100,
        keys: BTreeMap::new(),
        applications: BTreeMap::from([("app".into(), "secret".into())]),
        clock: Arc::new(now),
    });
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let variables = variables(listener.local_addr().unwrap());
    tokio::spawn(cloud.clone().serve(listener, CancellationToken::new()));
    // Some families exist only with etcd or with an audit log.
    let (etcd, folder) = (Etcd::start(), Folder::new());
    let audit = format!("--audit-log={}", folder.path().join("audit.log").display());
    let flags = [&etcd.flag(), &audit, "--max-request-rate-per-identity=10"];
    let timings = Timings {
        startup_grace: Duration::from_secs(2),
        ..Timings::SHORT
    };
    let control_plane = ControlPlane::start_with_env(variables, timings, &flags).await;

    let pulled = Target::simulated("pulled", "eu-west-1").await;
    let pushed = Target::simulated("pushed", "eu-west-1").await;
    let mut agent = Agent::join(&control_plane, &pulled);
    add_clusters(&control_plane, &pushed).await;
    throttle_hosted_cluster(&control_plane, &cloud).await;
    exceed_rate_limit(&control_plane).await;
    renew_certificate(&control_plane, &mut agent).await;
    move_workload(&control_plane).await;
    add_autoscaler(&control_plane).await;

    let registered = registered_names();
    let what = "every metric family has a sample (provoke a new family in this module)";
    eventually(what, ARRIVES, async || {
        let scraped = [
            (CONTROL_PLANE, scrape(&control_plane).await),
            (AGENT, parse(&agent.health("/metrics").await?.1)),
        ];
        let families = || scraped.iter().flat_map(|(_, families)| families);
        let mut missing = registered.clone();
        missing.retain(|name| !families().any(|family| is_registered_as(family, name)));
        if missing.is_empty() {
            Ok(scraped)
        } else {
            Err(format!("missing: {missing:?}"))
        }
    })
    .await
}

/// Returns the names that the source passes to a metrics registry.
fn registered_names() -> Vec<String> {
    let source = product_source();
    let calls = [".register(\"", ".register_with_unit(\""];
    let arguments = calls
        .into_iter()
        .flat_map(|call| source.split(call).skip(1));
    let names = arguments.filter_map(|rest| rest.split('"').next());
    let names: Vec<_> = names.map(str::to_owned).collect();
    assert!(!names.is_empty(), "found no metric names in the source");
    names
}

/// A registry may add a prefix and a unit to the name.
fn is_registered_as(family: &Family, name: &str) -> bool {
    let mut base = family.name.as_str();
    ["", "_total", "_info", "_seconds", "_bytes"]
        .iter()
        .any(|suffix| {
            base = base.strip_suffix(suffix).unwrap_or(base);
            let prefix = base.strip_suffix(name);
            matches!(prefix, Some("" | "evenkeel_" | "evenkeel_agent_"))
        })
}

async fn scrape(control_plane: &ControlPlane) -> Vec<Family> {
    let admin = control_plane.admin_endpoint();
    let response = admin.once(Method::GET, "/metrics", None).await.unwrap();
    parse(&response.text())
}

fn parse(text: &str) -> Vec<Family> {
    let mut families: Vec<Family> = Vec::new();
    for line in text.lines() {
        if let Some(rest) = line.strip_prefix("# HELP ") {
            let (name, help) = rest.split_once(' ').unwrap();
            families.push(Family {
                name: name.into(),
                metric_type: String::new(),
                help: help.into(),
                labels: BTreeSet::new(),
            });
            continue;
        }
        let family = families.last_mut().unwrap();
        if let Some(rest) = line.strip_prefix("# TYPE ") {
            // This format has no type for what OpenMetrics calls info.
            family.metric_type = if family.name.ends_with("_info") {
                "info"
            } else {
                rest.split_once(' ').unwrap().1
            }
            .into();
        } else if let Some((_, labels)) = line.split_once('{') {
            let names = labels.split("\",").filter_map(|pair| pair.split_once('='));
            let names = names.map(|(name, _)| name.to_owned());
            family.labels.extend(names.filter(|name| name != "le"));
        }
    }
    families.sort_by(|a, b| a.name.cmp(&b.name));
    families
}

async fn wait_for_sample(control_plane: &ControlPlane, name: &str) {
    eventually(&format!("{name} has a sample"), ARRIVES, async || {
        let families = scrape(control_plane).await;
        let found = families.iter().any(|family| family.name == name);
        found.then_some(()).ok_or("the family is missing")
    })
    .await;
}

fn object(api_version: &str, kind: &str, name: &str, field: &str, value: &Value) -> Value {
    json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": name}, field: value})
}

/// Adds a cluster in push mode, and one in pull mode whose agent never reports.
async fn add_autoscaler(control_plane: &ControlPlane) {
    let spec = json!({"scaleTargetRef": {"apiVersion": "apps/v1", "kind": "Deployment", "name": "absent"}, "maxReplicas": 2});
    let autoscaler = object(
        "autoscaling.karmada.io/v1alpha1",
        "FederatedHPA",
        "web",
        "spec",
        &spec,
    );
    let path = "/apis/autoscaling.karmada.io/v1alpha1/namespaces/default/federatedhpas";
    create(control_plane, path, &autoscaler).await;
}

async fn add_clusters(control_plane: &ControlPlane, pushed: &Target) {
    let door = pushed.access();
    let data = json!({"token": BASE64_STANDARD.encode(door.token), "caBundle": BASE64_STANDARD.encode(door.ca_pem)});
    let secret = object("v1", "Secret", "pushed", "data", &data);
    create(
        control_plane,
        "/api/v1/namespaces/karmada-cluster/secrets",
        &secret,
    )
    .await;
    let push = json!({"syncMode": "Push", "apiEndpoint": format!("https://{}", door.address),
        "secretRef": {"namespace": "karmada-cluster", "name": "pushed"}});
    for (name, spec) in [("pushed", push), ("silent", json!({"syncMode": "Pull"}))] {
        let cluster = object(
            "cluster.karmada.io/v1alpha1",
            "Cluster",
            name,
            "spec",
            &spec,
        );
        create(control_plane, CLUSTERS, &cluster).await;
    }
}

async fn throttle_hosted_cluster(control_plane: &ControlPlane, cloud: &Cloud) {
    let keys = json!({"AZURE_SUBSCRIPTION_ID": "s", "AZURE_CLIENT_ID": "app", "AZURE_CLIENT_SECRET": "secret"});
    let secret = object("v1", "Secret", "azure", "stringData", &keys);
    create(control_plane, "/api/v1/namespaces/default/secrets", &secret).await;
    let spec = json!({"aksConfig": {"azureCredentialSecret": "default:azure", "clusterName": "azure", "resourceGroup": "g",
        "resourceLocation": "westeurope", "imported": false, "nodePools": [{"name": "blue", "mode": "System", "count": 1}]}});
    let hosted = object(
        "hosted.evenkeel.io/v1alpha1",
        "HostedCluster",
        "azure",
        "spec",
        &spec,
    );
    create(control_plane, HOSTED_CLUSTERS, &hosted).await;
    wait_for_sample(control_plane, "evenkeel_hosted_events_total").await;
    let fault = json!({"kind": "refused", "path": "/subscriptions/", "status": 429, "code": "TooManyRequests", "times": 1000});
    cloud.fault(serde_json::from_value(fault).unwrap());
    let refresh = json!({"metadata": {"annotations": {"hosted.evenkeel.io/refresh": "now"}}});
    patch(control_plane, &format!("{HOSTED_CLUSTERS}/azure"), &refresh).await;
}

async fn exceed_rate_limit(control_plane: &ControlPlane) {
    let client = control_plane.agent_endpoint("silent");
    let mut connection = client.connect().await.unwrap();
    for _ in 0..2_000 {
        let response = connection.get(&format!("{CLUSTERS}/silent")).await.unwrap();
        if response.code == StatusCode::TOO_MANY_REQUESTS {
            return;
        }
    }
    panic!("the control plane did not enforce the rate limit");
}

/// Restarts the agent with a certificate that is due for renewal.
async fn renew_certificate(control_plane: &ControlPlane, agent: &mut Agent) {
    agent.wait_for_readyz(200, JOINS).await;
    agent.kill();
    let validity = Validity {
        from: SignedDuration::from_hours(-20),
        until: SignedDuration::from_hours(1),
    };
    let (user, groups) = ("system:karmada:agent:pulled", ["system:karmada:agents"]);
    let identity = control_plane.signing_ca().client(user, &groups, validity);
    let identity = identity.unwrap();
    let path = agent.folder.path().join("identity/client.pem");
    std::fs::write(path, identity.certificate + &identity.key).unwrap();
    agent.restart();
}

/// Runs a Deployment in the pull-mode cluster, and then moves it to the push-mode cluster.
async fn move_workload(control_plane: &ControlPlane) {
    let deployments = deployments_path("default");
    create(
        control_plane,
        &deployments,
        &deployment("default", "web", 1),
    )
    .await;
    let spec = |cluster: &str| {
        json!({"resourceSelectors": [{"apiVersion": "apps/v1", "kind": "Deployment", "name": "web"}],
            "placement": {"clusterAffinity": {"clusterNames": [cluster]}}})
    };
    let policy = object(
        "policy.karmada.io/v1alpha1",
        "PropagationPolicy",
        "web",
        "spec",
        &spec("pulled"),
    );
    create(control_plane, POLICIES, &policy).await;
    eventually("the Deployment is ready", ARRIVES, async || {
        let web = control_plane.object(&format!("{deployments}/web")).await?;
        let is_ready = web["status"]["readyReplicas"] == 1;
        is_ready.then_some(()).ok_or(web.to_string())
    })
    .await;
    control_plane.wait_for_full_status("pushed", JOINS).await;
    let change = json!({"spec": spec("pushed")});
    patch(control_plane, &format!("{POLICIES}/web"), &change).await;
    // This family shares its registration with the agent's, so the search of the source does not find it.
    wait_for_sample(control_plane, "evenkeel_push_works_total").await;
}

async fn patch(control_plane: &ControlPlane, path: &str, patch: &Value) {
    let mut connection = control_plane.admin_endpoint().connect().await.unwrap();
    let response = connection.patch(path, patch).await.unwrap();
    assert!(response.code.is_success(), "{path}: {}", response.text());
}
