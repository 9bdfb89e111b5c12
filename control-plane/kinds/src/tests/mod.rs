//! Table-driven tests across all kinds.

mod any;
mod attributes;
mod autoscaling;
mod defaults;
mod services;
mod tables;
mod validation;
mod warnings;

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_api::kind::{Cell, Kind, RequestContext};
use jiff::Timestamp;
use serde_json::{Value, json};

use super::{fleet, kubernetes};

fn all() -> Vec<Kind> {
    kubernetes().into_iter().chain(fleet()).collect()
}

fn kind(name: &str) -> Kind {
    let found = all().into_iter().find(|kind| kind.kind == name);
    found.unwrap_or_else(|| panic!("{name} is served"))
}

fn context() -> RequestContext {
    RequestContext {
        user: std::sync::Arc::default(),
        namespace: Some("n".into()),
        name: None,
        subresource: None,
        now: Timestamp::UNIX_EPOCH,
        dry_run: false,
        labelled: false,
    }
}

#[test]
fn every_built_in_kind_takes_protobuf() {
    let without = kubernetes()
        .into_iter()
        .filter(|kind| kind.protobuf.is_none());
    assert_eq!(without.map(|kind| kind.kind).collect::<Vec<_>>(), [""; 0]);
}

#[test]
fn resource_and_short_names_are_unique() {
    let mut paths = BTreeSet::new();
    let mut words = BTreeMap::new();
    for kind in all() {
        assert!(
            paths.insert((kind.group, kind.version, kind.plural)),
            "{} twice",
            kind.plural
        );
        // A resource that is served in two groups (Event) has the same short name in both.
        for word in kind.short_names.iter().filter(|_| kind.home.is_none()) {
            let resource = kind.resource();
            let before = words
                .insert(*word, resource.clone())
                .unwrap_or(resource.clone());
            assert_eq!(before, resource, "{word} is short for two kinds");
        }
        assert_eq!(kind.singular, kind.kind.to_lowercase());
    }
}

fn cells(kind: &Kind, object: &Value, now: &str) -> Vec<Value> {
    let now = now.parse().expect("a time");
    kind.columns
        .iter()
        .filter_map(|column| match &column.cell {
            Cell::Path(path) => Some(path.first(object).cloned().unwrap_or(Value::Null)),
            Cell::Pointer(pointer) => Some(object.pointer(pointer).cloned().unwrap_or(Value::Null)),
            Cell::Age => None,
            Cell::Computed(print) => Some(print(object, now)),
        })
        .collect()
}

#[test]
fn a_namespace_stays_until_its_finalizers_are_gone() {
    let strategy = kind("Namespace").strategy;
    let mut namespace = json!({"metadata": {"name": "n"}, "spec": {"finalizers": ["kubernetes"]}, "status": {"phase": "Active"}});
    strategy.begin_delete(&mut namespace);
    assert_eq!(namespace["status"]["phase"], "Terminating");
    assert!(strategy.holds_deletion(&namespace));
    let finalize = kind("Namespace")
        .subresource("finalize")
        .cloned()
        .expect("the finalize subresource exists");
    let evenkeel_api::kind::SubresourceKind::PutPart(apply) = finalize.kind else {
        panic!("finalize must be a PUT subresource");
    };
    let next = apply(
        &context(),
        &json!({"spec": {"finalizers": []}, "status": {"phase": "x"}}),
        &namespace,
    );
    let next = next.expect("finalizers are written");
    assert!(!strategy.holds_deletion(&next));
    assert_eq!(next["status"]["phase"], "Terminating");
    for name in ["default", "kube-system", "kube-public"] {
        let protected = json!({"metadata": {"name": name}});
        assert!(
            strategy.validate_delete(&context(), &protected).is_err(),
            "{name} must not be deletable"
        );
    }
}
