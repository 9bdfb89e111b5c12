//! The launch template that is kept for a cluster, and what its versions say of node groups' machines.
//!
//! A node group can only ever have versions of the template that it was made with. So there is one template for a cluster,
//! and each group that says something of its machines has a version of its own. The first version is nobody's: it is the
//! default one, which EC2 does not let go. Rancher keeps templates in the same way, and its groups stay with them: they get
//! versions there, and nothing else of Rancher's is touched.

use std::collections::BTreeMap;

use base64::{Engine, prelude::BASE64_STANDARD};
use evenkeel_hosted::change::{Change, Step};
use serde_json::{Map, Value, json};

use super::request::{filled, keys};
use crate::{aws::template::Version, document::put};

/// What marks a template for people.
pub const TAG: (&str, &str) = ("evenkeel.io/managed", "do-not-modify-or-delete");
/// What the description of a version that was made here begins with.
const MARK: &str = "evenkeel: ";
/// The type that EKS takes when none is named. Only one that the template names can be changed later.
const TYPE: &str = "t3.medium";
/// What images call their root disks: those of EKS the first.
const ROOTS: [&str; 2] = ["/dev/xvda", "/dev/sda1"];
/// What is tagged with `resourceTags`.
const TAGGED: [&str; 2] = ["instance", "volume"];
/// The name of a cluster's template.
pub fn name(cluster: &str) -> String {
    format!("evenkeel-managed-lt-{cluster}")
}

/// Whether a node group's launch template is one that versions are made of here.
pub fn is_kept(cluster: &str, group: &Value) -> bool {
    let its = &group["launchTemplate"]["name"];
    *its == name(cluster) || *its == format!("rancher-managed-lt-{cluster}")
}

/// Whether a new node group needs a version: it says something of its machines, and names no template of its own.
pub fn is_needed(config: &Value) -> bool {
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
    filled(config, "launchTemplate").is_none()
        && fields.any(|field| filled(config, field).is_some())
}

/// The first version of a template: there is none without anything in it.
pub fn nobodys() -> Value {
    json!({"userData": BASE64_STANDARD.encode("nobody's")})
}

/// The version of a new node group.
pub fn of(config: &Value) -> Value {
    let mut data = json!({});
    for field in ["imageId", "ec2SshKey", "userData", "diskSize"] {
        if let Some(value) = filled(config, field) {
            set(&mut data, field, value);
        }
    }
    // Types of spot groups are EKS' to know.
    if config["requestSpotInstances"] != true {
        set(&mut data, "instanceType", &config["instanceType"]);
    }
    let tags = config["resourceTags"].as_object().cloned();
    tag(&mut data, &tags.unwrap_or_default(), &[]);
    data
}

/// The version that follows on another one: all that is not changed stays, also what nobody models here.
pub fn changed(before: &Value, changes: &[Change]) -> Value {
    let mut data = before.clone();
    for change in changes {
        if let (Some(Step::Field(field)), Some(value)) = (change.path.0.last(), &change.to) {
            set(&mut data, field, value);
        }
    }
    let (tags, gone) = keys(changes);
    tag(&mut data, &tags, &gone);
    data
}

fn set(data: &mut Value, field: &str, value: &Value) {
    let text = value.as_str().unwrap_or_default();
    match field {
        "instanceType" if text.is_empty() => data[field] = TYPE.into(),
        "instanceType" | "imageId" => data[field] = text.into(),
        "ec2SshKey" => data["keyName"] = text.into(),
        "userData" => data[field] = BASE64_STANDARD.encode(text).into(),
        "diskSize" => {
            let size = Value::from(value.to_string());
            if let Some(disk) = root(data) {
                disk["ebs"]["volumeSize"] = size;
            } else {
                let mut disks = items(data["blockDeviceMappingSet"].take());
                disks.push(json!({"deviceName": ROOTS[0], "ebs": {"volumeSize": size}}));
                data["blockDeviceMappingSet"] = disks.into();
            }
        }
        _ => {}
    }
}

/// The root disk.
pub fn root(data: &mut Value) -> Option<&mut Value> {
    let disks = data.get_mut("blockDeviceMappingSet")?.as_array_mut()?;
    disks.iter_mut().find(|disk| is_root(disk))
}

fn is_root(disk: &Value) -> bool {
    ROOTS.iter().any(|name| disk["deviceName"] == *name)
}

fn items(list: Value) -> Vec<Value> {
    match list {
        Value::Array(items) => items,
        _ => Vec::new(),
    }
}

/// Sets and takes away tags of the instances and of their volumes.
fn tag(data: &mut Value, tags: &Map<String, Value>, gone: &[Value]) {
    if tags.is_empty() && gone.is_empty() {
        return;
    }
    let (mut ours, mut others) = (BTreeMap::new(), Vec::new());
    for mut one in items(data["tagSpecificationSet"].take()) {
        match TAGGED.iter().find(|kind| one["resourceType"] == **kind) {
            Some(kind) => drop(ours.insert(kind, items(one["tagSet"].take()))),
            None => others.push(one),
        }
    }
    for kind in &TAGGED {
        let mut its = ours.remove(kind).unwrap_or_default();
        its.retain(|tag| {
            let key = &tag["key"];
            !gone.contains(key) && !tags.contains_key(key.as_str().unwrap_or_default())
        });
        let news = tags.iter();
        its.extend(news.map(|(key, value)| json!({"key": key, "value": value})));
        // EC2 takes no list of none.
        if !its.is_empty() {
            others.push(json!({"resourceType": kind, "tagSet": its}));
        }
    }
    data["tagSpecificationSet"] = others.into();
}

/// Writes what a version says into a node group's config.
pub fn show(out: &mut Map<String, Value>, data: &Value) {
    let text = |member: &str| Value::from(data[member].as_str().unwrap_or_default());
    put(out, "imageId", text("imageId"));
    put(out, "ec2SshKey", text("keyName"));
    let disks = data["blockDeviceMappingSet"]
        .as_array()
        .into_iter()
        .flatten();
    let size = disks.filter(|disk| is_root(disk)).find_map(|disk| {
        let size = disk["ebs"]["volumeSize"].as_str()?;
        size.parse::<i64>().ok()
    });
    put(out, "diskSize", size.map_or(Value::Null, Value::from));
    let coded = data["userData"].as_str().unwrap_or_default();
    let text = BASE64_STANDARD.decode(coded).ok();
    let text = text.and_then(|bytes| String::from_utf8(bytes).ok());
    // What is no text is shown as it is.
    put(
        out,
        "userData",
        text.unwrap_or_else(|| coded.to_owned()).into(),
    );
    let specifications = data["tagSpecificationSet"].as_array().into_iter().flatten();
    let tags = specifications
        .filter(|tags| tags["resourceType"] == TAGGED[0])
        .filter_map(|tags| tags["tagSet"].as_array())
        .flatten()
        .filter_map(|tag| Some((tag["key"].as_str()?.to_owned(), tag["value"].clone())));
    put(out, "resourceTags", Value::Object(tags.collect()));
}

/// The description of a version that is made for a node group by the operation with this token.
pub fn description(group: &str, token: &str) -> String {
    format!("{MARK}node group {group}, {token}")
}

/// The number of the version that the operation with this token made.
pub fn made_by<'a>(versions: &'a [Version], token: &str) -> Option<&'a str> {
    let marked = marked(versions).filter(|version| version.description.ends_with(token));
    // Later ones are copies.
    let first = marked.min_by_key(|version| version.number.parse::<u64>().ok());
    first.map(|version| version.number.as_str())
}

/// The numbers of versions that were made here. Where several have one description, somebody made copies: they are left alone.
pub fn made_here(versions: &[Version]) -> Vec<String> {
    let is_copied = |version: &Version| {
        let same = versions
            .iter()
            .filter(|other| other.description == version.description);
        same.count() > 1
    };
    let ours = marked(versions).filter(|version| !is_copied(version));
    ours.map(|version| version.number.clone()).collect()
}

fn marked(versions: &[Version]) -> impl Iterator<Item = &Version> {
    let marked = versions.iter();
    marked.filter(|version| version.description.starts_with(MARK) && !version.is_default)
}

#[cfg(test)]
mod tests {
    use evenkeel_hosted::change::Path;

    use super::*;

    #[test]
    fn whose_templates() {
        let table = [
            ("evenkeel-managed-lt-c", true),
            ("rancher-managed-lt-c", true),
            ("evenkeel-managed-lt-c2", false),
            ("rancher-managed-lt-other", false),
            ("c", false),
        ];
        for (name, want) in table {
            let group = json!({"launchTemplate": {"id": "lt-1", "name": name}});
            assert_eq!(is_kept("c", &group), want, "{name}");
        }
        assert!(!is_kept("c", &json!({"nodegroupName": "g"})));
    }

    #[test]
    fn which_groups_need_one() {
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
            assert_eq!(of(&config), want, "{config}");
        }
    }

    #[test]
    fn only_what_changes_is_changed() {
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
                    // EC2 takes no list of none.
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
            assert_eq!(changed(&before, &changes), expected, "{changes:?}");
        }
    }

    #[test]
    fn which_versions_are_ours() {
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
        assert_eq!(made_here(&versions), ["10"]);
        for (token, want) in [("t1", Some("2")), ("t2", Some("10")), ("t3", None)] {
            assert_eq!(made_by(&versions, token), want, "{token}");
        }
    }
}
