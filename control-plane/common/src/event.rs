//! Records Events. There is one Event per object and key, and a repetition increments its count.

use std::sync::Arc;

use evenkeel_api::{kind::Kind, loopback::Client, status::StatusError};
use evenkeel_shared::{condition, names};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::{Value, json};

/// The namespace of Events about cluster-scoped objects, as in Kubernetes.
pub const NAMESPACE: &str = "default";

/// An Event to record about an object.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EventRecord<'a> {
    pub api_version: &'a str,
    pub kind: &'a str,
    pub name: &'a str,
    pub uid: &'a str,
    /// The reporting component.
    pub component: &'a str,
    /// The reason, in CamelCase.
    pub reason: &'a str,
    pub message: &'a str,
    /// Whether the type is `Warning` rather than `Normal`.
    pub warning: bool,
    /// The deduplication key. Records with the same `uid` and `key` update the same Event.
    pub key: &'a str,
}

impl EventRecord<'_> {
    /// Returns the Event's name, which is the same for every repetition.
    pub fn event_name(&self) -> String {
        let key = format!("{}/{}", self.uid, self.key);
        let hash = names::fnv1a_64(key.as_bytes());
        let name = format!("{}.{hash:016x}", self.name);
        if names::is_valid(&name) {
            return name;
        }
        format!("{}.{hash:016x}", names::sanitized(self.name))
    }

    /// Returns a new Event, or `existing` with its count incremented.
    pub fn event(&self, existing: Option<&Value>, now: Timestamp) -> Value {
        let now = Time(condition::whole_second(now));
        let type_ = if self.warning { "Warning" } else { "Normal" };
        if let Some(existing) = existing {
            let mut event = existing.clone();
            let count = existing["count"].as_i64().unwrap_or(1).saturating_add(1);
            event["count"] = count.into();
            event["message"] = self.message.into();
            event["type"] = type_.into();
            event["lastTimestamp"] = json!(now);
            return event;
        }
        json!({
            "apiVersion": "v1",
            "kind": "Event",
            "metadata": {"name": self.event_name(), "namespace": NAMESPACE},
            "involvedObject": {
                "apiVersion": self.api_version, "kind": self.kind,
                "name": self.name, "uid": self.uid,
            },
            "reason": self.reason,
            "message": self.message,
            "type": type_,
            "source": {"component": self.component},
            "reportingComponent": self.component,
            "reportingInstance": "",
            "count": 1,
            "firstTimestamp": now,
            "lastTimestamp": now,
        })
    }

    /// Creates the Event for a cluster-scoped object, or increments the count of the existing one.
    pub async fn write(
        &self,
        client: &Client,
        events: &Arc<Kind>,
        now: Timestamp,
    ) -> Result<(), StatusError> {
        self.write_in(client, events, None, now).await
    }

    /// Does the same as [`write`](Self::write) for an object that may be namespaced. The Event goes into the object's namespace.
    pub async fn write_in(
        &self,
        client: &Client,
        events: &Arc<Kind>,
        namespace: Option<&str>,
        now: Timestamp,
    ) -> Result<(), StatusError> {
        let event_namespace = namespace.unwrap_or(NAMESPACE);
        match client
            .get(events, Some(event_namespace), &self.event_name())
            .await
        {
            Ok(existing) => {
                let event = self.event(Some(&existing), now);
                client.replace(events, Some(event_namespace), event).await?;
            }
            Err(failure) if failure.code.as_u16() == 404 => {
                let mut event = self.event(None, now);
                if let Some(namespace) = namespace {
                    event["metadata"]["namespace"] = namespace.into();
                    event["involvedObject"]["namespace"] = namespace.into();
                }
                client.add(events, Some(event_namespace), event).await?;
            }
            Err(failure) => return Err(failure),
        }
        Ok(())
    }
}
