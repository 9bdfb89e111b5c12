//! Imported and unusual clusters, and operations that fail in the cloud. Several cases come from other tools' issues.

use evenkeel_shared::hosted::Provider;
use serde_json::{Value, json};

use super::{
    clouds::{Ground, config, pool},
    fixture::{Desk, Office, condition},
    lifecycle::{of_pool, there, words},
};

/// rancher#37681: a cluster with user-defined routing can be edited, because updates omit the create-only fields.
#[tokio::test]
async fn what_cannot_change_is_left_out_of_edits() {
    let provider = Provider::Aks;
    let ground = Ground::new().await;
    ground.make(provider).await;
    let routes = (
        "/properties/networkProfile/outboundType",
        json!("userDefinedRouting"),
    );
    ground.console("c", None, &[routes]);
    let mut imported = config(provider, "c");
    let fields = imported.as_object_mut().expect("fields");
    fields.retain(|name, _| {
        ["clusterName", "resourceGroup", "resourceLocation"].contains(&name.as_str())
    });
    imported["imported"] = json!(true);
    let mut desk = Desk::new(&Office::new(), &ground, provider, imported).await;
    desk.settle("imported").await;
    let ranges = json!(["10.0.0.0/8"]);
    desk.edit(|config| config["authorizedIpRanges"] = ranges.clone())
        .await;
    desk.settle("edited").await;
    let cloud = there(&ground, provider).await;
    assert_eq!(cloud["authorizedIpRanges"], ranges);
    assert_eq!(cloud["outboundType"], "userDefinedRouting");
}

/// provider-aws#1703, #1601: node pool versions that the cloud defaulted are not desired state, and must not block an upgrade.
#[tokio::test]
async fn what_was_filled_in_blocks_no_upgrade() {
    for provider in Provider::ALL {
        let ground = Ground::new().await;
        let mut desk = Desk::new(&Office::new(), &ground, provider, config(provider, "c")).await;
        desk.settle("created").await;
        let version = if provider == Provider::Aks {
            "orchestratorVersion"
        } else {
            "version"
        };
        desk.edit(|config| config["kubernetesVersion"] = json!("1.34"))
            .await;
        desk.settle("upgraded").await;
        desk.edit(|config| of_pool(config, provider, "blue")[version] = json!("1.34"))
            .await;
        desk.settle("the node pool is upgraded").await;
        let mut cloud = there(&ground, provider).await;
        for (what, version) in [
            ("cluster", cloud["kubernetesVersion"].clone()),
            (
                "blue",
                of_pool(&mut cloud, provider, "blue")[version].clone(),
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
    let ground = Ground::new().await;
    ground.make(provider).await;
    let mut imported = config(provider, "c");
    let fields = imported.as_object_mut().expect("fields");
    fields.retain(|name, _| ["clusterName", "projectID", "region"].contains(&name.as_str()));
    imported["imported"] = json!(true);
    imported["nodePools"] = json!([{"name": "blue", "config": {"imageType": "UBUNTU_CONTAINERD"}}]);
    let mut desk = Desk::new(&Office::new(), &ground, provider, imported).await;
    desk.settle("imported").await;
    let mut cloud = there(&ground, provider).await;
    let blue = of_pool(&mut cloud, provider, "blue");
    assert_eq!(blue["config"]["imageType"], "UBUNTU_CONTAINERD");
}

/// Clouds do change create-only fields. The API server must accept the adopted value in the spec, and no warning is recorded.
#[tokio::test]
async fn what_the_cloud_changes_is_taken_over_whatever_it_is() {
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
        let ground = Ground::new().await;
        let mut config = config(provider, "c");
        if provider == Provider::Eks {
            // An empty list would leave the field to the cloud, and would not be updated.
            config["securityGroups"] = json!(["sg-1"]);
        }
        let mut desk = Desk::new(&Office::new(), &ground, provider, config).await;
        desk.settle("created").await;
        let value = match provider {
            Provider::Eks => json!(["sg-9"]),
            _ => json!("another"),
        };
        ground.console("c", pool, &[(at, value.clone())]);
        desk.until("the change is observed", |object| {
            object["spec"][provider.config_field()].pointer(field) == Some(&value)
        })
        .await;
        desk.settle("adopted").await;
        let warnings = desk.told.iter().filter(|told| told.warning);
        assert_eq!(warnings.count(), 0, "{provider:?}: {:?}", desk.told);
    }
}

/// A cluster or node pool whose creation failed in AKS, for example on a quota, must be retried until it succeeds.
#[tokio::test]
async fn what_could_not_be_made_is_made_after_all() {
    let provider = Provider::Aks;
    let ground = Ground::new().await;
    let fails = |path: &str, times: u32| {
        ground.fault(json!({"kind": "fails", "method": "PUT", "path": path, "times": times, "code": "Quota", "message": "no cores"}));
    };
    let is_told = |object: &Value| {
        let message = condition(object, "Synced")["message"].to_string();
        message.contains("no cores")
    };
    // The first request fails anyway, because the resource group does not exist yet.
    fails("managedClusters/c", 2);
    let mut desk = Desk::new(&Office::new(), &ground, provider, config(provider, "c")).await;
    desk.until("the failure is reported", is_told).await;
    desk.settle("the cluster is created").await;
    fails("agentPools/green", 1);
    desk.edit(|config| {
        let pools = config["nodePools"].as_array_mut().expect("pools");
        pools.push(pool(provider, "green"));
    })
    .await;
    desk.until("the failure is reported", is_told).await;
    desk.settle("the pool is created").await;
    let mut cloud = there(&ground, provider).await;
    assert_eq!(of_pool(&mut cloud, provider, "green")["count"], 1);
}

/// An add-on whose creation failed must be reported, and must not block the next attempt.
#[tokio::test]
async fn an_addon_that_failed_is_made_again() {
    let provider = Provider::Eks;
    let ground = Ground::new().await;
    let mut desk = Desk::new(&Office::new(), &ground, provider, config(provider, "c")).await;
    desk.settle("created").await;
    ground.fault(json!({"kind": "fails", "method": "POST", "path": "/addons", "code": "ConfigurationConflict", "message": "it is there"}));
    desk.edit(|config| config["ebsCSIDriver"] = json!(true))
        .await;
    desk.until("the failure is reported", |object| {
        let message = condition(object, "Synced")["message"].to_string();
        message.contains("ebsCSIDriver") && message.contains("ConfigurationConflict: it is there")
    })
    .await;
    desk.settle("recreated").await;
    assert_eq!(there(&ground, provider).await["ebsCSIDriver"], true);
}

/// eks-operator#301: a cluster without node groups is valid, because its nodes may be self-managed. It syncs and can be edited.
#[tokio::test]
async fn no_group_is_no_fault() {
    let provider = Provider::Eks;
    let ground = Ground::new().await;
    let mut bare = config(provider, "c");
    bare["nodeGroups"] = json!([]);
    let mut desk = Desk::new(&Office::new(), &ground, provider, bare).await;
    let object = desk.settle("created").await;
    assert_eq!(condition(&object, "Synced")["status"], "True", "{object:#}");
    let words = words(provider);
    desk.edit(|config| config[words.tags]["b"] = json!("2"))
        .await;
    desk.settle("edited").await;
    let cloud = there(&ground, provider).await;
    assert_eq!(cloud[words.tags]["b"], "2");
    let groups = cloud["nodeGroups"].as_array();
    assert!(groups.is_none_or(Vec::is_empty), "{cloud}");
}
