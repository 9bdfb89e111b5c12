//! The EKS client against the fake cloud: the effect of every operation, rejections, slow operations and injected faults.

use std::time::Duration;

use evenkeel_hosted::{
    change::{Change, Path},
    operation::Operation,
    provider::{Activity, Class, Clouds, OperationLookup, Progress, Started},
};
use evenkeel_shared::hosted::Provider;
use evenkeel_tests::cloud::Edit;
use serde_json::{Value, json};

use super::clouds::{Client, CloudFixture, SECRET};

fn config() -> Value {
    json!({"displayName": "c", "region": "eu-west-1", "imported": false})
}

fn client(env: &CloudFixture) -> Client<'_> {
    let mut config = config();
    config["ebsCSIDriverRoleArn"] = "arn:ebs".into();
    env.client(Provider::Eks, &config)
}

/// Returns a fake cloud with a cluster that has two node groups.
async fn with_cluster() -> CloudFixture {
    let env = CloudFixture::with_page_size(1).await;
    let config = json!({"subnets": ["subnet-0a", "subnet-0b"], "serviceRole": "role", "loggingTypes": ["api"], "tags": {"t": "1"}});
    let client = client(&env);
    let create = Operation::CreateCluster { config };
    client.run_to_completion(&create).await.unwrap();
    for name in ["blue", "red"] {
        let config = json!({"subnets": ["subnet-0a"], "nodeRole": "arn:r", "labels": {"l/x": "1"}});
        let name = name.into();
        let create = Operation::CreatePool { name, config };
        client.run_to_completion(&create).await.unwrap();
    }
    drop(client);
    env
}

fn field(call: &str, name: &str, to: Value) -> Operation {
    let path = Path::default().field(name);
    Operation::UpdateCluster {
        call: call.into(),
        changes: vec![Change { path, to: Some(to) }],
    }
}

fn group(call: &str, path: impl FnOnce(Path) -> Path, to: Option<Value>) -> Operation {
    let at = Path::default().field("nodeGroups").key("blue");
    Operation::UpdatePool {
        name: "blue".into(),
        call: call.into(),
        changes: vec![Change { path: path(at), to }],
    }
}

#[tokio::test]
async fn every_operation_has_its_effect() {
    let env = with_cluster().await;
    let run = client(&env);
    let access = json!({"publicAccess": false, "privateAccess": true});
    let table = [
        (
            field("logging", "loggingTypes", json!(["audit"])),
            "/loggingTypes",
            json!(["audit"]),
        ),
        (
            field("endpointAccess", "publicAccess+privateAccess", access),
            "/publicAccess",
            json!(false),
        ),
        (
            field(
                "endpointAccess",
                "publicAccessSources",
                json!(["10.0.0.0/8"]),
            ),
            "/publicAccessSources",
            json!(["10.0.0.0/8"]),
        ),
        (
            field("upgradePolicy", "supportType", json!("STANDARD")),
            "/supportType",
            json!("STANDARD"),
        ),
        (
            field("tags", "tags", json!({"u": "2"})),
            "/tags",
            json!({"t": "1", "u": "2"}),
        ),
        (
            field("ebsCSIDriver", "ebsCSIDriver", json!(true)),
            "/ebsCSIDriver",
            json!(true),
        ),
        (
            field("ebsCSIDriver", "ebsCSIDriver", json!(false)),
            "/ebsCSIDriver",
            json!(false),
        ),
        (
            Operation::Upgrade {
                version: "1.35".into(),
            },
            "/kubernetesVersion",
            json!("1.35"),
        ),
        (
            group("scaling", |at| at.field("maxSize"), Some(json!(7))),
            "/nodeGroups/0/maxSize",
            json!(7),
        ),
        (
            group("labels", |at| at.field("labels").key("l/x"), None),
            "/nodeGroups/0/labels",
            json!({}),
        ),
        (
            group(
                "taints",
                |at| at.field("taints"),
                Some(json!([{"key": "k", "effect": "NO_EXECUTE"}])),
            ),
            "/nodeGroups/0/taints",
            json!([{"key": "k", "effect": "NO_EXECUTE"}]),
        ),
        (
            group(
                "updateConfig",
                |at| at.field("updateConfig"),
                Some(json!({"maxUnavailable": 2})),
            ),
            "/nodeGroups/0/updateConfig/maxUnavailable",
            json!(2),
        ),
        (
            group("nodeRepair", |at| at.field("nodeRepair"), Some(json!(true))),
            "/nodeGroups/0/nodeRepair",
            json!(true),
        ),
        (
            group("poolTags", |at| at.field("tags").key("x"), Some(json!("y"))),
            "/nodeGroups/0/tags/x",
            json!("y"),
        ),
        (
            group("poolVersion", |at| at.field("version"), Some(json!("1.35"))),
            "/nodeGroups/0/version",
            json!("1.35"),
        ),
        (
            Operation::DeletePool { name: "red".into() },
            "/nodeGroups/1",
            Value::Null,
        ),
    ];
    for (operation, at, want) in table {
        let title = operation.title();
        assert_eq!(
            run.run_to_completion(&operation).await,
            Ok(Progress::Succeeded),
            "{title}"
        );
        let observed = run.observe().await.unwrap();
        assert_eq!(
            observed.upstream.pointer(at).cloned().unwrap_or_default(),
            want,
            "{title}"
        );
        assert_eq!(observed.activity, Activity::Idle, "{title}");
        assert_eq!(observed.pool_zones["blue"], ["eu-west-1a"], "{title}");
    }
    let name = "blue".into();
    let gone = run.run_to_completion(&Operation::DeletePool { name }).await;
    assert_eq!(gone, Ok(Progress::Succeeded));
    let gone = run.run_to_completion(&Operation::DeleteCluster).await;
    assert_eq!(gone, Ok(Progress::Succeeded));
    assert_eq!(run.observe().await, None);
}

#[tokio::test]
async fn invalid_operations_are_rejected() {
    let env = with_cluster().await;
    let run = client(&env);
    let config = json!({"subnets": ["subnet-0a", "subnet-0b"], "serviceRole": "arn:r"});
    let pool = json!({"subnets": ["subnet-0a"], "nodeRole": "arn:r"});
    let newer = json!({"subnets": ["subnet-0a"], "nodeRole": "arn:r", "version": "1.36"});
    let table = [
        (Operation::CreateCluster { config }, Class::Exists),
        (
            Operation::CreatePool {
                name: "blue".into(),
                config: pool,
            },
            Class::Exists,
        ),
        (
            Operation::CreatePool {
                name: "new".into(),
                config: newer,
            },
            Class::Invalid,
        ),
        (
            Operation::Upgrade {
                version: "1.37".into(),
            },
            Class::Invalid,
        ),
        (
            Operation::Upgrade {
                version: "1.33".into(),
            },
            Class::Invalid,
        ),
        (
            Operation::DeletePool {
                name: "none".into(),
            },
            Class::NotFound,
        ),
        (Operation::DeleteCluster, Class::Busy),
        (
            field("logging", "loggingTypes", json!(["api"])),
            Class::Invalid,
        ),
        (
            group("scaling", |at| at.field("minSize"), Some(json!(9))),
            Class::Invalid,
        ),
    ];
    let before = run.observe().await.unwrap().upstream;
    for (operation, want) in table {
        let error = run
            .start(&operation, "t")
            .await
            .expect_err(&operation.title());
        assert_eq!(error.class, want, "{} {error}", operation.title());
    }
    assert_eq!(
        run.observe().await.unwrap().upstream,
        before,
        "nothing changed"
    );
}

#[tokio::test]
async fn operations_are_exclusive_and_idempotent_by_token() {
    let env = with_cluster().await;
    let run = client(&env);
    let logging = field("logging", "loggingTypes", json!(["audit"]));
    let first = run.start(&logging, "one").await.unwrap();
    assert_eq!(
        run.start(&logging, "one").await.unwrap(),
        first,
        "the same request again"
    );
    let other = run
        .start(
            &field("upgradePolicy", "supportType", json!("STANDARD")),
            "two",
        )
        .await;
    assert_eq!(other.expect_err("one at a time").class, Class::Busy);
    assert!(matches!(
        run.observe().await.unwrap().activity,
        Activity::Busy(_)
    ));
    assert_eq!(
        run.observe().await.unwrap().upstream["loggingTypes"],
        json!(["api"]),
        "not yet"
    );
    let Started::Running(id) = first else {
        panic!("the operation must be running")
    };
    assert_eq!(
        run.cloud.find(&logging, "one").await.unwrap(),
        OperationLookup::Running(id)
    );
}

#[tokio::test]
async fn the_client_classifies_faults() {
    let env = with_cluster().await;
    let run = client(&env);
    let fault = |text: Value| env.inject_fault(text);
    let tags = field("tags", "tags", json!({"lost": "1"}));
    let logging = field("logging", "loggingTypes", json!(["audit"]));

    fault(json!({"kind": "lost", "method": "POST", "path": "update-config"}));
    let lost = run.start(&logging, "t1").await.expect_err("no response");
    assert_eq!(lost.class, Class::Unanswered);
    assert!(matches!(
        run.cloud.find(&logging, "t1").await.unwrap(),
        OperationLookup::Running(_)
    ));
    env.clock.advance(Duration::from_mins(11));
    assert_eq!(
        run.cloud.find(&logging, "t1").await.unwrap(),
        OperationLookup::Done
    );

    fault(json!({"kind": "unheard", "method": "POST", "path": "/tags/"}));
    let lost = run.start(&tags, "t2").await.expect_err("no response");
    assert_eq!(lost.class, Class::Unanswered);
    assert_eq!(
        run.cloud.find(&tags, "t2").await.unwrap(),
        OperationLookup::Nothing
    );

    fault(
        json!({"kind": "refused", "method": "POST", "path": "/tags/", "times": 2, "status": 429, "code": "ThrottlingException", "message": "Rate exceeded"}),
    );
    assert_eq!(
        run.start(&tags, "t3").await.unwrap(),
        Started::Done,
        "throttled twice, then done"
    );

    fault(
        json!({"kind": "refused", "path": "/tags/", "status": 403, "code": "AccessDeniedException", "message": "no"}),
    );
    let rejected = run.start(&tags, "t4").await.expect_err("permission denied");
    assert_eq!(rejected.class, Class::Forbidden("eks:TagResource".into()));

    fault(
        json!({"kind": "refused", "path": "/clusters/c", "times": 1, "status": 503, "code": "ServiceUnavailableException", "message": "down", "seconds": 600}),
    );
    let down = run.cloud.observe().await.expect_err("a long outage");
    assert_eq!(
        (down.class, down.retry_after),
        (Class::Unavailable, Some(Duration::from_mins(10)))
    );

    fault(
        json!({"kind": "fails", "path": "update-config", "code": "InsufficientFreeAddresses", "message": "too few addresses"}),
    );
    let progress = run
        .run_to_completion(&field("logging", "loggingTypes", json!([])))
        .await
        .unwrap();
    assert_eq!(
        progress,
        Progress::Failed("InsufficientFreeAddresses: too few addresses".into())
    );
    assert_eq!(
        run.observe().await.unwrap().upstream["loggingTypes"],
        json!(["audit"])
    );
}

#[tokio::test]
async fn a_wrong_key_is_reported_without_leaking_it() {
    let env = CloudFixture::new().await;
    let mut target = env.target(Provider::Eks, &config());
    let keys = target.credential.as_mut().unwrap();
    let wrong = format!("another-{SECRET}").into_bytes();
    keys.insert("AWS_SECRET_ACCESS_KEY".into(), wrong);
    let client = env.clouds().connect(&target).unwrap();
    let error = client.observe().await.expect_err("the key is wrong");
    assert_eq!(error.class, Class::Credentials);
    assert!(!format!("{error} {error:?}").contains(SECRET), "{error:?}");
    assert!(env.writes().is_empty());
}

#[tokio::test]
async fn console_edits_are_observed() {
    let env = with_cluster().await;
    let run = client(&env);
    env.edit_in_console(
        "c",
        None,
        &[("/tags/console", json!("yes")), ("/tags/t", Value::Null)],
    );
    let observed = run.observe().await.unwrap();
    assert_eq!(
        (&observed.upstream["tags"], observed.activity),
        (&json!({"console": "yes"}), Activity::Idle)
    );
    let set = [("/scalingConfig/maxSize".to_owned(), json!(9))];
    let slow = Edit {
        pool: Some("red".into()),
        set: set.into(),
        seconds: 60,
    };
    env.cloud.edit("c", &slow).unwrap();
    let observed = run.observe().await.unwrap();
    let busy = "node group red is UPDATING".into();
    assert_eq!(observed.activity, Activity::Busy(busy));
    assert_eq!(observed.upstream["nodeGroups"][1]["maxSize"], 2);
    env.clock.advance(Duration::from_secs(61));
    let observed = run.observe().await.unwrap();
    assert_eq!(
        (
            &observed.upstream["nodeGroups"][1]["maxSize"],
            observed.activity
        ),
        (&json!(9), Activity::Idle)
    );
    let nowhere = Edit {
        pool: Some("none".into()),
        ..slow
    };
    assert!(env.cloud.edit("c", &nowhere).is_err());
}
