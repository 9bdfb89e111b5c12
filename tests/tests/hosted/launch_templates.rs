//! The launch template settings of EKS node groups. They are fields in the spec, and launch template versions in the cloud.

use evenkeel_hosted::{operation::Operation, provider::Clouds};
use evenkeel_shared::hosted::Provider;
use serde_json::{Value, json};

use super::{
    clouds::{Ground, config, pool},
    fixture::{Desk, Office, condition, is_settled},
    lifecycle::{of_pool, there},
};
use crate::hosted::crash::dies;

const EKS: Provider = Provider::Eks;
const OURS: &str = "evenkeel-managed-lt-c";
const SCRIPT: &str = "MIME-Version: 1.0\nContent-Type: multipart/mixed; boundary=\"b\"\n\n--b--\n";

/// Returns a config in which the node group `blue` has launch template settings and `red` has none.
fn wanted() -> Value {
    let mut config = config(EKS, "c");
    let blue = of_pool(&mut config, EKS, "blue");
    blue["diskSize"] = json!(50);
    blue["instanceType"] = json!("m5.large");
    blue["resourceTags"] = json!({"a": "1"});
    config
}

/// Reconciles until the cloud rejects a change, and returns the message of the Synced condition.
async fn refusal(desk: &mut Desk<'_>) -> String {
    let object = desk
        .until("the rejection is reported", |object| {
            condition(object, "Synced")["reason"] == "PushFailed"
        })
        .await;
    let synced = condition(&object, "Synced");
    synced["message"].as_str().unwrap_or_default().to_owned()
}

async fn made<'a>(ground: &'a Ground, office: &Office) -> Desk<'a> {
    let mut desk = Desk::new(office, ground, EKS, wanted()).await;
    desk.settle("created").await;
    desk
}

/// Returns the action of each launch template request so far.
fn asked(ground: &Ground) -> Vec<String> {
    let log = ground.cloud.log().into_iter().map(|one| one.action);
    log.filter(|action| action.contains("LaunchTemplate"))
        .collect()
}

/// Returns the version numbers of a launch template.
fn versions(ground: &Ground, name: &str) -> Vec<String> {
    let versions = ground.cloud.template(name);
    let versions = versions.as_object().into_iter().flatten();
    versions.map(|(number, _)| number.clone()).collect()
}

/// Returns the launch template version that a node group uses.
fn version_of(ground: &Ground, group: &str) -> Value {
    let state = ground.cloud.state("c").expect("the cluster");
    state["nodegroups"][group]["launchTemplate"]["version"].clone()
}

#[tokio::test]
async fn machines_are_changed_from_both_sides() {
    let (ground, office) = (Ground::new().await, Office::new());
    let mut desk = made(&ground, &office).await;
    assert_eq!(
        versions(&ground, OURS),
        ["1", "2"],
        "one version is added for one group"
    );
    assert_eq!(version_of(&ground, "red"), Value::Null);
    let mut cloud = there(&ground, EKS).await;
    let blue = of_pool(&mut cloud, EKS, "blue");
    let shown = (
        &blue["launchTemplate"],
        &blue["diskSize"],
        &blue["userData"],
    );
    let want = (&json!({}), &json!(50), &json!(""));
    assert_eq!(shown, want, "a managed template appears as fields");

    // Several settings change in one edit.
    desk.edit(|config| {
        let blue = of_pool(config, EKS, "blue");
        blue["diskSize"] = json!(60);
        blue["ec2SshKey"] = json!("key");
        blue["userData"] = json!(SCRIPT);
        blue["resourceTags"] = json!({"b": "2"});
    })
    .await;
    desk.settle("spec edit pushed").await;
    assert_eq!(version_of(&ground, "blue"), "3");
    assert_eq!(versions(&ground, OURS), ["1", "3"], "version 2 is deleted");
    let data = ground.cloud.template(OURS)["3"].clone();
    let tag = "TagSpecification.1.Tag.1.Key";
    let told = (
        &data["InstanceType"],
        &data["BlockDeviceMapping.1.Ebs.VolumeSize"],
        &data[tag],
    );
    assert_eq!(told, (&json!("m5.large"), &json!("60"), &json!("b")));

    // A console user creates a version and moves the group to it. It is adopted, and its unmodelled settings are preserved.
    let edit = [
        ("InstanceType", "m6i.large"),
        ("MetadataOptions.HttpTokens", "required"),
    ];
    let (_, version) = ground.cloud.edit_template(OURS, &edit);
    ground.console(
        "c",
        Some("blue"),
        &[("/launchTemplate/version", json!(version))],
    );
    let sent = ground.accepted().len();
    desk.settle("cloud edit adopted").await;
    let mut here = desk.config().await;
    let blue = of_pool(&mut here, EKS, "blue");
    assert_eq!(
        (&blue["instanceType"], &blue["diskSize"]),
        (&json!("m6i.large"), &json!(60))
    );
    assert_eq!(ground.accepted().len(), sent, "adoption sends nothing");
    desk.edit(|config| of_pool(config, EKS, "blue")["diskSize"] = json!(70))
        .await;
    desk.settle("second spec edit pushed").await;
    let data = ground.cloud.template(OURS)["5"].clone();
    let told = (&data["InstanceType"], &data["MetadataOptions.HttpTokens"]);
    assert_eq!(told, (&json!("m6i.large"), &json!("required")));
    assert_eq!(version_of(&ground, "blue"), "5");

    desk.delete().await;
    desk.until("gone", Value::is_null).await;
    assert_eq!(
        ground.cloud.template(OURS),
        Value::Null,
        "the template is deleted with the cluster"
    );
}

#[tokio::test]
async fn a_cluster_without_such_groups_costs_no_request() {
    let (ground, office) = (Ground::new().await, Office::new());
    let mut desk = Desk::new(&office, &ground, EKS, config(EKS, "c")).await;
    desk.settle("created").await;
    ground.console("c", None, &[("/tags/console", json!("yes"))]);
    desk.settle("read again").await;
    assert_eq!(asked(&ground), Vec::<String>::new());
}

#[tokio::test]
async fn versions_are_read_once() {
    let (ground, office) = (Ground::with_pages_of(1).await, Office::new());
    made(&ground, &office).await;
    let clouds = ground.clouds();
    ground.cloud.take_log();
    for _ in 0..3 {
        let client = clouds.connect(&ground.target(EKS, &config(EKS, "c")));
        let seen = client.unwrap().observe().await.unwrap().unwrap();
        assert_eq!(seen.upstream["nodeGroups"][0]["diskSize"], 50);
    }
    // Two pages.
    assert_eq!(asked(&ground), ["DescribeLaunchTemplateVersions"; 2]);
}

/// Without permission to read the launch template, the other fields still sync and no false drift appears.
#[tokio::test]
async fn a_template_that_cannot_be_read() {
    let (ground, office) = (Ground::new().await, Office::new());
    let mut desk = made(&ground, &office).await;
    let before = desk.config().await;
    ground.fault(json!({
        "kind": "refused", "path": "DescribeLaunchTemplateVersions", "times": 1000, "status": 403,
        "code": "UnauthorizedOperation", "message": "You are not authorized to perform this operation.",
    }));
    let sent = ground.accepted().len();
    desk.settle("read").await;
    assert_eq!(desk.config().await, before);
    assert_eq!(ground.accepted().len(), sent);
    desk.edit(|config| of_pool(config, EKS, "blue")["diskSize"] = json!(60))
        .await;
    let told = refusal(&mut desk).await;
    assert!(
        told.contains("ec2:DescribeLaunchTemplateVersions"),
        "{told}"
    );
    ground.cloud.forgive();
    desk.settle("changed").await;
}

#[tokio::test]
async fn somebody_elses_template_is_never_changed() {
    let (ground, office) = (Ground::new().await, Office::new());
    let (id, _) = ground.cloud.edit_template("theirs", &[("KeyName", "k")]);
    let mut wanted = config(EKS, "c");
    of_pool(&mut wanted, EKS, "blue")["launchTemplate"] = json!({"id": id, "version": 1});
    let mut desk = Desk::new(&office, &ground, EKS, wanted).await;
    desk.settle("created").await;
    let mut here = desk.config().await;
    let its = &of_pool(&mut here, EKS, "blue")["launchTemplate"];
    assert_eq!((&its["id"], &its["version"]), (&json!(id), &json!(1)));
    for (group, why) in [
        ("blue", "Evenkeel does not manage"),
        ("red", "create a new node group"),
    ] {
        desk.edit(|config| of_pool(config, EKS, group)["ec2SshKey"] = json!("mine"))
            .await;
        let is_told = |object: &Value| {
            let told = condition(object, "Synced")["message"].clone();
            told.as_str().is_some_and(|told| {
                told.contains(&format!("nodeGroups[{group}].ec2SshKey")) && told.contains(why)
            })
        };
        desk.until(why, is_told).await;
    }
    assert_eq!(asked(&ground), Vec::<String>::new());
    assert_eq!(versions(&ground, "theirs"), ["1"]);
}

/// The node groups of a cluster that Rancher created keep Rancher's launch template, and Rancher's versions are never deleted.
#[tokio::test]
async fn ranchers_template_is_gone_on_with() {
    let rancher = "rancher-managed-lt-c";
    let (ground, office) = (Ground::new().await, Office::new());
    ground
        .cloud
        .edit_template(rancher, &[("UserData", "cGxhY2Vob2xkZXIK")]);
    let machines = [
        ("UserData", ""),
        ("InstanceType", "t3.large"),
        ("BlockDeviceMapping.1.DeviceName", "/dev/xvda"),
        ("BlockDeviceMapping.1.Ebs.VolumeSize", "20"),
    ];
    let (id, version) = ground.cloud.edit_template(rancher, &machines);
    let mut theirs = config(EKS, "c");
    let version = version.parse::<i64>().expect("a number");
    of_pool(&mut theirs, EKS, "blue")["launchTemplate"] = json!({"id": id, "version": version});
    let console = ground.client(EKS, &theirs);
    let group = Operation::CreatePool {
        name: "blue".into(),
        config: of_pool(&mut theirs, EKS, "blue").clone(),
    };
    for create in [Operation::CreateCluster { config: theirs }, group] {
        console.through(&create).await.expect("created");
    }

    let mut imported = json!({"displayName": "c", "region": "eu-west-1", "imported": true});
    let mut desk = Desk::new(&office, &ground, EKS, imported.clone()).await;
    let object = desk.settle("imported").await;
    let shown = object["status"]["effectiveSpec"]["nodeGroups"][0].clone();
    assert_eq!(
        (&shown["diskSize"], &shown["instanceType"]),
        (&json!(20), &json!("t3.large"))
    );
    imported["nodeGroups"] = json!([{"nodegroupName": "blue", "diskSize": 30}]);
    desk.edit(|config| *config = imported).await;
    desk.settle("a larger disk").await;
    assert_eq!(version_of(&ground, "blue"), "3");
    assert_eq!(
        ground.cloud.template(rancher)["3"]["InstanceType"],
        "t3.large"
    );
    assert_eq!(versions(&ground, rancher), ["1", "2", "3"]);
    desk.edit(|config| config["nodeGroups"][0]["diskSize"] = json!(40))
        .await;
    desk.settle("a still larger disk").await;
    assert_eq!(versions(&ground, rancher), ["1", "2", "4"], "3 is deleted");
    desk.delete().await;
    desk.until("deleted", Value::is_null).await;
    assert_eq!(versions(&ground, rancher), ["1", "2", "4"]);
}

/// New launch template settings do not upgrade a group that lags its control plane. The root device name comes from the image.
#[tokio::test]
async fn nothing_else_happens_to_the_group() {
    let (ground, office) = (Ground::new().await, Office::new());
    let mut desk = made(&ground, &office).await;
    desk.edit(|config| config["kubernetesVersion"] = json!("1.34"))
        .await;
    desk.settle("upgraded").await;
    desk.edit(|config| {
        of_pool(config, EKS, "blue")["diskSize"] = json!(60);
        let mut green = pool(EKS, "green");
        green["imageId"] = json!("ami-u");
        green["diskSize"] = json!(30);
        let groups = config["nodeGroups"].as_array_mut();
        groups.expect("groups").push(green);
    })
    .await;
    desk.settle("changed").await;
    let mut cloud = there(&ground, EKS).await;
    assert_eq!(of_pool(&mut cloud, EKS, "blue")["version"], "1.33");
    assert_eq!(of_pool(&mut cloud, EKS, "green")["diskSize"], 30);
    let version = version_of(&ground, "green");
    let data = ground.cloud.template(OURS)[version.as_str().expect("a version")].clone();
    assert_eq!(data["BlockDeviceMapping.1.DeviceName"], "/dev/sda1");
}

/// A rejected change leaves no launch template version behind, and a lost request or response takes effect exactly once.
#[tokio::test]
async fn refusals_and_losses_leave_nothing_behind() {
    let office = Office::new();
    let ground = Ground::new().await;
    let mut desk = made(&ground, &office).await;
    desk.edit(|config| of_pool(config, EKS, "blue")["userData"] = json!("#!/bin/sh"))
        .await;
    let told = refusal(&mut desk).await;
    assert!(told.contains("MIME"), "{told}");
    assert_eq!(versions(&ground, OURS), ["1", "2"]);
    desk.edit(|config| of_pool(config, EKS, "blue")["userData"] = json!(""))
        .await;
    desk.settle("reverted").await;

    let cases: [(&str, Edit, &str, usize); 4] = [
        ("CreateLaunchTemplateVersion", larger_disk, "blue", 2),
        ("/update-version", larger_disk, "blue", 2),
        ("CreateLaunchTemplateVersion", one_more, "green", 3),
        ("/node-groups", one_more, "green", 3),
    ];
    for (path, edit, group, left) in cases {
        for kind in ["unheard", "lost"] {
            let ground = ground.copy().await;
            let mut desk = desk.copy(&ground).await;
            ground.fault(json!({"kind": kind, "method": "POST", "path": path}));
            desk.edit(edit).await;
            desk.settle("changed").await;
            let case = format!("{group}: {path} is {kind}");
            let state = ground.cloud.state("c").expect("the cluster");
            let updates = state["updates"].as_array().map(Vec::len);
            assert_eq!(updates, Some(usize::from(group == "blue")), "{case}");
            assert_eq!(versions(&ground, OURS).len(), left, "{case}");
            let mut cloud = there(&ground, EKS).await;
            assert_eq!(of_pool(&mut cloud, EKS, group)["diskSize"], 60, "{case}");
        }
    }
}

type Edit = fn(&mut Value);

fn larger_disk(config: &mut Value) {
    of_pool(config, EKS, "blue")["diskSize"] = json!(60);
}

fn one_more(config: &mut Value) {
    let mut green = pool(EKS, "green");
    green["diskSize"] = json!(60);
    let groups = config["nodeGroups"].as_array_mut();
    groups.expect("groups").push(green);
}

fn one_less(config: &mut Value) {
    let groups = config["nodeGroups"].as_array_mut();
    drop(groups.expect("groups").remove(0));
}

/// Crashes the controller at every step of each launch template operation.
#[tokio::test]
async fn every_step() {
    let (ground, office) = (Ground::new().await, Office::new());
    let desk = made(&ground, &office).await;
    let groups = "/clusters/c/node-groups";
    let cases: [(Edit, String, usize); 3] = [
        (larger_disk, format!("POST {groups}/blue/update-version"), 2),
        (one_more, format!("POST {groups}"), 3),
        (one_less, format!("DELETE {groups}/blue"), 1),
    ];
    for (edit, request, left) in cases {
        for steps in 0.. {
            let ground = ground.copy().await;
            let mut desk = desk.copy(&ground).await;
            desk.edit(edit).await;
            let died = dies(&mut desk, steps, is_settled).await;
            let case = format!("{request}, crash after {steps}");
            assert_eq!(ground.accepted(), [request.as_str()], "{case}");
            assert_eq!(versions(&ground, OURS).len(), left, "{case}");
            if !died {
                assert!(steps >= 8, "{case}");
                break;
            }
        }
    }
}
