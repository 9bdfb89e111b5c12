//! Reads and writes the objects of one API server, and waits for them.

use std::time::Duration;

use serde_json::{Value, json};

use super::{eventually, manifests::binding, throughout};
use crate::real::objects::Objects;

#[derive(Clone, Copy)]
pub struct Patience {
    /// The deadline for a change to arrive.
    pub timeout: Duration,
    /// How long a change must stay away to count as absent.
    pub quiet: Duration,
}

/// A client in one namespace, which replaces `$NS` in addresses. An address is `GROUP/VERSION/PLURAL/NAME`, with a leading `/` if it is
/// cluster-scoped.
pub struct Api {
    pub objects: Objects,
    pub namespace: String,
    pub patience: Patience,
}

impl Api {
    pub fn path(&self, address: &str) -> String {
        let parts: Vec<&str> = address.trim_start_matches('/').split('/').collect();
        let (root, split) = if parts[0] == "v1" {
            ("api", 1)
        } else {
            ("apis", 2)
        };
        let scope = if address.starts_with('/') {
            ""
        } else {
            "/namespaces/$NS"
        };
        format!(
            "/{root}/{}{scope}/{}",
            parts[..split].join("/"),
            parts[split..].join("/")
        )
        .replace("$NS", &self.namespace)
    }

    /// Returns an object or a list, or null if it does not exist.
    pub async fn get(&self, address: &str) -> Value {
        self.objects
            .get(&self.path(address))
            .await
            .unwrap()
            .unwrap_or_default()
    }

    pub async fn field(&self, address: &str, pointer: &str) -> Value {
        self.get(address)
            .await
            .pointer(pointer)
            .cloned()
            .unwrap_or_default()
    }

    pub async fn create(&self, collection: &str, object: &Value) {
        self.objects
            .create(&self.path(collection), object)
            .await
            .unwrap();
    }

    /// Applies one object server-side, without kubectl.
    pub async fn put(&self, address: &str, manifest: &str) {
        let object: Value = serde_saphyr::from_str(manifest).unwrap();
        self.objects
            .apply(&self.path(address), &object)
            .await
            .unwrap();
    }

    pub async fn patch(&self, address: &str, patch: Value) {
        self.objects
            .merge(&self.path(address), &patch)
            .await
            .unwrap();
    }

    /// Waits until an object passes a check, and returns it.
    pub async fn wait_until(
        &self,
        address: &str,
        what: &str,
        check: impl Fn(&Value) -> bool,
    ) -> Value {
        eventually(
            &format!("{address}: {what}"),
            self.patience.timeout,
            async || {
                let mut object = self.get(address).await;
                if check(&object) {
                    return Ok(object);
                }
                if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
                    metadata.remove("managedFields");
                }
                Err(format!("{:.6000}", object.to_string()))
            },
        )
        .await
    }

    pub async fn wait_for_value(&self, address: &str, pointer: &str, expected: impl Into<Value>) {
        let expected = expected.into();
        let has_value = |object: &Value| {
            !object.is_null() && *object.pointer(pointer).unwrap_or(&Value::Null) == expected
        };
        self.wait_until(address, &format!("{pointer} is {expected}"), has_value)
            .await;
    }

    pub async fn wait_for_text(&self, address: &str, text: &str) {
        self.wait_until(address, text, |object| object.to_string().contains(text))
            .await;
    }

    pub async fn wait_for_object(&self, address: &str) -> Value {
        self.wait_until(address, "it exists", |object| !object.is_null())
            .await
    }

    pub async fn wait_for_deletion(&self, address: &str) {
        self.wait_until(address, "it is deleted", Value::is_null)
            .await;
    }

    /// Waits until the agent has removed its `managed` label from an object, and asserts that the object is not being deleted.
    pub async fn wait_for_release(&self, address: &str) {
        self.wait_for_value(address, "/metadata/labels/karmada.io~1managed", Value::Null)
            .await;
        assert_eq!(
            self.field(address, "/metadata/deletionTimestamp").await,
            Value::Null,
            "{address}"
        );
    }

    /// Checks for [`Patience::quiet`] that a field keeps a value. Null stands for absent.
    pub async fn assert_stays(&self, address: &str, pointer: &str, expected: impl Into<Value>) {
        let expected = expected.into();
        throughout(
            &format!("{address}{pointer} is {expected}"),
            self.patience.quiet,
            async || {
                let found = self.field(address, pointer).await;
                (found == expected).then_some(()).ok_or(found)
            },
        )
        .await;
    }

    /// Waits until an object has a condition with this status, and returns its message.
    pub async fn wait_for_condition(&self, address: &str, type_: &str, status: &str) -> String {
        let object = self
            .wait_until(address, &format!("{type_} is {status}"), |object| {
                condition(object, type_)["status"] == status
            })
            .await;
        condition(&object, type_)["message"]
            .as_str()
            .unwrap_or_default()
            .to_owned()
    }

    /// Waits until a binding has these replicas in each cluster.
    pub async fn wait_for_shares(&self, name: &str, expected: Value) {
        let what = format!("it is placed in {expected}");
        (self.wait_until(&binding(name), &what, |object| {
            !object.is_null() && shares(object) == expected
        }))
        .await;
    }

    pub async fn wait_for_available(&self, name: &str, replicas: i64) {
        let address = format!("apps/v1/deployments/{name}");
        (self.wait_for_value(&address, "/status/availableReplicas", replicas)).await;
    }

    /// Waits for an event with this reason on an object of this kind, whose message contains `text`.
    pub async fn wait_for_event(&self, kind: &str, reason: &str, text: &str) {
        let matches = |event: &Value| {
            event["involvedObject"]["kind"] == kind
                && event["reason"] == reason
                && event["message"].to_string().contains(text)
        };
        let has_it = |list: &Value| list["items"].as_array().into_iter().flatten().any(matches);
        self.wait_until(
            "/v1/events",
            &format!("{reason} on a {kind}: {text}"),
            has_it,
        )
        .await;
    }
}

pub fn condition<'a>(object: &'a Value, type_: &str) -> &'a Value {
    let mut conditions = object["status"]["conditions"]
        .as_array()
        .into_iter()
        .flatten();
    conditions
        .find(|one| one["type"] == type_)
        .unwrap_or(&Value::Null)
}

fn shares(binding: &Value) -> Value {
    let clusters = binding["spec"]["clusters"].as_array().into_iter().flatten();
    let shares = clusters.map(|one| {
        (
            one["name"].as_str().unwrap().to_owned(),
            one["replicas"].clone(),
        )
    });
    json!(shares.collect::<serde_json::Map<_, _>>())
}
