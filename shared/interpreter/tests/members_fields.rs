//! What a member keeps of a custom resource when a manifest is applied.

use evenkeel_interpreter::{Interpreter, Scale};
use serde_json::{Value, json};

use crate::{sandbox::now, yaml};

fn job(spec: &str) -> Value {
    json!({"apiVersion": "kubeflow.org/v1", "kind": "PyTorchJob", "spec": yaml(&format!("{{{spec}}}"))})
}

/// Returns the spec that is sent for `next`, where `last` was applied and a field manager has since made it `live`.
fn sent(last: &str, live: &str, entry: &str, next: &str) -> Value {
    let scale = Scale {
        spec_replicas: "/spec/size".to_owned(),
        status_replicas: "/status/size".to_owned(),
    };
    let interpreter = Interpreter::new(Vec::new(), Some(scale), true, now());
    let mut live = job(live);
    live["metadata"]["managedFields"] = json!([yaml(entry)]);
    let written = interpreter.written(&job(last)).unwrap();
    let written = serde_json::from_value(json!(written)).unwrap();
    interpreter.with_members_fields(&job(next), &live, &written)["spec"].clone()
}

#[test]
fn an_atomic_list_keeps_what_no_manifest_has_said() {
    const CONTROLLER: &str = "{manager: scaler, fieldsV1: {'f:spec': {'f:groups': {}}}}";
    let table = [
        (
            "an addition",
            "{name: a}",
            "{name: a, replicas: 5}",
            "{name: a}",
            "{name: a, replicas: 5}",
        ),
        (
            "a count",
            "{name: a, replicas: 1}",
            "{name: a, replicas: 5}",
            "{name: a, replicas: 1}",
            "{name: a, replicas: 5}",
        ),
        (
            "a new count",
            "{name: a, replicas: 1}",
            "{name: a, replicas: 5}",
            "{name: a, replicas: 2}",
            "{name: a, replicas: 2}",
        ),
        (
            "an edit",
            "{name: a, image: x}",
            "{name: a, image: x, replicas: 5}",
            "{name: a, image: z}",
            "{name: a, image: z, replicas: 5}",
        ),
        (
            "a changed field",
            "{name: a, image: x}",
            "{name: a, image: z}",
            "{name: a, image: x}",
            "{name: a, image: x}",
        ),
        (
            "a dropped field",
            "{name: a, args: [x]}",
            "{name: a, args: [x], replicas: 5}",
            "{name: a}",
            "{name: a, replicas: 5}",
        ),
        (
            "a new first item",
            "{name: a}",
            "{name: a, replicas: 5}",
            "{name: b}, {name: a}",
            "{name: b}, {name: a, replicas: 5}",
        ),
        (
            "an added item",
            "{name: a}",
            "{name: a}, {name: b}",
            "{name: a}",
            "{name: a}",
        ),
        (
            "another item without a key",
            "{size: 1}",
            "{size: 1, replicas: 5}",
            "{size: 2}",
            "{size: 2}",
        ),
        (
            "tolerations",
            "{name: a, tolerations: [{key: old}]}",
            "{name: a, tolerations: [{key: old}, {key: queue}]}",
            "{name: a, tolerations: [{key: new}]}",
            "{name: a, tolerations: [{key: new}, {key: queue}]}",
        ),
    ];
    let groups = |items: &str| format!("groups: [{items}]");
    for (name, last, live, next, expected) in table {
        let sent = sent(&groups(last), &groups(live), CONTROLLER, &groups(next));
        assert_eq!(sent, job(&groups(expected))["spec"], "{name}");
    }
    let by_hand = CONTROLLER.replace("scaler", "kubectl-edit");
    let manifest = groups("{name: a}");
    let sent = sent(
        &manifest,
        &groups("{name: a, root: true}"),
        &by_hand,
        &manifest,
    );
    assert_eq!(sent, job(&manifest)["spec"]);
}

#[test]
fn a_count_or_a_suspension_is_the_members_until_the_template_changes_it() {
    const SCALER: &str = "{manager: hpa, subresource: scale, fieldsV1: {'f:spec': {'f:size': {}}}}";
    const QUEUE: &str =
        "{manager: kueue, fieldsV1: {'f:spec': {'f:runPolicy': {'f:suspend': {}}}}}";
    assert_eq!(sent("size: 2", "size: 7", SCALER, "size: 2")["size"], 7);
    assert_eq!(sent("size: 2", "size: 7", SCALER, "size: 3")["size"], 3);
    assert_eq!(
        sent(
            "size: 2",
            "size: 7",
            &SCALER.replace("hpa", "kubectl"),
            "size: 2"
        )["size"],
        2
    );
    let [stopped, started] = ["runPolicy: {suspend: true}", "runPolicy: {suspend: false}"];
    assert_eq!(
        sent(stopped, started, QUEUE, stopped)["runPolicy"]["suspend"],
        false
    );
    assert_eq!(
        sent("", started, QUEUE, stopped)["runPolicy"]["suspend"],
        true
    );
}
