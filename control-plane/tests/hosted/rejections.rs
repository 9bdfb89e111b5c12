//! Invalid input must produce a condition that names the field, and must change nothing in the cloud.

use evenkeel_hosted::provider::Class;
use serde_json::{Value, json};

use super::{
    fake_cloud::error,
    fixture::{Fixture, condition},
};
use crate::hosted::{A_WHILE, SOON, is_active};

/// Returns the message of a condition.
fn message<'a>(object: &'a Value, type_: &str) -> &'a str {
    let conditions = object["status"]["conditions"].as_array();
    let mut conditions = conditions.into_iter().flatten();
    let condition = conditions.find(|condition| condition["type"] == type_);
    condition.map_or("", |condition| {
        condition["message"].as_str().unwrap_or_default()
    })
}

/// Each rejection by the cloud produces a condition that names the cause, and the cluster is unchanged.
#[tokio::test(start_paused = true)]
async fn cloud_rejections_appear_in_the_condition() {
    let forbidden = Class::Forbidden("eks:UpdateClusterConfig".into());
    let table = [
        (
            "a permission",
            forbidden,
            ["eks:UpdateClusterConfig", "supportType"],
        ),
        (
            "an unknown value",
            Class::Invalid,
            ["SomeCode", "supportType"],
        ),
        ("a quota", Class::Quota, ["SomeCode", "supportType"]),
    ];
    for (name, class, words) in table {
        let mut fixture = Fixture::new().await;
        fixture.start();
        fixture
            .eks("one", &json!({"supportType": "STANDARD"}))
            .await;
        fixture.until("one", A_WHILE, is_active).await;
        fixture.clouds.0.lock().next_error = Some(error(class, "SomeCode"));
        let edit = json!({"spec": {"eksConfig": {"supportType": "EXTENDED"}}});
        fixture.patch("one", &edit).await;
        let object = fixture
            .until("one", SOON, |object| {
                object["status"]["operation"]["outcome"] == "Failed"
            })
            .await;
        let synced = message(&object, "Synced");
        for word in words {
            assert!(synced.contains(word), "{name}: {word} is not in {synced}");
        }
        assert_eq!(
            fixture.clouds.0.lock().upstream["one"]["supportType"],
            "STANDARD",
            "{name}"
        );
        // The change stays in the spec and is retried.
        fixture.until("one", A_WHILE, is_active).await;
        assert_eq!(
            fixture.clouds.0.lock().upstream["one"]["supportType"],
            "EXTENDED",
            "{name}"
        );
    }
}

/// An impossible change is reported with its field, and no request is sent.
#[tokio::test(start_paused = true)]
async fn impossible_changes_are_not_sent() {
    let upstream = json!({
        "displayName": "one", "region": "eu-west-1", "imported": true, "kubernetesVersion": "1.31",
        "tags": {}, "nodeGroups": [{"nodegroupName": "a", "version": "1.30", "desiredSize": 1, "minSize": 1, "maxSize": 1}],
    });
    let groups = |groups: Value| json!({"nodeGroups": groups});
    let table = [
        (
            "an upgrade exceeds the version skew",
            json!({"kubernetesVersion": "1.31"}),
            json!({"kubernetesVersion": "1.34"}),
            "Drift",
            vec![
                "kubernetesVersion",
                "pool a first: it is at 1.30",
                "3 minor versions",
            ],
        ),
        (
            "back to an older version",
            json!({"kubernetesVersion": "1.31"}),
            json!({"kubernetesVersion": "1.30"}),
            "Conflict",
            vec!["kubernetesVersion"],
        ),
        (
            "a group ahead of its control plane",
            groups(json!([{"nodegroupName": "a", "version": "1.30"}])),
            groups(json!([{"nodegroupName": "a", "version": "1.33"}])),
            "Drift",
            vec!["nodeGroups[a].version", "the control plane is at 1.31"],
        ),
        (
            "the last group is removed",
            groups(json!([{"nodegroupName": "a", "desiredSize": 1}])),
            groups(json!([])),
            "Conflict",
            vec![
                "nodeGroups[a]",
                "hosted.evenkeel.io/allow-deleting-last-pool",
            ],
        ),
    ];
    for (name, config, edit, reason, words) in table {
        let mut fixture = Fixture::new().await;
        fixture.start();
        let there = upstream.clone();
        fixture.clouds.0.lock().upstream.insert("one".into(), there);
        let mut config = config;
        config["imported"] = true.into();
        fixture.eks("one", &config).await;
        fixture.until("one", A_WHILE, is_active).await;
        fixture
            .patch("one", &json!({"spec": {"eksConfig": edit}}))
            .await;
        let object = fixture
            .until("one", SOON, |object| condition(object, "Synced") == "False")
            .await;
        let synced = message(&object, "Synced");
        for word in &words {
            assert!(synced.contains(word), "{name}: {word} is not in {synced}");
        }
        let conditions = &object["status"]["conditions"];
        let conditions = conditions.as_array().into_iter().flatten();
        let reasons = conditions.filter(|condition| condition["type"] == "Synced");
        assert_eq!(
            reasons
                .map(|condition| &condition["reason"])
                .collect::<Vec<_>>(),
            [reason],
            "{name}"
        );
        tokio::time::sleep(A_WHILE).await;
        assert!(fixture.clouds.0.lock().accepted.is_empty(), "{name}");
        assert_eq!(fixture.clouds.0.lock().upstream["one"], upstream, "{name}");
    }
}

/// Covers a wrong cluster name or region, and a key that was valid and is then revoked.
#[tokio::test(start_paused = true)]
async fn unknown_clusters_and_revoked_keys_are_reported() {
    let mut fixture = Fixture::new().await;
    fixture.start();
    fixture.eks("lost", &json!({"imported": true})).await;
    let object = fixture
        .until("lost", SOON, |object| object["status"]["phase"] == "Failed")
        .await;
    assert_eq!(
        message(&object, "Synced"),
        "spec.eksConfig.displayName: EKS has no cluster lost in eu-west-1"
    );

    fixture.secret("aws", "good").await;
    fixture.clouds.0.lock().key = Some("good".into());
    let config = json!({"amazonCredentialSecret": "clouds:aws", "supportType": "STANDARD"});
    fixture.eks("one", &config).await;
    fixture.until("one", A_WHILE, is_active).await;
    fixture.clouds.0.lock().key = Some("other".into());
    let edit = json!({"spec": {"eksConfig": {"supportType": "EXTENDED"}}});
    fixture.patch("one", &edit).await;
    let object = fixture
        .until("one", SOON, |object| {
            condition(object, "CredentialsValid") == "False"
        })
        .await;
    assert_eq!(
        message(&object, "CredentialsValid"),
        "spec.eksConfig.amazonCredentialSecret: InvalidKey: message from the cloud"
    );
    assert_eq!(
        fixture.clouds.0.lock().upstream["one"]["supportType"],
        "STANDARD"
    );
    let events = fixture.events().await;
    assert!(
        events
            .iter()
            .any(|(reason, _)| reason == "CredentialsRefused"),
        "{events:?}"
    );
}

/// A credential that is rejected, accepted and rejected again never appears in the object, its events or the metrics.
#[tokio::test(start_paused = true)]
async fn credentials_never_leak() {
    const MARK: &str = "m4rked-cr3dential";
    const MARK_AS_BASE64: &str = "bTRya2VkLWNyM2RlbnRpYWw=";
    let mut fixture = Fixture::new().await;
    fixture.start();
    fixture.secret("aws", MARK).await;
    let config = json!({"amazonCredentialSecret": "clouds:aws", "supportType": "STANDARD"});
    fixture.clouds.0.lock().key = Some("another".into());
    fixture.eks("one", &config).await;
    let is_rejected = |object: &Value| condition(object, "CredentialsValid") == "False";
    fixture.until("one", SOON, is_rejected).await;
    fixture.clouds.0.lock().key = Some(MARK.into());
    let refresh =
        |value: &str| json!({"metadata": {"annotations": {"hosted.evenkeel.io/refresh": value}}});
    fixture.patch("one", &refresh("1")).await;
    fixture.until("one", A_WHILE, is_active).await;
    fixture.clouds.0.lock().key = Some("another".into());
    fixture.patch("one", &refresh("2")).await;
    let object = fixture.until("one", SOON, is_rejected).await;
    let shown = format!("{object}{:?}{}", fixture.events().await, fixture.metrics());
    assert!(shown.contains("CredentialsRefused"), "{shown}");
    for mark in [MARK, MARK_AS_BASE64] {
        assert!(!shown.contains(mark), "{shown}");
    }
    // As a control, the same search does find the marker in the Secret.
    let secrets = fixture.kind("", "Secret");
    let stored = fixture.client.get(&secrets, Some("clouds"), "aws").await;
    let stored = stored.unwrap_or_else(|failure| panic!("{}", failure.message));
    assert!(stored.to_string().contains(MARK_AS_BASE64));
}
