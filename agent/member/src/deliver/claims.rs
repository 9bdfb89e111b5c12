//! Detaches the PersistentVolumeClaims that a workload owns, so that the member's garbage collector leaves them when the workload moves.

use evenkeel_interpreter::builtin;
use serde_json::{Value, json};

use super::manifest::ObjectKey;
use crate::{
    client::{ApiClient, RequestError},
    watcher::escape,
};

const WHEN_DELETED: &str = "/spec/persistentVolumeClaimRetentionPolicy/whenDeleted";

/// The claims that would be deleted with an object.
#[derive(Default)]
pub struct OwnedClaims {
    /// The claims, each with the uid of its owner.
    claims: Vec<(Value, Value)>,
    /// The paths of the StatefulSets that would make themselves the owners again.
    stateful_sets: Vec<String>,
    /// Whether the StatefulSet controller has yet to see the object's latest spec.
    is_unobserved: bool,
}

fn owners(object: &Value) -> impl Iterator<Item = &Value> {
    let references = object["metadata"]["ownerReferences"].as_array();
    references.into_iter().flatten()
}

fn name(object: &Value) -> &str {
    object["metadata"]["name"].as_str().unwrap_or_default()
}

/// Returns whether the controller of a StatefulSet may still make it the owner of its claims.
fn may_adopt_claims(set: &Value) -> bool {
    let observed = set["status"]["observedGeneration"].as_i64();
    set["spec"]["volumeClaimTemplates"][0].is_object()
        && (deletes_claims(set)
            || observed.is_some_and(|observed| set["metadata"]["generation"] != observed))
}

fn deletes_claims(object: &Value) -> bool {
    object
        .pointer(WHEN_DELETED)
        .is_some_and(|policy| policy == "Delete")
}

/// Lists objects. An agent whose role does not allow that finds none.
async fn list(member: &ApiClient, path: &str) -> Result<Vec<Value>, RequestError> {
    match member.get::<Value>(path).await {
        Ok(mut list) => Ok(list["items"]
            .as_array_mut()
            .map(std::mem::take)
            .unwrap_or_default()),
        Err(failure) if matches!(failure.code(), Some(403 | 404)) => Ok(Vec::new()),
        Err(failure) => Err(failure),
    }
}

fn claims_path(namespace: &str) -> String {
    format!(
        "/api/v1/namespaces/{}/persistentvolumeclaims",
        escape(namespace)
    )
}

impl OwnedClaims {
    /// Finds the claims of a StatefulSet, or of a custom resource and the StatefulSets that it owns. `path` is that of `live`.
    pub async fn find(
        member: &ApiClient,
        key: &ObjectKey,
        path: &str,
        live: &Value,
    ) -> Result<Self, RequestError> {
        let (kind, mut found) = (builtin::kind(live), Self::default());
        if key.namespace.is_empty() || !matches!(kind, None | Some("StatefulSet")) {
            return Ok(found);
        }
        let claims = list(member, &claims_path(&key.namespace)).await?;
        let mut uids = vec![live["metadata"]["uid"].clone()];
        found
            .stateful_sets
            .extend(deletes_claims(live).then(|| path.to_owned()));
        if kind.is_none()
            && claims
                .iter()
                .flat_map(owners)
                .any(|owner| owner["kind"] == "StatefulSet")
        {
            let sets = format!(
                "/apis/apps/v1/namespaces/{}/statefulsets",
                escape(&key.namespace)
            );
            for set in list(member, &sets).await? {
                if owners(&set).any(|owner| owner["uid"] == uids[0]) {
                    uids.push(set["metadata"]["uid"].clone());
                    found.is_unobserved |= may_adopt_claims(&set);
                    found.stateful_sets.extend(
                        deletes_claims(&set).then(|| format!("{sets}/{}", escape(name(&set)))),
                    );
                }
            }
        }
        for claim in claims {
            let owner = uids
                .iter()
                .find(|uid| owners(&claim).any(|owner| owner["uid"] == **uid));
            found
                .claims
                .extend(owner.cloned().map(|owner| (claim, owner)));
        }
        found.is_unobserved |= kind.is_some() && may_adopt_claims(live);
        Ok(found)
    }

    pub fn names(&self) -> Vec<&str> {
        self.claims.iter().map(|(claim, _)| name(claim)).collect()
    }

    /// Detaches the claims. Returns `false` if it has to be repeated once the StatefulSet controller has seen the policy `Retain`.
    pub async fn detach(self, member: &ApiClient, namespace: &str) -> Result<bool, RequestError> {
        for path in &self.stateful_sets {
            let patch = json!({"spec": {"persistentVolumeClaimRetentionPolicy": {"whenDeleted": "Retain"}}});
            member.merge::<_, Value>(path, &patch).await?;
        }
        if self.is_unobserved {
            return Ok(false);
        }
        for (claim, uid) in &self.claims {
            let others: Vec<_> = owners(claim).filter(|owner| owner["uid"] != *uid).collect();
            let patch = json!({"metadata": {"resourceVersion": claim["metadata"]["resourceVersion"], "ownerReferences": others}});
            let path = format!("{}/{}", claims_path(namespace), escape(name(claim)));
            member.merge::<_, Value>(&path, &patch).await?;
        }
        Ok(true)
    }
}
