//! Tests of the reconciler against a fake asynchronous cloud and a fake store, with a crash possible at any step.

pub mod world;

use std::time::Duration;

use evenkeel_hosted::{
    provider::{Class, CloudError},
    reconcile::{Context, reconcile},
};
use futures::executor::block_on;
use serde_json::{Value, json};

use self::world::Fixture;

fn existing_cluster() -> Value {
    json!({"displayName": "c", "region": "r", "imported": false, "tags": {"a": "0"}, "loggingTypes": [], "supportType": "STANDARD"})
}

#[test]
fn a_created_cluster_has_its_config_filled_in() {
    let world = Fixture::new(&json!({"supportType": "STANDARD"}), None);
    world.converge();
    assert_eq!(world.accepted(), ["create the cluster"]);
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
    let world = Fixture::new(&json!({}), Some(existing_cluster()));
    world.converge();
    // rancher#29023, rancher-docs#1258: one field changes in the console and another in the spec, before any refresh.
    world.edit_in_console("loggingTypes", json!(["api"]));
    world.edit("supportType", json!("EXTENDED"));
    world.converge();
    for (field, value) in [
        ("loggingTypes", json!(["api"])),
        ("supportType", json!("EXTENDED")),
    ] {
        assert_eq!(
            (world.config(field), world.upstream(field)),
            (value.clone(), value)
        );
    }
    assert_eq!(world.accepted(), ["update upgradePolicy"]);
}

#[test]
fn a_conflict_is_reported_and_does_not_block_other_fields() {
    let world = Fixture::new(&json!({}), Some(existing_cluster()));
    world.converge();
    world.edit_in_console("supportType", json!("EXTENDED"));
    world.edit("supportType", json!("OTHER"));
    world.edit("tags", json!({"a": "1"}));
    let events = world
        .reconcile_once()
        .expect("the reconcile completes")
        .told;
    assert!(events.iter().any(|events| events.reason == "Conflict"));
    world.converge();
    assert_eq!(world.config("supportType"), "OTHER");
    assert_eq!(world.upstream("supportType"), "EXTENDED");
    assert_eq!(world.upstream("tags"), json!({"a": "1"}));
    assert_eq!(world.status("/conflicts/0/upstream"), "EXTENDED");
    assert_eq!(world.condition("Conflicted")["status"], "True");
    // Setting the spec to the cloud's value resolves the conflict.
    world.edit("supportType", json!("EXTENDED"));
    world.converge();
    assert_eq!(world.condition("Conflicted")["status"], "False");
    assert_eq!(world.condition("Synced")["status"], "True");
}

/// A conflict on the size of an autoscaling group causes one event, not one for each change of the upstream size.
#[test]
fn a_conflict_causes_one_event() {
    let group = |size: i64| {
        json!([{"nodegroupName": "g", "desiredSize": size,
            "tags": {"k8s.io/cluster-autoscaler/enabled": "true"}}])
    };
    let mut upstream = existing_cluster();
    upstream["nodeGroups"] = group(1);
    let world = Fixture::new(&json!({}), Some(upstream));
    world.converge();
    for wanted in [8, 9] {
        world.edit("nodeGroups", group(wanted));
        let mut events = 0;
        for size in 2..6 {
            world.edit_in_console("nodeGroups", group(size));
            let turn = world.reconcile_once().expect("the reconcile completes");
            let conflicts = turn
                .told
                .iter()
                .filter(|events| events.reason == "Conflict");
            events += conflicts.count();
            let shown = world.status("/conflicts/0/upstream");
            assert_eq!(shown, size, "the status follows");
        }
        assert_eq!(events, 1, "{wanted}");
    }
}

/// A create-only field that changes in the cloud anyway is adopted in the same reconcile, with an Adopted event and no
/// warning.
#[test]
fn create_only_fields_are_adopted() {
    let mut upstream = existing_cluster();
    upstream["securityGroups"] = json!(["a"]);
    let world = Fixture::new(&json!({}), Some(upstream));
    world.converge();
    assert_eq!(world.config("securityGroups"), json!(["a"]));
    world.edit_in_console("securityGroups", json!(["b"]));
    let events = world
        .reconcile_once()
        .expect("the reconcile completes")
        .told
        .into_iter();
    let events = events.map(|events| events.reason).collect::<Vec<_>>();
    assert_eq!(events, ["Adopted"]);
    assert_eq!(world.config("securityGroups"), json!(["b"]));
    assert_eq!(world.condition("Synced")["status"], "True");
}

/// An upstream value that fails validation must not block the sync of other fields.
#[test]
fn an_invalid_upstream_value_becomes_a_conflict() {
    let world = Fixture::new(&json!({}), Some(existing_cluster()));
    world.converge();
    world.edit_in_console("loggingTypes", json!(["odd"]));
    world.edit("supportType", json!("EXTENDED"));
    world.converge();
    assert_eq!(world.accepted(), ["update upgradePolicy"]);
    assert_eq!(world.config("loggingTypes"), json!([]));
    assert_eq!(world.status("/conflicts/0/path"), "loggingTypes");
    assert_eq!(
        world.condition("Conflicted")["message"],
        "not synced until the conflict is resolved: loggingTypes: failed to write the cloud's values to the spec: loggingTypes: unsupported value"
    );
    world.edit_in_console("loggingTypes", json!(["api"]));
    world.converge();
    assert_eq!(world.config("loggingTypes"), json!(["api"]));
    assert_eq!(world.condition("Synced")["status"], "True");
}

/// Exactly one operation reaches the cloud, at whichever step the process crashes.
#[test]
fn a_crash_at_any_step_sends_exactly_one_operation() {
    type Prepare = fn(&Fixture);
    let table: [(&str, Option<Value>, Prepare); 3] = [
        ("update", Some(existing_cluster()), |world| {
            world.converge();
            world.edit_in_console("loggingTypes", json!(["api"]));
            world.edit("supportType", json!("EXTENDED"));
        }),
        ("creation", None, |_| {}),
        ("deletion", Some(existing_cluster()), |world| {
            world.converge();
            world.0.lock().object["metadata"]["deletionTimestamp"] = "2026-01-02T03:04:05Z".into();
        }),
    ];
    for (name, upstream, prepare) in table {
        let mut crashes = 0;
        for steps in 0..40 {
            let world = Fixture::new(&json!({}), upstream.clone());
            prepare(&world);
            world.0.lock().steps = Some(steps);
            for _ in 0..6 {
                if world.reconcile_once().is_none() {
                    crashes += 1;
                    break;
                }
            }
            world.0.lock().steps = None;
            world.converge();
            assert_eq!(
                world.accepted().len(),
                1,
                "{name} died at step {steps}: {:?}",
                world.accepted()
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
        assert!(crashes > 10, "{name}: only {crashes} deaths");
    }
}

#[test]
fn rejections_are_handled_by_error_class() {
    let table = [
        (Class::Busy, "Synced", "False", 1),
        (Class::Stale, "Synced", "False", 1),
        (Class::Unanswered, "Synced", "False", 1),
        (Class::Credentials, "CredentialsValid", "False", 1),
    ];
    for (class, condition, status, sent) in table {
        let world = Fixture::new(&json!({}), Some(existing_cluster()));
        world.converge();
        world.edit("supportType", json!("EXTENDED"));
        world.reject_next(class.clone());
        world.reconcile_once();
        assert_eq!(world.condition(condition)["status"], status, "{class:?}");
        assert_eq!(
            world.status("/operation/failures"),
            0,
            "{class:?} is no failure"
        );
        world.converge();
        assert_eq!(world.accepted().len(), sent, "{class:?}");
        assert_eq!(world.upstream("supportType"), "EXTENDED", "{class:?}");
    }
    // A failed operation waits for its backoff and is reported with its field. The spec keeps the desired value.
    let world = Fixture::new(&json!({}), Some(existing_cluster()));
    world.converge();
    world.edit("supportType", json!("EXTENDED"));
    world.reject_next(Class::Forbidden("eks:UpdateClusterConfig".into()));
    world.converge();
    assert!(world.accepted().is_empty());
    let message = world.condition("Synced")["message"].clone();
    let message = message.as_str().expect("text");
    assert!(
        message.contains("supportType") && message.contains("eks:UpdateClusterConfig"),
        "{message}"
    );
    assert_eq!(world.config("supportType"), "EXTENDED");
    world.0.lock().now = "2026-01-02T03:06:05Z".parse().expect("a time");
    world.converge();
    assert_eq!(world.upstream("supportType"), "EXTENDED");
    assert_eq!(
        world.condition("Synced")["status"],
        "True",
        "a good observation clears it"
    );
}

#[test]
fn deletion_spares_imported_and_retained_clusters() {
    let table = [
        ("imported", json!({"imported": true}), json!({})),
        ("retained", json!({}), json!({"deletionPolicy": "Retain"})),
    ];
    for (name, config, spec) in table {
        let world = Fixture::new(&config, Some(existing_cluster()));
        for (field, value) in spec.as_object().expect("fields") {
            world.0.lock().object["spec"][field] = value.clone();
        }
        world.converge();
        world.0.lock().object["metadata"]["deletionTimestamp"] = "2026-01-02T03:04:05Z".into();
        world.converge();
        assert!(world.accepted().is_empty(), "{name}");
        assert_eq!(
            world.0.lock().object["metadata"]["finalizers"],
            json!([]),
            "{name}"
        );
    }
    // EKS node groups are deleted first, including those created in the console.
    let mut upstream = existing_cluster();
    upstream["nodeGroups"] = json!([{"nodegroupName": "a"}, {"nodegroupName": "console"}]);
    let world = Fixture::new(&json!({}), Some(upstream));
    world.converge();
    world.0.lock().object["metadata"]["deletionTimestamp"] = "2026-01-02T03:04:05Z".into();
    world.converge();
    let want = ["delete pool a", "delete pool console", "delete the cluster"];
    assert_eq!(world.accepted(), want);
}

/// An existing cluster of the same name must not be adopted implicitly, or deleted with the object.
#[test]
fn an_unowned_cluster_is_not_touched() {
    let begun = || {
        let world = Fixture::new(
            &json!({"supportType": "EXTENDED"}),
            Some(existing_cluster()),
        );
        world.0.lock().object["status"] = Value::Null;
        world.converge();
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
    world.converge();
    assert_eq!(world.0.lock().object["metadata"]["finalizers"], json!([]));
    assert!(world.accepted().is_empty(), "{:?}", world.accepted());

    let world = begun();
    world.edit("imported", json!(true));
    world.converge();
    assert_eq!(world.condition("Synced")["status"], "True");
    assert_eq!(world.accepted(), ["update upgradePolicy"], "it is adopted");

    // The name is free again.
    let world = begun();
    world.0.lock().upstream = None;
    world.converge();
    assert_eq!(world.accepted(), ["create the cluster"]);

    // Another client created the cluster a moment earlier, so the request was rejected.
    let world = Fixture::new(&json!({}), None);
    world.reject_next(Class::Exists);
    world.reconcile_once();
    world.0.lock().upstream = Some(existing_cluster());
    world.0.lock().now = "2026-01-02T03:06:05Z".parse().expect("a time");
    world.converge();
    assert_eq!(world.condition("Synced")["reason"], "Exists");
    assert!(world.accepted().is_empty(), "{:?}", world.accepted());
}

/// The status must keep showing the cloud's state during an operation, which can take hours.
#[test]
fn the_cloud_is_read_while_an_operation_runs() {
    let world = Fixture::new(&json!({}), Some(existing_cluster()));
    world.converge();
    world.edit("supportType", json!("EXTENDED"));
    world.reconcile_once();
    world.0.lock().accepted[0].2 = 10;
    world.edit_in_console("loggingTypes", json!(["api"]));
    world.reconcile_once();
    assert_eq!(
        world.status("/eksStatus/upstreamSpec/loggingTypes"),
        json!([])
    );
    world.0.lock().now = "2026-01-02T03:10:05Z".parse().expect("a time");
    world.reconcile_once();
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
    world.converge();
    assert_eq!(world.config("loggingTypes"), json!(["api"]));
    assert_eq!(world.accepted(), ["update upgradePolicy"]);
}

/// An operation that never ends must be reported once as overdue and then polled less often
/// (eks-operator#82, rancher#32707).
#[test]
fn a_stuck_operation_is_reported_as_overdue() {
    let world = Fixture::new(&json!({}), Some(existing_cluster()));
    world.converge();
    world.edit("supportType", json!("EXTENDED"));
    world.reconcile_once();
    world.0.lock().accepted[0].2 = 10;
    let at = |time: &str| {
        world.0.lock().now = time.parse().expect("a time");
        let turn = world.reconcile_once().expect("the reconcile completes");
        let events = turn.told.into_iter().map(|events| events.reason);
        (turn.again, events.collect::<Vec<_>>())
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
    world.converge();
    assert_eq!(world.condition("Updating")["status"], "False");
    assert_eq!(world.upstream("supportType"), "EXTENDED");
}

/// Some clouds use one error code for both "busy" and permanent errors. Such a rejection must eventually be reported as a
/// failure and back off.
#[test]
fn endless_busy_rejections_become_a_failure() {
    let world = Fixture::new(&json!({}), Some(existing_cluster()));
    world.converge();
    world.edit("supportType", json!("EXTENDED"));
    let at = |time: &str| {
        world.reject_next(Class::Busy);
        world.0.lock().now = time.parse().expect("a time");
        let turn = world.reconcile_once().expect("the reconcile completes");
        let events = turn.told.into_iter().map(|events| events.reason);
        (turn.again, events.collect::<Vec<_>>())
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
    world.converge();
    assert_eq!(world.upstream("supportType"), "EXTENDED");
    assert_eq!(world.condition("Synced")["status"], "True");
}

/// With a credential of another account, a missing cluster must not release the finalizer, and a cluster of the same name must
/// not be deleted.
#[test]
fn a_credential_of_another_account_changes_nothing() {
    for upstream in [None, Some(existing_cluster())] {
        let world = Fixture::new(&json!({}), Some(existing_cluster()));
        world.0.lock().account = "ours".into();
        world.converge();
        world.0.lock().account = "theirs".into();
        let ours = std::mem::replace(&mut world.0.lock().upstream, upstream);
        world.converge();
        let synced = world.condition("Synced");
        assert_eq!(synced["reason"], "OtherAccount");
        world.0.lock().object["metadata"]["deletionTimestamp"] = "2026-01-02T03:04:05Z".into();
        world.converge();
        assert!(world.accepted().is_empty(), "{:?}", world.accepted());
        let finalizers = world.0.lock().object["metadata"]["finalizers"].clone();
        assert_ne!(finalizers, json!([]), "the finalizer stays");
        {
            let mut world = world.0.lock();
            (world.account, world.upstream) = ("ours".into(), ours);
        }
        world.converge();
        assert_eq!(world.accepted(), ["delete the cluster"]);
    }
}

/// A cluster that replaced the created one under the same name does not belong to the object.
#[test]
fn a_replacement_cluster_is_not_touched() {
    for is_deleted in [false, true] {
        let world = Fixture::new(&json!({}), Some(existing_cluster()));
        world.0.lock().instance = "1".into();
        world.converge();
        assert_eq!(world.condition("Synced")["status"], "True");
        world.0.lock().instance = "2".into();
        if is_deleted {
            world.0.lock().object["metadata"]["deletionTimestamp"] = "2026-01-02T03:04:05Z".into();
        }
        world.converge();
        assert!(world.accepted().is_empty(), "{:?}", world.accepted());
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
    let world = Fixture::new(&json!({}), Some(existing_cluster()));
    world.0.lock().instance = "1".into();
    world.converge();
    world.edit("supportType", json!("EXTENDED"));
    world.reconcile_once();
    {
        let mut world = world.0.lock();
        world.accepted[0].2 = 3;
        world.instance = "2".into();
        world.now = "2026-01-02T03:14:05Z".parse().expect("a time");
    }
    world.converge();
    assert_eq!(world.condition("Synced")["reason"], "Exists");
    world.0.lock().object["metadata"]["deletionTimestamp"] = "2026-01-02T03:04:05Z".into();
    world.converge();
    assert_eq!(
        world.accepted(),
        ["update upgradePolicy"],
        "it is not deleted"
    );
}

/// A create request that never reached the cloud must not make the object own, and later delete, a cluster that appears
/// under the same name.
#[test]
fn an_unsent_create_request_claims_no_cluster() {
    type Case = fn(&Fixture);
    let later = |world: &Fixture, time: &str| {
        let mut world = world.0.lock();
        world.upstream = Some(existing_cluster());
        world.now = time.parse().expect("a time");
    };
    let table: [(_, Case); 2] = [
        ("the process was down for a long time", |_| {}),
        ("the next request was refused", |world| {
            world.reject_next(Class::Invalid);
            world.reconcile_once();
        }),
    ];
    for (name, happens) in table {
        let world = Fixture::new(&json!({}), None);
        world.0.lock().steps = Some(5);
        assert!(
            world.reconcile_once().is_none(),
            "{name}: the process crashes before the request is sent"
        );
        assert!(
            !world.status("/created").is_null(),
            "{name}: status.created is stored"
        );
        world.0.lock().steps = None;
        happens(&world);
        later(&world, "2026-01-02T04:04:05Z");
        world.converge();
        assert_eq!(world.condition("Synced")["reason"], "Exists", "{name}");
        assert!(
            world.accepted().is_empty(),
            "{name}: {:?}",
            world.accepted()
        );
    }
}

/// A create request with a lost response may be executed after its retry was rejected. The object must still own the cluster
/// and delete it.
#[test]
fn a_cluster_from_a_delayed_request_is_owned() {
    let world = Fixture::new(&json!({}), None);
    world.0.lock().steps = Some(5);
    assert!(
        world.reconcile_once().is_none(),
        "the process crashes before the request is sent"
    );
    world.0.lock().steps = None;
    world.reject_next(Class::Invalid);
    world.reconcile_once();
    assert!(world.status("/created").is_null());
    let requested = world.status("/asked");
    assert_eq!(requested.as_array().map(Vec::len), Some(1), "{requested}");
    {
        let mut world = world.0.lock();
        world.upstream = Some(existing_cluster());
        world.made_by = requested[0].as_str().expect("a token").to_owned();
        world.now = "2026-01-02T04:04:05Z".parse().expect("a time");
    }
    world.converge();
    assert_eq!(world.condition("Synced")["status"], "True");
    world.0.lock().object["metadata"]["deletionTimestamp"] = "2026-01-02T04:04:05Z".into();
    world.converge();
    assert_eq!(world.accepted(), ["delete the cluster"]);
}

/// After one account rejects the creation, a credential for another account may be used.
#[test]
fn the_account_may_change_before_the_cluster_exists() {
    let world = Fixture::new(&json!({}), None);
    world.0.lock().account = "poor".into();
    world.reject_next(Class::Quota);
    world.reconcile_once();
    // The operation is in backoff.
    world.reconcile_once();
    {
        let mut world = world.0.lock();
        world.account = "rich".into();
        world.now = "2026-01-02T03:06:05Z".parse().expect("a time");
    }
    world.converge();
    assert_eq!(world.accepted(), ["create the cluster"]);
    assert_eq!(world.condition("Synced")["status"], "True");
}

/// The object owns and later deletes the cluster that it created, at whichever step the process crashes, and even if the
/// response is lost.
#[test]
fn ownership_survives_crashes_and_lost_responses() {
    for is_lost in [false, true] {
        for steps in 0..20 {
            let world = Fixture::new(&json!({}), None);
            world.0.lock().steps = Some(steps);
            if is_lost {
                world.reject_next(Class::Unanswered);
            }
            while world.reconcile_once().is_some() && world.0.lock().upstream.is_none() {}
            world.0.lock().steps = None;
            world.converge();
            assert_eq!(
                world.condition("Synced")["status"],
                "True",
                "step {steps}, lost {is_lost}"
            );
            world.0.lock().object["metadata"]["deletionTimestamp"] = "2026-01-02T03:04:05Z".into();
            world.converge();
            assert_eq!(
                world.accepted(),
                ["create the cluster", "delete the cluster"],
                "step {steps}, lost {is_lost}"
            );
        }
    }
}

#[test]
fn a_missing_secret_sets_credentials_valid_to_false() {
    let world = Fixture::new(&json!({}), Some(existing_cluster()));
    let object = world.0.lock().object.clone();
    let error = CloudError {
        class: Class::Credentials,
        code: "NoSecret".into(),
        message: "the Secret is not there".into(),
        retry_after: None,
    };
    let now = world.0.lock().now;
    let mut writer = world.clone();
    let (_, ended) = block_on(reconcile(
        object,
        Err(error),
        &mut writer,
        Context::new("t", now),
    ));
    ended.expect("the status is written");
    assert_eq!(world.condition("CredentialsValid")["status"], "False");
    world.converge();
    assert_eq!(world.condition("CredentialsValid")["status"], "True");
}
