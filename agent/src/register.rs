//! Registers the member's Cluster object: creates it, or reuses it after a restart, but never takes over another cluster's.

use evenkeel_member::client::{ApiClient, RequestError};
use evenkeel_shared::identity::AGENT_VERSION_ANNOTATION;
use evenkeel_shared::{
    cluster::{Cluster, ClusterSpec, SyncMode},
    identity::{IGNORED_SPEC_ANNOTATION, REMOVED},
};
use serde_json::{Map, Value, json};

use crate::location::{self, Location};

/// The API path of Clusters.
pub(crate) const CLUSTERS_PATH: &str = "/apis/cluster.karmada.io/v1alpha1/clusters";

/// An error in registering the member.
#[derive(Debug, thiserror::Error)]
pub enum RegisterError {
    #[error(
        "the name {name} belongs to another cluster (its ID is {other}, this member's is {own}): choose \
         another --cluster-name, or delete the other Cluster first"
    )]
    NameConflict {
        name: String,
        other: String,
        own: String,
    },
    #[error("failed to get the member's cluster ID (the UID of its kube-system namespace): {0}")]
    Member(RequestError),
    #[error("failed to list the member's nodes for their region and zones: {0}")]
    Nodes(RequestError),
    #[error(
        "the cluster {REMOVED}: to rejoin, give the agent a new token (create one with `evenkeel-control-plane token create \
         --cluster-name {0}`)"
    )]
    Removed(String),
    #[error("failed to register the Cluster in the control plane: {0}")]
    Control(RequestError),
}

impl RegisterError {
    fn of(cluster: &str, failure: RequestError) -> Self {
        if is_removal(&failure) {
            Self::Removed(cluster.to_owned())
        } else {
            Self::Control(failure)
        }
    }
}

/// Returns whether a request was rejected because the cluster was removed after the certificate or token was issued.
pub(crate) fn is_removal(failure: &RequestError) -> bool {
    matches!(failure, RequestError::Refused(status) if status.code == 403 && status.message.contains(REMOVED))
}

/// The values that the agent sets in the Cluster's spec.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Registration {
    pub name: String,
    /// The UID of the member's kube-system namespace.
    pub id: String,
    pub provider: Option<String>,
    pub region: Option<String>,
    pub zones: Option<Vec<String>>,
    /// The labels of a Cluster that the agent creates.
    pub labels: std::collections::BTreeMap<String, String>,
    pub endpoint: String,
}

impl Registration {
    /// Takes the region and zones from the nodes, unless a flag or the Cluster sets them. Nodes in several regions give no region.
    fn default_to(&mut self, nodes: Location, spec: &ClusterSpec) {
        if self.region.is_none() && spec.region.is_empty() && nodes.regions.len() == 1 {
            self.region = nodes.regions.into_iter().next();
        }
        if self.zones.is_none() && spec.zones.is_empty() && !nodes.zones.is_empty() {
            self.zones = Some(nodes.zones.into_iter().collect());
        }
    }
}

/// The action that registers the Cluster.
#[derive(Debug, PartialEq)]
enum RegistrationAction {
    Create(Box<Cluster>),
    /// Updates the Cluster with this merge patch.
    Patch(Value),
    Keep,
    Reject(String),
}

/// Plans the registration. Fields whose flags are unset keep their current values. After the first registration the control plane
/// ignores the others too, and records them in an annotation.
fn plan_registration(
    existing: Option<&Cluster>,
    registration: &Registration,
) -> RegistrationAction {
    let Some(existing) = existing else {
        let mut cluster = Cluster::new(
            &registration.name,
            ClusterSpec {
                id: registration.id.clone(),
                sync_mode: Some(SyncMode::Pull),
                api_endpoint: registration.endpoint.clone(),
                provider: registration.provider.clone().unwrap_or_default(),
                region: registration.region.clone().unwrap_or_default(),
                zones: registration.zones.clone().unwrap_or_default(),
                ..ClusterSpec::default()
            },
        );
        cluster.metadata.labels =
            Some(registration.labels.clone()).filter(|labels| !labels.is_empty());
        return RegistrationAction::Create(Box::new(cluster));
    };
    let spec = &existing.spec;
    if !spec.id.is_empty() && spec.id != registration.id {
        return RegistrationAction::Reject(spec.id.clone());
    }
    let mut patch = Map::new();
    let mut text = |field: &str, current: &str, desired: Option<&String>| {
        if let Some(desired) = desired.filter(|desired| *desired != current) {
            patch.insert(field.to_owned(), json!(desired));
        }
    };
    text("id", &spec.id, Some(&registration.id));
    let endpoint = spec.id.is_empty().then_some(&registration.endpoint);
    text("apiEndpoint", &spec.api_endpoint, endpoint);
    text("provider", &spec.provider, registration.provider.as_ref());
    text("region", &spec.region, registration.region.as_ref());
    if registration
        .zones
        .as_ref()
        .is_some_and(|zones| *zones != spec.zones)
    {
        patch.insert("zones".to_owned(), json!(registration.zones));
        if !spec.zone.is_empty() {
            patch.insert("zone".to_owned(), Value::Null);
        }
    }
    if spec.sync_mode != Some(SyncMode::Pull) {
        patch.insert("syncMode".to_owned(), json!(SyncMode::Pull));
    }
    if !patch.is_empty() {
        RegistrationAction::Patch(json!({ "spec": patch }))
    } else if ignored_spec(existing).is_some() {
        RegistrationAction::Patch(
            json!({"metadata": {"annotations": {IGNORED_SPEC_ANNOTATION: null}}}),
        )
    } else {
        RegistrationAction::Keep
    }
}

/// Returns the agent's settings that the control plane has ignored, as JSON.
fn ignored_spec(cluster: &Cluster) -> Option<&String> {
    cluster
        .metadata
        .annotations
        .as_ref()?
        .get(IGNORED_SPEC_ANNOTATION)
}

/// Returns the member's cluster ID, which is the UID of its kube-system namespace.
pub(crate) async fn member_id(member: &ApiClient) -> Result<String, RegisterError> {
    let namespace: Value = member
        .get("/api/v1/namespaces/kube-system")
        .await
        .map_err(RegisterError::Member)?;
    match namespace["metadata"]["uid"].as_str() {
        Some(uid) if !uid.is_empty() => Ok(uid.to_owned()),
        _ => Err(RegisterError::Member(RequestError::Garbled(
            "the namespace has no UID".to_owned(),
        ))),
    }
}

/// Returns the already registered Cluster if `error` means that the member is unavailable. The cluster ID cannot be compared
/// then, but the agent's certificate is valid only for this Cluster.
pub(crate) async fn find_registered(
    control: &ApiClient,
    name: &str,
    error: &RegisterError,
) -> Result<Option<Cluster>, RegisterError> {
    match error {
        RegisterError::Member(failure) if failure.is_passing() => {
            let found = control
                .find::<Cluster>(&format!("{CLUSTERS_PATH}/{name}"))
                .await;
            let cluster = found.map_err(|failure| RegisterError::of(name, failure))?;
            Ok(cluster.filter(|cluster| !cluster.spec.id.is_empty()))
        }
        _ => Ok(None),
    }
}

/// Makes one attempt to create or update the Cluster.
pub(crate) async fn register(
    control: &ApiClient,
    member: &ApiClient,
    mut registration: Registration,
) -> Result<Cluster, RegisterError> {
    let (name, path) = (
        registration.name.clone(),
        format!("{CLUSTERS_PATH}/{}", registration.name),
    );
    let to_error = |failure| RegisterError::of(&name, failure);
    let existing: Option<Cluster> = control.find(&path).await.map_err(to_error)?;
    let spec = existing
        .as_ref()
        .map_or_default(|cluster| cluster.spec.clone());
    // A cluster that has joined keeps its location, because a new one would move workloads.
    if spec.id.is_empty() && (registration.region.is_none() || registration.zones.is_none()) {
        match location::of_nodes(member).await {
            Ok(nodes) => registration.default_to(nodes, &spec),
            Err(error) if error.is_passing() => return Err(RegisterError::Nodes(error)),
            Err(error) => {
                tracing::warn!(%error, "failed to list the nodes, so their region and zones are no defaults for the Cluster");
            }
        }
    }
    if let Some(labels) = existing
        .as_ref()
        .map(|cluster| cluster.metadata.labels.clone().unwrap_or_default())
        && registration
            .labels
            .iter()
            .any(|(key, value)| labels.get(key) != Some(value))
    {
        tracing::warn!(
            "--cluster-labels differs from the existing Cluster and is ignored; an administrator can run `kubectl label cluster {name}`"
        );
    }
    match plan_registration(existing.as_ref(), &registration) {
        RegistrationAction::Create(mut cluster) => {
            let version = (
                AGENT_VERSION_ANNOTATION.to_owned(),
                env!("CARGO_PKG_VERSION").to_owned(),
            );
            cluster.metadata.annotations = Some([version].into());
            control
                .create(CLUSTERS_PATH, &cluster)
                .await
                .map_err(to_error)
        }
        RegistrationAction::Patch(patch) => {
            let cluster: Cluster = control.merge(&path, &patch).await.map_err(to_error)?;
            if let Some(ignored) = ignored_spec(&cluster) {
                let ClusterSpec {
                    provider,
                    region,
                    zones,
                    ..
                } = &cluster.spec;
                tracing::warn!(
                    ignored,
                    provider,
                    region,
                    ?zones,
                    "the agent's flags differ from its Cluster and are ignored; only an administrator can change the provider, region and zones"
                );
            }
            Ok(cluster)
        }
        RegistrationAction::Keep => Ok(existing.unwrap_or_default()),
        RegistrationAction::Reject(other) => Err(RegisterError::NameConflict {
            name: registration.name.clone(),
            other,
            own: registration.id.clone(),
        }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn registration() -> Registration {
        Registration {
            name: "m1".into(),
            id: "uid-1".into(),
            provider: None,
            region: Some("eu".into()),
            zones: Some(vec!["eu-1".into()]),
            endpoint: "https://m1:6443".into(),
            ..Registration::default()
        }
    }

    fn created() -> Cluster {
        match plan_registration(None, &registration()) {
            RegistrationAction::Create(cluster) => *cluster,
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_new_cluster_is_created_in_pull_mode() {
        let spec = created().spec;
        assert_eq!(spec.sync_mode, Some(SyncMode::Pull));
        assert_eq!((spec.id.as_str(), spec.region.as_str()), ("uid-1", "eu"));
    }

    #[test]
    fn a_restart_changes_nothing() {
        assert_eq!(
            plan_registration(Some(&created()), &registration()),
            RegistrationAction::Keep
        );
    }

    #[test]
    fn only_configured_fields_that_differ_are_patched() {
        let mut existing = created();
        existing.spec.provider = "set by an administrator".into();
        existing.spec.region = "us".into();
        existing.spec.zone = "us-1".into();
        existing.spec.zones = vec![];
        assert_eq!(
            plan_registration(Some(&existing), &registration()),
            RegistrationAction::Patch(
                json!({"spec": {"region": "eu", "zones": ["eu-1"], "zone": null}})
            )
        );
        let without_flags = Registration {
            region: None,
            zones: None,
            ..registration()
        };
        assert_eq!(
            plan_registration(Some(&existing), &without_flags),
            RegistrationAction::Keep
        );
    }

    #[test]
    fn a_cluster_without_an_id_is_adopted() {
        let mut existing = created();
        existing.spec.id = String::new();
        assert_eq!(
            plan_registration(Some(&existing), &registration()),
            RegistrationAction::Patch(json!({"spec": {"id": "uid-1"}}))
        );
    }

    #[test]
    fn the_name_of_another_cluster_is_rejected() {
        let mut existing = created();
        existing.spec.id = "uid-2".into();
        assert_eq!(
            plan_registration(Some(&existing), &registration()),
            RegistrationAction::Reject("uid-2".into())
        );
    }
}
