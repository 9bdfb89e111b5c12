//! Admission for agents and bootstrap token users, like NodeRestriction: the checks that need the body of a request.

use std::sync::Arc;

use evenkeel_api::{
    auth::{Admission, Attributes, UserInfo},
    status::StatusError,
};
use evenkeel_shared::identity::{AGENTS_GROUP, BOOTSTRAP_GROUP, agent_cluster};
use serde_json::Value;

use super::{
    agent::{election_lease, secret_names},
    agent_cluster as own_cluster,
    agent_cluster::is_empty,
};
use crate::registration::{Approval, CertificateRequest, ClusterLookup, review_request};

/// Restricts the writes of agents, and checks new CertificateSigningRequests. All other writes are admitted.
pub(crate) struct AgentAdmission {
    fleet: Arc<dyn ClusterLookup + Send + Sync>,
}

impl AgentAdmission {
    pub(crate) fn new(fleet: Arc<dyn ClusterLookup + Send + Sync>) -> Self {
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
        let mut checked = Write {
            attributes,
            old,
            new,
        }
        .check(user, &*self.fleet);
        if checked.is_ok()
            && is_cluster(attributes)
            && let Some(cluster) = agent_cluster(&user.name, &user.groups)
        {
            checked = own_cluster::admit(cluster, old.unwrap_or(&Value::Null), new);
        }
        checked.map_err(|reason| {
            StatusError::forbidden(
                &attributes.group,
                &attributes.resource,
                string_at(new, "/metadata/name"),
                &reason,
            )
        })
    }

    fn warnings(&self, attributes: &Attributes, object: &Value) -> Vec<String> {
        if is_cluster(attributes) {
            own_cluster::warnings(object)
        } else {
            Vec::new()
        }
    }
}

fn is_cluster(attributes: &Attributes) -> bool {
    attributes.group == "cluster.karmada.io"
        && attributes.resource == "clusters"
        && attributes.subresource.is_empty()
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
        if (user.is_in(AGENTS_GROUP) || user.is_in(BOOTSTRAP_GROUP)) && self.adds_finalizer() {
            return Err(
                "an agent may not add metadata.finalizers, which would delay its removal".into(),
            );
        }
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
                self.check_cluster_id(cluster, fleet)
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
            ("", "configmaps", "") => {
                self.check_name(&[evenkeel_shared::holdings::CONFIG_MAP.to_owned()])
            }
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

    fn adds_finalizer(&self) -> bool {
        let before = self
            .old
            .and_then(|old| old["metadata"]["finalizers"].as_array());
        let mut after = self.new["metadata"]["finalizers"]
            .as_array()
            .into_iter()
            .flatten();
        after.any(|finalizer| before.is_none_or(|before| !before.contains(finalizer)))
    }

    fn check_cluster_id(&self, cluster: &str, fleet: &dyn ClusterLookup) -> Result<(), String> {
        let id = string_at(self.new, "/spec/id");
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
        if immutable_part(old) != immutable_part(self.new) {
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

#[cfg(test)]
mod tests;
