//! The launch template settings of EKS node groups. They are fields in the spec, and launch template versions in the cloud.

use evenkeel_hosted::{operation::Operation, provider::Clouds};
use evenkeel_shared::hosted::Provider;
use serde_json::{Value, json};

use super::{
    clouds::{CloudFixture, config, pool},
    fixture::{ApiFixture, HostedFixture, condition, is_synced},
    lifecycle::{cloud_state, pool_mut},
};
use crate::hosted::crash::crash_and_recover;

const EKS: Provider = Provider::Eks;
const MANAGED_TEMPLATE: &str = "evenkeel-managed-lt-c";
const SCRIPT: &str = "MIME-Version: 1.0\nContent-Type: multipart/mixed; boundary=\"b\"\n\n--b--\n";

/// Returns a config in which the node group `blue` has launch template settings and `red` has none.
fn desired_config() -> Value {
    let mut config = config(EKS, "c");
    let blue = pool_mut(&mut config, EKS, "blue");
    blue["diskSize"] = json!(50);
    blue["instanceType"] = json!("m5.large");
    blue["resourceTags"] = json!({"a": "1"});
    config
}

/// Reconciles until the cloud rejects a change, and returns the message of the Synced condition.
async fn wait_for_push_failure(hosted: &mut HostedFixture<'_>) -> String {
    let object = hosted
        .reconcile_until("the rejection is reported", |object| {
            condition(object, "Synced")["reason"] == "PushFailed"
        })
        .await;
    let synced = condition(&object, "Synced");
    synced["message"].as_str().unwrap_or_default().to_owned()
}

async fn create_synced<'a>(env: &'a CloudFixture, api: &ApiFixture) -> HostedFixture<'a> {
    let mut hosted = HostedFixture::new(api, env, EKS, desired_config()).await;
    hosted.sync("created").await;
    hosted
}

/// Returns the action of each launch template request so far.
fn template_requests(env: &CloudFixture) -> Vec<String> {
    let log = env.cloud.log().into_iter().map(|one| one.action);
    log.filter(|action| action.contains("LaunchTemplate"))
        .collect()
}

/// Returns the version numbers of a launch template.
fn versions(env: &CloudFixture, name: &str) -> Vec<String> {
    let versions = env.cloud.template(name);
    let versions = versions.as_object().into_iter().flatten();
    versions.map(|(number, _)| number.clone()).collect()
}

/// Returns the launch template version that a node group uses.
fn version_of(env: &CloudFixture, group: &str) -> Value {
    let state = env.cloud.state("c").expect("the cluster");
    state["nodegroups"][group]["launchTemplate"]["version"].clone()
}

#[tokio::test]
async fn launch_settings_sync_in_both_directions() {
    let (env, api) = (CloudFixture::new().await, ApiFixture::new());
    let mut hosted = create_synced(&env, &api).await;
    assert_eq!(
        versions(&env, MANAGED_TEMPLATE),
        ["1", "2"],
        "one version is added for one group"
    );
    assert_eq!(version_of(&env, "red"), Value::Null);
    let mut cloud = cloud_state(&env, EKS).await;
    let blue = pool_mut(&mut cloud, EKS, "blue");
    let shown = (
        &blue["launchTemplate"],
        &blue["diskSize"],
        &blue["userData"],
    );
    let want = (&json!({}), &json!(50), &json!(""));
    assert_eq!(shown, want, "a managed template appears as fields");

    // Several settings change in one edit.
    hosted
        .edit(|config| {
            let blue = pool_mut(config, EKS, "blue");
            blue["diskSize"] = json!(60);
            blue["ec2SshKey"] = json!("key");
            blue["userData"] = json!(SCRIPT);
            blue["resourceTags"] = json!({"b": "2"});
        })
        .await;
    hosted.sync("spec edit pushed").await;
    assert_eq!(version_of(&env, "blue"), "3");
    assert_eq!(
        versions(&env, MANAGED_TEMPLATE),
        ["1", "3"],
        "version 2 is deleted"
    );
    let data = env.cloud.template(MANAGED_TEMPLATE)["3"].clone();
    let tag = "TagSpecification.1.Tag.1.Key";
    let actual = (
        &data["InstanceType"],
        &data["BlockDeviceMapping.1.Ebs.VolumeSize"],
        &data[tag],
    );
    assert_eq!(actual, (&json!("m5.large"), &json!("60"), &json!("b")));

    // A console user creates a version and moves the group to it. It is adopted, and its unmodelled settings are preserved.
    let edit = [
        ("InstanceType", "m6i.large"),
        ("MetadataOptions.HttpTokens", "required"),
    ];
    let (_, version) = env.cloud.edit_template(MANAGED_TEMPLATE, &edit);
    env.edit_in_console(
        "c",
        Some("blue"),
        &[("/launchTemplate/version", json!(version))],
    );
    let sent = env.accepted_writes().len();
    hosted.sync("cloud edit adopted").await;
    let mut spec = hosted.config().await;
    let blue = pool_mut(&mut spec, EKS, "blue");
    assert_eq!(
        (&blue["instanceType"], &blue["diskSize"]),
        (&json!("m6i.large"), &json!(60))
    );
    assert_eq!(env.accepted_writes().len(), sent, "adoption sends nothing");
    hosted
        .edit(|config| pool_mut(config, EKS, "blue")["diskSize"] = json!(70))
        .await;
    hosted.sync("second spec edit pushed").await;
    let data = env.cloud.template(MANAGED_TEMPLATE)["5"].clone();
    let actual = (&data["InstanceType"], &data["MetadataOptions.HttpTokens"]);
    assert_eq!(actual, (&json!("m6i.large"), &json!("required")));
    assert_eq!(version_of(&env, "blue"), "5");

    hosted.delete().await;
    hosted.reconcile_until("gone", Value::is_null).await;
    assert_eq!(
        env.cloud.template(MANAGED_TEMPLATE),
        Value::Null,
        "the template is deleted with the cluster"
    );
}

#[tokio::test]
async fn no_template_requests_without_launch_settings() {
    let (env, api) = (CloudFixture::new().await, ApiFixture::new());
    let mut hosted = HostedFixture::new(&api, &env, EKS, config(EKS, "c")).await;
    hosted.sync("created").await;
    env.edit_in_console("c", None, &[("/tags/console", json!("yes"))]);
    hosted.sync("read again").await;
    assert_eq!(template_requests(&env), Vec::<String>::new());
}

#[tokio::test]
async fn versions_are_read_once() {
    let (env, api) = (CloudFixture::with_page_size(1).await, ApiFixture::new());
    create_synced(&env, &api).await;
    let clouds = env.clouds();
    env.cloud.take_log();
    for _ in 0..3 {
        let client = clouds.connect(&env.target(EKS, &config(EKS, "c")));
        let seen = client.unwrap().observe().await.unwrap().unwrap();
        assert_eq!(seen.upstream["nodeGroups"][0]["diskSize"], 50);
    }
    // Two pages.
    assert_eq!(
        template_requests(&env),
        ["DescribeLaunchTemplateVersions"; 2]
    );
}

/// Without permission to read the launch template, the other fields still sync and no false drift appears.
#[tokio::test]
async fn an_unreadable_template_causes_no_drift() {
    let (env, api) = (CloudFixture::new().await, ApiFixture::new());
    let mut hosted = create_synced(&env, &api).await;
    let before = hosted.config().await;
    env.inject_fault(json!({
        "kind": "refused", "path": "DescribeLaunchTemplateVersions", "times": 1000, "status": 403,
        "code": "UnauthorizedOperation", "message": "You are not authorized to perform this operation.",
    }));
    let sent = env.accepted_writes().len();
    hosted.sync("read").await;
    assert_eq!(hosted.config().await, before);
    assert_eq!(env.accepted_writes().len(), sent);
    hosted
        .edit(|config| pool_mut(config, EKS, "blue")["diskSize"] = json!(60))
        .await;
    let actual = wait_for_push_failure(&mut hosted).await;
    assert!(
        actual.contains("ec2:DescribeLaunchTemplateVersions"),
        "{actual}"
    );
    env.cloud.clear_faults();
    hosted.sync("changed").await;
}

#[tokio::test]
async fn an_unmanaged_template_is_never_changed() {
    let (env, api) = (CloudFixture::new().await, ApiFixture::new());
    let (id, _) = env.cloud.edit_template("theirs", &[("KeyName", "k")]);
    let mut desired_config = config(EKS, "c");
    pool_mut(&mut desired_config, EKS, "blue")["launchTemplate"] = json!({"id": id, "version": 1});
    let mut hosted = HostedFixture::new(&api, &env, EKS, desired_config).await;
    hosted.sync("created").await;
    let mut spec = hosted.config().await;
    let its = &pool_mut(&mut spec, EKS, "blue")["launchTemplate"];
    assert_eq!((&its["id"], &its["version"]), (&json!(id), &json!(1)));
    for (group, why) in [
        ("blue", "Evenkeel does not manage"),
        ("red", "create a new node group"),
    ] {
        hosted
            .edit(|config| pool_mut(config, EKS, group)["ec2SshKey"] = json!("mine"))
            .await;
        let is_reported = |object: &Value| {
            let actual = condition(object, "Synced")["message"].clone();
            actual.as_str().is_some_and(|actual| {
                actual.contains(&format!("nodeGroups[{group}].ec2SshKey")) && actual.contains(why)
            })
        };
        hosted.reconcile_until(why, is_reported).await;
    }
    assert_eq!(template_requests(&env), Vec::<String>::new());
    assert_eq!(versions(&env, "theirs"), ["1"]);
}

/// The node groups of a cluster that Rancher created keep Rancher's launch template, and Rancher's versions are never deleted.
#[tokio::test]
async fn a_rancher_template_stays_in_use() {
    let rancher = "rancher-managed-lt-c";
    let (env, api) = (CloudFixture::new().await, ApiFixture::new());
    env.cloud
        .edit_template(rancher, &[("UserData", "cGxhY2Vob2xkZXIK")]);
    let machines = [
        ("UserData", ""),
        ("InstanceType", "t3.large"),
        ("BlockDeviceMapping.1.DeviceName", "/dev/xvda"),
        ("BlockDeviceMapping.1.Ebs.VolumeSize", "20"),
    ];
    let (id, version) = env.cloud.edit_template(rancher, &machines);
    let mut theirs = config(EKS, "c");
    let version = version.parse::<i64>().expect("a number");
    pool_mut(&mut theirs, EKS, "blue")["launchTemplate"] = json!({"id": id, "version": version});
    let console = env.client(EKS, &theirs);
    let group = Operation::CreatePool {
        name: "blue".into(),
        config: pool_mut(&mut theirs, EKS, "blue").clone(),
    };
    for create in [Operation::CreateCluster { config: theirs }, group] {
        console.run_to_completion(&create).await.expect("created");
    }

    let mut imported = json!({"displayName": "c", "region": "eu-west-1", "imported": true});
    let mut hosted = HostedFixture::new(&api, &env, EKS, imported.clone()).await;
    let object = hosted.sync("imported").await;
    let shown = object["status"]["effectiveSpec"]["nodeGroups"][0].clone();
    assert_eq!(
        (&shown["diskSize"], &shown["instanceType"]),
        (&json!(20), &json!("t3.large"))
    );
    imported["nodeGroups"] = json!([{"nodegroupName": "blue", "diskSize": 30}]);
    hosted.edit(|config| *config = imported).await;
    hosted.sync("a larger disk").await;
    assert_eq!(version_of(&env, "blue"), "3");
    assert_eq!(env.cloud.template(rancher)["3"]["InstanceType"], "t3.large");
    assert_eq!(versions(&env, rancher), ["1", "2", "3"]);
    hosted
        .edit(|config| config["nodeGroups"][0]["diskSize"] = json!(40))
        .await;
    hosted.sync("a still larger disk").await;
    assert_eq!(versions(&env, rancher), ["1", "2", "4"], "3 is deleted");
    hosted.delete().await;
    hosted.reconcile_until("deleted", Value::is_null).await;
    assert_eq!(versions(&env, rancher), ["1", "2", "4"]);
}

/// New launch template settings do not upgrade a group that lags its control plane. The root device name comes from the image.
#[tokio::test]
async fn launch_settings_have_no_side_effects() {
    let (env, api) = (CloudFixture::new().await, ApiFixture::new());
    let mut hosted = create_synced(&env, &api).await;
    hosted
        .edit(|config| config["kubernetesVersion"] = json!("1.34"))
        .await;
    hosted.sync("upgraded").await;
    hosted
        .edit(|config| {
            pool_mut(config, EKS, "blue")["diskSize"] = json!(60);
            let mut green = pool(EKS, "green");
            green["imageId"] = json!("ami-u");
            green["diskSize"] = json!(30);
            let groups = config["nodeGroups"].as_array_mut();
            groups.expect("groups").push(green);
        })
        .await;
    hosted.sync("changed").await;
    let mut cloud = cloud_state(&env, EKS).await;
    assert_eq!(pool_mut(&mut cloud, EKS, "blue")["version"], "1.33");
    assert_eq!(pool_mut(&mut cloud, EKS, "green")["diskSize"], 30);
    let version = version_of(&env, "green");
    let data = env.cloud.template(MANAGED_TEMPLATE)[version.as_str().expect("a version")].clone();
    assert_eq!(data["BlockDeviceMapping.1.DeviceName"], "/dev/sda1");
}

/// A rejected change leaves no launch template version behind, and a lost request or response takes effect exactly once.
#[tokio::test]
async fn rejected_and_lost_requests_leak_no_versions() {
    let api = ApiFixture::new();
    let env = CloudFixture::new().await;
    let mut hosted = create_synced(&env, &api).await;
    hosted
        .edit(|config| pool_mut(config, EKS, "blue")["userData"] = json!("#!/bin/sh"))
        .await;
    let actual = wait_for_push_failure(&mut hosted).await;
    assert!(actual.contains("MIME"), "{actual}");
    assert_eq!(versions(&env, MANAGED_TEMPLATE), ["1", "2"]);
    hosted
        .edit(|config| pool_mut(config, EKS, "blue")["userData"] = json!(""))
        .await;
    hosted.sync("reverted").await;

    let cases: [(&str, Edit, &str, usize); 4] = [
        ("CreateLaunchTemplateVersion", larger_disk, "blue", 2),
        ("/update-version", larger_disk, "blue", 2),
        ("CreateLaunchTemplateVersion", add_group, "green", 3),
        ("/node-groups", add_group, "green", 3),
    ];
    for (path, edit, group, left) in cases {
        for kind in ["unheard", "lost"] {
            let env = env.fork().await;
            let mut hosted = hosted.fork(&env).await;
            env.inject_fault(json!({"kind": kind, "method": "POST", "path": path}));
            hosted.edit(edit).await;
            hosted.sync("changed").await;
            let case = format!("{group}: {path} is {kind}");
            let state = env.cloud.state("c").expect("the cluster");
            let updates = state["updates"].as_array().map(Vec::len);
            assert_eq!(updates, Some(usize::from(group == "blue")), "{case}");
            assert_eq!(versions(&env, MANAGED_TEMPLATE).len(), left, "{case}");
            let mut cloud = cloud_state(&env, EKS).await;
            assert_eq!(pool_mut(&mut cloud, EKS, group)["diskSize"], 60, "{case}");
        }
    }
}

type Edit = fn(&mut Value);

fn larger_disk(config: &mut Value) {
    pool_mut(config, EKS, "blue")["diskSize"] = json!(60);
}

fn add_group(config: &mut Value) {
    let mut green = pool(EKS, "green");
    green["diskSize"] = json!(60);
    let groups = config["nodeGroups"].as_array_mut();
    groups.expect("groups").push(green);
}

fn remove_group(config: &mut Value) {
    let groups = config["nodeGroups"].as_array_mut();
    drop(groups.expect("groups").remove(0));
}

/// Crashes the controller at every step of each launch template operation.
#[tokio::test]
async fn template_operations_survive_a_crash_at_every_step() {
    let (env, api) = (CloudFixture::new().await, ApiFixture::new());
    let hosted = create_synced(&env, &api).await;
    let groups = "/clusters/c/node-groups";
    let cases: [(Edit, String, usize); 3] = [
        (larger_disk, format!("POST {groups}/blue/update-version"), 2),
        (add_group, format!("POST {groups}"), 3),
        (remove_group, format!("DELETE {groups}/blue"), 1),
    ];
    for (edit, request, left) in cases {
        for steps in 0.. {
            let env = env.fork().await;
            let mut hosted = hosted.fork(&env).await;
            hosted.edit(edit).await;
            let crashed = crash_and_recover(&mut hosted, steps, is_synced).await;
            let case = format!("{request}, crash after {steps}");
            assert_eq!(env.accepted_writes(), [request.as_str()], "{case}");
            assert_eq!(versions(&env, MANAGED_TEMPLATE).len(), left, "{case}");
            if !crashed {
                assert!(steps >= 8, "{case}");
                break;
            }
        }
    }
}
