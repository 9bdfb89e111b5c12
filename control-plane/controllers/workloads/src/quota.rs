//! The FederatedResourceQuota controller: reports the usage of each quota, and delivers its static assignments as ResourceQuotas.
//! The propagation controller enforces `spec.overall`.

use std::{sync::Arc, time::Duration};

use evenkeel_api::{
    kind::Kind,
    loopback::{Client, Preconditions},
    status::StatusError,
};
use evenkeel_control_plane_common::cache::{fleet::Fleet, quotas};
use evenkeel_planner::objects::quota;
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue};
use evenkeel_shared::{
    cluster::ResourceList,
    names,
    quota::{ClusterQuotaStatus, FederatedResourceQuota, FederatedResourceQuotaStatus},
    well_known,
};
use evenkeel_store::{Event, Key, ListQuery, Object, Scope, Store};
use serde::Deserialize as _;
use serde_json::{Value, json};

/// On the Work of a static assignment: the namespace of its quota.
const NAMESPACE_LABEL: &str = "federatedresourcequota.karmada.io/namespace";
/// Changes of a namespace's bindings within this time lead to one status update.
const DEBOUNCE: Duration = Duration::from_millis(200);
/// How often the Works of static assignments are read. Polling a few is cheaper than another watch of all Works.
const ASSIGNMENT_PERIOD: Duration = Duration::from_secs(5);

/// Reconciles FederatedResourceQuotas.
pub struct Controller {
    pub store: Store,
    pub client: Client,
    pub fleet: Arc<Fleet>,
    pub quotas: Arc<Kind>,
    pub works: Arc<Kind>,
}

impl evenkeel_runtime::Controller for Controller {
    type Key = Key;
    const NAME: &'static str = "federated_resource_quota";
    const CONCURRENCY: usize = 16;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<Self::Key> {
        let queue = WorkQueue::default();
        let changes = queue.clone();
        runtime
            .watch(quotas::resource(), move |event| {
                changes.add(event.object.key.clone());
            })
            .await;
        let (store, changes) = (self.store.clone(), queue.clone());
        let binding_changed = move |event: &Event| {
            let scope = Scope::namespace(
                quotas::resource(),
                event.object.key.namespace().unwrap_or_default(),
            );
            if let Ok(listing) = store.list(&scope, &ListQuery::default(), &|_| true) {
                changes.add_all(listing.objects.iter().map(|quota| quota.key.clone()));
            }
        };
        runtime.watch(quotas::bindings(), binding_changed).await;
        queue.add_all(evenkeel_runtime::off_worker_thread(|| {
            self.quotas_with_works()
        }));
        queue
    }

    async fn reconcile(&self, key: Key) -> ReconcileResult {
        tokio::time::sleep(DEBOUNCE).await;
        match self.reconcile_quota(&key).await {
            Ok(result) => result,
            Err(failure) if failure.reason == "Conflict" => ReconcileResult::RequeueAfter(DEBOUNCE),
            Err(failure) => {
                tracing::warn!(error = %failure.message, "failed to reconcile FederatedResourceQuota");
                ReconcileResult::Failed
            }
        }
    }
}

fn decode<T: serde::de::DeserializeOwned>(object: &Object) -> Result<T, StatusError> {
    serde_json::from_slice(&object.json).map_err(|error| StatusError::internal(error.to_string()))
}

impl Controller {
    /// Returns the quotas that Works belong to, which includes those that were deleted while no controller ran.
    fn quotas_with_works(&self) -> Vec<Key> {
        let is_assignment = |work: &Object| {
            work.attributes
                .labels
                .iter()
                .any(|(key, _)| &**key == NAMESPACE_LABEL)
        };
        let listing = self.store.list(
            &Scope::all(self.works.resource()),
            &ListQuery::default(),
            &is_assignment,
        );
        let quota_of = |work: Arc<Object>| {
            let work: Value = decode(&work).ok()?;
            let metadata = &work["spec"]["workload"]["manifests"][0]["metadata"];
            Some(Key::new(
                quotas::resource(),
                metadata["namespace"].as_str(),
                metadata["name"].as_str()?,
            ))
        };
        listing
            .into_iter()
            .flat_map(|listing| listing.objects)
            .filter_map(quota_of)
            .collect()
    }

    async fn reconcile_quota(&self, key: &Key) -> Result<ReconcileResult, StatusError> {
        let quota: Option<FederatedResourceQuota> =
            self.store.get(key).as_deref().map(decode).transpose()?;
        let assignments = quota
            .as_ref()
            .map_or(&[][..], |quota| &quota.spec.static_assignments);
        let mut reports: Vec<_> = assignments
            .iter()
            .map(|assignment| ClusterQuotaStatus {
                cluster_name: assignment.cluster_name.clone(),
                ..ClusterQuotaStatus::default()
            })
            .collect();
        let mut failure = None;
        let namespace = key.namespace().unwrap_or_default();
        let work = names::unique_name(self.quotas.group, self.quotas.kind, namespace, key.name());
        for cluster in self.fleet.names() {
            let index = assignments
                .iter()
                .position(|assignment| *assignment.cluster_name == *cluster);
            let hard = index.map(|index| &assignments[index].hard);
            match (self.reconcile_work(key, &work, &cluster, hard).await, index) {
                (Ok(reported), Some(index)) => {
                    let amounts = |field: &str| {
                        ResourceList::deserialize(&reported[field]).unwrap_or_default()
                    };
                    (reports[index].hard, reports[index].used) = (amounts("hard"), amounts("used"));
                }
                (Ok(_), None) => {}
                (Err(error), _) => failure = Some(error),
            }
        }
        // An emergency stop holds deletions back, and its end is no event here.
        let is_stopped = self
            .fleet
            .names()
            .iter()
            .any(|cluster| self.is_stopped(cluster));
        let result = if assignments.is_empty() && !is_stopped {
            ReconcileResult::Done
        } else {
            ReconcileResult::RequeueAfter(ASSIGNMENT_PERIOD)
        };
        if let Some(quota) = quota {
            self.update_status(quota, reports).await?;
        }
        failure.map_or(Ok(result), Err)
    }

    async fn update_status(
        &self,
        mut quota: FederatedResourceQuota,
        reports: Vec<ClusterQuotaStatus>,
    ) -> Result<(), StatusError> {
        let mut usage = ResourceList::new();
        for (_, used) in quotas::usage_by_binding(&self.store, quota.namespace()) {
            quota::add(&mut usage, &used);
        }
        let status = Some(FederatedResourceQuotaStatus {
            overall: quota.spec.overall.clone(),
            overall_used: quota::overall_used(&quota.spec.overall, &usage),
            aggregated_status: reports,
        });
        if quota.status == status {
            return Ok(());
        }
        quota.status = status;
        self.client
            .replace_status(&self.quotas, Some(quota.namespace()), json!(quota))
            .await
    }

    fn is_stopped(&self, cluster: &str) -> bool {
        self.fleet
            .get(cluster)
            .is_some_and(|summary| summary.is_stopped())
    }

    /// Makes a cluster have a ResourceQuota with the limits `hard`, or none. Returns the status that the cluster reports for it.
    async fn reconcile_work(
        &self,
        quota: &Key,
        name: &str,
        cluster: &str,
        hard: Option<&ResourceList>,
    ) -> Result<Value, StatusError> {
        let namespace = quota.namespace().unwrap_or_default();
        let work_namespace = names::execution_namespace(cluster);
        let stored = self.store.get(&Key::new(
            self.works.resource(),
            Some(&work_namespace),
            name,
        ));
        let current: Option<Value> = stored.as_deref().map(decode).transpose()?;
        let is_terminating = current
            .as_ref()
            .is_some_and(|work| !work["metadata"]["deletionTimestamp"].is_null());
        if is_terminating
            || self
                .fleet
                .get(cluster)
                .is_none_or(|cluster| cluster.terminating)
        {
            return Ok(Value::Null);
        }
        let work_namespace = Some(work_namespace.as_str());
        let manifests = hard.map(|hard| {
            json!([{"apiVersion": "v1", "kind": "ResourceQuota", "metadata": {"namespace": namespace, "name": quota.name()}, "spec": {"hard": hard}}])
        });
        match (current, manifests) {
            (None, None) => {}
            (Some(_), None) if self.is_stopped(cluster) => {}
            (Some(_), None) => {
                self.client
                    .delete(&self.works, work_namespace, name, &Preconditions::default())
                    .await?;
            }
            (None, Some(manifests)) => {
                let work = json!({
                    "metadata": {"name": name, "labels": {NAMESPACE_LABEL: namespace}, "finalizers": [well_known::EXECUTION_FINALIZER]},
                    "spec": {"workload": {"manifests": manifests}},
                });
                self.client.add(&self.works, work_namespace, work).await?;
            }
            (Some(mut work), Some(manifests))
                if work["spec"]["workload"]["manifests"] != manifests =>
            {
                work["spec"]["workload"]["manifests"] = manifests;
                self.client
                    .replace(&self.works, work_namespace, work)
                    .await?;
            }
            (Some(work), Some(_)) => {
                return Ok(work["status"]["manifestStatuses"][0]["status"].clone());
            }
        }
        Ok(Value::Null)
    }
}
