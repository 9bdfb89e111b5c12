//! A step that destroys or exposes something runs only if an edit asks for it, or after a confirmation.

use evenkeel_hosted::{operation::Operation, reconcile::preview};
use evenkeel_shared::hosted::Provider;
use serde_json::{Value, json};

use super::{
    clouds::{CloudFixture, config, pool},
    fixture::{ApiFixture, HostedFixture, condition},
};

async fn add_pool_in_console(env: &CloudFixture, provider: Provider, name: &str) {
    let create = Operation::CreatePool {
        name: name.into(),
        config: pool(provider, name),
    };
    env.client(provider, &config(provider, "c"))
        .run_to_completion(&create)
        .await
        .unwrap();
    env.cloud.take_log();
}

impl HostedFixture<'_> {
    /// Applies a file as a client-side `kubectl apply` does, which replaces lists.
    async fn apply(&mut self, file: &Value) {
        let spec = json!({self.provider.config_field(): file});
        let annotations = json!({"kubectl.kubernetes.io/last-applied-configuration": json!({"spec": spec}).to_string()});
        self.patch(&json!({"metadata": {"annotations": annotations}, "spec": spec}))
            .await;
    }

    /// Reconciles until only held changes are left, and returns them.
    pub async fn held(&mut self) -> Vec<Value> {
        self.wait_for_reason("Held").await;
        self.object().await["status"]["heldOperations"]
            .as_array()
            .unwrap()
            .clone()
    }

    pub async fn confirm(&mut self, id: &Value) {
        self.patch(&json!({"metadata": {"annotations": {"hosted.evenkeel.io/confirm": id}}}))
            .await;
    }
}

#[tokio::test]
async fn an_unchanged_file_does_not_delete_a_pool_from_the_console() {
    for provider in Provider::ALL {
        let (env, file) = (CloudFixture::new().await, config(provider, "c"));
        let mut hosted = HostedFixture::synced(&env, provider, file.clone()).await;
        let mut confirmed = Value::Null;
        // In the second round, the first confirmation is still on the object.
        for _ in 0..2 {
            add_pool_in_console(&env, provider, "extra").await;
            hosted.sync("the pool is adopted").await;
            hosted.apply(&file).await;
            let held = hosted.held().await;
            let generation = hosted.object().await["metadata"]["generation"].clone();
            for _ in 0..3 {
                hosted.apply(&file).await;
                assert_eq!(hosted.held().await, held);
            }
            let object = hosted.object().await;
            assert_eq!(
                (&object["metadata"]["generation"], env.writes()),
                (&generation, vec![])
            );
            assert_eq!(
                json!([held[0]["risk"], held[0]["effect"], held.len()]),
                json!(["Disruptive", "delete the pool with its nodes", 1])
            );
            let id = held[0]["id"].as_str().unwrap();
            assert!(
                condition(&object, "Held")["message"]
                    .as_str()
                    .unwrap()
                    .contains(id)
                    && confirmed != id
            );
            assert_eq!(
                hosted
                    .events
                    .iter()
                    .filter(|event| event.reason == "Held" && event.message.contains(id))
                    .count(),
                1
            );

            hosted.confirm(&"another".into()).await;
            assert_eq!(hosted.held().await, held);
            confirmed = id.into();
            hosted.confirm(&confirmed).await;
            let object = hosted.sync("the pool is deleted").await;
            assert!(
                matches!(&env.writes()[..], [only] if only.starts_with("DELETE") && only.contains("/extra"))
            );
            assert_eq!(condition(&object, "Held")["status"], "False");
        }
    }
}

#[tokio::test]
async fn an_edit_of_the_file_runs_while_the_loss_of_a_colleagues_edit_is_held() {
    let (env, mut file) = (CloudFixture::new().await, config(Provider::Eks, "c"));
    let mut hosted = HostedFixture::synced(&env, Provider::Eks, file.clone()).await;
    hosted.apply(&file).await;
    hosted
        .edit(|config| {
            config["nodeGroups"]
                .as_array_mut()
                .unwrap()
                .push(pool(Provider::Eks, "extra"));
        })
        .await;
    hosted.sync("the colleague's group is created").await;
    env.cloud.take_log();

    file["nodeGroups"].as_array_mut().unwrap().pop();
    file["tags"]["b"] = "2".into();
    hosted.apply(&file).await;
    let lines = preview(&hosted.object().await, env.clock.now());
    let expected = [
        "Safe: would update tags (tags[b])",
        "Disruptive: would delete pool red (nodeGroups[red]), and so delete the pool with its nodes",
        "Needs confirmation: nodeGroups[extra]: would delete the pool with its nodes once confirmed, because the applied file lacks a later change",
    ];
    assert_eq!(lines, expected);
    assert_eq!(hosted.held().await[0]["path"], "nodeGroups[extra]");
    assert_eq!(
        env.accepted_writes()[1..],
        ["DELETE /clusters/c/node-groups/red"]
    );

    // Once the file has the group, removing it there is an edit.
    let before = file.clone();
    file["nodeGroups"]
        .as_array_mut()
        .unwrap()
        .push(pool(Provider::Eks, "extra"));
    for file in [file, before] {
        hosted.apply(&file).await;
        hosted.sync("the file is in force").await;
    }
    assert_eq!(
        env.accepted_writes().last().unwrap(),
        "DELETE /clusters/c/node-groups/extra"
    );
}

#[tokio::test]
async fn a_file_does_not_fight_an_autoscaler() {
    for (policy, size) in [("Hold", 3), ("PreferDesired", 3), ("Hold", 1)] {
        let (env, mut file) = (CloudFixture::new().await, config(Provider::Eks, "c"));
        file["nodeGroups"][0]["desiredSize"] = 2.into();
        let mut hosted = HostedFixture::synced(&env, Provider::Eks, file.clone()).await;
        hosted
            .patch(&json!({"spec": {"conflictPolicy": policy}}))
            .await;
        env.edit_in_console(
            "c",
            Some("blue"),
            &[("/scalingConfig/desiredSize", size.into())],
        );
        if policy == "Hold" {
            hosted.sync("the size is adopted").await;
        }
        // A forced server-side apply leaves no record of the file.
        let stale = if policy == "Hold" { 2 } else { 1 };
        hosted
            .edit(|config| config["nodeGroups"][0]["desiredSize"] = stale.into())
            .await;
        assert_eq!(
            hosted.held().await[0]["path"],
            "nodeGroups[blue].desiredSize"
        );
        assert_eq!(env.writes(), [""; 0]);
    }
}

#[tokio::test]
async fn an_import_pushes_only_safe_differences() {
    let (env, mut file) = (CloudFixture::new().await, config(Provider::Eks, "c"));
    file["nodeGroups"][0]["instanceType"] = "m6i.large".into();
    file["nodeGroups"][0]["desiredSize"] = 3.into();
    file["publicAccessSources"] = json!(["192.0.2.0/24"]);
    (file["ebsCSIDriver"], file["ebsCSIDriverRoleArn"]) =
        (true.into(), "arn:aws:iam::111122223333:role/ebs".into());
    drop(HostedFixture::synced(&env, Provider::Eks, file.clone()).await);

    file["nodeGroups"][0]["instanceType"] = "t3.small".into();
    file["nodeGroups"][0]["desiredSize"] = 1.into();
    (
        file["imported"],
        file["ebsCSIDriver"],
        file["publicAccessSources"],
    ) = (true.into(), false.into(), json!([]));
    file["tags"]["b"] = "2".into();
    let mut hosted = HostedFixture::new(&ApiFixture::new(), &env, Provider::Eks, file).await;
    let held = hosted.held().await;
    let held: Vec<_> = held
        .iter()
        .map(|held| json!([held["path"], held["risk"]]))
        .collect();
    let expected = json!([
        ["publicAccessSources", "Exposing"],
        ["ebsCSIDriver", "Disruptive"],
        ["nodeGroups[blue].desiredSize", "Disruptive"],
        ["nodeGroups[blue].instanceType", "Disruptive"],
    ]);
    assert_eq!(json!(held), expected);
    assert!(
        matches!(&env.writes()[..], [only] if only.starts_with("POST /tags/")),
        "{:?}",
        env.writes()
    );
}

#[tokio::test]
async fn a_stale_file_does_not_reopen_the_api_server() {
    let block = |cidr: &str| json!({"cidrBlock": cidr, "displayName": "office"});
    let networks =
        json!({"enabled": true, "cidrBlocks": [block("192.0.2.0/24"), block("198.51.100.0/24")]});
    for (provider, field, open, pointer, narrow) in [
        (
            Provider::Eks,
            "publicAccessSources",
            json!(["0.0.0.0/0"]),
            "/resourcesVpcConfig/publicAccessCidrs",
            json!(["192.0.2.0/24"]),
        ),
        (
            Provider::Aks,
            "authorizedIpRanges",
            json!(["192.0.2.0/24"]),
            "/properties/apiServerAccessProfile/authorizedIPRanges",
            json!(["192.0.2.0/25"]),
        ),
        (
            Provider::Gke,
            "masterAuthorizedNetworks",
            networks,
            "/masterAuthorizedNetworksConfig/cidrBlocks",
            json!([block("192.0.2.0/24")]),
        ),
    ] {
        let (env, mut file) = (CloudFixture::new().await, config(provider, "c"));
        file[field] = open.clone();
        let mut hosted = HostedFixture::synced(&env, provider, file).await;
        env.edit_in_console("c", None, &[(pointer, narrow)]);
        hosted.sync("the narrower list is adopted").await;
        hosted.edit(|config| config[field] = open).await;
        assert_eq!(hosted.held().await[0]["risk"], "Exposing");
        assert_eq!(env.writes(), [""; 0]);
    }
}

#[tokio::test]
async fn the_public_endpoint_opens_together_with_its_sources() {
    let (env, mut file) = (CloudFixture::new().await, config(Provider::Eks, "c"));
    (file["publicAccess"], file["privateAccess"]) = (false.into(), true.into());
    let mut hosted = HostedFixture::synced(&env, Provider::Eks, file).await;
    hosted.patch(&json!({"spec": {"eksConfig": {"publicAccess": true, "publicAccessSources": ["192.0.2.0/24"]}}})).await;
    hosted.sync("the endpoint is open").await;
    let updates: Vec<_> = env
        .cloud
        .log()
        .into_iter()
        .filter(|call| call.path.ends_with("update-config"))
        .map(|call| call.body["resourcesVpcConfig"].clone())
        .collect();
    assert_eq!(
        updates,
        [
            json!({"endpointPublicAccess": true, "endpointPrivateAccess": true, "publicAccessCidrs": ["192.0.2.0/24"]})
        ]
    );
}

#[tokio::test]
async fn a_deletion_that_would_be_rejected_removes_no_node() {
    for (pointer, blocker, cleared, expected) in [
        (
            "/deletionProtection",
            json!(true),
            json!(false),
            "deletion protection",
        ),
        (
            "/fargateProfileNames",
            json!(["batch"]),
            json!([]),
            "Fargate profiles batch",
        ),
    ] {
        let env = CloudFixture::new().await;
        let mut hosted =
            HostedFixture::synced(&env, Provider::Eks, config(Provider::Eks, "c")).await;
        env.edit_in_console("c", None, &[(pointer, blocker)]);
        hosted.delete().await;
        assert!(
            hosted
                .wait_for_reason("DeletionBlocked")
                .await
                .contains(expected)
        );
        assert_eq!(env.writes(), [""; 0]);
        env.edit_in_console("c", None, &[(pointer, cleared)]);
        hosted
            .reconcile_until("the cluster is deleted", Value::is_null)
            .await;
    }
}

#[tokio::test]
async fn an_auto_provisioned_pool_is_only_observed() {
    let env = CloudFixture::new().await;
    let mut hosted = HostedFixture::synced(&env, Provider::Gke, config(Provider::Gke, "c")).await;
    add_pool_in_console(&env, Provider::Gke, "nap").await;
    env.edit_in_console(
        "c",
        Some("nap"),
        &[("/autoscaling/autoprovisioned", true.into())],
    );
    let object = hosted.sync("the pool is seen").await;
    assert_eq!(
        object["status"]["effectiveSpec"]["nodePools"][2]["name"],
        "nap"
    );
    assert!(object["spec"]["gkeConfig"]["nodePools"][2].is_null());
    hosted
        .edit(|config| {
            config["nodePools"]
                .as_array_mut()
                .unwrap()
                .push(json!({"name": "nap", "initialNodeCount": 0}));
        })
        .await;
    assert!(
        hosted
            .wait_for_reason("Conflict")
            .await
            .contains("only observed")
    );
    assert_eq!(env.writes(), [""; 0]);
}

#[tokio::test]
async fn a_field_that_is_sent_along_with_an_edited_one_does_no_harm() {
    let (env, mut file) = (CloudFixture::new().await, config(Provider::Aks, "c"));
    file["nodePools"][0] = json!({"name": "blue", "mode": "System", "enableAutoScaling": true, "minCount": 1, "maxCount": 5});
    let mut hosted = HostedFixture::synced(&env, Provider::Aks, file.clone()).await;
    let manual = [
        ("/enableAutoScaling", false.into()),
        ("/minCount", Value::Null),
        ("/maxCount", Value::Null),
        ("/count", 20.into()),
    ];
    env.edit_in_console("c", Some("blue"), &manual);
    hosted.sync("the manual size is adopted").await;
    hosted.apply(&file).await;
    assert_eq!(hosted.held().await[0]["effect"], "remove the nodes above 5");

    let env = CloudFixture::new().await;
    let mut hosted = HostedFixture::synced(&env, Provider::Eks, config(Provider::Eks, "c")).await;
    env.edit_in_console(
        "c",
        None,
        &[(
            "/resourcesVpcConfig/publicAccessCidrs",
            json!(["192.0.2.0/24"]),
        )],
    );
    hosted.patch(&json!({"spec": {"conflictPolicy": "PreferDesired", "eksConfig": {"privateAccess": true}}})).await;
    assert_eq!(hosted.held().await[0]["risk"], "Exposing");
    hosted
        .edit(|config| config["publicAccess"] = false.into())
        .await;
    hosted.sync("closing the endpoint is not held").await;
}

#[tokio::test]
async fn a_stale_gke_file_neither_empties_the_authorized_networks_nor_drops_a_zone() {
    let blocks = |cidr: &str| json!([{"cidrBlock": cidr, "displayName": "office"}]);
    let (env, mut file) = (CloudFixture::new().await, config(Provider::Gke, "c"));
    file["masterAuthorizedNetworks"] =
        json!({"enabled": true, "cidrBlocks": blocks("192.0.2.0/24")});
    file["locations"] = json!(["europe-west1-a", "europe-west1-b"]);
    let mut hosted = HostedFixture::synced(&env, Provider::Gke, file.clone()).await;
    env.edit_in_console(
        "c",
        None,
        &[
            (
                "/masterAuthorizedNetworksConfig/cidrBlocks",
                blocks("198.51.100.0/24"),
            ),
            ("/locations", json!(["europe-west1-a"])),
        ],
    );
    env.edit_in_console(
        "c",
        Some("blue"),
        &[("/locations", json!(["europe-west1-c"]))],
    );
    hosted.sync("all is adopted").await;
    hosted.apply(&file).await;
    assert_eq!((hosted.held().await.len(), env.writes()), (2, vec![]));
}
