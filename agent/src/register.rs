//! Registers the member's Cluster object: creates it, or reuses it after a restart, but never takes over another cluster's.

use evenkeel_member::client::{Caller, Failure};
use evenkeel_shared::{
    cluster::{Cluster, ClusterSpec, SyncMode},
    identity::REMOVED,
};
use serde_json::{Map, Value, json};

/// The API path of Clusters.
pub const CLUSTERS: &str = "/apis/cluster.karmada.io/v1alpha1/clusters";

/// An error in registering the member.
#[derive(Debug, thiserror::Error)]
pub enum RegisterError {
    #[error(
        "the name {name} belongs to another cluster (its ID is {other}, this member's is {own}): choose \
         another --cluster-name, or delete the other Cluster first"
    )]
    Taken {
        name: String,
        other: String,
        own: String,
    },
    #[error("failed to get the member's cluster ID (the UID of its kube-system namespace): {0}")]
    Member(Failure),
    #[error(
        "the cluster {REMOVED}: to rejoin, give the agent a new token (create one with `evenkeel-control-plane token create \
         --cluster-name {0}`)"
    )]
    Removed(String),
    #[error("failed to register the Cluster in the control plane: {0}")]
    Control(Failure),
}

impl RegisterError {
    fn of(cluster: &str, failure: Failure) -> Self {
        if is_removal(&failure) {
            Self::Removed(cluster.to_owned())
        } else {
            Self::Control(failure)
        }
    }
}

/// Returns whether a request was rejected because the cluster was removed after the certificate or token was issued.
pub fn is_removal(failure: &Failure) -> bool {
    matches!(failure, Failure::Refused(status) if status.code == 403 && status.message.contains(REMOVED))
}

/// The values that the agent sets in the Cluster's spec.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    pub name: String,
    /// The UID of the member's kube-system namespace.
    pub id: String,
    pub provider: Option<String>,
    pub region: Option<String>,
    pub zones: Option<Vec<String>>,
    pub endpoint: String,
}

/// The action that registers the Cluster.
#[derive(Debug, PartialEq)]
enum Step {
    Create(Box<Cluster>),
    /// Updates the Cluster with this merge patch.
    Adjust(Value),
    Nothing,
    Refuse(String),
}

/// Plans the registration. Fields whose flags are unset keep their current values.
fn step(existing: Option<&Cluster>, facts: &Facts) -> Step {
    let Some(existing) = existing else {
        return Step::Create(Box::new(Cluster::new(
            &facts.name,
            ClusterSpec {
                id: facts.id.clone(),
                sync_mode: Some(SyncMode::Pull),
                api_endpoint: facts.endpoint.clone(),
                provider: facts.provider.clone().unwrap_or_default(),
                region: facts.region.clone().unwrap_or_default(),
                zones: facts.zones.clone().unwrap_or_default(),
                ..ClusterSpec::default()
            },
        )));
    };
    let spec = &existing.spec;
    if !spec.id.is_empty() && spec.id != facts.id {
        return Step::Refuse(spec.id.clone());
    }
    let mut patch = Map::new();
    let mut text = |field: &str, current: &str, wanted: Option<&String>| {
        if let Some(wanted) = wanted.filter(|wanted| *wanted != current) {
            patch.insert(field.to_owned(), json!(wanted));
        }
    };
    text("id", &spec.id, Some(&facts.id));
    text("apiEndpoint", &spec.api_endpoint, Some(&facts.endpoint));
    text("provider", &spec.provider, facts.provider.as_ref());
    text("region", &spec.region, facts.region.as_ref());
    if facts
        .zones
        .as_ref()
        .is_some_and(|zones| *zones != spec.zones)
    {
        patch.insert("zones".to_owned(), json!(facts.zones));
        if !spec.zone.is_empty() {
            patch.insert("zone".to_owned(), Value::Null);
        }
    }
    if spec.sync_mode != Some(SyncMode::Pull) {
        patch.insert("syncMode".to_owned(), json!(SyncMode::Pull));
    }
    if patch.is_empty() {
        Step::Nothing
    } else {
        Step::Adjust(json!({ "spec": patch }))
    }
}

/// Returns the member's cluster ID, which is the UID of its kube-system namespace.
pub async fn member_id(member: &Caller) -> Result<String, RegisterError> {
    let namespace: Value = member
        .get("/api/v1/namespaces/kube-system")
        .await
        .map_err(RegisterError::Member)?;
    match namespace["metadata"]["uid"].as_str() {
        Some(uid) if !uid.is_empty() => Ok(uid.to_owned()),
        _ => Err(RegisterError::Member(Failure::Garbled(
            "the namespace has no UID".to_owned(),
        ))),
    }
}

/// Returns the already registered Cluster if `error` means that the member is unavailable. The cluster ID cannot be compared
/// then, but the agent's certificate is valid only for this Cluster.
pub async fn known(
    control: &Caller,
    name: &str,
    error: &RegisterError,
) -> Result<Option<Cluster>, RegisterError> {
    match error {
        RegisterError::Member(failure) if failure.is_passing() => {
            let found = control.find::<Cluster>(&format!("{CLUSTERS}/{name}")).await;
            let cluster = found.map_err(|failure| RegisterError::of(name, failure))?;
            Ok(cluster.filter(|cluster| !cluster.spec.id.is_empty()))
        }
        _ => Ok(None),
    }
}

/// Makes one attempt to create or update the Cluster.
pub async fn register(control: &Caller, facts: &Facts) -> Result<Cluster, RegisterError> {
    let path = format!("{CLUSTERS}/{}", facts.name);
    let refused = |failure| RegisterError::of(&facts.name, failure);
    let existing: Option<Cluster> = control.find(&path).await.map_err(refused)?;
    match step(existing.as_ref(), facts) {
        Step::Create(cluster) => control.create(CLUSTERS, &cluster).await.map_err(refused),
        Step::Adjust(patch) => control.merge(&path, &patch).await.map_err(refused),
        Step::Nothing => Ok(existing.unwrap_or_default()),
        Step::Refuse(other) => Err(RegisterError::Taken {
            name: facts.name.clone(),
            other,
            own: facts.id.clone(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn facts() -> Facts {
        Facts {
            name: "m1".into(),
            id: "uid-1".into(),
            provider: None,
            region: Some("eu".into()),
            zones: Some(vec!["eu-1".into()]),
            endpoint: "https://m1:6443".into(),
        }
    }

    fn made() -> Cluster {
        match step(None, &facts()) {
            Step::Create(cluster) => *cluster,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_new_member_is_made_in_pull_mode() {
        let spec = made().spec;
        assert_eq!(spec.sync_mode, Some(SyncMode::Pull));
        assert_eq!((spec.id.as_str(), spec.region.as_str()), ("uid-1", "eu"));
    }

    #[test]
    fn a_restart_changes_nothing() {
        assert_eq!(step(Some(&made()), &facts()), Step::Nothing);
    }

    #[test]
    fn only_what_was_told_and_differs_is_changed() {
        let mut existing = made();
        existing.spec.provider = "set by an administrator".into();
        existing.spec.region = "us".into();
        existing.spec.zone = "us-1".into();
        existing.spec.zones = vec![];
        assert_eq!(
            step(Some(&existing), &facts()),
            Step::Adjust(json!({"spec": {"region": "eu", "zones": ["eu-1"], "zone": null}}))
        );
        let untold = Facts {
            region: None,
            zones: None,
            ..facts()
        };
        assert_eq!(step(Some(&existing), &untold), Step::Nothing);
    }

    #[test]
    fn one_without_an_id_is_adopted() {
        let mut existing = made();
        existing.spec.id = String::new();
        assert_eq!(
            step(Some(&existing), &facts()),
            Step::Adjust(json!({"spec": {"id": "uid-1"}}))
        );
    }

    #[test]
    fn a_name_of_another_cluster_is_refused() {
        let mut existing = made();
        existing.spec.id = "uid-2".into();
        assert_eq!(
            step(Some(&existing), &facts()),
            Step::Refuse("uid-2".into())
        );
    }
}
