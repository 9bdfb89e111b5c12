//! Tests of the three-way merge for every field shape and every combination of absent, null, empty and other values.

use evenkeel_hosted::merge::{MergeInput, MergeOutcome, merge, overlay};
use evenkeel_shared::hosted::{ConflictPolicy, Provider};
use serde_json::{Value, json};

/// The value on one side. `None` is absent, which differs from null.
type Side = Option<Value>;

/// A field shape: its name, its leaf's path, sample values, whether absence counts as a managed value, and a function that
/// builds a config with a given value.
struct Shape {
    name: &'static str,
    path: &'static str,
    values: Vec<Value>,
    absence: bool,
    config: fn(Side) -> Value,
}

fn with(mut config: Value, field: &str, value: Side) -> Value {
    if let Some(value) = value {
        config[field] = value;
    }
    config
}

fn group(field: &str, value: Side) -> Value {
    json!({"nodeGroups": [with(json!({"nodegroupName": "g"}), field, value)]})
}

fn shapes() -> Vec<Shape> {
    vec![
        Shape {
            name: "scalar",
            path: "supportType",
            values: vec![json!(""), json!("STANDARD"), json!("EXTENDED")],
            absence: false,
            config: |value| with(json!({}), "supportType", value),
        },
        Shape {
            name: "set",
            path: "loggingTypes",
            values: vec![json!([]), json!(["api"]), json!(["audit", "api"])],
            absence: false,
            config: |value| with(json!({}), "loggingTypes", value),
        },
        Shape {
            name: "key of a map",
            path: "tags[k]",
            values: vec![json!(""), json!("x"), json!("y")],
            absence: true,
            config: |value| json!({"tags": with(json!({"other": "o"}), "k", value)}),
        },
        Shape {
            name: "field of a keyed item",
            path: "nodeGroups[g].maxSize",
            values: vec![json!(0), json!(3), json!(5)],
            absence: false,
            config: |value| group("maxSize", value),
        },
        Shape {
            name: "key of a map in a keyed item",
            path: "nodeGroups[g].labels[k]",
            values: vec![json!(""), json!("x"), json!("y")],
            absence: true,
            config: |value| group("labels", Some(with(json!({}), "k", value))),
        },
        Shape {
            name: "whole struct",
            path: "nodeGroups[g].launchTemplate",
            values: vec![
                json!({}),
                json!({"id": "lt-1", "version": 1}),
                json!({"id": "lt-1", "version": 2}),
            ],
            absence: false,
            config: |value| group("launchTemplate", value),
        },
        Shape {
            name: "presence of a keyed item",
            path: "nodeGroups[g]",
            values: vec![json!(true)],
            absence: true,
            config: |value| {
                let mut groups = vec![json!({"nodegroupName": "other"})];
                if value == Some(json!(true)) {
                    groups.push(json!({"nodegroupName": "g"}));
                }
                json!({"nodeGroups": groups})
            },
        },
    ]
}

#[derive(Debug, PartialEq)]
struct Expected {
    desired: Side,
    synced: Side,
    pushed: bool,
    conflict: bool,
}

/// Returns the expected merge result from an independent statement of the rules. Null counts as absent.
fn table(d: &Side, u: &Side, b: &Side, absence: bool, policy: &ConflictPolicy) -> Expected {
    let given = |side: &Side| side.clone().filter(|value| !value.is_null());
    let (d, u, b) = (given(d), given(u), given(b));
    let result = |desired: &Side, synced: &Side| Expected {
        desired: desired.clone(),
        synced: synced.clone(),
        pushed: false,
        conflict: false,
    };
    let push = |synced: &Side| Expected {
        pushed: true,
        ..result(&d, synced)
    };
    if !absence {
        if d.is_none() {
            return result(&None, &None);
        }
        if u.is_none() {
            return if d == b { result(&d, &b) } else { push(&b) };
        }
        if b.is_none() {
            return if d == u { result(&d, &u) } else { push(&u) };
        }
    }
    match (d == b, u == b) {
        (true, true) => result(&d, &b),
        (true, false) => result(&u, &u),
        (false, true) => push(&b),
        (false, false) if d == u => result(&d, &d),
        (false, false) => match policy {
            ConflictPolicy::PreferUpstream => result(&u, &u),
            ConflictPolicy::PreferDesired => push(&b),
            _ => Expected {
                conflict: true,
                ..result(&d, &b)
            },
        },
    }
}

fn run(desired: &Value, upstream: &Value, synced: &Value, policy: &ConflictPolicy) -> MergeOutcome {
    merge(
        &MergeInput {
            provider: Provider::Eks,
            desired,
            upstream,
            synced,
            policy,
            allow_last_pool: false,
            is_current: true,
        },
        None,
        &[],
        &[],
    )
}

#[test]
fn every_shape_and_every_combination() {
    let mut cases = 0;
    for shape in shapes() {
        let mut sides = vec![None, Some(Value::Null)];
        sides.extend(shape.values.iter().cloned().map(Some));
        for d in &sides {
            for u in &sides {
                for b in &sides {
                    for policy in ["Hold", "PreferDesired", "PreferUpstream"] {
                        let policy = ConflictPolicy::from(policy);
                        let case = format!("{}: d {d:?} u {u:?} b {b:?} {policy}", shape.name);
                        let want = table(d, u, b, shape.absence, &policy);
                        let [desired, upstream, synced] =
                            [d, u, b].map(|side| (shape.config)(side.clone()));
                        let got = run(&desired, &upstream, &synced, &policy);
                        assert_eq!(!has_no_operations(&got), want.pushed, "{case}: pushed");
                        assert_eq!(!got.conflicts.is_empty(), want.conflict, "{case}: conflict");
                        let clean = |config: Value| without_nulls(&config);
                        let (config, base) =
                            ((shape.config)(want.desired), (shape.config)(want.synced));
                        assert_eq!(clean(got.config.clone()), clean(config), "{case}: config");
                        assert_eq!(clean(got.synced.clone()), clean(base), "{case}: base");
                        if want.pushed {
                            let drift = &got.drift[0].path;
                            assert_eq!(drift, shape.path, "{case}");
                        }
                        cases += 1;
                    }
                }
            }
        }
    }
    assert_eq!(cases, 3 * (6 * 125 + 27));
}

fn has_no_operations(outcome: &MergeOutcome) -> bool {
    outcome.pushes.is_empty() && outcome.create.is_empty() && outcome.delete.is_empty()
}

fn without_nulls(value: &Value) -> Value {
    match value {
        Value::Object(fields) => fields
            .iter()
            .filter(|(_, value)| !value.is_null())
            .map(|(name, value)| (name.clone(), without_nulls(value)))
            .collect::<serde_json::Map<_, _>>()
            .into(),
        Value::Array(items) => items.iter().map(without_nulls).collect(),
        _ => value.clone(),
    }
}

#[test]
fn an_atomic_group_is_one_leaf() {
    let access =
        |public: bool, private: bool| json!({"publicAccess": public, "privateAccess": private});
    let all = [(true, true), (true, false), (false, true), (false, false)];
    for d in all {
        for u in all {
            for b in all {
                let got = run(
                    &access(d.0, d.1),
                    &access(u.0, u.1),
                    &access(b.0, b.1),
                    &ConflictPolicy::Hold,
                );
                let case = format!("d {d:?} u {u:?} b {b:?}");
                let pushed = d != b && u == b;
                assert_eq!(got.pushes.len(), usize::from(pushed), "{case}");
                if pushed {
                    assert_eq!(got.pushes[0].change.to, Some(access(d.0, d.1)), "{case}");
                }
                assert_eq!(
                    got.conflicts.len(),
                    usize::from(d != b && u != b && d != u),
                    "{case}"
                );
                let adopted = if d == b { u } else { d };
                assert_eq!(got.config, access(adopted.0, adopted.1), "{case}");
            }
        }
    }
}

/// If only one field of an atomic group is managed, it must be sent as a scalar. The EKS client reads an object as false.
#[test]
fn a_single_field_of_a_group_is_sent_as_a_scalar() {
    let cloud = json!({"publicAccess": true, "privateAccess": true});
    let got = run(
        &json!({"privateAccess": false}),
        &cloud,
        &json!({"privateAccess": true}),
        &ConflictPolicy::Hold,
    );
    let change = &got.pushes[0].change;
    assert_eq!(change.path.to_string(), "privateAccess");
    assert_eq!(change.to, Some(json!(false)));
    let got = run(
        &json!({"privateAccess": false}),
        &cloud,
        &json!({"privateAccess": false}),
        &ConflictPolicy::Hold,
    );
    assert_eq!(got.config, json!({"privateAccess": true}));
    assert_eq!(got.synced, json!({"privateAccess": true}));
}

/// Clouds omit a pool's bounds while autoscaling is off. Enabling autoscaling in the spec must be a push, not a permanent
/// conflict.
#[test]
fn enabling_autoscaling_is_pushed() {
    type Wrap = fn(Value) -> Value;
    let table: [(Provider, Wrap, [&str; 3], &str); 2] = [
        (
            Provider::Aks,
            |fields| fields,
            ["enableAutoScaling", "minCount", "maxCount"],
            "nodePools[p].minCount+maxCount+enableAutoScaling",
        ),
        (
            Provider::Gke,
            |fields| json!({"autoscaling": fields}),
            ["enabled", "minNodeCount", "maxNodeCount"],
            "nodePools[p].autoscaling.enabled+minNodeCount+maxNodeCount",
        ),
    ];
    for (provider, wrap, [on, least, most], path) in table {
        let pools = |fields: Value| {
            let mut pool = wrap(fields);
            pool["name"] = json!("p");
            json!({"nodePools": [pool]})
        };
        let wanted = json!({on: true, least: 1, most: 3});
        let off = pools(json!({on: false}));
        let read = |desired: &Value, upstream: &Value, synced: &Value| {
            merge(
                &MergeInput {
                    provider,
                    desired,
                    upstream,
                    synced,
                    policy: &ConflictPolicy::Hold,
                    allow_last_pool: false,
                    is_current: true,
                },
                None,
                &[],
                &[],
            )
        };
        for synced in [&off, &json!(null)] {
            let got = read(&pools(wanted.clone()), &off, synced);
            assert!(got.conflicts.is_empty(), "{provider:?}: {got:?}");
            assert_eq!(got.pushes.len(), 1, "{provider:?}");
            let change = &got.pushes[0].change;
            assert_eq!(change.path.to_string(), path);
            assert_eq!(change.to, Some(wanted.clone()), "{provider:?}");
        }
        // The console disables autoscaling. The spec keeps the bounds for later.
        let scales = pools(wanted.clone());
        let got = read(&scales, &off, &scales);
        let idle = pools(json!({on: false, least: 1, most: 3}));
        assert!(
            has_no_operations(&got) && got.config == idle,
            "{}",
            got.config
        );
        // Bounds are not pushed while autoscaling is off.
        let got = read(&idle, &off, &off);
        assert!(
            has_no_operations(&got) && got.conflicts.is_empty(),
            "{provider:?}"
        );
    }
}

/// Create-only fields must not conflict if the config leaves them empty, as configs migrated from Rancher do, or if the cloud
/// never reports them.
#[test]
fn empty_create_only_fields_do_not_conflict() {
    let config = json!({"ipAllocationPolicy": {"clusterIpv4CidrBlock": "", "createSubnetwork": true, "useIpAliases": true},
        "nodePools": [{"name": "p", "config": {"serviceAccount": "", "oauthScopes": []}}, {"name": "q"}]});
    let cloud = json!({"ipAllocationPolicy": {"clusterIpv4CidrBlock": "10.4.0.0/14", "useIpAliases": true},
        "nodePools": [{"name": "p", "config": {"serviceAccount": "default", "oauthScopes": ["s"]}}, {"name": "q"}]});
    let read = |desired: &Value, upstream: &Value, synced: &Value| {
        merge(
            &MergeInput {
                provider: Provider::Gke,
                desired,
                upstream,
                synced,
                policy: &ConflictPolicy::Hold,
                allow_last_pool: false,
                is_current: true,
            },
            None,
            &[],
            &[],
        )
    };
    let got = read(&config, &cloud, &json!({}));
    assert!(
        has_no_operations(&got) && got.conflicts.is_empty(),
        "{got:?}"
    );
    assert_eq!(got.config, config, "the config is unchanged");
    let shown = overlay(Provider::Gke.fields(), &cloud, &config, &got.synced);
    let block = &shown["ipAllocationPolicy"]["clusterIpv4CidrBlock"];
    assert_eq!(
        block, "10.4.0.0/14",
        "the effective spec has the cloud's value"
    );
    // Either side can delete the pool.
    let without = |config: &Value| {
        let mut config = config.clone();
        config["nodePools"] = json!([{"name": "q"}]);
        config
    };
    let there = read(&config, &without(&cloud), &got.synced);
    assert_eq!(there.config, without(&config));
    let here = read(&without(&config), &cloud, &got.synced);
    assert_eq!(here.delete, ["p"]);
}

/// A patch version in the spec must be pushed even if the base has the same minor version. A patch version that the cloud
/// chose must not replace a minor version in the spec.
#[test]
fn a_version_may_leave_the_patch_to_the_cloud() {
    let version = |version: &str| json!({"kubernetesVersion": version});
    // Desired, upstream and base; the expected config and base; whether the version is pushed.
    let table = [
        ("1.35.9", "1.35.7", "1.35", "1.35.9", "1.35.7", true),
        ("1.35", "1.35.7", "1.35", "1.35", "1.35.7", false),
        ("1.35", "1.35.9", "1.35.7", "1.35", "1.35.9", false),
        ("1.35.7", "1.35.9", "1.35.7", "1.35.9", "1.35.9", false),
        ("1.36", "1.35.9", "1.35", "1.36", "1.35.9", true),
    ];
    for (d, u, b, config, base, pushed) in table {
        let got = run(&version(d), &version(u), &version(b), &ConflictPolicy::Hold);
        let case = format!("d {d} u {u} b {b}");
        assert_eq!(got.config, version(config), "{case}");
        assert_eq!(got.synced, version(base), "{case}");
        assert_eq!(!has_no_operations(&got), pushed, "{case}");
        assert!(got.conflicts.is_empty(), "{case}");
    }
}

/// Changing a field from the empty string must not conflict, and an empty list of zones must not be pushed.
#[test]
fn an_empty_value_can_select_the_cloud_default() {
    let own = |what: &str| format!("{what}.googleapis.com/kubernetes");
    let pools = |image: &str| json!([{"name": "p", "config": {"imageType": image}}]);
    let cloud = json!({"loggingService": own("logging"), "monitoringService": own("monitoring"), "locations": ["a"],
        "nodePools": pools("COS_CONTAINERD")});
    let empty = json!({"loggingService": "", "monitoringService": "", "locations": [], "nodePools": pools("")});
    let mut edited = empty.clone();
    edited["loggingService"] = json!("none");
    for (desired, pushes) in [(&empty, 0), (&edited, 1)] {
        let got = merge(
            &MergeInput {
                provider: Provider::Gke,
                desired,
                upstream: &cloud,
                synced: &empty,
                policy: &ConflictPolicy::Hold,
                allow_last_pool: false,
                is_current: true,
            },
            None,
            &[],
            &[],
        );
        assert!(got.conflicts.is_empty(), "{:?}", got.conflicts);
        assert_eq!(got.pushes.len(), pushes, "{:?}", got.pushes);
        assert_eq!(got.config, *desired, "the config is unchanged");
    }
}

/// A stale read that briefly lacks a key must not count as agreement with the key's removal from the spec. Otherwise the value
/// that the console has set since would be adopted silently.
#[test]
fn a_stale_read_does_not_advance_the_base() {
    let tags = |tags: Value| json!({"tags": tags});
    let read = |upstream: &Value, synced: &Value, is_current: bool| {
        merge(
            &MergeInput {
                provider: Provider::Eks,
                desired: &tags(json!({})),
                upstream,
                synced,
                policy: &ConflictPolicy::Hold,
                allow_last_pool: false,
                is_current,
            },
            None,
            &[],
            &[],
        )
    };
    let before = tags(json!({"a": "0"}));
    let got = read(&tags(json!({})), &before, false);
    assert!(got.is_open);
    assert_eq!(got.synced, before);
    let got = read(&tags(json!({"a": "1"})), &got.synced, true);
    assert_eq!(got.conflicts[0].path, "tags[a]");
}

/// A group that both sides created with different values stays a conflict across reconciles, so the console's values survive.
#[test]
fn a_group_created_on_both_sides_stays_a_conflict() {
    let group = |size: i64, label: &str| {
        json!({"nodeGroups": [{"nodegroupName": "other"},
            {"nodegroupName": "g", "maxSize": size, "minSize": 1, "labels": {"l": label}}]})
    };
    let (here, there) = (group(1, "here"), group(2, "there"));
    let mut synced = json!({"nodeGroups": [{"nodegroupName": "other"}]});
    for _ in 0..3 {
        let got = run(&here, &there, &synced, &ConflictPolicy::Hold);
        let held = got.conflicts.iter().map(|conflict| conflict.path.as_str());
        let held = held.collect::<Vec<_>>();
        assert_eq!(held, ["nodeGroups[g].maxSize", "nodeGroups[g].labels[l]"]);
        assert!(has_no_operations(&got), "{:?}", got.pushes);
        synced = got.synced;
    }
    // Deleting the group on either side is also a conflict.
    let gone = json!({"nodeGroups": [{"nodegroupName": "other"}]});
    for (d, u) in [(&here, &gone), (&gone, &there)] {
        let got = run(d, u, &synced, &ConflictPolicy::Hold);
        assert!(has_no_operations(&got) && got.conflicts[0].path == "nodeGroups[g]");
    }
    // The spec takes the cloud's values, which resolves the conflict.
    let got = run(&there, &there, &synced, &ConflictPolicy::Hold);
    assert!(has_no_operations(&got) && got.conflicts.is_empty());
    let got = run(
        &group(3, "there"),
        &there,
        &got.synced,
        &ConflictPolicy::Hold,
    );
    assert_eq!(got.pushes.len(), 1);
}

/// Tests the special cases of the merge. The arguments are the desired, upstream and base configs.
#[test]
fn merge_special_cases() {
    let eks = |d: Value, u: Value, b: Value| run(&d, &u, &b, &ConflictPolicy::Hold);
    let pools = |names: &[&str]| {
        let groups = names.iter().map(|name| json!({"nodegroupName": name}));
        json!({"nodeGroups": groups.collect::<Vec<_>>()})
    };
    // An imported cluster without fields manages nothing, whatever is upstream.
    let got = eks(json!({"imported": true}), pools(&["a", "b"]), json!(null));
    assert!(has_no_operations(&got) && got.adopted.is_empty() && got.managed.is_empty());
    // In an imported cluster that manages one group's labels, the other group stays unmanaged.
    let labelled =
        json!({"imported": true, "nodeGroups": [{"nodegroupName": "a", "labels": {"t": "x"}}]});
    let upstream = json!({"nodeGroups": [{"nodegroupName": "a", "labels": {}, "maxSize": 3}, {"nodegroupName": "b"}]});
    let got = eks(labelled.clone(), upstream, json!(null));
    assert_eq!(got.config, labelled);
    assert_eq!(got.pushes.len(), 1);
    assert_eq!(
        got.pushes[0].change.path.to_string(),
        "nodeGroups[a].labels[t]"
    );
    // A second group of an imported cluster can become managed later.
    let managed = json!({"nodeGroups": [{"nodegroupName": "a", "maxSize": 3}]});
    let upstream = json!({"nodeGroups": [{"nodegroupName": "a", "maxSize": 3}, {"nodegroupName": "b", "maxSize": 3}]});
    let mut both = upstream.clone();
    both["imported"] = json!(true);
    both["nodeGroups"][1]["maxSize"] = json!(5);
    let got = eks(both, upstream, managed);
    assert!(got.conflicts.is_empty(), "{got:?}");
    assert_eq!(
        got.pushes[0].change.path.to_string(),
        "nodeGroups[b].maxSize"
    );
    // rancher#31896: a group that is created in the console is adopted if Evenkeel created the cluster.
    let got = eks(pools(&["a"]), pools(&["a", "b"]), pools(&["a"]));
    assert!(has_no_operations(&got));
    assert_eq!(got.config, pools(&["a", "b"]));
    // rancher#28967: a group that is deleted in the console is not recreated.
    let got = eks(pools(&["a", "b"]), pools(&["a"]), pools(&["a", "b"]));
    assert!(has_no_operations(&got));
    assert_eq!(got.config, pools(&["a"]));
    // rancher#29023: an unrelated edit of the spec before the next refresh does not recreate it either.
    let tagged = |mut config: Value, tag: &str| {
        config["tags"] = json!({"t": tag});
        config
    };
    let got = eks(
        tagged(pools(&["a", "b"]), "new"),
        tagged(pools(&["a"]), "old"),
        tagged(pools(&["a", "b"]), "old"),
    );
    assert_eq!(got.config, tagged(pools(&["a"]), "new"));
    assert!(got.create.is_empty() && got.pushes.len() == 1, "{got:?}");
    // A group that is removed from the spec is deleted, unless it is the last one.
    assert_eq!(
        eks(pools(&["a"]), pools(&["a", "b"]), pools(&["a", "b"])).delete,
        ["b"]
    );
    let got = eks(pools(&[]), pools(&["a", "b"]), pools(&["a", "b"]));
    assert_eq!((got.delete.len(), got.conflicts.len()), (0, 2));
    // Labels added in the spec to a group that the console deletes cause a conflict instead of being lost.
    let labelled = json!({"nodeGroups": [{"nodegroupName": "a", "labels": {"l": "1"}}, {"nodegroupName": "b"}]});
    let got = eks(labelled.clone(), pools(&["b"]), pools(&["a", "b"]));
    assert_eq!(got.conflicts[0].path, "nodeGroups[a]");
    assert_eq!(got.config, labelled);
    // A version cannot be downgraded.
    let version = |version: &str| json!({"kubernetesVersion": version});
    let got = eks(version("1.30"), version("1.34"), version("1.34"));
    assert!(has_no_operations(&got) && got.conflicts[0].reason.contains("cannot be downgraded"));
    // rancher#37608: foreign tags are adopted, and never removed.
    let got = eks(
        json!({"tags": {"a": "1"}}),
        json!({"tags": {"policy": "p"}}),
        json!(null),
    );
    assert_eq!(got.config, json!({"tags": {"a": "1", "policy": "p"}}));
    assert_eq!(got.pushes.len(), 1);
}

#[test]
fn cloud_managed_fields_are_never_pushed() {
    let pool = |count: i64, on: bool| json!({"nodePools": [{"name": "p", "count": count, "enableAutoScaling": on}]});
    let aks = |d: &Value, u: &Value, b: &Value| {
        merge(
            &MergeInput {
                provider: Provider::Aks,
                desired: d,
                upstream: u,
                synced: b,
                policy: &ConflictPolicy::PreferDesired,
                allow_last_pool: false,
                is_current: true,
            },
            None,
            &[],
            &[],
        )
    };
    let got = aks(&pool(3, true), &pool(7, true), &pool(3, true));
    assert_eq!(got.config, pool(7, true), "the autoscaler's count is shown");
    assert!(has_no_operations(&got));
    let got = aks(&pool(9, true), &pool(7, true), &pool(7, true));
    assert!(
        has_no_operations(&got),
        "an autoscaled count is never pushed, whatever the policy"
    );
    assert!(got.conflicts[0].reason.contains("enableAutoScaling"));
    let got = aks(&pool(9, false), &pool(7, false), &pool(7, false));
    assert_eq!(got.pushes.len(), 1);
    // An outdated size in the spec must not remove nodes that the cluster autoscaler added in EKS.
    for (tag, pushes) in [("true", 0), ("false", 1)] {
        let group = |size: i64| {
            json!({"nodeGroups": [{"nodegroupName": "g", "desiredSize": size,
                "tags": {"k8s.io/cluster-autoscaler/enabled": tag}}]})
        };
        let got = run(&group(1), &group(5), &group(5), &ConflictPolicy::Hold);
        assert_eq!(got.pushes.len(), pushes, "{tag}");
        let held = got
            .conflicts
            .first()
            .map(|conflict| conflict.reason.as_str());
        let why = "the cloud sets it while tags/k8s.io/cluster-autoscaler/enabled is on";
        assert_eq!(held, (pushes == 0).then_some(why), "{tag}");
    }
    // A pool that has autoscaled since the last refresh can still be deleted through the spec.
    for (scales, want) in [(true, Vec::new()), (false, vec!["nodePools[p]"])] {
        let with = |count: i64| {
            let mut pools = pool(count, scales);
            let other = json!({"name": "other"});
            pools["nodePools"].as_array_mut().unwrap().push(other);
            pools
        };
        let got = merge(
            &MergeInput {
                provider: Provider::Aks,
                desired: &json!({"nodePools": [{"name": "other"}]}),
                upstream: &with(7),
                synced: &with(3),
                policy: &ConflictPolicy::Hold,
                allow_last_pool: false,
                is_current: true,
            },
            None,
            &[],
            &[],
        );
        let held = got.conflicts.iter().map(|conflict| conflict.path.as_str());
        assert_eq!(held.collect::<Vec<_>>(), want, "scales itself: {scales}");
        assert_eq!(got.delete.len(), usize::from(scales));
    }
}
