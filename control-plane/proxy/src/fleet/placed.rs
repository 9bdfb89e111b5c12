//! Decides which pods belong to a workload that this control plane has placed. It follows their owners in the member, because any
//! pod can have a workload's labels.

use std::{
    collections::{BTreeMap, HashMap, HashSet},
    time::Duration,
};

use evenkeel_api::status::StatusError;
use evenkeel_control_plane_common::permission::guess_plural;
use evenkeel_render::template::group_of;
use evenkeel_shared::{binding::ResourceBindingSpec, well_known::MANAGED_LABEL};
use evenkeel_store::Object;
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::Value;
use tokio::time::Instant;

use super::{FleetPods, METADATA_ONLY, escaped};

/// The longest chain of owners, such as Pod, ReplicaSet, Deployment, and two custom resources.
const MAX_OWNERS: usize = 6;
const OWNER_LIFETIME: Duration = Duration::from_secs(10);
const MAX_CACHED_OWNERS: usize = 20_000;

/// A group, a kind and a name.
type Name = (String, String, String);

/// The placed objects that may have pods.
#[derive(Default)]
pub(crate) struct Placements {
    /// The objects by cluster and namespace.
    objects: BTreeMap<String, HashMap<String, HashSet<Name>>>,
    /// The UID and the name of each Job's template.
    jobs: Vec<(String, String)>,
}

fn may_have_pods(group: &str, kind: &str) -> bool {
    match group {
        "" => matches!(kind, "Pod" | "ReplicationController"),
        "autoscaling" | "policy" => false,
        _ => !group.ends_with(".k8s.io"),
    }
}

/// The object of one binding, which may have pods.
pub(crate) struct PlacedObject {
    namespace: String,
    name: Name,
    uid: String,
    /// The clusters that have it, also those that it is leaving.
    clusters: Vec<String>,
}

impl PlacedObject {
    /// Decodes a binding. Returns `None` if its object has no pods.
    pub(crate) fn of(binding: &Object) -> Option<Self> {
        #[derive(Deserialize)]
        struct Binding {
            spec: ResourceBindingSpec,
        }
        let Binding { spec } = serde_json::from_slice(&binding.json).ok()?;
        let (resource, tasks) = (spec.resource, spec.graceful_eviction_tasks);
        let group = group_of(&resource.api_version).to_owned();
        may_have_pods(&group, &resource.kind).then(|| Self {
            namespace: binding.key.namespace().unwrap_or_default().to_owned(),
            name: (group, resource.kind, resource.name),
            uid: resource.uid,
            clusters: (spec.clusters.into_iter().map(|target| target.name))
                .chain(tasks.into_iter().map(|task| task.from_cluster))
                .collect(),
        })
    }
}

impl Placements {
    pub(crate) fn of<'a>(objects: impl Iterator<Item = &'a PlacedObject>) -> Self {
        let mut placements = Self::default();
        for object in objects {
            let (group, kind, name) = &object.name;
            if group == "batch" && kind == "Job" {
                placements.jobs.push((object.uid.clone(), name.clone()));
            }
            for cluster in &object.clusters {
                let namespaces = placements.objects.entry(cluster.clone()).or_default();
                let names = namespaces.entry(object.namespace.clone()).or_default();
                names.insert(object.name.clone());
            }
        }
        placements
    }

    /// Returns the placements of one workload, which is named as `GROUP/KIND/NAME`.
    pub(super) fn only(&self, workload: &str) -> Self {
        let mut narrowed = Self::default();
        let [group, kind, name] = workload.splitn(3, '/').collect::<Vec<_>>()[..] else {
            return narrowed;
        };
        let wanted = (group.to_owned(), kind.to_owned(), name.to_owned());
        for (cluster, namespaces) in &self.objects {
            for (namespace, names) in namespaces {
                if names.contains(&wanted) {
                    let own = narrowed.objects.entry(cluster.clone()).or_default();
                    own.insert(namespace.clone(), HashSet::from([wanted.clone()]));
                }
            }
        }
        narrowed
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.objects.is_empty()
    }

    pub(crate) fn clusters(&self) -> Vec<String> {
        self.objects.keys().cloned().collect()
    }

    pub(crate) fn jobs(&self) -> &[(String, String)] {
        &self.jobs
    }

    /// Returns whether a pod's name has no random part, and its workload is in several clusters. The workload of an operator's pod is
    /// taken to be any custom resource of its namespace.
    pub(crate) fn may_have_namesake(&self, metadata: &Value) -> bool {
        if metadata["generateName"].is_string()
            && metadata["labels"]["statefulset.kubernetes.io/pod-name"].is_null()
        {
            return false;
        }
        let [namespace, name] =
            ["namespace", "name"].map(|field| metadata[field].as_str().unwrap_or_default());
        let workload = Origin::of(metadata).owner.map_or_else(
            || (String::new(), "Pod".to_owned(), name.to_owned()),
            |owner| {
                (
                    group_of(&owner.api_version).to_owned(),
                    owner.kind,
                    owner.name,
                )
            },
        );
        let clusters = || self.objects.values().filter_map(|all| all.get(namespace));
        match clusters()
            .filter(|placed| placed.contains(&workload))
            .take(2)
            .count()
        {
            0 => clusters()
                .filter(|placed| placed.iter().any(|(group, ..)| group.contains('.')))
                .nth(1)
                .is_some(),
            count => count > 1,
        }
    }
}

#[derive(Clone, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Owner {
    api_version: String,
    kind: String,
    name: String,
    uid: String,
}

/// What an object's metadata says about its origin.
#[derive(Clone)]
struct Origin {
    is_managed: bool,
    owner: Option<Owner>,
}

impl Origin {
    fn of(metadata: &Value) -> Self {
        let owners = metadata["ownerReferences"]
            .as_array()
            .map_or(&[][..], Vec::as_slice);
        let owner = owners
            .iter()
            .find(|owner| owner["controller"] == true)
            .or(owners.first());
        Self {
            is_managed: metadata["labels"][MANAGED_LABEL] == "true",
            owner: owner.and_then(|owner| Owner::deserialize(owner).ok()),
        }
    }
}

/// Returns a text that is equal for the pods of one cluster that [`FleetPods::is_placed`] treats alike.
pub(super) fn family(metadata: &Value) -> String {
    match Origin::of(metadata) {
        Origin {
            is_managed: false,
            owner: Some(owner),
        } => format!(
            "{}/{}/{}/{}/{}",
            metadata["namespace"], owner.api_version, owner.kind, owner.name, owner.uid
        ),
        _ => metadata["uid"].to_string(),
    }
}

/// The owners that were read lately, by cluster, path and UID.
#[derive(Default)]
pub(crate) struct OwnerCache(Mutex<HashMap<[String; 3], (Instant, Origin)>>);

impl FleetPods {
    /// Returns whether a pod is a placed object, or whether an object of any kind descends from one.
    pub(super) async fn is_placed(
        &self,
        placements: &Placements,
        cluster: &str,
        metadata: &Value,
    ) -> Result<bool, StatusError> {
        let [namespace, name] =
            ["namespace", "name"].map(|field| metadata[field].as_str().unwrap_or_default());
        let Some(placed) = placements
            .objects
            .get(cluster)
            .and_then(|namespaces| namespaces.get(namespace))
        else {
            return Ok(false);
        };
        let (mut object, mut origin) = (
            (String::new(), "Pod".to_owned(), name.to_owned()),
            Some(Origin::of(metadata)),
        );
        for _ in 0..MAX_OWNERS {
            match origin {
                Some(Origin {
                    is_managed: true, ..
                }) if placed.contains(&object) => return Ok(true),
                Some(Origin {
                    owner: Some(owner), ..
                }) => {
                    origin = self.origin_of(cluster, namespace, &owner).await?;
                    object = (
                        group_of(&owner.api_version).to_owned(),
                        owner.kind,
                        owner.name,
                    );
                }
                _ => break,
            }
        }
        Ok(false)
    }

    async fn origin_of(
        &self,
        cluster: &str,
        namespace: &str,
        owner: &Owner,
    ) -> Result<Option<Origin>, StatusError> {
        let group = group_of(&owner.api_version);
        let plural = self
            .server
            .registry()
            .table()
            .find_kind(group, &owner.kind)
            .map_or_else(|| guess_plural(&owner.kind), |kind| kind.plural.to_owned());
        let root = if group.is_empty() {
            "api".to_owned()
        } else {
            format!("apis/{}", escaped(group))
        };
        let version = owner.api_version.rsplit('/').next().unwrap_or_default();
        let [version, namespace, plural, name] =
            [version, namespace, &plural, &owner.name].map(escaped);
        let key = [
            cluster.to_owned(),
            format!("/{root}/{version}/namespaces/{namespace}/{plural}/{name}"),
            owner.uid.clone(),
        ];
        let cached = self.owners.0.lock().get(&key).cloned();
        if let Some((_, origin)) = cached.filter(|(at, _)| at.elapsed() < OWNER_LIFETIME) {
            return Ok(Some(origin));
        }
        let object = match self.get(cluster, &key[1], METADATA_ONLY).await {
            Ok(object) if object["metadata"]["uid"] == owner.uid => object,
            // A narrowed role hides the kinds that it does not deliver, but it must show the owners of ordinary pods.
            Err(error)
                if error.code != 404
                    && (error.code != 403 || matches!(group, "apps" | "batch")) =>
            {
                return Err(error);
            }
            _ => return Ok(None),
        };
        let origin = Origin::of(&object["metadata"]);
        let mut cache = self.owners.0.lock();
        if cache.len() >= MAX_CACHED_OWNERS {
            cache.clear();
        }
        cache.insert(key, (Instant::now(), origin.clone()));
        Ok(Some(origin))
    }
}
