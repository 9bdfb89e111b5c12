//! ComponentStatus. All components run in this one process, so each is reported healthy whenever the server responds.

use std::sync::Arc;

use evenkeel_api::kind::{Column, Kind, KindScope, Storage, VirtualResource};
use evenkeel_shared::names::SYSTEM_NAMESPACE;
use evenkeel_store::{Object, Resource};
use serde_json::{Value, json};

use crate::{
    builtin,
    column::shown,
    json::{items, text},
};

/// The component names that clients expect. They stand for the controllers, the store and placement.
const NAMES: [&str; 3] = ["controller-manager", "etcd-0", "scheduler"];

pub(super) fn kind() -> Kind {
    Kind {
        short_names: &["cs"],
        scope: KindScope::Cluster,
        columns: columns(),
        storage: Storage::Derived(Arc::new(Components)),
        deprecation: Some("v1 ComponentStatus is deprecated in v1.19+".into()),
        ..builtin(
            "",
            "v1",
            "ComponentStatus",
            "componentstatuses",
            "componentstatus",
        )
    }
}

fn columns() -> Vec<Column> {
    vec![
        shown(
            "Status",
            "string",
            "Status of the component conditions",
            |object, _| match text(healthy(object), "/status") {
                "" => "Unknown".into(),
                "True" => "Healthy".into(),
                _ => "Unhealthy".into(),
            },
        ),
        shown(
            "Message",
            "string",
            "Message of the component conditions",
            |object, _| text(healthy(object), "/message").into(),
        ),
        shown(
            "Error",
            "string",
            "Error of the component conditions",
            |object, _| text(healthy(object), "/error").into(),
        ),
    ]
}

fn healthy(object: &Value) -> &Value {
    let mut conditions = items(object, "/conditions").iter();
    conditions
        .find(|condition| text(condition, "/type") == "Healthy")
        .unwrap_or(&Value::Null)
}

/// Derives the statuses from the system namespace, which always exists. Being able to read it counts as healthy.
struct Components;

impl VirtualResource for Components {
    fn source(&self) -> Resource {
        Resource::new("", "namespaces")
    }

    fn source_name<'n>(&self, _: &'n str) -> &'n str {
        SYSTEM_NAMESPACE
    }

    fn derive(&self, source: &Object) -> Vec<Value> {
        if source.key.name() != SYSTEM_NAMESPACE {
            return Vec::new();
        }
        let healthy = json!([{"type": "Healthy", "status": "True", "message": "ok"}]);
        NAMES
            .iter()
            .map(|name| {
                json!({
                    "apiVersion": "v1", "kind": "ComponentStatus",
                    "metadata": {"name": name}, "conditions": healthy,
                })
            })
            .collect()
    }

    fn is_watched(&self) -> bool {
        false
    }
}
