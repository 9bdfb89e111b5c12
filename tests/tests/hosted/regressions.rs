//! Regression tests for bugs reported against other tools that manage hosted clusters. The comments cite those tools' issues.
//! The tests of the merge, the reconciler and the cloud clients cover further ones.

use evenkeel_hosted::operation::Operation;
use evenkeel_shared::hosted::Provider;
use serde_json::{Value, json};

use super::{
    clouds::{CLUSTER_DELAY, CloudFixture, config, pool},
    fixture::{ApiFixture, HostedFixture, condition, is_synced},
    lifecycle::{cloud_state, field_names, pool_mut},
};

async fn create_synced(env: &CloudFixture, provider: Provider, config: Value) -> HostedFixture<'_> {
    let mut hosted = HostedFixture::new(&ApiFixture::new(), env, provider, config).await;
    hosted.sync("created").await;
    hosted
}

/// rancher#28967, #31896, eks-operator#276, gke-operator#702: a deletion or upgrade in the console is not reverted.
#[tokio::test]
async fn console_changes_are_not_reverted() {
    for provider in Provider::ALL {
        let env = CloudFixture::new().await;
        let mut hosted = create_synced(&env, provider, config(provider, "c")).await;
        let console = env.client(provider, &config(provider, "c"));
        let gone = Operation::DeletePool { name: "red".into() };
        console.run_to_completion(&gone).await.expect("deleted");
        let version = "1.34".into();
        let upgrade = Operation::Upgrade { version };
        console
            .run_to_completion(&upgrade)
            .await
            .expect("it is upgraded");
        let sent = env.writes().len();
        hosted.sync("adopted").await;
        let spec = hosted.config().await;
        assert_eq!(
            spec[provider.pools_field()].as_array().map(Vec::len),
            Some(1),
            "{provider:?}"
        );
        let version = spec["kubernetesVersion"].as_str().unwrap_or_default();
        assert!(version.starts_with("1.34"), "{provider:?}: {version}");
        assert_eq!(env.writes().len(), sent, "{provider:?}: nothing is sent");
    }
}

/// rancher#54594, eks-operator#469: managing one field of an imported node group leaves its launch template alone.
#[tokio::test]
async fn a_launch_template_is_not_rolled_back() {
    let provider = Provider::Eks;
    let env = CloudFixture::new().await;
    let client = env.client(provider, &config(provider, "c"));
    let mut whole = config(provider, "c");
    let create = Operation::CreateCluster {
        config: whole.clone(),
    };
    client.run_to_completion(&create).await.expect("created");
    let mut group = pool(provider, "blue");
    let (template, _) = env.cloud.edit_template("theirs", &[("KeyName", "k")]);
    group["launchTemplate"] = json!({"id": template, "version": 1});
    let name = "blue".into();
    let create = Operation::CreatePool {
        name,
        config: group,
    };
    client.run_to_completion(&create).await.expect("created");
    let fields = whole.as_object_mut().expect("fields");
    fields.retain(|name, _| ["displayName", "region", "imported"].contains(&name.as_str()));
    whole["imported"] = json!(true);
    whole["nodeGroups"] = json!([{"nodegroupName": "blue", "maxSize": 5}]);
    let mut hosted = create_synced(&env, provider, whole).await;
    env.edit_in_console(
        "c",
        Some("blue"),
        &[("/launchTemplate/version", json!("2"))],
    );
    hosted
        .edit(|config| config["nodeGroups"][0]["maxSize"] = json!(6))
        .await;
    hosted.sync("edited").await;
    let cloud = cloud_state(&env, provider).await;
    assert_eq!(cloud["nodeGroups"][0]["launchTemplate"]["version"], 2);
    assert_eq!(cloud["nodeGroups"][0]["maxSize"], 6);
    assert!(
        !env.accepted_writes()
            .iter()
            .any(|line| line.contains("update-version"))
    );
}

/// dashboard#17948, terraform-provider-rancher2#800: an old config neither downgrades the cluster nor deletes unlisted pools.
#[tokio::test]
async fn an_old_config_breaks_nothing() {
    for provider in Provider::ALL {
        let env = CloudFixture::new().await;
        env.create_cluster(provider).await;
        let before = cloud_state(&env, provider).await;
        let sent = env.writes().len();
        let mut old = config(provider, "c");
        old["imported"] = json!(true);
        old["kubernetesVersion"] = json!("1.30");
        old[provider.pools_field()] = json!([]);
        let mut hosted = HostedFixture::new(&ApiFixture::new(), &env, provider, old).await;
        let is_reported = |object: &Value| {
            let message = condition(object, "Conflicted")["message"].to_string();
            message.contains("kubernetesVersion: the version cannot be downgraded")
        };
        hosted.reconcile_until("it is reported", is_reported).await;
        for _ in 0..5 {
            hosted.reconcile().await;
        }
        assert_eq!(cloud_state(&env, provider).await, before, "{provider:?}");
        assert_eq!(env.writes().len(), sent, "{provider:?}");
    }
}

/// autoscaler#7943, rancher#33446, CAPG#1134, KCC#833: the cloud owns the size of an autoscaled node pool, and an edit of the
/// size is reported as a conflict. One bound can change without the other.
#[tokio::test]
async fn the_autoscaler_owns_the_pool_size() {
    for provider in [Provider::Aks, Provider::Gke] {
        let names = field_names(provider);
        let env = CloudFixture::new().await;
        let bounds = |min: i64, max: i64| match provider {
            Provider::Gke => {
                json!({"autoscaling": {"enabled": true, "minNodeCount": min, "maxNodeCount": max}})
            }
            _ => json!({"enableAutoScaling": true, "minCount": min, "maxCount": max}),
        };
        let overlay = |pool: &mut Value, over: Value| {
            for (name, value) in over.as_object().expect("fields") {
                pool[name] = value.clone();
            }
        };
        let mut hosted = create_synced(&env, provider, config(provider, "c")).await;
        hosted
            .edit(|config| overlay(pool_mut(config, provider, "blue"), bounds(1, 5)))
            .await;
        hosted.sync("autoscaling is enabled").await;
        names.size_in_cloud(&env, "blue", 4);
        hosted
            .edit(|config| config[names.tags]["b"] = json!("1"))
            .await;
        hosted
            .edit(|config| overlay(pool_mut(config, provider, "blue"), bounds(1, 9)))
            .await;
        hosted.sync("edited").await;
        let mut cloud = cloud_state(&env, provider).await;
        let blue = pool_mut(&mut cloud, provider, "blue");
        assert_eq!(blue[names.size], 4, "{provider:?}");
        for (name, value) in bounds(1, 9).as_object().expect("fields") {
            assert_eq!(blue[name], *value, "{provider:?}: {name}");
        }
        let sent = env.writes().len();
        hosted
            .edit(|config| pool_mut(config, provider, "blue")[names.size] = json!(8))
            .await;
        let object = hosted
            .reconcile_until("reported", |object| {
                condition(object, "Conflicted")["status"] == "True"
            })
            .await;
        let message = condition(&object, "Conflicted")["message"].to_string();
        assert!(message.contains("the cloud sets it while"), "{message}");
        assert_eq!(env.writes().len(), sent, "{provider:?}");
    }
}

/// rancher#28408, eks-operator#547, ACK#1192, gke-operator#509, retina#1212, kaito#2075: a busy cloud is waited for, without a
/// warning. The running operation is named (eks-operator#672) until the cloud reports that it has finished (rancher#28149).
#[tokio::test]
async fn a_busy_cloud_is_not_a_failure() {
    for provider in Provider::ALL {
        let names = field_names(provider);
        let env = CloudFixture::new().await;
        let mut hosted = create_synced(&env, provider, config(provider, "c")).await;
        let rejections = match provider {
            Provider::Eks => vec![("POST", "/tags/", 409, "ResourceInUseException")],
            Provider::Aks => vec![
                ("PATCH", "managedClusters", 409, "OperationNotAllowed"),
                ("PATCH", "managedClusters", 409, "EtagMismatch"),
                ("PATCH", "managedClusters", 412, "PreconditionFailed"),
            ],
            Provider::Gke => vec![
                ("POST", "setResourceLabels", 400, "FAILED_PRECONDITION"),
                ("POST", "setResourceLabels", 409, "ABORTED"),
            ],
        };
        for (round, (method, path, status, code)) in rejections.into_iter().enumerate() {
            env.inject_fault(json!({"kind": "refused", "method": method, "path": path, "status": status, "code": code, "message": "scary"}));
            hosted
                .edit(|config| config[names.tags]["round"] = json!(round.to_string()))
                .await;
            hosted.sync("done").await;
            assert_eq!(
                cloud_state(&env, provider).await[names.tags]["round"],
                round.to_string()
            );
        }
        let warnings = hosted
            .events
            .iter()
            .filter(|event| event.warning)
            .collect::<Vec<_>>();
        assert!(warnings.is_empty(), "{provider:?}: {warnings:?}");

        // Nothing is written while another client's operation runs.
        let edit = evenkeel_tests::cloud::Edit {
            set: [("/nobodyModels".to_owned(), json!(1))].into(),
            seconds: 3_600,
            ..Default::default()
        };
        env.cloud.edit("c", &edit).expect("a cluster");
        let sent = env.writes().len();
        hosted
            .edit(|config| config[names.tags]["b"] = json!("1"))
            .await;
        let object = hosted
            .reconcile_until("seen", |object| {
                condition(object, "Updating")["status"] == "True"
            })
            .await;
        let running = condition(&object, "Updating")["message"].to_string();
        assert!(running.len() > 10, "{provider:?}: it is named: {running}");
        for _ in 0..5 {
            hosted.reconcile().await;
        }
        assert_eq!(
            env.writes().len(),
            sent,
            "{provider:?}: nothing is written meanwhile"
        );
        env.cloud.finish("c").expect("a cluster");
        hosted.sync("done").await;
        assert_eq!(cloud_state(&env, provider).await[names.tags]["b"], "1");
    }
}

/// rancher#33049, #37650, #32707, gke-operator#492: a failed operation is retried with backoff, blocks no other operation, and
/// is cleared from the status when it succeeds.
#[tokio::test]
async fn a_failed_operation_blocks_no_other() {
    for provider in Provider::ALL {
        let names = field_names(provider);
        let env = CloudFixture::new().await;
        let mut hosted = create_synced(&env, provider, config(provider, "c")).await;
        let path = match provider {
            Provider::Eks => "node-groups/blue/update-config",
            Provider::Aks => "agentPools/blue",
            Provider::Gke => "nodePools/blue:setSize",
        };
        env.inject_fault(json!({"kind": "fails", "path": path, "times": 1_000, "code": "nobodyModels", "message": "no more cores"}));
        hosted
            .edit(|config| {
                pool_mut(config, provider, "blue")[names.size] = json!(8);
                pool_mut(config, provider, "red")[names.size] = json!(2);
            })
            .await;
        let is_reported = |object: &Value| {
            let message = condition(object, "Synced")["message"].to_string();
            message.contains("blue") && message.contains("no more cores")
        };
        let is_done = |object: &Value| {
            let cloud = &object["status"][provider.status_field()]["upstreamSpec"];
            pool_mut(&mut cloud.clone(), provider, "red")[names.size] == 2
        };
        hosted
            .reconcile_until("the other pool is resized", |object| {
                is_reported(object) && is_done(object)
            })
            .await;
        // Over a day, the backoff grows to an hour.
        let (before, since) = (env.writes().len(), env.clock.now());
        while env.clock.now().duration_since(since).as_hours() < 24 {
            hosted.reconcile().await;
        }
        let tries = env.writes().len() - before;
        assert!(
            (20..40).contains(&tries),
            "{provider:?}: {tries} attempts in a day"
        );
        let healed = env.fork().await;
        healed.cloud.clear_faults();
        let mut hosted = hosted.fork(&healed).await;
        let object = hosted.sync("the retry succeeds").await;
        assert_eq!(
            pool_mut(&mut cloud_state(&healed, provider).await, provider, "blue")[names.size],
            8
        );
        assert!(
            is_synced(&object) && object["status"]["failedOperations"].is_null(),
            "{object:#}"
        );
        assert!(
            !condition(&object, "Synced")["message"]
                .to_string()
                .contains("cores")
        );
    }
}

/// A cloud may keep the values of a failed operation. The spec and the cloud then agree, but the cluster stays Failed until the
/// request is sent again (rancher#33049, the way out of `Failed` in AKS).
#[tokio::test]
async fn a_failed_cluster_is_healed() {
    let provider = Provider::Aks;
    let env = CloudFixture::new().await;
    let mut hosted = create_synced(&env, provider, config(provider, "c")).await;
    env.inject_fault(json!({"kind": "fails", "method": "PUT", "path": "managedClusters/c", "code": "Internal", "message": "once"}));
    hosted
        .edit(|config| config["authorizedIpRanges"] = json!(["10.0.0.0/8"]))
        .await;
    let is_failed = |object: &Value| object["status"]["phase"] == "Failed";
    let object = hosted.reconcile_until("it is reported", is_failed).await;
    assert!(
        condition(&object, "Synced")["message"]
            .to_string()
            .contains("Internal: once")
    );
    hosted.sync("the request is resent").await;
    let puts = env
        .accepted_writes()
        .into_iter()
        .filter(|line| line == "PUT /c");
    assert_eq!(puts.count(), 3, "create, update and retry");
}

/// rancher#32734, #38007, #33237, terraform-provider-rancher2#757: an unset field loses nothing, an IP range can be removed, and
/// a spec that spells out the defaults changes nothing.
#[tokio::test]
async fn a_spec_equal_to_the_cloud_sends_nothing() {
    for provider in Provider::ALL {
        let env = CloudFixture::new().await;
        env.create_cluster(provider).await;
        let mut whole = cloud_state(&env, provider).await;
        whole["imported"] = json!(true);
        let sent = env.writes().len();
        let mut hosted = create_synced(&env, provider, whole).await;
        assert_eq!(env.writes().len(), sent, "{provider:?}: {:?}", env.writes());
        let field = match provider {
            Provider::Eks => "publicAccessSources",
            Provider::Aks => "authorizedIpRanges",
            // GKE's ranges are a list of objects, so another field serves as the set.
            Provider::Gke => "locations",
        };
        for set in [json!(["10.0.0.0/8", "10.1.0.0/16"]), json!(["10.0.0.0/8"])] {
            hosted.edit(|config| config[field] = set.clone()).await;
            hosted.sync("set").await;
            assert_eq!(
                cloud_state(&env, provider).await[field],
                set,
                "{provider:?}"
            );
        }
    }
}

/// One edit changes several node pools, and a pool's unmodelled settings survive it (pulumi-azure-native#2719). Deleting the
/// cluster also deletes the pools that were created in the console.
#[tokio::test]
async fn edits_and_deletion_cover_every_pool() {
    for provider in Provider::ALL {
        let names = field_names(provider);
        let env = CloudFixture::new().await;
        let mut hosted = create_synced(&env, provider, config(provider, "c")).await;
        env.edit_in_console("c", Some("blue"), &[("/nobodyModels", json!({"this": 1}))]);
        hosted
            .edit(|config| {
                for (name, size) in [("blue", 5), ("red", 6)] {
                    pool_mut(config, provider, name)[names.size] = json!(size);
                }
                config[names.tags]["b"] = json!("1");
            })
            .await;
        hosted.sync("edited").await;
        let mut cloud = cloud_state(&env, provider).await;
        let sizes =
            ["blue", "red"].map(|name| pool_mut(&mut cloud, provider, name)[names.size].clone());
        assert_eq!(sizes, [json!(5), json!(6)], "{provider:?}");
        assert!(
            env.cloud
                .state("c")
                .expect("it")
                .to_string()
                .contains("nobodyModels"),
            "{provider:?}"
        );

        let create = Operation::CreatePool {
            name: "theirs".into(),
            config: pool(provider, "theirs"),
        };
        let console = env.client(provider, &config(provider, "c"));
        console.run_to_completion(&create).await.expect("created");
        hosted.delete().await;
        hosted.reconcile_until("gone", Value::is_null).await;
        assert!(env.cloud.state("c").is_none(), "{provider:?}");
    }
}

/// crossplane-ionoscloud#314, CAPZ#4115: the cloud owns the version of a cluster that has an upgrade channel.
#[tokio::test]
async fn a_version_that_a_channel_raised_is_not_lowered() {
    for (provider, field, on) in [
        (Provider::Aks, "upgradeChannel", "stable"),
        (Provider::Gke, "releaseChannel", "REGULAR"),
    ] {
        let env = CloudFixture::new().await;
        let mut desired = config(provider, "c");
        desired[field] = json!(on);
        let mut hosted = create_synced(&env, provider, desired).await;
        let at = if provider == Provider::Aks {
            "/properties/kubernetesVersion"
        } else {
            "/currentMasterVersion"
        };
        env.edit_in_console("c", None, &[(at, json!("1.34.2"))]);
        let sent = env.writes().len();
        hosted.sync("adopted").await;
        assert_eq!(
            hosted.config().await["kubernetesVersion"],
            "1.34.2",
            "{provider:?}"
        );
        hosted
            .edit(|config| config["kubernetesVersion"] = json!("1.33"))
            .await;
        let object = hosted
            .reconcile_until("reported", |object| {
                condition(object, "Conflicted")["status"] == "True"
            })
            .await;
        let message = condition(&object, "Conflicted")["message"].to_string();
        assert!(message.contains("cannot be downgraded"), "{message}");
        assert_eq!(env.writes().len(), sent, "{provider:?}");
    }
}

/// rancher#52555: cluster credentials are read on demand, so a rotation of the cluster's CA locks no client out.
#[tokio::test]
async fn a_rotated_cluster_ca_is_picked_up() {
    let provider = Provider::Gke;
    let env = CloudFixture::new().await;
    let client = env.client(provider, &config(provider, "c"));
    let create = Operation::CreateCluster {
        config: config(provider, "c"),
    };
    client.run_to_completion(&create).await.expect("created");
    let before = client.cloud.access().await.expect("credentials");
    env.edit_in_console(
        "c",
        None,
        &[("/masterAuth/clusterCaCertificate", json!("bmV3"))],
    );
    env.clock.advance(CLUSTER_DELAY);
    let after = client.cloud.access().await.expect("credentials");
    assert_ne!(before.ca, after.ca);
    assert_eq!(after.ca, b"new");
}
