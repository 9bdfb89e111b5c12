//! Admission for agents and bootstrap token users, like NodeRestriction: the checks that need the body of a request.

use std::sync::Arc;

use evenkeel_api::{
    auth::{Admission, Attributes, UserInfo},
    status::StatusError,
};
use evenkeel_shared::identity::{AGENTS_GROUP, BOOTSTRAP_GROUP, agent_cluster};
use serde_json::{Map, Value};

use super::agent::{election_lease, secret_names};
use crate::controllers::registration::{
    Approval, CertificateRequest, ClusterLookup, review_request,
};

/// The fields of a Cluster's spec that the operator owns. An agent may set them only when it creates the Cluster.
const OPERATOR_SPEC_FIELDS: [&str; 2] = ["taints", "resourceModels"];
/// The metadata that the operator owns. Labels and finalizers decide what a member receives and when it is removed.
const OPERATOR_METADATA_FIELDS: [&str; 4] =
    ["labels", "annotations", "finalizers", "ownerReferences"];
/// The prefix of the Cluster annotations that the agent owns.
const AGENT_ANNOTATION_PREFIX: &str = "agent.evenkeel.io/";

/// Restricts the writes of agents, and checks new CertificateSigningRequests. All other writes are admitted.
pub struct AgentAdmission {
    fleet: Arc<dyn ClusterLookup + Send + Sync>,
}

impl AgentAdmission {
    pub fn new(fleet: Arc<dyn ClusterLookup + Send + Sync>) -> Self {
        Self { fleet }
    }
}

impl Admission for AgentAdmission {
    fn admit(
        &self,
        user: &UserInfo,
        attributes: &Attributes,
        old: Option<&Value>,
        new: Option<&mut Value>,
    ) -> Result<(), StatusError> {
        let Some(new) = new else {
            return Ok(());
        };
        let write = Write {
            attributes,
            old,
            new,
        };
        write.check(user, &*self.fleet).map_err(|reason| {
            StatusError::forbidden(
                &attributes.group,
                &attributes.resource,
                string_at(new, "/metadata/name"),
                &reason,
            )
        })
    }
}

/// A create or an update under admission.
struct Write<'a> {
    attributes: &'a Attributes,
    old: Option<&'a Value>,
    new: &'a Value,
}

fn string_at<'a>(object: &'a Value, path: &str) -> &'a str {
    object
        .pointer(path)
        .and_then(Value::as_str)
        .unwrap_or_default()
}

impl Write<'_> {
    fn check(&self, user: &UserInfo, fleet: &dyn ClusterLookup) -> Result<(), String> {
        let Attributes {
            group,
            resource,
            subresource,
            ..
        } = self.attributes;
        let kind = (group.as_str(), resource.as_str(), subresource.as_str());
        if kind == ("certificates.k8s.io", "certificatesigningrequests", "") && self.old.is_none() {
            return self.check_csr(user, fleet);
        }
        if !user.is_in(AGENTS_GROUP) {
            return Ok(());
        }
        let Some(cluster) = agent_cluster(&user.name, &user.groups) else {
            return Err(format!(
                "a user in {AGENTS_GROUP} must be named after its cluster"
            ));
        };
        match kind {
            ("cluster.karmada.io", "clusters", "") => {
                self.check_name(&[cluster.to_owned()])?;
                self.check_cluster(cluster, fleet)
            }
            ("topology.evenkeel.io", "clustertopologies", "") => {
                self.check_name(&[cluster.to_owned()])
            }
            ("coordination.k8s.io", "leases", "") => {
                if self.attributes.namespace == evenkeel_shared::names::SYSTEM_NAMESPACE {
                    self.check_name(&[election_lease(cluster)])
                } else {
                    self.check_name(&[cluster.to_owned()])
                }
            }
            ("", "secrets", "") => self.check_name(&secret_names(cluster)),
            ("work.karmada.io", "works", "") => self.check_work(),
            ("" | "events.k8s.io", "events", "") => self.check_event(cluster),
            _ => Ok(()),
        }
    }

    fn check_name(&self, names: &[String]) -> Result<(), String> {
        let name = string_at(self.new, "/metadata/name");
        if names.iter().any(|own| own == name) {
            Ok(())
        } else {
            Err(format!(
                "an agent may write only what belongs to its own cluster: {}",
                names.join(", ")
            ))
        }
    }

    fn check_cluster(&self, cluster: &str, fleet: &dyn ClusterLookup) -> Result<(), String> {
        let id = string_at(self.new, "/spec/id");
        if string_at(self.new, "/spec/syncMode") != "Pull" {
            return Err("a cluster with an agent must have spec.syncMode Pull".into());
        }
        if let Some(old) = self.old {
            let current_id = string_at(old, "/spec/id");
            if !current_id.is_empty() && current_id != id {
                return Err(format!(
                    "the name \"{cluster}\" is taken by the cluster with id \"{current_id}\", and this agent runs in the one with \
                     id \"{id}\": choose another name for it, or delete the Cluster first"
                ));
            }
            for field in OPERATOR_SPEC_FIELDS {
                if !is_field_equal(old.pointer("/spec"), self.new.pointer("/spec"), field) {
                    return Err(format!("an agent may not change spec.{field}"));
                }
            }
            for field in OPERATOR_METADATA_FIELDS {
                let (old, new) = (
                    operator_metadata(old, field),
                    operator_metadata(self.new, field),
                );
                if old != new {
                    return Err(format!("an agent may not change metadata.{field}"));
                }
            }
        }
        if !id.is_empty()
            && let Some(other) = fleet.cluster_with_id(id)
            && other != cluster
        {
            return Err(format!(
                "the cluster with id \"{id}\" is already registered as \"{other}\": use that name, or delete that Cluster first"
            ));
        }
        Ok(())
    }

    /// Allows an agent only to remove finalizers from a Work. The status is written through its subresource.
    fn check_work(&self) -> Result<(), String> {
        let Some(old) = self.old else {
            return Err("an agent may not create Works".into());
        };
        let immutable_part = |object: &Value| {
            let mut object = object.clone();
            if let Some(fields) = object.as_object_mut() {
                fields.remove("status");
            }
            if let Some(metadata) = object.get_mut("metadata").and_then(Value::as_object_mut) {
                for field in [
                    "finalizers",
                    "managedFields",
                    "resourceVersion",
                    "generation",
                ] {
                    metadata.remove(field);
                }
            }
            object
        };
        let finalizers = |object: &Value| -> Vec<Value> {
            object
                .pointer("/metadata/finalizers")
                .and_then(Value::as_array)
                .cloned()
                .unwrap_or_default()
        };
        let (before, after) = (finalizers(old), finalizers(self.new));
        if immutable_part(old) != immutable_part(self.new)
            || after.iter().any(|finalizer| !before.contains(finalizer))
        {
            return Err(
                "an agent may only remove finalizers from a Work and update its status".into(),
            );
        }
        Ok(())
    }

    /// Allows an agent to record events outside its execution namespace only about its own Cluster.
    fn check_event(&self, cluster: &str) -> Result<(), String> {
        if self.attributes.namespace == evenkeel_shared::names::execution_namespace(cluster) {
            return Ok(());
        }
        let is_own = |event: &Value| {
            ["involvedObject", "regarding"]
                .iter()
                .filter_map(|field| event.get(*field))
                .filter(|reference| !is_empty(reference))
                .all(|reference| {
                    reference["kind"] == "Cluster" && reference["name"].as_str() == Some(cluster)
                })
                && ["involvedObject", "regarding"].iter().any(|field| {
                    event
                        .get(*field)
                        .is_some_and(|reference| !is_empty(reference))
                })
        };
        if is_own(self.new) && self.old.is_none_or(is_own) {
            Ok(())
        } else {
            Err(format!(
                "outside its own namespace, an agent may record events only about its Cluster \"{cluster}\""
            ))
        }
    }

    fn check_csr(&self, user: &UserInfo, fleet: &dyn ClusterLookup) -> Result<(), String> {
        let mut request = CertificateRequest::read(self.new)?;
        request.spec.username.clone_from(&user.name);
        request.spec.groups.clone_from(&user.groups);
        request.spec.extra.clone_from(&user.extra);
        let is_restricted = user.is_in(AGENTS_GROUP) || user.is_in(BOOTSTRAP_GROUP);
        match review_request(&request, fleet) {
            Approval::Forbid(reason) => Err(reason),
            // Another user's invalid request is admitted and fails at signing, as in kube-apiserver.
            Approval::Reject(reason) if is_restricted => Err(reason),
            Approval::Approve { .. } | Approval::Manual | Approval::Reject(_) => Ok(()),
        }
    }
}

/// Returns a metadata field without the agent's own annotations, or `None` if it is absent or empty.
fn operator_metadata(object: &Value, field: &str) -> Option<Value> {
    let mut value = object.pointer("/metadata")?.get(field)?.clone();
    if field == "annotations"
        && let Some(annotations) = value.as_object_mut()
    {
        annotations.retain(|name, _| !name.starts_with(AGENT_ANNOTATION_PREFIX));
    }
    (!is_empty(&value)).then_some(value)
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(items) => items.is_empty(),
        Value::Object(fields) => fields.is_empty(),
        _ => false,
    }
}

/// Returns whether `field` is equal in both objects. An absent field equals an empty one.
fn is_field_equal(old: Option<&Value>, new: Option<&Value>, field: &str) -> bool {
    let get = |object: Option<&Value>| {
        object
            .and_then(Value::as_object)
            .and_then(|fields: &Map<String, Value>| fields.get(field))
            .filter(|value| !is_empty(value))
            .cloned()
    };
    get(old) == get(new)
}

#[cfg(test)]
mod tests;
