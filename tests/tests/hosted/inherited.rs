//! Imported and unusual clusters, and operations that fail in the cloud. Several cases come from other tools' issues.

use evenkeel_shared::hosted::Provider;
use serde_json::{Value, json};

use super::{
    clouds::{CloudFixture, config, pool},
    fixture::{ApiFixture, HostedFixture, condition},
    lifecycle::{cloud_state, field_names, pool_mut},
};

/// rancher#37681: a cluster with user-defined routing can be edited, because updates omit the create-only fields.
#[tokio::test]
async fn updates_omit_create_only_fields() {
    let provider = Provider::Aks;
    let env = CloudFixture::new().await;
    env.create_cluster(provider).await;
    let routes = (
        "/properties/networkProfile/outboundType",
        json!("userDefinedRouting"),
    );
    env.edit_in_console("c", None, &[routes]);
    let mut imported = config(provider, "c");
    let fields = imported.as_object_mut().expect("fields");
    fields.retain(|name, _| {
        ["clusterName", "resourceGroup", "resourceLocation"].contains(&name.as_str())
    });
    imported["imported"] = json!(true);
    let mut hosted = HostedFixture::new(&ApiFixture::new(), &env, provider, imported).await;
    hosted.sync("imported").await;
    let ranges = json!(["10.0.0.0/8"]);
    hosted
        .edit(|config| config["authorizedIpRanges"] = ranges.clone())
        .await;
    hosted.sync("edited").await;
    let cloud = cloud_state(&env, provider).await;
    assert_eq!(cloud["authorizedIpRanges"], ranges);
    assert_eq!(cloud["outboundType"], "userDefinedRouting");
}

/// provider-aws#1703, #1601: node pool versions that the cloud defaulted are not desired state, and must not block an upgrade.
#[tokio::test]
async fn defaulted_pool_versions_do_not_block_an_upgrade() {
    for provider in Provider::ALL {
        let env = CloudFixture::new().await;
        let mut hosted =
            HostedFixture::new(&ApiFixture::new(), &env, provider, config(provider, "c")).await;
        hosted.sync("created").await;
        let version = if provider == Provider::Aks {
            "orchestratorVersion"
        } else {
            "version"
        };
        hosted
            .edit(|config| config["kubernetesVersion"] = json!("1.34"))
            .await;
        hosted.sync("upgraded").await;
        hosted
            .edit(|config| pool_mut(config, provider, "blue")[version] = json!("1.34"))
            .await;
        hosted.sync("the node pool is upgraded").await;
        let mut cloud = cloud_state(&env, provider).await;
        for (what, version) in [
            ("cluster", cloud["kubernetesVersion"].clone()),
            (
                "blue",
                pool_mut(&mut cloud, provider, "blue")[version].clone(),
            ),
        ] {
            let version = version.as_str().unwrap_or_default();
            assert!(
                version.starts_with("1.34"),
                "{provider:?} {what}: {version}"
            );
        }
    }
}

/// A node pool's image type can change although the spec sets no version for the pool.
#[tokio::test]
async fn an_image_changes_without_a_version() {
    let provider = Provider::Gke;
    let env = CloudFixture::new().await;
    env.create_cluster(provider).await;
    let mut imported = config(provider, "c");
    let fields = imported.as_object_mut().expect("fields");
    fields.retain(|name, _| ["clusterName", "projectID", "region"].contains(&name.as_str()));
    imported["imported"] = json!(true);
    imported["nodePools"] = json!([{"name": "blue", "config": {"imageType": "UBUNTU_CONTAINERD"}}]);
    let mut hosted = HostedFixture::new(&ApiFixture::new(), &env, provider, imported).await;
    let held = hosted.held().await;
    hosted.confirm(&held[0]["id"]).await;
    hosted.sync("imported").await;
    let mut cloud = cloud_state(&env, provider).await;
    let blue = pool_mut(&mut cloud, provider, "blue");
    assert_eq!(blue["config"]["imageType"], "UBUNTU_CONTAINERD");
}

/// Clouds do change create-only fields. The API server must accept the adopted value in the spec, and no warning is recorded.
#[tokio::test]
async fn cloud_changes_to_create_only_fields_are_adopted() {
    for (provider, pool, at, field) in [
        (
            Provider::Eks,
            None,
            "/resourcesVpcConfig/securityGroupIds",
            "/securityGroups",
        ),
        (
            Provider::Aks,
            None,
            "/properties/networkProfile/networkPolicy",
            "/networkPolicy",
        ),
        (
            Provider::Gke,
            Some("blue"),
            "/config/machineType",
            "/nodePools/0/config/machineType",
        ),
    ] {
        let env = CloudFixture::new().await;
        let mut config = config(provider, "c");
        if provider == Provider::Eks {
            // An empty list would leave the field to the cloud, and would not be updated.
            config["securityGroups"] = json!(["sg-1"]);
        }
        let mut hosted = HostedFixture::new(&ApiFixture::new(), &env, provider, config).await;
        hosted.sync("created").await;
        let value = match provider {
            Provider::Eks => json!(["sg-9"]),
            _ => json!("nobodyModels"),
        };
        env.edit_in_console("c", pool, &[(at, value.clone())]);
        hosted
            .reconcile_until("the change is observed", |object| {
                object["spec"][provider.config_field()].pointer(field) == Some(&value)
            })
            .await;
        hosted.sync("adopted").await;
        let warnings = hosted.events.iter().filter(|event| event.warning);
        assert_eq!(warnings.count(), 0, "{provider:?}: {:?}", hosted.events);
    }
}

/// A cluster or node pool whose creation failed in AKS, for example on a quota, must be retried until it succeeds.
#[tokio::test]
async fn a_failed_creation_is_retried() {
    let provider = Provider::Aks;
    let env = CloudFixture::new().await;
    let fails = |path: &str, times: u32| {
        env.inject_fault(json!({"kind": "fails", "method": "PUT", "path": path, "times": times, "code": "Quota", "message": "no cores"}));
    };
    let is_reported = |object: &Value| {
        let message = condition(object, "Synced")["message"].to_string();
        message.contains("no cores")
    };
    // The first request fails anyway, because the resource group does not exist yet.
    fails("managedClusters/c", 2);
    let mut hosted =
        HostedFixture::new(&ApiFixture::new(), &env, provider, config(provider, "c")).await;
    hosted
        .reconcile_until("the failure is reported", is_reported)
        .await;
    hosted.sync("the cluster is created").await;
    fails("agentPools/green", 1);
    hosted
        .edit(|config| {
            let pools = config["nodePools"].as_array_mut().expect("pools");
            pools.push(pool(provider, "green"));
        })
        .await;
    hosted
        .reconcile_until("the failure is reported", is_reported)
        .await;
    hosted.sync("the pool is created").await;
    let mut cloud = cloud_state(&env, provider).await;
    assert_eq!(pool_mut(&mut cloud, provider, "green")["count"], 1);
}

/// An add-on whose creation failed must be reported, and must not block the next attempt.
#[tokio::test]
async fn a_failed_addon_is_recreated() {
    let provider = Provider::Eks;
    let env = CloudFixture::new().await;
    let mut hosted =
        HostedFixture::new(&ApiFixture::new(), &env, provider, config(provider, "c")).await;
    hosted.sync("created").await;
    env.inject_fault(json!({"kind": "fails", "method": "POST", "path": "/addons", "code": "ConfigurationConflict", "message": "it is there"}));
    hosted
        .patch(&json!({"spec": {"eksConfig": {"ebsCSIDriver": true, "ebsCSIDriverRoleArn": "arn:ebs"}}}))
        .await;
    hosted
        .reconcile_until("the failure is reported", |object| {
            let message = condition(object, "Synced")["message"].to_string();
            message.contains("ebsCSIDriver")
                && message.contains("ConfigurationConflict: it is there")
        })
        .await;
    hosted.sync("recreated").await;
    assert_eq!(cloud_state(&env, provider).await["ebsCSIDriver"], true);
}

/// eks-operator#301: a cluster without node groups is valid, because its nodes may be self-managed. It syncs and can be edited.
#[tokio::test]
async fn a_cluster_without_node_groups_is_valid() {
    let provider = Provider::Eks;
    let env = CloudFixture::new().await;
    let mut bare = config(provider, "c");
    bare["nodeGroups"] = json!([]);
    let mut hosted = HostedFixture::new(&ApiFixture::new(), &env, provider, bare).await;
    let object = hosted.sync("created").await;
    assert_eq!(condition(&object, "Synced")["status"], "True", "{object:#}");
    let names = field_names(provider);
    hosted
        .edit(|config| config[names.tags]["b"] = json!("2"))
        .await;
    hosted.sync("edited").await;
    let cloud = cloud_state(&env, provider).await;
    assert_eq!(cloud[names.tags]["b"], "2");
    let groups = cloud["nodeGroups"].as_array();
    assert!(groups.is_none_or(Vec::is_empty), "{cloud}");
}
