//! The fields of a Cluster that controllers read, and how they are parsed.

use std::{
    collections::{BTreeMap, HashMap},
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};

use evenkeel_placement::fleet::{Apis, ClusterView};
use evenkeel_shared::{
    cluster::{
        ApiEnablement, Cluster, ClusterSpec, ClusterStatus, ResourceModel, ResourceSummary,
        SyncMode,
    },
    well_known,
};
use evenkeel_shared::{
    delivery::CREDENTIALS_INVALID,
    pause::{Pause, Stops},
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, ObjectMeta, Time};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::cache::readiness::{HealthState, Mode, Ready};

/// The fields of a Cluster that controllers read.
#[derive(Clone, Debug, PartialEq)]
pub struct ClusterSummary {
    pub uid: Arc<str>,
    pub mode: Mode,
    /// The status of every condition, by condition type.
    pub conditions: BTreeMap<String, String>,
    /// The Ready condition, if the cluster has one.
    pub ready: Option<Condition>,
    /// Whether the Cluster has a deletion timestamp.
    pub terminating: bool,
    /// Whether the Cluster has the control plane's finalizer.
    pub has_finalizer: bool,
    /// The taints in `spec.taints`.
    pub taints: Vec<k8s_openapi::api::core::v1::Taint>,
    /// The annotations, which override policies may substitute.
    pub annotations: BTreeMap<String, String>,
    /// The scheduler's view of the cluster.
    pub view: Arc<ClusterView>,
}

impl ClusterSummary {
    pub fn readiness(&self) -> Ready {
        self.ready
            .as_ref()
            .map_or(Ready::Never, |ready| Ready::from_status(&ready.status))
    }

    /// Returns why nothing may be changed in the cluster.
    pub fn pause(&self) -> Option<Pause> {
        self.view.pause.clone()
    }

    pub fn stops(&self) -> Stops {
        match &self.view.pause {
            Some(Pause::Stop(stops)) => stops.clone(),
            _ => Stops::default(),
        }
    }

    /// Returns whether an administrator has paused the cluster.
    pub fn is_stopped(&self) -> bool {
        self.annotations
            .contains_key(evenkeel_shared::pause::PAUSED_ANNOTATION)
    }

    pub fn is_pulled(&self) -> bool {
        self.mode == Mode::Pull
    }

    /// Returns whether the cluster is not Ready only because the credential for its member is missing or rejected.
    pub fn lacks_credentials(&self) -> bool {
        (self.ready.as_ref()).is_some_and(|ready| ready.reason == CREDENTIALS_INVALID)
    }

    /// Returns whether the two summaries are equal apart from capacity and topology.
    pub(super) fn eq_ignoring_capacity(&self, other: &Self) -> bool {
        self.is_planned_alike(other)
            && self.conditions == other.conditions
            && self.has_finalizer == other.has_finalizer
            && self.annotations == other.annotations
    }

    /// Returns whether the two summaries are equal in what each plan reads, apart from capacity and topology.
    pub(super) fn is_planned_alike(&self, other: &Self) -> bool {
        let Self {
            uid,
            mode,
            conditions: _,
            ready,
            terminating,
            has_finalizer: _,
            taints,
            annotations: _,
            view,
        } = self;
        *uid == other.uid
            && *mode == other.mode
            && *ready == other.ready
            && *terminating == other.terminating
            && *taints == other.taints
            && view.is_alike(&other.view)
    }

    pub fn health_state(&self) -> HealthState {
        HealthState {
            uid: Arc::clone(&self.uid),
            mode: self.mode,
            ready: self.readiness(),
        }
    }
}

/// The maximum number of distinct resource model lists that are interned.
const MAX_INTERNED_MODELS: usize = 32;

/// Parses Clusters into summaries that share their long lists.
#[derive(Default)]
pub(super) struct Parser {
    /// Interned API lists, by the hash of their JSON. Most clusters serve the same APIs.
    apis: Mutex<HashMap<u64, Arc<Apis>>>,
    /// Interned resource model lists, at most [`MAX_INTERNED_MODELS`]. Most clusters have the same list.
    models: Mutex<Vec<Arc<[ResourceModel]>>>,
}

impl Parser {
    pub(super) fn parse(&self, json: &[u8]) -> Result<ClusterSummary, serde_json::Error> {
        // Validating UTF-8 once for the whole document is faster than validating each string.
        let json = std::str::from_utf8(json).map_err(serde::de::Error::custom)?;
        let partial: PartialCluster<'_> = serde_json::from_str(json)?;
        let finalizers = partial.metadata.finalizers.unwrap_or_default();
        let uid = partial.metadata.uid.unwrap_or_default();
        let apis = match partial.status.api_enablements {
            Some(text) => self.apis(text.get())?,
            None => Arc::default(),
        };
        let cluster = Cluster {
            metadata: ObjectMeta {
                name: partial.metadata.name,
                labels: partial.metadata.labels,
                // They say whether the cluster is paused.
                annotations: partial.metadata.annotations.clone(),
                deletion_timestamp: partial.metadata.deletion_timestamp,
                ..ObjectMeta::default()
            },
            spec: partial.spec,
            status: Some(ClusterStatus {
                conditions: partial.status.conditions.unwrap_or_default(),
                resource_summary: partial.status.resource_summary,
                ..ClusterStatus::default()
            }),
        };
        let mut view = ClusterView::of(&cluster);
        view.apis = apis;
        if let Some(resources) = view.resources.as_mut().and_then(Arc::get_mut) {
            self.intern_models(&mut resources.models);
        }
        let mut annotations = partial.metadata.annotations.unwrap_or_default();
        // It changes all through a download, and each change of a summary wakes the controllers.
        annotations.remove(evenkeel_shared::backlog::ANNOTATION);
        Ok(ClusterSummary {
            uid: uid.into(),
            mode: match &cluster.spec.sync_mode {
                Some(SyncMode::Push) => Mode::Push,
                _ => Mode::Pull,
            },
            conditions: cluster
                .status
                .iter()
                .flat_map(|status| &status.conditions)
                .map(|condition| (condition.type_.clone(), condition.status.clone()))
                .collect(),
            ready: cluster.condition(well_known::READY).cloned(),
            terminating: view.terminating,
            has_finalizer: finalizers
                .iter()
                .any(|name| name == well_known::CLUSTER_FINALIZER),
            taints: cluster.spec.taints,
            annotations,
            view: Arc::new(view),
        })
    }

    /// Replaces `models` with an equal list that another cluster already uses, if there is one.
    fn intern_models(&self, models: &mut Arc<[ResourceModel]>) {
        let mut known = self.models.lock();
        if let Some(same) = known.iter().find(|known| *known == models) {
            models.clone_from(same);
            return;
        }
        if known.len() >= MAX_INTERNED_MODELS {
            // Drop the lists that no cluster uses.
            known.retain(|models| Arc::strong_count(models) > 1);
        }
        if known.len() < MAX_INTERNED_MODELS {
            known.push(Arc::clone(models));
        }
    }

    /// Parses `status.apiEnablements` into a list that is shared by all clusters with the same JSON.
    fn apis(&self, text: &str) -> Result<Arc<Apis>, serde_json::Error> {
        let mut hasher = DefaultHasher::new();
        text.hash(&mut hasher);
        let hash = hasher.finish();
        if let Some(known) = self.apis.lock().get(&hash) {
            return Ok(Arc::clone(known));
        }
        let groups: Vec<ApiEnablement> = serde_json::from_str(text)?;
        let apis = groups
            .iter()
            .flat_map(|group| {
                group
                    .resources
                    .iter()
                    .map(|resource| (group.group_version.clone(), resource.kind.clone()))
            })
            .collect::<Apis>();
        let apis = Arc::new(apis);
        let mut known = self.apis.lock();
        // Drop the lists that no cluster uses.
        known.retain(|_, apis| Arc::strong_count(apis) > 1);
        known.insert(hash, Arc::clone(&apis));
        Ok(apis)
    }
}

/// The parts of a Cluster's JSON that the cache parses. The rest, such as `managedFields`, is skipped.
#[derive(Deserialize)]
struct PartialCluster<'a> {
    metadata: PartialMetadata,
    #[serde(default)]
    spec: ClusterSpec,
    #[serde(default, borrow)]
    status: PartialStatus<'a>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct PartialMetadata {
    name: Option<String>,
    uid: Option<String>,
    labels: Option<BTreeMap<String, String>>,
    annotations: Option<BTreeMap<String, String>>,
    finalizers: Option<Vec<String>>,
    deletion_timestamp: Option<Time>,
}

#[derive(Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct PartialStatus<'a> {
    conditions: Option<Vec<Condition>>,
    resource_summary: Option<ResourceSummary>,
    #[serde(borrow)]
    api_enablements: Option<&'a RawValue>,
}
