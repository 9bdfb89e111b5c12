//! A cluster's managed launch template: converts between its versions and the instance settings of node groups.
//!
//! A node group can only use versions of the template that it was created with. Each cluster therefore has one template, and
//! each group with instance settings has its own version. The first version is an unused placeholder, because EC2 cannot delete
//! the default version. Rancher manages templates in the same way. A group that Rancher created stays on Rancher's template and
//! gets its new versions there; nothing else in that template is modified.

use std::collections::BTreeMap;

use base64::{Engine, prelude::BASE64_STANDARD};
use evenkeel_hosted::change::{Change, PathSegment};
use serde_json::{Map, Value, json};

use super::request::{non_empty, split_map_changes};
use crate::{aws::template::Version, document::put};

/// The tag that warns users not to edit a managed template.
pub(crate) const TAG: (&str, &str) = ("evenkeel.io/managed", "do-not-modify-or-delete");
/// The description prefix of the versions that Evenkeel creates.
const DESCRIPTION_PREFIX: &str = "evenkeel: ";
/// The default instance type of EKS. It is set explicitly, because the type can be changed later only if the template has it.
const DEFAULT_INSTANCE_TYPE: &str = "t3.medium";
/// The root device names that AMIs use. EKS-optimized AMIs use the first.
const ROOT_DEVICES: [&str; 2] = ["/dev/xvda", "/dev/sda1"];
/// The resource types that `resourceTags` applies to.
const TAGGED_RESOURCES: [&str; 2] = ["instance", "volume"];
/// Returns the name of a cluster's managed template.
pub(crate) fn name(cluster: &str) -> String {
    format!("evenkeel-managed-lt-{cluster}")
}

/// Returns whether a node group uses the managed launch template of Evenkeel or Rancher for this cluster.
pub(crate) fn is_managed(cluster: &str, group: &Value) -> bool {
    let its = &group["launchTemplate"]["name"];
    *its == name(cluster) || *its == format!("rancher-managed-lt-{cluster}")
}

/// Returns whether a new node group needs a version: it has instance settings and names no launch template of its own.
pub(crate) fn is_needed(config: &Value) -> bool {
    let is_spot = config["requestSpotInstances"] == true;
    let fields = [
        "diskSize",
        "imageId",
        "ec2SshKey",
        "userData",
        "resourceTags",
    ];
    let mut fields = fields
        .into_iter()
        .chain((!is_spot).then_some("instanceType"));
    non_empty(config, "launchTemplate").is_none()
        && fields.any(|field| non_empty(config, field).is_some())
}

/// Returns the data of the placeholder first version. EC2 rejects a version with empty data.
pub(crate) fn placeholder_data() -> Value {
    json!({"userData": BASE64_STANDARD.encode("nobody's")})
}

/// Builds the launch template data for a new node group.
pub(crate) fn data_for_group(config: &Value) -> Value {
    let mut data = json!({});
    for field in ["imageId", "ec2SshKey", "userData", "diskSize"] {
        if let Some(value) = non_empty(config, field) {
            set(&mut data, field, value, &config["amiType"]);
        }
    }
    // The instance types of a Spot group are set on the node group, not in the template.
    if config["requestSpotInstances"] != true {
        set(
            &mut data,
            "instanceType",
            &config["instanceType"],
            &Value::Null,
        );
    }
    let tags = config["resourceTags"].as_object().cloned();
    tag(&mut data, &tags.unwrap_or_default(), &[]);
    data
}

/// Applies changes to the data of a version, for a node group of an AMI type. All other settings are preserved, including those that
/// the config does not model.
pub(super) fn apply_changes(ami_type: &Value, before: &Value, changes: &[Change]) -> Value {
    let mut data = before.clone();
    for change in changes {
        if let (Some(PathSegment::Field(field)), Some(value)) = (change.path.0.last(), &change.to) {
            set(&mut data, field, value, ami_type);
        }
    }
    let (tags, removed) = split_map_changes(changes);
    tag(&mut data, &tags, &removed);
    data
}

fn set(data: &mut Value, field: &str, value: &Value, ami_type: &Value) {
    let text = value.as_str().unwrap_or_default();
    match field {
        "instanceType" if text.is_empty() => data[field] = DEFAULT_INSTANCE_TYPE.into(),
        "instanceType" | "imageId" => data[field] = text.into(),
        "ec2SshKey" => data["keyName"] = text.into(),
        "userData" => data[field] = BASE64_STANDARD.encode(text).into(),
        "diskSize" => {
            let size = Value::from(value.to_string());
            let (device, mut disks) = (
                pod_device(ami_type),
                items(data["blockDeviceMappingSet"].take()),
            );
            let at = sized_disk(ami_type, &disks).unwrap_or_else(|| {
                disks.push(json!({"deviceName": ROOT_DEVICES[0]}));
                disks.len() - 1
            });
            disks[at]["ebs"]["volumeSize"] = size;
            if let Some(device) = device {
                disks[at]["deviceName"] = device.into();
            }
            data["blockDeviceMappingSet"] = disks.into();
        }
        _ => {}
    }
}

/// Returns the device that holds images and pods, for the AMI types where that is not `/dev/xvda`.
fn pod_device(ami_type: &Value) -> Option<&'static str> {
    match ami_type.as_str()?.split('_').next()? {
        "BOTTLEROCKET" => Some("/dev/xvdb"),
        "WINDOWS" => Some(ROOT_DEVICES[1]),
        _ => None,
    }
}

/// Returns the index of the disk whose size is the `diskSize`. 0.2.0 sized `/dev/xvda` for every AMI type.
fn sized_disk(ami_type: &Value, disks: &[Value]) -> Option<usize> {
    let own = pod_device(ami_type)
        .and_then(|device| disks.iter().position(|disk| disk["deviceName"] == device));
    own.or_else(|| disks.iter().position(is_root))
}

/// Returns the device that has the `diskSize`, if nodes of the AMI type keep their pods on another one.
pub(super) fn unused_disk<'a>(ami_type: &Value, data: &'a Value) -> Option<&'a str> {
    let (device, disks) = (
        pod_device(ami_type)?,
        data["blockDeviceMappingSet"].as_array()?,
    );
    disks[sized_disk(ami_type, disks)?]["deviceName"]
        .as_str()
        .filter(|name| *name != device)
}

/// Returns the block device mapping of the root volume.
pub(crate) fn root(data: &mut Value) -> Option<&mut Value> {
    let disks = data.get_mut("blockDeviceMappingSet")?.as_array_mut()?;
    disks.iter_mut().find(|disk| is_root(disk))
}

fn is_root(disk: &Value) -> bool {
    ROOT_DEVICES.iter().any(|name| disk["deviceName"] == *name)
}

fn items(list: Value) -> Vec<Value> {
    match list {
        Value::Array(items) => items,
        _ => Vec::new(),
    }
}

/// Sets and removes the tags of instances and their volumes.
fn tag(data: &mut Value, tags: &Map<String, Value>, removed: &[Value]) {
    if tags.is_empty() && removed.is_empty() {
        return;
    }
    let (mut ours, mut others) = (BTreeMap::new(), Vec::new());
    for mut one in items(data["tagSpecificationSet"].take()) {
        match TAGGED_RESOURCES
            .iter()
            .find(|kind| one["resourceType"] == **kind)
        {
            Some(kind) => drop(ours.insert(kind, items(one["tagSet"].take()))),
            None => others.push(one),
        }
    }
    for kind in &TAGGED_RESOURCES {
        let mut its = ours.remove(kind).unwrap_or_default();
        its.retain(|tag| {
            let key = &tag["key"];
            !removed.contains(key) && !tags.contains_key(key.as_str().unwrap_or_default())
        });
        let added = tags.iter();
        its.extend(added.map(|(key, value)| json!({"key": key, "value": value})));
        // EC2 rejects an empty tag list.
        if !its.is_empty() {
            others.push(json!({"resourceType": kind, "tagSet": its}));
        }
    }
    data["tagSpecificationSet"] = others.into();
}

/// Writes the settings of a version into a node group's config.
pub(crate) fn write_to_config(out: &mut Map<String, Value>, data: &Value) {
    let text = |member: &str| Value::from(data[member].as_str().unwrap_or_default());
    put(out, "imageId", text("imageId"));
    put(out, "ec2SshKey", text("keyName"));
    let size = data["blockDeviceMappingSet"].as_array().and_then(|disks| {
        let disk = &disks[sized_disk(out.get("amiType").unwrap_or(&Value::Null), disks)?];
        disk["ebs"]["volumeSize"].as_str()?.parse::<i64>().ok()
    });
    put(out, "diskSize", size.map_or(Value::Null, Value::from));
    let encoded = data["userData"].as_str().unwrap_or_default();
    let text = BASE64_STANDARD.decode(encoded).ok();
    let text = text.and_then(|bytes| String::from_utf8(bytes).ok());
    // User data that is not UTF-8 stays base64-encoded.
    put(
        out,
        "userData",
        text.unwrap_or_else(|| encoded.to_owned()).into(),
    );
    let specifications = data["tagSpecificationSet"].as_array().into_iter().flatten();
    let tags = specifications
        .filter(|tags| tags["resourceType"] == TAGGED_RESOURCES[0])
        .filter_map(|tags| tags["tagSet"].as_array())
        .flatten()
        .filter_map(|tag| Some((tag["key"].as_str()?.to_owned(), tag["value"].clone())));
    put(out, "resourceTags", Value::Object(tags.collect()));
}

/// Returns the description of a new version, which records the node group and the operation's token.
pub(crate) fn description(group: &str, token: &str) -> String {
    format!("{DESCRIPTION_PREFIX}node group {group}, {token}")
}

/// Returns the number of the version that the operation with this token created.
pub(crate) fn version_for_token<'a>(versions: &'a [Version], token: &str) -> Option<&'a str> {
    let marked = prefixed_versions(versions).filter(|version| version.description.ends_with(token));
    // Later versions with the same description are copies.
    let first = marked.min_by_key(|version| version.number.parse::<u64>().ok());
    first.map(|version| version.number.as_str())
}

/// Returns the numbers of the versions that Evenkeel created. Skips those that share a description, as a user has copied them.
pub(crate) fn owned_versions(versions: &[Version]) -> Vec<String> {
    let is_copied = |version: &Version| {
        let same = versions
            .iter()
            .filter(|other| other.description == version.description);
        same.count() > 1
    };
    let ours = prefixed_versions(versions).filter(|version| !is_copied(version));
    ours.map(|version| version.number.clone()).collect()
}

fn prefixed_versions(versions: &[Version]) -> impl Iterator<Item = &Version> {
    let prefixed_versions = versions.iter();
    prefixed_versions.filter(|version| {
        version.description.starts_with(DESCRIPTION_PREFIX) && !version.is_default
    })
}

#[cfg(test)]
mod tests {
    use evenkeel_hosted::change::Path;

    use super::*;

    #[test]
    fn recognizes_managed_templates() {
        let table = [
            ("evenkeel-managed-lt-c", true),
            ("rancher-managed-lt-c", true),
            ("evenkeel-managed-lt-c2", false),
            ("rancher-managed-lt-other", false),
            ("c", false),
        ];
        for (name, want) in table {
            let group = json!({"launchTemplate": {"id": "lt-1", "name": name}});
            assert_eq!(is_managed("c", &group), want, "{name}");
        }
        assert!(!is_managed("c", &json!({"nodegroupName": "g"})));
    }

    #[test]
    fn groups_with_instance_settings_need_a_version() {
        let table = [
            (json!({"labels": {"a": "1"}}), false),
            (
                json!({"imageId": "", "userData": "", "resourceTags": {}, "diskSize": null}),
                false,
            ),
            (json!({"diskSize": 50}), true),
            (json!({"instanceType": "a"}), true),
            (json!({"imageId": "a"}), true),
            (json!({"ec2SshKey": "a"}), true),
            (json!({"userData": "a"}), true),
            (json!({"resourceTags": {"a": "1"}}), true),
            (json!({"diskSize": 50, "launchTemplate": {}}), true),
            (
                json!({"instanceType": "a", "launchTemplate": {"id": "lt-1"}}),
                false,
            ),
            (
                json!({"instanceType": "a", "requestSpotInstances": true}),
                false,
            ),
            (json!({"diskSize": 50, "requestSpotInstances": true}), true),
        ];
        for (config, want) in table {
            assert_eq!(is_needed(&config), want, "{config}");
        }
    }

    #[test]
    fn versions_of_new_groups() {
        let disk = |size: &str| json!([{"deviceName": "/dev/xvda", "ebs": {"volumeSize": size}}]);
        let tags = json!([{"key": "a", "value": "1"}]);
        let table = [
            (
                json!({
                    "diskSize": 50, "instanceType": "m5.large", "imageId": "ami-1", "ec2SshKey": "k", "userData": "hi",
                    "resourceTags": {"a": "1"},
                }),
                json!({
                    "blockDeviceMappingSet": disk("50"), "instanceType": "m5.large", "imageId": "ami-1", "keyName": "k",
                    "userData": "aGk=", "tagSpecificationSet": [
                        {"resourceType": "instance", "tagSet": tags}, {"resourceType": "volume", "tagSet": tags}],
                }),
            ),
            (
                json!({"diskSize": 50, "imageId": "", "resourceTags": {}}),
                json!({"blockDeviceMappingSet": disk("50"), "instanceType": "t3.medium"}),
            ),
            (
                json!({"diskSize": 50, "requestSpotInstances": true, "instanceType": "a", "spotInstanceTypes": ["b"]}),
                json!({"blockDeviceMappingSet": disk("50")}),
            ),
        ];
        for (config, want) in table {
            assert_eq!(data_for_group(&config), want, "{config}");
        }
    }

    #[test]
    fn the_disk_that_holds_the_pods_is_sized() {
        let table = [
            ("AL2023_x86_64_STANDARD", "/dev/xvda", None),
            ("BOTTLEROCKET_ARM_64", "/dev/xvdb", Some("/dev/xvda")),
            ("WINDOWS_CORE_2022_x86_64", "/dev/sda1", Some("/dev/xvda")),
        ];
        for (ami_type, device, unused) in table {
            let disks = json!([{"deviceName": device, "ebs": {"volumeSize": "50"}}]);
            let (ami_type, data) = (
                json!(ami_type),
                data_for_group(&json!({"amiType": ami_type, "diskSize": 50})),
            );
            assert_eq!(
                (
                    &data["blockDeviceMappingSet"],
                    unused_disk(&ami_type, &data)
                ),
                (&disks, None)
            );
            let mut read = Map::from_iter([("amiType".to_owned(), ami_type.clone())]);
            write_to_config(&mut read, &data);
            assert_eq!(read["diskSize"], 50);

            let released = data_for_group(&json!({"diskSize": 30}));
            assert_eq!(unused_disk(&ami_type, &released), unused);
            let change = Change {
                path: Path::default().field("diskSize"),
                to: Some(50.into()),
            };
            assert_eq!(
                apply_changes(&ami_type, &released, &[change])["blockDeviceMappingSet"],
                disks
            );
        }
    }

    #[test]
    fn changes_preserve_all_other_settings() {
        let tags = |kind: &str, tags: Value| json!({"resourceType": kind, "tagSet": tags});
        let tag = |key: &str, value: &str| json!({"key": key, "value": value});
        let before = json!({
            "instanceType": "a", "imageId": "ami-1", "keyName": "k", "userData": "aGk=", "ebsOptimized": "true",
            "blockDeviceMappingSet": [
                {"deviceName": "/dev/xvdb", "ebs": {"volumeSize": "9"}},
                {"deviceName": "/dev/xvda", "ebs": {"volumeSize": "20", "volumeType": "gp3"}}],
            "tagSpecificationSet": [
                tags("network-interface", json!([tag("n", "1")])), tags("instance", json!([tag("x", "1"), tag("y", "1")])),
                tags("volume", json!([tag("x", "1"), tag("theirs", "1")]))],
        });
        let field = |name: &str, to: Value| Change {
            path: Path::default().field("nodeGroups").key("g").field(name),
            to: Some(to),
        };
        let key = |name: &str, to: Option<&str>| Change {
            path: Path::default()
                .field("nodeGroups")
                .key("g")
                .field("resourceTags")
                .key(name),
            to: to.map(Value::from),
        };
        let table = [
            (
                vec![field("diskSize", json!(50))],
                vec![("/blockDeviceMappingSet/1/ebs/volumeSize", json!("50"))],
            ),
            (
                vec![field("instanceType", json!("b"))],
                vec![("/instanceType", json!("b"))],
            ),
            (
                vec![field("instanceType", json!(""))],
                vec![("/instanceType", json!("t3.medium"))],
            ),
            (
                vec![field("imageId", json!("ami-2"))],
                vec![("/imageId", json!("ami-2"))],
            ),
            (
                vec![field("ec2SshKey", json!(""))],
                vec![("/keyName", json!(""))],
            ),
            (
                vec![field("userData", json!("ho"))],
                vec![("/userData", json!("aG8="))],
            ),
            (
                vec![key("x", Some("2")), key("y", None)],
                vec![
                    ("/tagSpecificationSet/1/tagSet", json!([tag("x", "2")])),
                    (
                        "/tagSpecificationSet/2/tagSet",
                        json!([tag("theirs", "1"), tag("x", "2")]),
                    ),
                ],
            ),
            (
                vec![key("x", None), key("theirs", None)],
                vec![
                    ("/tagSpecificationSet/1/tagSet", json!([tag("y", "1")])),
                    // EC2 rejects an empty tag list.
                    ("/tagSpecificationSet/2", Value::Null),
                ],
            ),
        ];
        for (changes, want) in table {
            let mut expected = before.clone();
            for (at, value) in want {
                match at.rsplit_once('/') {
                    Some((list, at)) if value.is_null() => {
                        let list = expected.pointer_mut(list).and_then(Value::as_array_mut);
                        list.unwrap().remove(at.parse().unwrap());
                    }
                    _ => *expected.pointer_mut(at).unwrap() = value,
                }
            }
            assert_eq!(
                apply_changes(&Value::Null, &before, &changes),
                expected,
                "{changes:?}"
            );
        }
    }

    #[test]
    fn recognizes_owned_versions() {
        let version = |number: u64, description: String, is_default: bool| Version {
            number: number.to_string(),
            description,
            is_default,
            data: Value::Null,
        };
        let versions = [
            version(10, description("g", "t2"), false),
            version(1, description("g", "t0"), true),
            version(2, description("g", "t1"), false),
            version(3, "somebody's".into(), false),
            version(4, description("g", "t1"), false),
        ];
        assert_eq!(owned_versions(&versions), ["10"]);
        for (token, want) in [("t1", Some("2")), ("t2", Some("10")), ("t3", None)] {
            assert_eq!(version_for_token(&versions, token), want, "{token}");
        }
    }
}
