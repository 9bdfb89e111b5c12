//! Reconciles one Work: applies its manifests, removes what it no longer names, and writes its status.

use std::{collections::HashMap, sync::Arc};

use evenkeel_shared::{
    well_known::EXECUTION_FINALIZER,
    work::{Health, Work, WorkStatus},
};
use serde_json::{Value, json};

use super::{
    diagnosis,
    health::health,
    manifest::{ObjectKey, digest, stamped},
    member::{Served, scoped},
    projection::projection,
    reflect::reflect,
    retention::{was_autoscaled, watched},
    status,
    status::{Fate, Pods},
};
use crate::{
    client::{Caller, Failure},
    clock,
    status::apis::Catalogue,
    watcher::escape,
};

/// The cached state of an object that the agent applied.
#[derive(Clone, Debug)]
pub struct Placed {
    pub served: Served,
    /// The hash of the applied manifest.
    pub desired: u64,
    /// The hash of the manifest's fields in the live object. `None` means that the object has drifted or was deleted.
    pub projection: Option<u64>,
    /// The resourceVersion of the live object that this state was read from.
    pub version: u64,
    pub status: Option<Value>,
    pub health: Health,
    /// Whether the object is a pre-existing Namespace. It lacks the managed label, so the watch does not see it.
    pub shared: bool,
    /// Whether a HorizontalPodAutoscaler was the last to set the replicas.
    pub autoscaled: bool,
    /// Whether the watch delivered the object's deletion, so that `status` is its final status.
    pub deletion_observed: bool,
}

impl Placed {
    /// Builds the cached state from a live object.
    pub fn seen(served: Served, desired: &Value, live: &Value) -> Self {
        let (status, health) = match reflect(live) {
            Ok(status) => (status, health(live)),
            Err(error) => {
                tracing::debug!(%error, "failed to extract object status");
                (None, Health::Unknown)
            }
        };
        Self {
            served,
            desired: digest(desired),
            projection: Some(projection(&watched(desired, live), live)),
            version: version(live),
            status,
            health,
            shared: false,
            autoscaled: was_autoscaled(desired, live),
            deletion_observed: false,
        }
    }
}

/// Returns an object's resourceVersion as a number, for ordering events.
pub fn version(object: &Value) -> u64 {
    let text = object["metadata"]["resourceVersion"].as_str();
    text.and_then(|text| text.parse().ok()).unwrap_or_default()
}

/// The applied objects of one Work.
pub type Objects = HashMap<ObjectKey, Placed>;

/// The result of one reconcile of a Work.
#[derive(Debug)]
pub struct Pass {
    /// The objects that are applied after the reconcile.
    pub objects: Objects,
    /// The updated Work, if its status was written.
    pub work: Option<Work>,
    /// The error for which the Work must be requeued.
    pub unfinished: Option<String>,
    /// Whether a kind was missing from API discovery, which should therefore be refreshed.
    pub catalogue_missed: bool,
    /// Whether a Namespace or a CRD was applied for the first time, which may unblock other Works.
    pub opened: bool,
    /// Whether the Work's deletion is complete.
    pub retired: bool,
    /// Whether a removal is deferred until the list of Works is complete.
    pub held: bool,
    /// Whether the pods of a workload may not be running.
    pub suspect: bool,
    /// The kinds and uids of the objects that were deleted.
    pub deleted: Vec<(Served, String)>,
}

impl Pass {
    pub(super) fn new(objects: Objects) -> Self {
        Self {
            objects,
            work: None,
            unfinished: None,
            catalogue_missed: false,
            opened: false,
            retired: false,
            held: false,
            suspect: false,
            deleted: Vec::new(),
        }
    }

    pub(super) fn fail(&mut self, why: impl Into<String>) {
        self.unfinished = Some(why.into());
    }

    /// Records a failed removal. A 404 or incomplete discovery suggests that the kind has moved to another version.
    pub(super) fn kept(&mut self, failure: &Failure, why: String) {
        self.catalogue_missed |= failure.is_not_found() || matches!(failure, Failure::Unread(_));
        self.fail(why);
    }
}

/// The clients and the API discovery data that one reconcile uses.
#[derive(Clone)]
pub struct Reconciler {
    pub control: Caller,
    pub member: Caller,
    pub catalogue: Arc<Catalogue>,
    /// Whether the list of Works is complete. No object is removed until it is.
    pub may_remove: bool,
    /// Whether to query the member for the reason why pods are not running.
    pub diagnose: bool,
}

fn work_path(namespace: &str, name: &str) -> String {
    format!(
        "/apis/work.karmada.io/v1alpha1/namespaces/{namespace}/works/{}",
        escape(name)
    )
}

impl Reconciler {
    /// Reconciles the Work once. `cached` holds the objects that earlier reconciles applied.
    pub async fn run(&self, work: Arc<Work>, known: Objects) -> Pass {
        if work.metadata.deletion_timestamp.is_some() {
            return self.retire(&work, known).await;
        }
        if work.spec.suspend_dispatching {
            let unchanged = work.spec.workload.manifests.iter().all(|manifest| {
                let desired = digest(&stamped(manifest, &work));
                known.values().any(|placed| placed.desired == desired)
            });
            let mut pass = Pass::new(known);
            let status = status::suspended(&work, unchanged, clock::now());
            self.write_status(&work, &status, &mut pass).await;
            return pass;
        }
        if work.spec.workload.manifests.is_empty() {
            // An empty manifest list removes nothing. The objects stay until the Work is deleted.
            let mut pass = Pass::new(known);
            let status = status::empty(&work, clock::now());
            self.write_status(&work, &status, &mut pass).await;
            return pass;
        }
        let mut pass = Pass::new(known);
        let work = match self.with_finalizer(&work).await {
            Ok(Some(newer)) => Arc::new(newer),
            Ok(None) => work,
            Err(failure) => {
                pass.fail(format!("failed to add finalizer to Work: {failure}"));
                return pass;
            }
        };
        let results = self.place(&work, &mut pass).await;
        self.prune(&work, &results, &mut pass).await;
        for result in &results {
            if let Fate::Failed(why) | Fate::Unasked(why) | Fate::Rejected { why, .. } =
                &result.fate
            {
                pass.fail(why.as_str());
            }
        }
        let pods = self.check_pods(&mut pass).await;
        let status = status::delivered(&work, &results, &pods, clock::now());
        self.write_status(&work, &status, &mut pass).await;
        pass
    }

    /// Finds the first workload for which the member reports why its pods are not running.
    async fn check_pods(&self, pass: &mut Pass) -> Pods {
        let suspects = pass.objects.iter();
        let mut suspects: Vec<_> = suspects
            .filter(|(key, placed)| diagnosis::is_suspect(key, placed))
            .collect();
        suspects.sort_by_key(|(key, _)| *key);
        pass.suspect = !suspects.is_empty();
        if pass.suspect && !self.diagnose {
            return Pods::NotAsked;
        }
        for (key, placed) in suspects {
            match diagnosis::diagnose(&self.member, key, placed).await {
                Ok(Some(cause)) => return Pods::Stalled(key.clone(), cause),
                Err(failure) if failure.is_passing() => return Pods::NotAsked,
                Err(failure) => {
                    tracing::debug!(object = %key, error = %failure, "failed to diagnose pods");
                }
                Ok(None) => {}
            }
        }
        Pods::NoCause
    }

    /// Reads another Work of the same cluster from the control plane.
    pub(super) async fn find_work(
        &self,
        namespace: &str,
        name: &str,
    ) -> Result<Option<Work>, Failure> {
        self.control.find(&work_path(namespace, name)).await
    }

    /// Adds the agent's finalizer if it is missing, and returns the updated Work. It precedes any apply, to ensure cleanup.
    async fn with_finalizer(&self, work: &Work) -> Result<Option<Work>, Failure> {
        let mut finalizers = work.metadata.finalizers.clone().unwrap_or_default();
        if finalizers.iter().any(|name| name == EXECUTION_FINALIZER) {
            return Ok(None);
        }
        finalizers.push(EXECUTION_FINALIZER.to_owned());
        self.set_finalizers(work, &finalizers).await.map(Some)
    }

    pub(super) async fn set_finalizers(
        &self,
        work: &Work,
        finalizers: &[String],
    ) -> Result<Work, Failure> {
        let patch = json!({"metadata": {
            "resourceVersion": work.metadata.resource_version,
            "finalizers": finalizers,
        }});
        let path = work_path(work.namespace(), work.name());
        self.control.merge(&path, &patch).await
    }

    /// Applies all manifests, Namespaces and CRDs first.
    async fn place(&self, work: &Work, pass: &mut Pass) -> Vec<status::Result> {
        let manifests = &work.spec.workload.manifests;
        let mut results: Vec<_> = manifests
            .iter()
            .enumerate()
            .map(|(ordinal, manifest)| {
                let (key, fate) = match ObjectKey::of(manifest) {
                    Ok(key) => (
                        Some(scoped(&self.catalogue, key)),
                        Fate::Unasked(String::new()),
                    ),
                    Err(why) => (None, Fate::Failed(why.to_owned())),
                };
                status::Result {
                    ordinal,
                    key,
                    plural: String::new(),
                    fate,
                }
            })
            .collect();
        let mut order: Vec<usize> = (0..results.len()).collect();
        order.sort_by_key(|index| results[*index].key.as_ref().map_or(0, ObjectKey::rank));
        for index in order {
            let Some(key) = results[index].key.clone() else {
                continue;
            };
            let Some(served) = Served::find(&self.catalogue, &key) else {
                pass.catalogue_missed = true;
                results[index].fate = Fate::Failed(format!(
                    "the member cluster does not serve {} {}",
                    key.api_version, key.kind
                ));
                continue;
            };
            results[index].plural.clone_from(&served.plural);
            let desired = stamped(&manifests[index], work);
            results[index].fate = self.place_one(work, &key, served, desired, pass).await;
        }
        results
    }

    async fn place_one(
        &self,
        work: &Work,
        key: &ObjectKey,
        served: Served,
        desired: Value,
        pass: &mut Pass,
    ) -> Fate {
        let current = pass.objects.get(key).is_some_and(|placed| {
            placed.projection.is_some() && placed.desired == digest(&desired)
        });
        if !current {
            match self.apply(work, key, &served, &desired, pass).await {
                Ok(placed) => {
                    if key.rank() < 2 && !pass.objects.contains_key(key) {
                        pass.opened = true;
                    }
                    pass.objects.insert(key.clone(), placed);
                }
                Err(fate) => return fate,
            }
        }
        match pass.objects.get(key) {
            Some(placed) => Fate::Placed {
                status: placed.status.clone(),
                health: placed.health.clone(),
            },
            None => Fate::Unasked("the object's state is unknown".to_owned()),
        }
    }

    pub(super) async fn write_status(&self, work: &Work, status: &WorkStatus, pass: &mut Pass) {
        let Some(patch) = status::patch(work, status) else {
            return;
        };
        let path = format!("{}/status", work_path(work.namespace(), work.name()));
        match self.control.merge::<_, Work>(&path, &patch).await {
            Ok(newer) => pass.work = Some(newer),
            Err(failure) if failure.is_not_found() => {}
            Err(failure) => pass.fail(format!("failed to update Work status: {failure}")),
        }
    }
}
