//! Invalid input must produce a condition that names the field, and must change nothing in the cloud.

use evenkeel_hosted::provider::Class;
use serde_json::{Value, json};

use super::{
    fake_cloud::error,
    fixture::{House, condition},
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
async fn refusals_are_shown() {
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
        let mut house = House::new().await;
        house.start();
        house.eks("one", &json!({"supportType": "STANDARD"})).await;
        house.until("one", A_WHILE, is_active).await;
        house.sky.0.lock().refusal = Some(error(class, "SomeCode"));
        let edit = json!({"spec": {"eksConfig": {"supportType": "EXTENDED"}}});
        house.patch("one", &edit).await;
        let object = house
            .until("one", SOON, |object| {
                object["status"]["operation"]["outcome"] == "Failed"
            })
            .await;
        let synced = message(&object, "Synced");
        for word in words {
            assert!(synced.contains(word), "{name}: {word} is not in {synced}");
        }
        assert_eq!(
            house.sky.0.lock().upstream["one"]["supportType"],
            "STANDARD",
            "{name}"
        );
        // The change stays in the spec and is retried.
        house.until("one", A_WHILE, is_active).await;
        assert_eq!(
            house.sky.0.lock().upstream["one"]["supportType"],
            "EXTENDED",
            "{name}"
        );
    }
}

/// An impossible change is reported with its field, and no request is sent.
#[tokio::test(start_paused = true)]
async fn what_cannot_be_is_not_sent() {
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
            vec!["kubernetesVersion", "pool a first: it is at 1.30", "3 minor versions"],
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
        let mut house = House::new().await;
        house.start();
        let there = upstream.clone();
        house.sky.0.lock().upstream.insert("one".into(), there);
        let mut config = config;
        config["imported"] = true.into();
        house.eks("one", &config).await;
        house.until("one", A_WHILE, is_active).await;
        house
            .patch("one", &json!({"spec": {"eksConfig": edit}}))
            .await;
        let object = house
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
        assert!(house.sky.0.lock().taken.is_empty(), "{name}");
        assert_eq!(house.sky.0.lock().upstream["one"], upstream, "{name}");
    }
}

/// Covers a wrong cluster name or region, and a key that was valid and is then revoked.
#[tokio::test(start_paused = true)]
async fn what_the_cloud_does_not_know() {
    let mut house = House::new().await;
    house.start();
    house.eks("lost", &json!({"imported": true})).await;
    let object = house
        .until("lost", SOON, |object| object["status"]["phase"] == "Failed")
        .await;
    assert_eq!(
        message(&object, "Synced"),
        "spec.eksConfig.displayName: EKS has no cluster lost in eu-west-1"
    );

    house.secret("aws", "good").await;
    house.sky.0.lock().key = Some("good".into());
    let config = json!({"amazonCredentialSecret": "clouds:aws", "supportType": "STANDARD"});
    house.eks("one", &config).await;
    house.until("one", A_WHILE, is_active).await;
    house.sky.0.lock().key = Some("other".into());
    let edit = json!({"spec": {"eksConfig": {"supportType": "EXTENDED"}}});
    house.patch("one", &edit).await;
    let object = house
        .until("one", SOON, |object| {
            condition(object, "CredentialsValid") == "False"
        })
        .await;
    assert_eq!(
        message(&object, "CredentialsValid"),
        "spec.eksConfig.amazonCredentialSecret: InvalidKey: message from the cloud"
    );
    assert_eq!(
        house.sky.0.lock().upstream["one"]["supportType"],
        "STANDARD"
    );
    let events = house.events().await;
    assert!(
        events
            .iter()
            .any(|(reason, _)| reason == "CredentialsRefused"),
        "{events:?}"
    );
}

/// A credential that is rejected, accepted and rejected again never appears in the object, its events or the metrics.
#[tokio::test(start_paused = true)]
async fn a_marked_credential_is_nowhere() {
    const MARK: &str = "m4rked-cr3dential";
    const MARK_AS_BASE64: &str = "bTRya2VkLWNyM2RlbnRpYWw=";
    let mut house = House::new().await;
    house.start();
    house.secret("aws", MARK).await;
    let config = json!({"amazonCredentialSecret": "clouds:aws", "supportType": "STANDARD"});
    house.sky.0.lock().key = Some("another".into());
    house.eks("one", &config).await;
    let refused = |object: &Value| condition(object, "CredentialsValid") == "False";
    house.until("one", SOON, refused).await;
    house.sky.0.lock().key = Some(MARK.into());
    let ask =
        |value: &str| json!({"metadata": {"annotations": {"hosted.evenkeel.io/refresh": value}}});
    house.patch("one", &ask("1")).await;
    house.until("one", A_WHILE, is_active).await;
    house.sky.0.lock().key = Some("another".into());
    house.patch("one", &ask("2")).await;
    let object = house.until("one", SOON, refused).await;
    let shown = format!("{object}{:?}{}", house.events().await, house.metrics());
    assert!(shown.contains("CredentialsRefused"), "{shown}");
    for mark in [MARK, MARK_AS_BASE64] {
        assert!(!shown.contains(mark), "{shown}");
    }
    // As a control, the same search does find the marker in the Secret.
    let secrets = house.kind("", "Secret");
    let stored = house.client.get(&secrets, Some("clouds"), "aws").await;
    let stored = stored.unwrap_or_else(|failure| panic!("{}", failure.message));
    assert!(stored.to_string().contains(MARK_AS_BASE64));
}
