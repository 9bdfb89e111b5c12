//! Tests of the order of operations and of changes that must wait.

use evenkeel_hosted::{
    change::{Change, Path},
    merge::{MergeOutcome, Push},
    operation::Operation,
    plan::plan,
};
use evenkeel_shared::hosted::Provider;
use serde_json::{Value, json};

fn push(path: Path, call: &'static str, to: &str) -> Push {
    Push {
        change: Change {
            path,
            to: Some(to.into()),
        },
        call,
        version: matches!(call, "version" | "poolVersion"),
    }
}

fn leaf(field: &'static str, call: &'static str, to: &str) -> Push {
    push(Path::default().field(field), call, to)
}

fn of_pool(pool: &str, field: &'static str, call: &'static str, to: &str) -> Push {
    let path = Path::default().field("nodeGroups").key(pool).field(field);
    push(path, call, to)
}

fn upstream(version: &str, pool: &str) -> Value {
    json!({"kubernetesVersion": version, "nodeGroups": [{"nodegroupName": "a", "version": pool}]})
}

/// The case's name, the upstream config, the merge result, the expected operation titles, and the expected blocked paths.
type Row = (
    &'static str,
    Value,
    MergeOutcome,
    &'static [&'static str],
    &'static [(&'static str, &'static str)],
);

#[test]
fn operations_are_ordered_and_version_skew_blocks_upgrades() {
    let create = |version: Value| vec![("new".to_owned(), json!({"version": version}))];
    let table: Vec<Row> = vec![
        (
            "nothing",
            upstream("1.33", "1.33"),
            MergeOutcome::default(),
            &[],
            &[],
        ),
        (
            "versions first, then the cluster's calls, new pools, changes, deletions",
            upstream("1.33", "1.32"),
            MergeOutcome {
                pushes: vec![
                    of_pool("a", "maxSize", "scaling", "3"),
                    leaf("tags", "tags", "x"),
                    leaf("kubernetesVersion", "version", "1.34"),
                    leaf("supportType", "upgradePolicy", "EXTENDED"),
                ],
                create: create(Value::Null),
                delete: vec!["old".into()],
                ..MergeOutcome::default()
            },
            &[
                "upgrade the control plane to 1.34",
                "update tags",
                "update upgradePolicy",
                "create pool new",
                "update scaling of pool a",
                "delete pool old",
            ],
            &[],
        ),
        (
            "a group that is to get today's version goes first",
            upstream("1.33", "1.32"),
            MergeOutcome {
                pushes: vec![
                    leaf("kubernetesVersion", "version", "1.34"),
                    of_pool("a", "version", "poolVersion", "1.33"),
                ],
                ..MergeOutcome::default()
            },
            &["update poolVersion of pool a"],
            &[(
                "kubernetesVersion",
                "node group a goes first, because it can get 1.33 only while the control plane has that",
            )],
        ),
        (
            "no group gets an older version than the control plane's",
            upstream("1.33", "1.31"),
            MergeOutcome {
                create: create(json!("1.32")),
                ..MergeOutcome::default()
            },
            &[],
            &[(
                "nodeGroups[new]",
                "version 1.32: EKS gives a node group only the version of its control plane, 1.33",
            )],
        ),
        (
            "leaves of one call go together",
            upstream("1.33", "1.33"),
            MergeOutcome {
                pushes: vec![
                    of_pool("a", "minSize", "scaling", "1"),
                    of_pool("b", "minSize", "scaling", "1"),
                    of_pool("a", "maxSize", "scaling", "3"),
                ],
                ..MergeOutcome::default()
            },
            &["update scaling of pool a", "update scaling of pool b"],
            &[],
        ),
        (
            "a pool's version waits for the control plane's",
            upstream("1.33", "1.33"),
            MergeOutcome {
                pushes: vec![
                    leaf("kubernetesVersion", "version", "1.34"),
                    of_pool("a", "version", "poolVersion", "1.34"),
                ],
                create: create(json!("1.34")),
                ..MergeOutcome::default()
            },
            &["upgrade the control plane to 1.34"],
            &[
                (
                    "nodeGroups[a].version",
                    "the control plane is at 1.33 and must be upgraded first",
                ),
                (
                    "nodeGroups[new]",
                    "version 1.34: the control plane is at 1.33 and must be upgraded first",
                ),
            ],
        ),
        (
            "three minors behind is allowed",
            upstream("1.33", "1.31"),
            MergeOutcome {
                pushes: vec![leaf("kubernetesVersion", "version", "1.34")],
                ..MergeOutcome::default()
            },
            &["upgrade the control plane to 1.34"],
            &[],
        ),
        (
            "four minors behind is not allowed",
            upstream("1.33", "1.30"),
            MergeOutcome {
                pushes: vec![leaf("kubernetesVersion", "version", "1.34")],
                ..MergeOutcome::default()
            },
            &[],
            &[(
                "kubernetesVersion",
                "upgrade pool a first: it is at 1.30, and may be at most 3 minor versions behind",
            )],
        ),
        (
            "a pool that takes the cloud's version",
            upstream("1.33", "1.33"),
            MergeOutcome {
                create: create(Value::Null),
                ..MergeOutcome::default()
            },
            &["create pool new"],
            &[],
        ),
    ];
    for (name, upstream, outcome, operations, waiting) in table {
        let plan = plan(Provider::Eks, &upstream, &outcome);
        let titles = plan.operations.iter().map(Operation::title);
        assert_eq!(titles.collect::<Vec<_>>(), operations, "{name}");
        let waits = plan.waiting.iter();
        let waits = waits.map(|(path, why)| (path.as_str(), why.as_str()));
        assert_eq!(waits.collect::<Vec<_>>(), waiting, "{name}");
        let sent = plan
            .operations
            .iter()
            .map(|operation| operation.changes().len());
        let sent = sent.sum::<usize>()
            + plan
                .operations
                .iter()
                .filter(|one| one.title().starts_with("upgrade"))
                .count();
        let held = plan.waiting.iter().filter(|(path, _)| !path.ends_with(']'));
        assert_eq!(
            sent + held.count(),
            outcome.pushes.len(),
            "{name}: nothing is left out"
        );
    }
}

/// GKE rejects disabling the network policy add-on while network policies are still enabled.
#[test]
fn network_policies_are_disabled_before_their_addon() {
    let push = |path: Path, call: &'static str, on: bool| Push {
        change: Change {
            path,
            to: Some(on.into()),
        },
        call,
        version: false,
    };
    let controller = Path::default()
        .field("clusterAddons")
        .field("networkPolicyConfig");
    let policies = Path::default().field("networkPolicyEnabled");
    for (on, first) in [(true, "update addons"), (false, "update networkPolicy")] {
        let outcome = MergeOutcome {
            pushes: vec![
                push(controller.clone(), "addons", on),
                push(policies.clone(), "networkPolicy", on),
            ],
            ..MergeOutcome::default()
        };
        let plan = plan(Provider::Gke, &json!({}), &outcome);
        assert_eq!(plan.operations[0].title(), first);
    }
}

#[test]
fn a_gke_pool_may_be_two_minor_versions_behind() {
    let outcome = MergeOutcome {
        pushes: vec![Push {
            change: Change {
                path: Path::default().field("kubernetesVersion"),
                to: Some("1.35".into()),
            },
            call: "version",
            version: true,
        }],
        ..MergeOutcome::default()
    };
    for (provider, waits) in [(Provider::Gke, 1), (Provider::Eks, 0)] {
        let upstream = json!({"kubernetesVersion": "1.34", provider.pools_field(): [{provider.pool_name_field(): "a", "version": "1.32"}]});
        assert_eq!(plan(provider, &upstream, &outcome).waiting.len(), waits);
    }
}
