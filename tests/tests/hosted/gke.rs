//! The GKE client against the fake cloud: the effect of every operation, and the rejected ones.

use std::time::Duration;

use evenkeel_hosted::{
    change::{Change, Path},
    operation::Operation,
    provider::{Activity, Class, Clouds, OperationLookup, Progress},
};
use evenkeel_shared::hosted::Provider;
use serde_json::{Value, json};

use super::clouds::{Client, CloudFixture, SECRET, config, pool};

fn client(env: &CloudFixture) -> Client<'_> {
    env.client(Provider::Gke, &config(Provider::Gke, "c"))
}

/// Returns a fake cloud with a cluster that has two node pools.
async fn with_cluster() -> CloudFixture {
    let env = CloudFixture::new().await;
    let config = config(Provider::Gke, "c");
    let create = Operation::CreateCluster { config };
    client(&env).run_to_completion(&create).await.unwrap();
    env
}

fn path(text: &str) -> Path {
    text.split('/')
        .fold(Path::default(), |path, part| match part.strip_prefix('=') {
            Some(key) => path.key(key),
            None => path.field(part),
        })
}

fn cluster(call: &str, at: &str, to: Value) -> Operation {
    Operation::UpdateCluster {
        call: call.into(),
        changes: vec![Change {
            path: path(at),
            to: Some(to),
        }],
    }
}

fn blue(call: &str, at: &str, to: Value) -> Operation {
    Operation::UpdatePool {
        name: "blue".into(),
        call: call.into(),
        changes: vec![Change {
            path: path(&format!("nodePools/=blue/{at}")),
            to: Some(to),
        }],
    }
}

#[tokio::test]
async fn every_operation_has_its_effect() {
    let env = with_cluster().await;
    let run = client(&env);
    let services = json!({"loggingService": "none", "monitoringService": "none"});
    let blocks = json!([{"cidrBlock": "10.0.0.0/8", "displayName": "office"}]);
    let scaling = json!({"enabled": true, "minNodeCount": 1, "maxNodeCount": 5});
    let table = [
        (
            cluster("labels", "labels/=u", json!("2")),
            "/labels",
            json!({"a": "1", "u": "2"}),
        ),
        (
            cluster("addons", "clusterAddons/networkPolicyConfig", json!(true)),
            "/clusterAddons/networkPolicyConfig",
            json!(true),
        ),
        (
            cluster("networkPolicy", "networkPolicyEnabled", json!(true)),
            "/networkPolicyEnabled",
            json!(true),
        ),
        (
            cluster(
                "observability",
                "loggingService+monitoringService",
                services,
            ),
            "/loggingService",
            json!("none"),
        ),
        (
            cluster(
                "authorizedNetworks",
                "masterAuthorizedNetworks/enabled",
                json!(true),
            ),
            "/masterAuthorizedNetworks/enabled",
            json!(true),
        ),
        (
            cluster(
                "authorizedNetworks",
                "masterAuthorizedNetworks/cidrBlocks",
                blocks.clone(),
            ),
            "/masterAuthorizedNetworks/cidrBlocks",
            blocks,
        ),
        (
            cluster("locations", "locations", json!(["europe-west1-b"])),
            "/locations",
            json!(["europe-west1-b"]),
        ),
        (
            cluster("maintenance", "maintenanceWindow", json!("03:00")),
            "/maintenanceWindow",
            json!("03:00"),
        ),
        (
            cluster("releaseChannel", "releaseChannel", json!("STABLE")),
            "/releaseChannel",
            json!("STABLE"),
        ),
        (
            Operation::Upgrade {
                version: "1.34".into(),
            },
            "/kubernetesVersion",
            json!("1.34.7-gke.1200"),
        ),
        (
            blue("poolVersion", "version", json!("1.34")),
            "/nodePools/0/version",
            json!("1.34.7-gke.1200"),
        ),
        (
            blue("poolSize", "initialNodeCount", json!(3)),
            "/nodePools/0/initialNodeCount",
            json!(3),
        ),
        (
            blue("poolAutoscaling", "autoscaling", scaling.clone()),
            "/nodePools/0/autoscaling",
            scaling,
        ),
        (
            blue(
                "poolManagement",
                "management",
                json!({"autoRepair": false, "autoUpgrade": true}),
            ),
            "/nodePools/0/management/autoRepair",
            json!(false),
        ),
        (
            blue("poolLocations", "locations", json!(["europe-west1-b"])),
            "/nodePools/0/locations",
            json!(["europe-west1-b"]),
        ),
        (
            blue(
                "poolUpgradeSettings",
                "upgradeSettings",
                json!({"maxSurge": 2, "maxUnavailable": 1}),
            ),
            "/nodePools/0/upgradeSettings/maxSurge",
            json!(2),
        ),
        (
            blue("poolConfig", "config/labels/=k", json!("2")),
            "/nodePools/0/config/labels",
            json!({"l": "1", "k": "2"}),
        ),
        (
            blue("poolConfig", "config/tags", json!(["t"])),
            "/nodePools/0/config/tags",
            json!(["t"]),
        ),
        (
            Operation::DeletePool {
                name: "blue".into(),
            },
            "/nodePools/1",
            Value::Null,
        ),
    ];
    for (operation, at, want) in table {
        let title = format!("{} {:?}", operation.title(), operation.changes());
        let done = run.run_to_completion(&operation).await;
        assert_eq!(done, Ok(Progress::Succeeded), "{title}");
        let observed = run.observe().await.unwrap();
        let shown = observed.upstream.pointer(at).cloned().unwrap_or_default();
        assert_eq!(shown, want, "{title}");
        assert_eq!(observed.activity, Activity::Idle, "{title}");
        assert_eq!(
            run.cloud.find(&operation, "t").await,
            Ok(OperationLookup::Done),
            "{title}"
        );
    }
    let gone = run.run_to_completion(&Operation::DeleteCluster).await;
    assert_eq!(gone, Ok(Progress::Succeeded));
    assert_eq!(run.observe().await, None);
}

#[tokio::test]
async fn invalid_operations_are_rejected() {
    let env = with_cluster().await;
    let run = client(&env);
    let version = |version: &str| Operation::Upgrade {
        version: version.into(),
    };
    let labels = cluster("labels", "labels/=u", json!("2"));
    let table = [
        (
            Operation::CreateCluster {
                config: config(Provider::Gke, "c"),
            },
            Class::Exists,
        ),
        (
            Operation::CreatePool {
                name: "blue".into(),
                config: pool(Provider::Gke, "blue"),
            },
            Class::Exists,
        ),
        (version("1.35"), Class::Invalid),
        (version("1.32"), Class::Invalid),
        (version("1.99"), Class::Invalid),
        (
            blue("poolVersion", "version", json!("1.34")),
            Class::Invalid,
        ),
        (
            cluster("networkPolicy", "networkPolicyEnabled", json!(true)),
            Class::Invalid,
        ),
        (
            Operation::DeletePool {
                name: "none".into(),
            },
            Class::NotFound,
        ),
    ];
    let before = run.observe().await.unwrap();
    for (operation, want) in table {
        let rejected = run.start(&operation, "t").await;
        let error = rejected.expect_err(&operation.title());
        assert_eq!(error.class, want, "{} {error}", operation.title());
    }
    // Operations that were planned from a stale observation are rejected, by the etag and by the label fingerprint.
    env.edit_in_console("c", None, &[("/resourceLabels/new", json!("1"))]);
    for operation in [&version("1.34"), &labels] {
        let late = run.cloud.start(operation, Some(&before), "t").await;
        assert_eq!(
            late.expect_err("the observation is stale").class,
            Class::Stale,
            "{operation:?}"
        );
    }
    env.edit_in_console("c", None, &[("/resourceLabels/new", Value::Null)]);
    let after = run.observe().await.unwrap().upstream;
    assert_eq!(after, before.upstream, "nothing changed");
}

#[tokio::test]
async fn operations_are_exclusive_and_found_after_a_lost_response() {
    let env = with_cluster().await;
    let run = client(&env);
    env.inject_fault(json!({"kind": "lost", "method": "POST", "path": "nodePools"}));
    let create = Operation::CreatePool {
        name: "green".into(),
        config: pool(Provider::Gke, "green"),
    };
    let lost = run.start(&create, "t").await.expect_err("no response");
    assert_eq!(lost.class, Class::Unanswered);
    let found = run.cloud.find(&create, "t").await.unwrap();
    assert!(matches!(found, OperationLookup::Running(_)), "{found:?}");
    let busy = run
        .start(&blue("poolSize", "initialNodeCount", json!(3)), "u")
        .await;
    assert_eq!(busy.expect_err("one at a time").class, Class::Busy);
    env.clock.advance(Duration::from_mins(11));
    assert_eq!(
        run.cloud.find(&create, "t").await,
        Ok(OperationLookup::Done)
    );

    env.inject_fault(json!({"kind": "fails", "path": "setSize", "code": "RESOURCE_EXHAUSTED", "message": "no more cores"}));
    let size = blue("poolSize", "initialNodeCount", json!(3));
    let progress = run.run_to_completion(&size).await.unwrap();
    assert_eq!(progress, Progress::Failed("no more cores".into()));
    let observed = run.observe().await.unwrap();
    assert_eq!(
        observed.problems,
        ["node pool blue: RESOURCE_EXHAUSTED: no more cores"]
    );
}

/// A service account key whose private key belongs to another account is rejected as a credential error.
#[tokio::test]
async fn a_wrong_key_is_reported_without_leaking_it() {
    const FIELD: &str = "googlecredentialConfig-authEncodedJson";
    let env = CloudFixture::new().await;
    let mut target = env.target(Provider::Gke, &config(Provider::Gke, "c"));
    let data = env.credential(Provider::Gke);
    let mut key = serde_json::from_slice::<Value>(&data[FIELD]).unwrap();
    target.credential = Some(data);
    let client = env.clouds().connect(&target).unwrap();
    assert_eq!(client.observe().await.unwrap(), None, "the key is good");
    let other = env.cloud.google_key("other@example.com").unwrap();
    key["private_key"] = other["private_key"].clone();
    target.credential = Some([(FIELD.to_owned(), key.to_string().into_bytes())].into());
    let client = env.clouds().connect(&target).unwrap();
    let error = client.observe().await.expect_err("the key is wrong");
    assert_eq!(
        (error.class, error.message.as_str()),
        (Class::Credentials, "Invalid JWT Signature.")
    );
    assert!(env.writes().is_empty() && !error.code.contains(SECRET));
}
