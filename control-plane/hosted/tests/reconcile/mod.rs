//! Tests of the reconciler against a fake asynchronous cloud and a fake store, with a crash possible at any step.

mod world;

use std::time::Duration;

use evenkeel_hosted::{
    provider::{Class, CloudError},
    reconcile::turn,
};
use futures::executor::block_on;
use serde_json::{Value, json};

use self::world::Shared;

fn there() -> Value {
    json!({"displayName": "c", "region": "r", "imported": false, "tags": {"a": "0"}, "loggingTypes": [], "supportType": "STANDARD"})
}

#[test]
fn a_cluster_is_created_and_then_all_is_managed() {
    let world = Shared::new(&json!({"supportType": "STANDARD"}), None);
    world.settle();
    assert_eq!(world.taken(), ["create the cluster"]);
    assert_eq!(
        world.config("loggingTypes"),
        json!([]),
        "filled in from the cloud"
    );
    assert_eq!(world.status("/phase"), "Active");
    assert_eq!(world.condition("Synced")["status"], "True");
}

#[test]
fn both_edits_survive() {
    let world = Shared::new(&json!({}), Some(there()));
    world.settle();
    // rancher#29023, rancher-docs#1258: one field changes in the console and another in the spec, before any refresh.
    world.console("loggingTypes", json!(["api"]));
    world.edit("supportType", json!("EXTENDED"));
    world.settle();
    for (field, value) in [
        ("loggingTypes", json!(["api"])),
        ("supportType", json!("EXTENDED")),
    ] {
        assert_eq!(
            (world.config(field), world.upstream(field)),
            (value.clone(), value)
        );
    }
    assert_eq!(world.taken(), ["update upgradePolicy"]);
}

#[test]
fn a_conflict_is_held_and_shown_and_the_rest_goes_on() {
    let world = Shared::new(&json!({}), Some(there()));
    world.settle();
    world.console("supportType", json!("EXTENDED"));
    world.edit("supportType", json!("OTHER"));
    world.edit("tags", json!({"a": "1"}));
    let told = world.turn().expect("the reconcile completes").told;
    assert!(told.iter().any(|told| told.reason == "Conflict"));
    world.settle();
    assert_eq!(world.config("supportType"), "OTHER");
    assert_eq!(world.upstream("supportType"), "EXTENDED");
    assert_eq!(world.upstream("tags"), json!({"a": "1"}));
    assert_eq!(world.status("/conflicts/0/upstream"), "EXTENDED");
    assert_eq!(world.condition("Conflicted")["status"], "True");
    // Setting the spec to the cloud's value resolves the conflict.
    world.edit("supportType", json!("EXTENDED"));
    world.settle();
    assert_eq!(world.condition("Conflicted")["status"], "False");
    assert_eq!(world.condition("Synced")["status"], "True");
}

/// A conflict on the size of an autoscaling group causes one event, not one for each change of the upstream size.
#[test]
fn a_conflict_is_told_of_once() {
    let group = |size: i64| {
        json!([{"nodegroupName": "g", "desiredSize": size,
            "tags": {"k8s.io/cluster-autoscaler/enabled": "true"}}])
    };
    let mut upstream = there();
    upstream["nodeGroups"] = group(1);
    let world = Shared::new(&json!({}), Some(upstream));
    world.settle();
    for wanted in [8, 9] {
        world.edit("nodeGroups", group(wanted));
        let mut told = 0;
        for size in 2..6 {
            world.console("nodeGroups", group(size));
            let turn = world.turn().expect("the reconcile completes");
            let conflicts = turn.told.iter().filter(|told| told.reason == "Conflict");
            told += conflicts.count();
            let shown = world.status("/conflicts/0/upstream");
            assert_eq!(shown, size, "the status follows");
        }
        assert_eq!(told, 1, "{wanted}");
    }
}

/// A create-only field that changes in the cloud anyway is adopted in the same reconcile, with an Adopted event and no
/// warning.
#[test]
fn what_creation_decided_may_change_in_the_cloud() {
    let mut upstream = there();
    upstream["securityGroups"] = json!(["a"]);
    let world = Shared::new(&json!({}), Some(upstream));
    world.settle();
    assert_eq!(world.config("securityGroups"), json!(["a"]));
    world.console("securityGroups", json!(["b"]));
    let told = world
        .turn()
        .expect("the reconcile completes")
        .told
        .into_iter();
    let told = told.map(|told| told.reason).collect::<Vec<_>>();
    assert_eq!(told, ["Adopted"]);
    assert_eq!(world.config("securityGroups"), json!(["b"]));
    assert_eq!(world.condition("Synced")["status"], "True");
}

/// An upstream value that fails validation must not block the sync of other fields.
#[test]
fn what_the_config_cannot_hold_is_left_alone() {
    let world = Shared::new(&json!({}), Some(there()));
    world.settle();
    world.console("loggingTypes", json!(["odd"]));
    world.edit("supportType", json!("EXTENDED"));
    world.settle();
    assert_eq!(world.taken(), ["update upgradePolicy"]);
    assert_eq!(world.config("loggingTypes"), json!([]));
    assert_eq!(world.status("/conflicts/0/path"), "loggingTypes");
    assert_eq!(
        world.condition("Conflicted")["message"],
        "not synced until the conflict is resolved: loggingTypes: failed to write the cloud's values to the spec: loggingTypes: unsupported value"
    );
    world.console("loggingTypes", json!(["api"]));
    world.settle();
    assert_eq!(world.config("loggingTypes"), json!(["api"]));
    assert_eq!(world.condition("Synced")["status"], "True");
}

/// Exactly one operation reaches the cloud, at whichever step the process crashes.
#[test]
fn a_crash_at_any_step() {
    type Prepare = fn(&Shared);
    let table: [(&str, Option<Value>, Prepare); 3] = [
        ("update", Some(there()), |world| {
            world.settle();
            world.console("loggingTypes", json!(["api"]));
            world.edit("supportType", json!("EXTENDED"));
        }),
        ("creation", None, |_| {}),
        ("deletion", Some(there()), |world| {
            world.settle();
            world.0.lock().object["metadata"]["deletionTimestamp"] = "2026-01-02T03:04:05Z".into();
        }),
    ];
    for (name, upstream, prepare) in table {
        let mut deaths = 0;
        for steps in 0..40 {
            let world = Shared::new(&json!({}), upstream.clone());
            prepare(&world);
            world.0.lock().steps = Some(steps);
            for _ in 0..6 {
                if world.turn().is_none() {
                    deaths += 1;
                    break;
                }
            }
            world.0.lock().steps = None;
            world.settle();
            assert_eq!(
                world.taken().len(),
                1,
                "{name} died at step {steps}: {:?}",
                world.taken()
            );
            match name {
                "update" => {
                    assert_eq!(world.upstream("supportType"), "EXTENDED", "step {steps}");
                    assert_eq!(world.config("loggingTypes"), json!(["api"]), "step {steps}");
                    assert!(world.status("/conflicts").is_null(), "step {steps}");
                }
                "creation" => assert!(world.0.lock().upstream.is_some(), "step {steps}"),
                _ => {
                    let object = world.0.lock().object.clone();
                    assert_eq!(object["metadata"]["finalizers"], json!([]), "step {steps}");
                    assert!(world.0.lock().upstream.is_none(), "step {steps}");
                }
            }
        }
        assert!(deaths > 10, "{name}: only {deaths} deaths");
    }
}

#[test]
fn refusals_by_class() {
    let table = [
        (Class::Busy, "Synced", "False", 1),
        (Class::Stale, "Synced", "False", 1),
        (Class::Unanswered, "Synced", "False", 1),
        (Class::Credentials, "CredentialsValid", "False", 1),
    ];
    for (class, condition, status, sent) in table {
        let world = Shared::new(&json!({}), Some(there()));
        world.settle();
        world.edit("supportType", json!("EXTENDED"));
        world.refuse(class.clone());
        world.turn();
        assert_eq!(world.condition(condition)["status"], status, "{class:?}");
        assert_eq!(
            world.status("/operation/failures"),
            0,
            "{class:?} is no failure"
        );
        world.settle();
        assert_eq!(world.taken().len(), sent, "{class:?}");
        assert_eq!(world.upstream("supportType"), "EXTENDED", "{class:?}");
    }
    // A failed operation waits for its backoff and is reported with its field. The spec keeps the desired value.
    let world = Shared::new(&json!({}), Some(there()));
    world.settle();
    world.edit("supportType", json!("EXTENDED"));
    world.refuse(Class::Forbidden("eks:UpdateClusterConfig".into()));
    world.settle();
    assert!(world.taken().is_empty());
    let message = world.condition("Synced")["message"].clone();
    let message = message.as_str().expect("text");
    assert!(
        message.contains("supportType") && message.contains("eks:UpdateClusterConfig"),
        "{message}"
    );
    assert_eq!(world.config("supportType"), "EXTENDED");
    world.0.lock().now = "2026-01-02T03:06:05Z".parse().expect("a time");
    world.settle();
    assert_eq!(world.upstream("supportType"), "EXTENDED");
    assert_eq!(
        world.condition("Synced")["status"],
        "True",
        "a good observation clears it"
    );
}

#[test]
fn what_is_only_forgotten() {
    let table = [
        ("imported", json!({"imported": true}), json!({})),
        ("retained", json!({}), json!({"deletionPolicy": "Retain"})),
    ];
    for (name, config, spec) in table {
        let world = Shared::new(&config, Some(there()));
        for (field, value) in spec.as_object().expect("fields") {
            world.0.lock().object["spec"][field] = value.clone();
        }
        world.settle();
        world.0.lock().object["metadata"]["deletionTimestamp"] = "2026-01-02T03:04:05Z".into();
        world.settle();
        assert!(world.taken().is_empty(), "{name}");
        assert_eq!(
            world.0.lock().object["metadata"]["finalizers"],
            json!([]),
            "{name}"
        );
    }
    // EKS node groups are deleted first, including those created in the console.
    let mut upstream = there();
    upstream["nodeGroups"] = json!([{"nodegroupName": "a"}, {"nodegroupName": "console"}]);
    let world = Shared::new(&json!({}), Some(upstream));
    world.settle();
    world.0.lock().object["metadata"]["deletionTimestamp"] = "2026-01-02T03:04:05Z".into();
    world.settle();
    let want = ["delete pool a", "delete pool console", "delete the cluster"];
    assert_eq!(world.taken(), want);
}

/// An existing cluster of the same name must not be adopted implicitly, or deleted with the object.
#[test]
fn somebody_elses_cluster_is_left_alone() {
    let begun = || {
        let world = Shared::new(&json!({"supportType": "EXTENDED"}), Some(there()));
        world.0.lock().object["status"] = Value::Null;
        world.settle();
        let synced = world.condition("Synced");
        assert_eq!(synced["reason"], "Exists");
        assert_eq!(
            synced["message"],
            "spec.eksConfig.displayName: cluster c already exists in r; set imported: true to adopt it"
        );
        world
    };
    let world = begun();
    world.0.lock().object["metadata"]["deletionTimestamp"] = "2026-01-02T03:04:05Z".into();
    world.settle();
    assert_eq!(world.0.lock().object["metadata"]["finalizers"], json!([]));
    assert!(world.taken().is_empty(), "{:?}", world.taken());

    let world = begun();
    world.edit("imported", json!(true));
    world.settle();
    assert_eq!(world.condition("Synced")["status"], "True");
    assert_eq!(world.taken(), ["update upgradePolicy"], "it is adopted");

    // The name is free again.
    let world = begun();
    world.0.lock().upstream = None;
    world.settle();
    assert_eq!(world.taken(), ["create the cluster"]);

    // Another client created the cluster a moment earlier, so the request was rejected.
    let world = Shared::new(&json!({}), None);
    world.refuse(Class::Exists);
    world.turn();
    world.0.lock().upstream = Some(there());
    world.0.lock().now = "2026-01-02T03:06:05Z".parse().expect("a time");
    world.settle();
    assert_eq!(world.condition("Synced")["reason"], "Exists");
    assert!(world.taken().is_empty(), "{:?}", world.taken());
}

/// The status must keep showing the cloud's state during an operation, which can take hours.
#[test]
fn the_cloud_is_read_while_an_operation_runs() {
    let world = Shared::new(&json!({}), Some(there()));
    world.settle();
    world.edit("supportType", json!("EXTENDED"));
    world.turn();
    world.0.lock().taken[0].2 = 10;
    world.console("loggingTypes", json!(["api"]));
    world.turn();
    assert_eq!(
        world.status("/eksStatus/upstreamSpec/loggingTypes"),
        json!([])
    );
    world.0.lock().now = "2026-01-02T03:10:05Z".parse().expect("a time");
    world.turn();
    assert_eq!(
        world.status("/eksStatus/upstreamSpec/loggingTypes"),
        json!(["api"])
    );
    assert_eq!(world.status("/lastRefreshTime"), "2026-01-02T03:10:05Z");
    assert_eq!(
        world.config("loggingTypes"),
        json!([]),
        "nothing is adopted"
    );
    world.settle();
    assert_eq!(world.config("loggingTypes"), json!(["api"]));
    assert_eq!(world.taken(), ["update upgradePolicy"]);
}

/// An operation that never ends must be reported once as overdue and then polled less often
/// (eks-operator#82, rancher#32707).
#[test]
fn an_operation_that_never_ends_is_told_of() {
    let world = Shared::new(&json!({}), Some(there()));
    world.settle();
    world.edit("supportType", json!("EXTENDED"));
    world.turn();
    world.0.lock().taken[0].2 = 10;
    let at = |time: &str| {
        world.0.lock().now = time.parse().expect("a time");
        let turn = world.turn().expect("the reconcile completes");
        let told = turn.told.into_iter().map(|told| told.reason);
        (turn.again, told.collect::<Vec<_>>())
    };
    let (soon, late) = (Duration::from_secs(15), Duration::from_mins(5));
    assert_eq!(at("2026-01-02T04:04:04Z"), (Some(soon), vec![]));
    assert_eq!(at("2026-01-02T04:04:05Z"), (Some(late), vec!["Overdue"]));
    assert_eq!(at("2026-01-02T05:04:05Z"), (Some(late), vec![]), "once");
    let updating = world.condition("Updating");
    assert_eq!(updating["reason"], "Overdue");
    assert_eq!(
        updating["message"],
        "update upgradePolicy: running since 2026-01-02T03:04:05Z, longer than the expected 1 h; check the operation in the cloud"
    );
    world.settle();
    assert_eq!(world.condition("Updating")["status"], "False");
    assert_eq!(world.upstream("supportType"), "EXTENDED");
}

/// Some clouds use one error code for both "busy" and permanent errors. Such a rejection must eventually be reported as a
/// failure and back off.
#[test]
fn a_cloud_that_is_always_busy_is_told_of() {
    let world = Shared::new(&json!({}), Some(there()));
    world.settle();
    world.edit("supportType", json!("EXTENDED"));
    let at = |time: &str| {
        world.refuse(Class::Busy);
        world.0.lock().now = time.parse().expect("a time");
        let turn = world.turn().expect("the reconcile completes");
        let told = turn.told.into_iter().map(|told| told.reason);
        (turn.again, told.collect::<Vec<_>>())
    };
    let soon = Some(Duration::from_secs(30));
    assert_eq!(at("2026-01-02T03:04:05Z"), (soon, vec![]));
    assert_eq!(at("2026-01-02T03:14:04Z"), (soon, vec![]));
    let minutes = |minutes| Some(Duration::from_mins(minutes));
    let failed = vec!["PushFailed"];
    assert_eq!(at("2026-01-02T03:14:05Z"), (minutes(1), failed.clone()));
    assert_eq!(at("2026-01-02T03:15:05Z"), (minutes(2), failed));
    assert_eq!(
        world.condition("Synced")["message"],
        "supportType: SomeCode: message from the cloud"
    );
    world.0.lock().now = "2026-01-02T03:17:05Z".parse().expect("a time");
    world.settle();
    assert_eq!(world.upstream("supportType"), "EXTENDED");
    assert_eq!(world.condition("Synced")["status"], "True");
}

/// With a credential of another account, a missing cluster must not release the finalizer, and a cluster of the same name must
/// not be deleted.
#[test]
fn another_account_says_nothing() {
    for upstream in [None, Some(there())] {
        let world = Shared::new(&json!({}), Some(there()));
        world.0.lock().account = "ours".into();
        world.settle();
        world.0.lock().account = "theirs".into();
        let ours = std::mem::replace(&mut world.0.lock().upstream, upstream);
        world.settle();
        let synced = world.condition("Synced");
        assert_eq!(synced["reason"], "OtherAccount");
        world.0.lock().object["metadata"]["deletionTimestamp"] = "2026-01-02T03:04:05Z".into();
        world.settle();
        assert!(world.taken().is_empty(), "{:?}", world.taken());
        let finalizers = world.0.lock().object["metadata"]["finalizers"].clone();
        assert_ne!(finalizers, json!([]), "the finalizer stays");
        {
            let mut world = world.0.lock();
            (world.account, world.upstream) = ("ours".into(), ours);
        }
        world.settle();
        assert_eq!(world.taken(), ["delete the cluster"]);
    }
}

/// A cluster that replaced the created one under the same name does not belong to the object.
#[test]
fn a_cluster_that_took_the_place_of_ours_is_left_alone() {
    for is_deleted in [false, true] {
        let world = Shared::new(&json!({}), Some(there()));
        world.0.lock().instance = "1".into();
        world.settle();
        assert_eq!(world.condition("Synced")["status"], "True");
        world.0.lock().instance = "2".into();
        if is_deleted {
            world.0.lock().object["metadata"]["deletionTimestamp"] = "2026-01-02T03:04:05Z".into();
        }
        world.settle();
        assert!(world.taken().is_empty(), "{:?}", world.taken());
        if is_deleted {
            assert_eq!(world.0.lock().object["metadata"]["finalizers"], json!([]));
        } else {
            assert_eq!(world.condition("Synced")["reason"], "Exists");
        }
    }
}

/// A replacement must also be detected if it happens while an operation is running.
#[test]
fn a_cluster_may_be_replaced_while_an_operation_runs() {
    let world = Shared::new(&json!({}), Some(there()));
    world.0.lock().instance = "1".into();
    world.settle();
    world.edit("supportType", json!("EXTENDED"));
    world.turn();
    {
        let mut world = world.0.lock();
        world.taken[0].2 = 3;
        world.instance = "2".into();
        world.now = "2026-01-02T03:14:05Z".parse().expect("a time");
    }
    world.settle();
    assert_eq!(world.condition("Synced")["reason"], "Exists");
    world.0.lock().object["metadata"]["deletionTimestamp"] = "2026-01-02T03:04:05Z".into();
    world.settle();
    assert_eq!(world.taken(), ["update upgradePolicy"], "it is not deleted");
}

/// A create request that never reached the cloud must not make the object own, and later delete, a cluster that appears
/// under the same name.
#[test]
fn what_was_asked_for_in_vain_makes_nothing_ours() {
    type Case = fn(&Shared);
    let later = |world: &Shared, time: &str| {
        let mut world = world.0.lock();
        world.upstream = Some(there());
        world.now = time.parse().expect("a time");
    };
    let table: [(_, Case); 2] = [
        ("the process was down for a long time", |_| {}),
        ("the next request was refused", |world| {
            world.refuse(Class::Invalid);
            world.turn();
        }),
    ];
    for (name, happens) in table {
        let world = Shared::new(&json!({}), None);
        world.0.lock().steps = Some(5);
        assert!(
            world.turn().is_none(),
            "{name}: the process crashes before the request is sent"
        );
        assert!(
            !world.status("/created").is_null(),
            "{name}: status.created is stored"
        );
        world.0.lock().steps = None;
        happens(&world);
        later(&world, "2026-01-02T04:04:05Z");
        world.settle();
        assert_eq!(world.condition("Synced")["reason"], "Exists", "{name}");
        assert!(world.taken().is_empty(), "{name}: {:?}", world.taken());
    }
}

/// A create request with a lost response may be executed after its retry was rejected. The object must still own the cluster
/// and delete it.
#[test]
fn a_request_that_is_carried_out_late_makes_our_cluster() {
    let world = Shared::new(&json!({}), None);
    world.0.lock().steps = Some(5);
    assert!(
        world.turn().is_none(),
        "the process crashes before the request is sent"
    );
    world.0.lock().steps = None;
    world.refuse(Class::Invalid);
    world.turn();
    assert!(world.status("/created").is_null());
    let asked = world.status("/asked");
    assert_eq!(asked.as_array().map(Vec::len), Some(1), "{asked}");
    {
        let mut world = world.0.lock();
        world.upstream = Some(there());
        world.made_by = asked[0].as_str().expect("a token").to_owned();
        world.now = "2026-01-02T04:04:05Z".parse().expect("a time");
    }
    world.settle();
    assert_eq!(world.condition("Synced")["status"], "True");
    world.0.lock().object["metadata"]["deletionTimestamp"] = "2026-01-02T04:04:05Z".into();
    world.settle();
    assert_eq!(world.taken(), ["delete the cluster"]);
}

/// After one account rejects the creation, a credential for another account may be used.
#[test]
fn another_account_may_be_tried_while_nothing_was_made() {
    let world = Shared::new(&json!({}), None);
    world.0.lock().account = "poor".into();
    world.refuse(Class::Quota);
    world.turn();
    // The operation is in backoff.
    world.turn();
    {
        let mut world = world.0.lock();
        world.account = "rich".into();
        world.now = "2026-01-02T03:06:05Z".parse().expect("a time");
    }
    world.settle();
    assert_eq!(world.taken(), ["create the cluster"]);
    assert_eq!(world.condition("Synced")["status"], "True");
}

/// The object owns and later deletes the cluster that it created, at whichever step the process crashes, and even if the
/// response is lost.
#[test]
fn a_cluster_that_was_made_here_stays_ours() {
    for is_lost in [false, true] {
        for steps in 0..20 {
            let world = Shared::new(&json!({}), None);
            world.0.lock().steps = Some(steps);
            if is_lost {
                world.refuse(Class::Unanswered);
            }
            while world.turn().is_some() && world.0.lock().upstream.is_none() {}
            world.0.lock().steps = None;
            world.settle();
            assert_eq!(
                world.condition("Synced")["status"],
                "True",
                "step {steps}, lost {is_lost}"
            );
            world.0.lock().object["metadata"]["deletionTimestamp"] = "2026-01-02T03:04:05Z".into();
            world.settle();
            assert_eq!(
                world.taken(),
                ["create the cluster", "delete the cluster"],
                "step {steps}, lost {is_lost}"
            );
        }
    }
}

#[test]
fn a_cloud_without_a_client() {
    let world = Shared::new(&json!({}), Some(there()));
    let object = world.0.lock().object.clone();
    let error = CloudError {
        class: Class::Credentials,
        code: "NoSecret".into(),
        message: "the Secret is not there".into(),
        retry_after: None,
    };
    let now = world.0.lock().now;
    let mut ledger = world.clone();
    let (_, ended) = block_on(turn(object, Err(error), &mut ledger, "t", now));
    ended.expect("the status is written");
    assert_eq!(world.condition("CredentialsValid")["status"], "False");
    world.settle();
    assert_eq!(world.condition("CredentialsValid")["status"], "True");
}
