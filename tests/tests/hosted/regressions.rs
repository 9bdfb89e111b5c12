//! Regression tests for bugs reported against other tools that manage hosted clusters. The comments cite those tools' issues.
//! The tests of the merge, the reconciler and the cloud clients cover further ones.

use evenkeel_hosted::operation::Operation;
use evenkeel_shared::hosted::Provider;
use serde_json::{Value, json};

use super::{
    clouds::{CLUSTER, Ground, config, pool},
    fixture::{Desk, Office, condition, is_settled},
    lifecycle::{of_pool, there, words},
};

async fn in_step(ground: &Ground, provider: Provider, config: Value) -> Desk<'_> {
    let mut desk = Desk::new(&Office::new(), ground, provider, config).await;
    desk.settle("created").await;
    desk
}

/// rancher#28967, #31896, eks-operator#276, gke-operator#702: a deletion or upgrade in the console is not reverted.
#[tokio::test]
async fn what_the_console_does_is_not_undone() {
    for provider in Provider::ALL {
        let ground = Ground::new().await;
        let mut desk = in_step(&ground, provider, config(provider, "c")).await;
        let console = ground.client(provider, &config(provider, "c"));
        let gone = Operation::DeletePool { name: "red".into() };
        console.through(&gone).await.expect("deleted");
        let version = "1.34".into();
        let upgrade = Operation::Upgrade { version };
        console.through(&upgrade).await.expect("it is upgraded");
        let sent = ground.writes().len();
        desk.settle("adopted").await;
        let here = desk.config().await;
        assert_eq!(
            here[provider.pools_field()].as_array().map(Vec::len),
            Some(1),
            "{provider:?}"
        );
        let version = here["kubernetesVersion"].as_str().unwrap_or_default();
        assert!(version.starts_with("1.34"), "{provider:?}: {version}");
        assert_eq!(ground.writes().len(), sent, "{provider:?}: nothing is sent");
    }
}

/// rancher#54594, eks-operator#469: managing one field of an imported node group leaves its launch template alone.
#[tokio::test]
async fn a_launch_template_is_not_rolled_back() {
    let provider = Provider::Eks;
    let ground = Ground::new().await;
    let client = ground.client(provider, &config(provider, "c"));
    let mut whole = config(provider, "c");
    let create = Operation::CreateCluster {
        config: whole.clone(),
    };
    client.through(&create).await.expect("created");
    let mut group = pool(provider, "blue");
    let (template, _) = ground.cloud.edit_template("theirs", &[("KeyName", "k")]);
    group["launchTemplate"] = json!({"id": template, "version": 1});
    let name = "blue".into();
    let create = Operation::CreatePool {
        name,
        config: group,
    };
    client.through(&create).await.expect("created");
    let fields = whole.as_object_mut().expect("fields");
    fields.retain(|name, _| ["displayName", "region", "imported"].contains(&name.as_str()));
    whole["imported"] = json!(true);
    whole["nodeGroups"] = json!([{"nodegroupName": "blue", "maxSize": 5}]);
    let mut desk = in_step(&ground, provider, whole).await;
    ground.console(
        "c",
        Some("blue"),
        &[("/launchTemplate/version", json!("2"))],
    );
    desk.edit(|config| config["nodeGroups"][0]["maxSize"] = json!(6))
        .await;
    desk.settle("edited").await;
    let cloud = there(&ground, provider).await;
    assert_eq!(cloud["nodeGroups"][0]["launchTemplate"]["version"], 2);
    assert_eq!(cloud["nodeGroups"][0]["maxSize"], 6);
    assert!(
        !ground
            .accepted()
            .iter()
            .any(|line| line.contains("update-version"))
    );
}

/// dashboard#17948, terraform-provider-rancher2#800: an old config neither downgrades the cluster nor deletes unlisted pools.
#[tokio::test]
async fn an_old_config_breaks_nothing() {
    for provider in Provider::ALL {
        let ground = Ground::new().await;
        ground.make(provider).await;
        let before = there(&ground, provider).await;
        let sent = ground.writes().len();
        let mut old = config(provider, "c");
        old["imported"] = json!(true);
        old["kubernetesVersion"] = json!("1.30");
        old[provider.pools_field()] = json!([]);
        let mut desk = Desk::new(&Office::new(), &ground, provider, old).await;
        let is_told = |object: &Value| {
            let message = condition(object, "Conflicted")["message"].to_string();
            message.contains("kubernetesVersion: the version cannot be downgraded")
        };
        desk.until("it is reported", is_told).await;
        for _ in 0..5 {
            desk.pass().await;
        }
        assert_eq!(there(&ground, provider).await, before, "{provider:?}");
        assert_eq!(ground.writes().len(), sent, "{provider:?}");
    }
}

/// autoscaler#7943, rancher#33446, CAPG#1134, KCC#833: the cloud owns the size of an autoscaled node pool, and an edit of the
/// size is reported as a conflict. One bound can change without the other.
#[tokio::test]
async fn the_autoscaler_has_its_way() {
    for provider in [Provider::Aks, Provider::Gke] {
        let words = words(provider);
        let ground = Ground::new().await;
        let bounds = |least: i64, most: i64| match provider {
            Provider::Gke => {
                json!({"autoscaling": {"enabled": true, "minNodeCount": least, "maxNodeCount": most}})
            }
            _ => json!({"enableAutoScaling": true, "minCount": least, "maxCount": most}),
        };
        let lay = |pool: &mut Value, over: Value| {
            for (name, value) in over.as_object().expect("fields") {
                pool[name] = value.clone();
            }
        };
        let mut desk = in_step(&ground, provider, config(provider, "c")).await;
        desk.edit(|config| lay(of_pool(config, provider, "blue"), bounds(1, 5)))
            .await;
        desk.settle("autoscaling is enabled").await;
        words.size_there(&ground, "blue", 4);
        desk.edit(|config| config[words.tags]["b"] = json!("1"))
            .await;
        desk.edit(|config| lay(of_pool(config, provider, "blue"), bounds(1, 9)))
            .await;
        desk.settle("edited").await;
        let mut cloud = there(&ground, provider).await;
        let blue = of_pool(&mut cloud, provider, "blue");
        assert_eq!(blue[words.size], 4, "{provider:?}");
        for (name, value) in bounds(1, 9).as_object().expect("fields") {
            assert_eq!(blue[name], *value, "{provider:?}: {name}");
        }
        let sent = ground.writes().len();
        desk.edit(|config| of_pool(config, provider, "blue")[words.size] = json!(8))
            .await;
        let object = desk
            .until("reported", |object| {
                condition(object, "Conflicted")["status"] == "True"
            })
            .await;
        let message = condition(&object, "Conflicted")["message"].to_string();
        assert!(message.contains("the cloud sets it while"), "{message}");
        assert_eq!(ground.writes().len(), sent, "{provider:?}");
    }
}

/// rancher#28408, eks-operator#547, ACK#1192, gke-operator#509, retina#1212, kaito#2075: a busy cloud is waited for, without a
/// warning. The running operation is named (eks-operator#672) until the cloud reports that it has finished (rancher#28149).
#[tokio::test]
async fn busy_is_no_failure() {
    for provider in Provider::ALL {
        let words = words(provider);
        let ground = Ground::new().await;
        let mut desk = in_step(&ground, provider, config(provider, "c")).await;
        let refusals = match provider {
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
        for (round, (method, path, status, code)) in refusals.into_iter().enumerate() {
            ground.fault(json!({"kind": "refused", "method": method, "path": path, "status": status, "code": code, "message": "scary"}));
            desk.edit(|config| config[words.tags]["round"] = json!(round.to_string()))
                .await;
            desk.settle("done").await;
            assert_eq!(
                there(&ground, provider).await[words.tags]["round"],
                round.to_string()
            );
        }
        let warnings = desk
            .told
            .iter()
            .filter(|told| told.warning)
            .collect::<Vec<_>>();
        assert!(warnings.is_empty(), "{provider:?}: {warnings:?}");

        // Nothing is written while another client's operation runs.
        let edit = evenkeel_tests::cloud::Edit {
            set: [("/etc".to_owned(), json!(1))].into(),
            seconds: 3_600,
            ..Default::default()
        };
        ground.cloud.edit("c", &edit).expect("a cluster");
        let sent = ground.writes().len();
        desk.edit(|config| config[words.tags]["b"] = json!("1"))
            .await;
        let object = desk
            .until("seen", |object| {
                condition(object, "Updating")["status"] == "True"
            })
            .await;
        let running = condition(&object, "Updating")["message"].to_string();
        assert!(running.len() > 10, "{provider:?}: it is named: {running}");
        for _ in 0..5 {
            desk.pass().await;
        }
        assert_eq!(
            ground.writes().len(),
            sent,
            "{provider:?}: nothing is written meanwhile"
        );
        ground.cloud.finish("c").expect("a cluster");
        desk.settle("done").await;
        assert_eq!(there(&ground, provider).await[words.tags]["b"], "1");
    }
}

/// rancher#33049, #37650, #32707, gke-operator#492: a failed operation is retried with backoff, blocks no other operation, and
/// is cleared from the status when it succeeds.
#[tokio::test]
async fn one_failure_keeps_nothing_else_waiting() {
    for provider in Provider::ALL {
        let words = words(provider);
        let ground = Ground::new().await;
        let mut desk = in_step(&ground, provider, config(provider, "c")).await;
        let path = match provider {
            Provider::Eks => "node-groups/blue/update-config",
            Provider::Aks => "agentPools/blue",
            Provider::Gke => "nodePools/blue:setSize",
        };
        ground.fault(json!({"kind": "fails", "path": path, "times": 1_000, "code": "Quota", "message": "no more cores"}));
        desk.edit(|config| {
            of_pool(config, provider, "blue")[words.size] = json!(8);
            of_pool(config, provider, "red")[words.size] = json!(2);
        })
        .await;
        let is_told = |object: &Value| {
            let message = condition(object, "Synced")["message"].to_string();
            message.contains("blue") && message.contains("no more cores")
        };
        let is_done = |object: &Value| {
            let cloud = &object["status"][provider.status_field()]["upstreamSpec"];
            of_pool(&mut cloud.clone(), provider, "red")[words.size] == 2
        };
        desk.until("the other pool is resized", |object| {
            is_told(object) && is_done(object)
        })
        .await;
        // Over a day, the backoff grows to an hour.
        let (before, since) = (ground.writes().len(), ground.clock.now());
        while ground.clock.now().duration_since(since).as_hours() < 24 {
            desk.pass().await;
        }
        let tries = ground.writes().len() - before;
        assert!(
            (20..40).contains(&tries),
            "{provider:?}: {tries} attempts in a day"
        );
        let healed = ground.copy().await;
        healed.cloud.forgive();
        let mut desk = desk.copy(&healed).await;
        let object = desk.settle("the retry succeeds").await;
        assert_eq!(
            of_pool(&mut there(&healed, provider).await, provider, "blue")[words.size],
            8
        );
        assert!(
            is_settled(&object) && object["status"]["failedOperations"].is_null(),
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
    let ground = Ground::new().await;
    let mut desk = in_step(&ground, provider, config(provider, "c")).await;
    ground.fault(json!({"kind": "fails", "method": "PUT", "path": "managedClusters/c", "code": "Internal", "message": "once"}));
    desk.edit(|config| config["authorizedIpRanges"] = json!(["10.0.0.0/8"]))
        .await;
    let is_ill = |object: &Value| object["status"]["phase"] == "Failed";
    let object = desk.until("it is reported", is_ill).await;
    assert!(
        condition(&object, "Synced")["message"]
            .to_string()
            .contains("Internal: once")
    );
    desk.settle("the request is resent").await;
    let puts = ground
        .accepted()
        .into_iter()
        .filter(|line| line == "PUT /c");
    assert_eq!(puts.count(), 3, "create, update and retry");
}

/// rancher#32734, #38007, #33237, terraform-provider-rancher2#757: an unset field loses nothing, an IP range can be removed, and
/// a spec that spells out the defaults changes nothing.
#[tokio::test]
async fn what_is_written_as_it_is_changes_nothing() {
    for provider in Provider::ALL {
        let ground = Ground::new().await;
        ground.make(provider).await;
        let mut whole = there(&ground, provider).await;
        whole["imported"] = json!(true);
        let sent = ground.writes().len();
        let mut desk = in_step(&ground, provider, whole).await;
        assert_eq!(
            ground.writes().len(),
            sent,
            "{provider:?}: {:?}",
            ground.writes()
        );
        let field = match provider {
            Provider::Eks => "publicAccessSources",
            Provider::Aks => "authorizedIpRanges",
            // GKE's ranges are a list of objects, so another field serves as the set.
            Provider::Gke => "locations",
        };
        for set in [json!(["10.0.0.0/8", "10.1.0.0/16"]), json!(["10.0.0.0/8"])] {
            desk.edit(|config| config[field] = set.clone()).await;
            desk.settle("set").await;
            assert_eq!(there(&ground, provider).await[field], set, "{provider:?}");
        }
    }
}

/// One edit changes several node pools, and a pool's unmodelled settings survive it (pulumi-azure-native#2719). Deleting the
/// cluster also deletes the pools that were created in the console.
#[tokio::test]
async fn nothing_is_forgotten() {
    for provider in Provider::ALL {
        let words = words(provider);
        let ground = Ground::new().await;
        let mut desk = in_step(&ground, provider, config(provider, "c")).await;
        ground.console("c", Some("blue"), &[("/nobodyModels", json!({"this": 1}))]);
        desk.edit(|config| {
            for (name, size) in [("blue", 5), ("red", 6)] {
                of_pool(config, provider, name)[words.size] = json!(size);
            }
            config[words.tags]["b"] = json!("1");
        })
        .await;
        desk.settle("edited").await;
        let mut cloud = there(&ground, provider).await;
        let sizes =
            ["blue", "red"].map(|name| of_pool(&mut cloud, provider, name)[words.size].clone());
        assert_eq!(sizes, [json!(5), json!(6)], "{provider:?}");
        assert!(
            ground
                .cloud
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
        let console = ground.client(provider, &config(provider, "c"));
        console.through(&create).await.expect("created");
        desk.delete().await;
        desk.until("gone", Value::is_null).await;
        assert!(ground.cloud.state("c").is_none(), "{provider:?}");
    }
}

/// crossplane-ionoscloud#314, CAPZ#4115: the cloud owns the version of a cluster that has an upgrade channel.
#[tokio::test]
async fn a_channel_owns_the_version() {
    for (provider, field, on) in [
        (Provider::Aks, "upgradeChannel", "stable"),
        (Provider::Gke, "releaseChannel", "REGULAR"),
    ] {
        let ground = Ground::new().await;
        let mut wanted = config(provider, "c");
        wanted[field] = json!(on);
        let mut desk = in_step(&ground, provider, wanted).await;
        let at = if provider == Provider::Aks {
            "/properties/kubernetesVersion"
        } else {
            "/currentMasterVersion"
        };
        ground.console("c", None, &[(at, json!("1.34.2"))]);
        let sent = ground.writes().len();
        desk.settle("adopted").await;
        assert_eq!(
            desk.config().await["kubernetesVersion"],
            "1.34.2",
            "{provider:?}"
        );
        desk.edit(|config| config["kubernetesVersion"] = json!("1.35"))
            .await;
        let object = desk
            .until("reported", |object| {
                condition(object, "Conflicted")["status"] == "True"
            })
            .await;
        let message = condition(&object, "Conflicted")["message"].to_string();
        assert!(
            message.contains(&format!("while {field} is on")),
            "{message}"
        );
        assert_eq!(ground.writes().len(), sent, "{provider:?}");
    }
}

/// rancher#52555: cluster credentials are read on demand, so a rotation of the cluster's CA locks no client out.
#[tokio::test]
async fn another_authority_strands_nobody() {
    let provider = Provider::Gke;
    let ground = Ground::new().await;
    let client = ground.client(provider, &config(provider, "c"));
    let create = Operation::CreateCluster {
        config: config(provider, "c"),
    };
    client.through(&create).await.expect("created");
    let before = client.cloud.access().await.expect("credentials");
    ground.console(
        "c",
        None,
        &[("/masterAuth/clusterCaCertificate", json!("bmV3"))],
    );
    ground.clock.pass(CLUSTER);
    let after = client.cloud.access().await.expect("credentials");
    assert_ne!(before.ca, after.ca);
    assert_eq!(after.ca, b"new");
}
