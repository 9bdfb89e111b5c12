//! The AKS client against the fake cloud: the effect of every operation, and the rejected ones.

use std::time::Duration;

use evenkeel_hosted::{
    change::{Change, Path},
    operation::Operation,
    provider::{Activity, Class, OperationLookup, Progress, Started},
};
use evenkeel_shared::hosted::Provider;
use serde_json::{Value, json};

use super::clouds::{Client, CloudFixture, config, pool};

fn client(env: &CloudFixture) -> Client<'_> {
    env.client(Provider::Aks, &config(Provider::Aks, "c"))
}

/// Returns a fake cloud with a cluster that has two node pools.
async fn with_cluster() -> CloudFixture {
    let env = CloudFixture::new().await;
    let config = config(Provider::Aks, "c");
    let create = Operation::CreateCluster { config };
    client(&env).run_to_completion(&create).await.unwrap();
    env
}

fn cluster(field: &str, to: Value) -> Operation {
    let call = if field == "tags" { "tags" } else { "cluster" };
    let path = Path::default().field(field);
    Operation::UpdateCluster {
        call: call.into(),
        changes: vec![Change { path, to: Some(to) }],
    }
}

fn blue(field: &str, to: Value) -> Operation {
    let path = Path::default().field("nodePools").key("blue").field(field);
    let call = if field == "orchestratorVersion" {
        "poolVersion"
    } else {
        "pool"
    };
    Operation::UpdatePool {
        name: "blue".into(),
        call: call.into(),
        changes: vec![Change { path, to: Some(to) }],
    }
}

#[tokio::test]
async fn every_operation_has_its_effect() {
    let env = with_cluster().await;
    let run = client(&env);
    let scaling = json!({"enableAutoScaling": true, "minCount": 1, "maxCount": 5});
    let bounds = "enableAutoScaling+maxCount+minCount";
    let table = [
        (
            cluster("tags", json!({"u": "2"})),
            "/tags",
            json!({"u": "2"}),
        ),
        (
            cluster("authorizedIpRanges", json!(["10.0.0.0/8"])),
            "/authorizedIpRanges",
            json!(["10.0.0.0/8"]),
        ),
        (
            cluster("httpApplicationRouting", json!(true)),
            "/httpApplicationRouting",
            json!(true),
        ),
        (
            cluster("upgradeChannel", json!("patch")),
            "/upgradeChannel",
            json!("patch"),
        ),
        (
            cluster("upgradeChannel", json!("none")),
            "/upgradeChannel",
            json!("none"),
        ),
        (
            cluster("autoScalerProfile", json!({"scan-interval": "20s"})),
            "/autoScalerProfile",
            json!({"scan-interval": "20s"}),
        ),
        (
            Operation::Upgrade {
                version: "1.34".into(),
            },
            "/kubernetesVersion",
            json!("1.34"),
        ),
        (
            blue("orchestratorVersion", json!("1.34")),
            "/nodePools/0/orchestratorVersion",
            json!("1.34"),
        ),
        (blue("count", json!(3)), "/nodePools/0/count", json!(3)),
        (
            blue("nodeLabels", json!({"k": "2"})),
            "/nodePools/0/nodeLabels",
            json!({"k": "2"}),
        ),
        (
            blue("nodeTaints", json!(["a=b:NoSchedule"])),
            "/nodePools/0/nodeTaints",
            json!(["a=b:NoSchedule"]),
        ),
        (
            blue("maxSurge", json!("33%")),
            "/nodePools/0/maxSurge",
            json!("33%"),
        ),
        (
            blue("tags", json!({"x": "y"})),
            "/nodePools/0/tags",
            json!({"x": "y"}),
        ),
        (blue(bounds, scaling), "/nodePools/0/maxCount", json!(5)),
        (
            blue("enableAutoScaling", json!(false)),
            "/nodePools/0/enableAutoScaling",
            json!(false),
        ),
        (
            blue("mode", json!("User")),
            "/nodePools/0/mode",
            json!("User"),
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
        let found = run.cloud.find(&operation, "t").await.unwrap();
        assert!(
            found != OperationLookup::Nothing,
            "{title}: the operation is not found"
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
    let bounds = "enableAutoScaling+maxCount+minCount";
    let table = [
        (
            Operation::CreateCluster {
                config: config(Provider::Aks, "c"),
            },
            Class::Exists,
        ),
        (
            Operation::CreatePool {
                name: "blue".into(),
                config: pool(Provider::Aks, "blue"),
            },
            Class::Exists,
        ),
        (version("1.35"), Class::Invalid),
        (version("1.32"), Class::Invalid),
        (version("1.99"), Class::Invalid),
        (blue("orchestratorVersion", json!("1.34")), Class::Invalid),
        (
            blue(
                bounds,
                json!({"enableAutoScaling": true, "minCount": 5, "maxCount": 1}),
            ),
            Class::Invalid,
        ),
    ];
    let before = run.observe().await.unwrap();
    for (operation, want) in table {
        let rejected = run.start(&operation, "t").await;
        let error = rejected.expect_err(&operation.title());
        assert_eq!(error.class, want, "{} {error}", operation.title());
    }
    // An operation that was planned from a stale observation is rejected.
    env.edit_in_console("c", None, &[("/tags/new", json!("1"))]);
    let late = run
        .cloud
        .start(&cluster("tags", json!({"u": "2"})), Some(&before), "t")
        .await;
    assert_eq!(late.expect_err("the etag is stale").class, Class::Stale);
    env.edit_in_console("c", None, &[("/tags/new", Value::Null)]);
    let after = run.observe().await.unwrap().upstream;
    assert_eq!(after, before.upstream, "nothing changed");
}

#[tokio::test]
async fn operations_are_exclusive_and_found_after_a_lost_response() {
    let env = with_cluster().await;
    let run = client(&env);
    env.inject_fault(json!({"kind": "lost", "method": "PUT", "path": "managedClusters/c"}));
    let ranges = cluster("authorizedIpRanges", json!(["10.0.0.0/8"]));
    let lost = run.start(&ranges, "t").await.expect_err("no response");
    assert_eq!(lost.class, Class::Unanswered);
    let found = run.cloud.find(&ranges, "t").await.unwrap();
    assert!(matches!(found, OperationLookup::Running(_)), "{found:?}");
    let busy = run.start(&blue("count", json!(3)), "u").await;
    assert_eq!(busy.expect_err("one at a time").class, Class::Busy);
    let observed = run.observe().await.unwrap();
    assert_eq!(
        observed.activity,
        Activity::Busy("the cluster is Updating".into())
    );
    env.clock.advance(Duration::from_mins(11));

    env.inject_fault(json!({"kind": "unheard", "method": "PUT", "path": "agentPools"}));
    let count = blue("count", json!(3));
    let lost = run.start(&count, "u").await.expect_err("no response");
    assert_eq!(lost.class, Class::Unanswered);
    assert_eq!(
        run.cloud.find(&count, "u").await.unwrap(),
        OperationLookup::Nothing
    );

    env.inject_fault(json!({"kind": "fails", "path": "agentPools", "code": "QuotaExceeded", "message": "no more cores"}));
    let progress = run.run_to_completion(&count).await.unwrap();
    assert_eq!(
        progress,
        Progress::Failed("QuotaExceeded: no more cores".into())
    );
    let observed = run.observe().await.unwrap();
    assert_eq!(observed.failed_pools, ["blue"]);
    assert_eq!(
        observed.problems,
        ["node pool blue is Failed: QuotaExceeded: no more cores"]
    );
    assert_eq!(
        observed.upstream["nodePools"][0]["count"], 3,
        "AKS keeps the requested value after a failure"
    );
}

/// The client renews its access token before the token expires on the fake cloud's clock.
#[tokio::test]
async fn a_token_is_renewed_before_it_expires() {
    let env = with_cluster().await;
    let run = client(&env);
    for _ in 0..4 {
        run.observe().await.unwrap();
        env.clock.advance(Duration::from_mins(40));
    }
    let log = env.cloud.log();
    assert!(log.iter().all(|one| one.status != 401), "{log:#?}");
    let tokens = log.iter().filter(|one| one.path.ends_with("/token"));
    // One token for the client that created the cluster, and two for this one, at 0 and 80 minutes.
    assert_eq!(tokens.count(), 3);
    let started = run.start(&cluster("tags", json!({"u": "2"})), "t").await;
    assert!(matches!(started, Ok(Started::Running(_))));
}
