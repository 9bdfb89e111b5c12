//! The WorkloadRebalancer controller: triggers one rescheduling of each listed workload's binding and records the result.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use evenkeel_api::{
    kind::{Kind, Table},
    loopback::{Client, Preconditions},
    status::StatusError,
};
use evenkeel_control_plane_common::clock;
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue};
use evenkeel_shared::{
    binding::ResourceBinding,
    condition, names,
    rebalancer::{
        ObservedWorkload, RebalanceResult, RebalancedWorkload, RebalancerStatus, WorkloadRebalancer,
    },
};
use evenkeel_store::{Key, Store};
use jiff::Timestamp;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

/// The number of WorkloadRebalancers that are reconciled concurrently.
const CONCURRENCY: usize = 4;
/// The failure reason for a workload that has no binding. Karmada uses the same reason.
const NO_BINDING: &str = "ReferencedBindingNotFound";

/// Reconciles WorkloadRebalancers.
pub struct Controller {
    store: Store,
    client: Client,
    requests: Arc<Kind>,
    bindings: Arc<Kind>,
    cluster_bindings: Arc<Kind>,
}

/// Returns the workloads in the spec that have no result in the status yet.
fn remaining(request: &WorkloadRebalancer) -> Vec<&RebalancedWorkload> {
    let status = request.status.as_ref();
    let seen = status.map_or(&[][..], |status| status.observed_workloads.as_slice());
    let is_new = |workload: &&RebalancedWorkload| {
        let mut seen = seen.iter().filter(|one| one.result.is_some());
        seen.all(|one| one.workload != **workload)
    };
    request.spec.workloads.iter().filter(is_new).collect()
}

/// Returns the status after all workloads are processed. A successful result is kept even if its workload leaves the spec.
fn finished_status(
    request: &WorkloadRebalancer,
    results: Vec<ObservedWorkload>,
    now: Timestamp,
) -> RebalancerStatus {
    let before = request.status.clone().unwrap_or_default();
    let is_retained = |one: &ObservedWorkload| {
        one.result == Some(RebalanceResult::Successful)
            || request.spec.workloads.contains(&one.workload)
    };
    let changed = !results.is_empty() || before.finish_time.is_none();
    let mut all = before.observed_workloads;
    all.retain(|one| one.result.is_some() && is_retained(one));
    all.extend(results);
    let order = |one: &ObservedWorkload| {
        let workload = &one.workload;
        [
            workload.api_version.clone(),
            workload.kind.clone(),
            workload.namespace.clone(),
            workload.name.clone(),
        ]
    };
    all.sort_by_cached_key(order);
    RebalancerStatus {
        observed_workloads: all,
        observed_generation: request.metadata.generation,
        finish_time: if changed {
            Some(Time(condition::whole_second(now)))
        } else {
            before.finish_time
        },
    }
}

/// Returns the time until a finished WorkloadRebalancer is deleted, or `None` if it is unfinished or has no TTL.
fn remaining_ttl(request: &WorkloadRebalancer, now: Timestamp) -> Option<Duration> {
    let finished = request.status.as_ref()?.finish_time.as_ref()?.0;
    let ttl = request.spec.ttl_seconds_after_finished?;
    let remaining = i64::from(ttl) - now.duration_since(finished).as_secs();
    Some(Duration::from_secs(u64::try_from(remaining).unwrap_or(0)))
}

impl evenkeel_runtime::Controller for Controller {
    type Key = Key;
    const NAME: &'static str = "rebalancer";
    const CONCURRENCY: usize = CONCURRENCY;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<Self::Key> {
        let queue = WorkQueue::default();
        let changes = queue.clone();
        runtime
            .watch(self.requests.resource(), move |event| {
                changes.add(event.object.key.clone());
            })
            .await;
        queue
    }

    async fn reconcile(&self, key: Key) -> ReconcileResult {
        match self.reconcile_rebalancer(&key).await {
            Ok(None) => ReconcileResult::Done,
            Ok(Some(after)) => ReconcileResult::RequeueAfter(after),
            // Another writer changed the object first, so retry with its new version.
            Err(failure) if failure.reason == "Conflict" => {
                ReconcileResult::RequeueAfter(Duration::from_millis(50))
            }
            Err(failure) => {
                tracing::warn!(request = key.name(), error = %failure.message, "failed to reconcile WorkloadRebalancer");
                ReconcileResult::Failed
            }
        }
    }
}

impl Controller {
    /// # Errors
    /// Returns the name of the first kind that is not served.
    pub fn new(store: Store, client: Client, table: &Table) -> Result<Self, &'static str> {
        let find =
            |group: &str, kind: &'static str| table.find_kind(group, kind).cloned().ok_or(kind);
        Ok(Self {
            store,
            client,
            requests: find("apps.karmada.io", WorkloadRebalancer::KIND)?,
            bindings: find("work.karmada.io", "ResourceBinding")?,
            cluster_bindings: find("work.karmada.io", "ClusterResourceBinding")?,
        })
    }

    async fn reconcile_rebalancer(&self, key: &Key) -> Result<Option<Duration>, StatusError> {
        let Some(object) = self.store.get(key) else {
            return Ok(None);
        };
        let request: WorkloadRebalancer = decode(&object.json)?;
        if request.metadata.deletion_timestamp.is_some() {
            return Ok(None);
        }
        let mut results = Vec::new();
        let mut seen = BTreeSet::new();
        for workload in remaining(&request) {
            let binding = self.binding_of(workload);
            if !seen.insert((workload.namespace.clone(), binding.clone())) {
                continue;
            }
            let exists = self
                .trigger_reschedule(&request, workload, &binding)
                .await?;
            results.push(ObservedWorkload {
                workload: workload.clone(),
                result: Some(if exists {
                    RebalanceResult::Successful
                } else {
                    RebalanceResult::Failed
                }),
                reason: if exists {
                    String::new()
                } else {
                    NO_BINDING.to_owned()
                },
            });
        }
        let now = clock::now();
        let status = finished_status(&request, results, now);
        if request.status.as_ref() != Some(&status) {
            let mut request = request;
            request.status = Some(status);
            let body = encode(&request)?;
            self.client
                .update_status(&self.requests, None, body)
                .await?;
            // The watch event of this write enqueues the object again.
            return Ok(None);
        }
        match remaining_ttl(&request, now) {
            Some(left) if left.is_zero() => {
                let preconditions = Preconditions {
                    uid: request.metadata.uid.clone(),
                    ..Preconditions::default()
                };
                self.client
                    .delete(&self.requests, None, key.name(), &preconditions)
                    .await?;
                Ok(None)
            }
            left => Ok(left),
        }
    }

    fn key(&self, workload: &RebalancedWorkload, binding: &str) -> (&Arc<Kind>, Key) {
        let namespace = Some(workload.namespace.as_str()).filter(|name| !name.is_empty());
        let kind = namespace.map_or(&self.cluster_bindings, |_| &self.bindings);
        (kind, Key::new(kind.resource(), namespace, binding))
    }

    /// Returns the name of a workload's binding. It is not Karmada's if that is too long, or if a kind of another group has taken it.
    fn binding_of(&self, workload: &RebalancedWorkload) -> String {
        let group = workload
            .api_version
            .split_once('/')
            .map_or("", |(group, _)| group);
        let unique = names::unique_name(group, &workload.kind, &workload.namespace, &workload.name);
        match self.store.get(&self.key(workload, &unique).1) {
            Some(_) => unique,
            None => names::binding_name(&workload.kind, &workload.name),
        }
    }

    /// Sets a binding's `rescheduleTriggeredAt` to the request's creation time, unless it is already that late. Returns whether
    /// the binding exists.
    async fn trigger_reschedule(
        &self,
        request: &WorkloadRebalancer,
        workload: &RebalancedWorkload,
        name: &str,
    ) -> Result<bool, StatusError> {
        let (kind, key) = self.key(workload, name);
        let Some(object) = self.store.get(&key) else {
            return Ok(false);
        };
        let mut binding: ResourceBinding = decode(&object.json)?;
        let requested_at = request.metadata.creation_timestamp.clone();
        if binding.spec.reschedule_triggered_at < requested_at {
            binding.spec.reschedule_triggered_at = requested_at;
            self.client
                .update(kind, key.namespace(), encode(&binding)?)
                .await?;
        }
        Ok(true)
    }
}

fn decode<T: serde::de::DeserializeOwned>(json: &[u8]) -> Result<T, StatusError> {
    serde_json::from_slice(json).map_err(|error| StatusError::internal(error.to_string()))
}

fn encode<T: serde::Serialize>(object: &T) -> Result<serde_json::Value, StatusError> {
    serde_json::to_value(object).map_err(|error| StatusError::internal(error.to_string()))
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn workload(name: &str) -> Value {
        json!({"apiVersion": "apps/v1", "kind": "Deployment", "namespace": "shop", "name": name})
    }

    fn request(names: &[&str], observed: &[(&str, &str)]) -> WorkloadRebalancer {
        let workloads: Vec<_> = names.iter().map(|name| workload(name)).collect();
        let observed: Vec<_> = observed
            .iter()
            .map(|(name, result)| json!({"workload": workload(name), "result": result}))
            .collect();
        serde_json::from_value(json!({
            "metadata": {"name": "r", "generation": 2},
            "spec": {"workloads": workloads, "ttlSecondsAfterFinished": 60},
            "status": {"observedWorkloads": observed, "finishTime": "2026-01-02T03:04:05Z"},
        }))
        .unwrap()
    }

    fn at(text: &str) -> Timestamp {
        text.parse().unwrap()
    }

    #[test]
    fn only_workloads_without_a_result_are_processed() {
        let request = request(
            &["a", "b"],
            &[("a", "Successful"), ("c", "Successful"), ("d", "Failed")],
        );
        let left = remaining(&request);
        assert_eq!(
            left.iter().map(|one| one.name.as_str()).collect::<Vec<_>>(),
            ["b"]
        );
        let results = ObservedWorkload {
            workload: left[0].clone(),
            result: Some(RebalanceResult::Failed),
            reason: NO_BINDING.into(),
        };
        let later = at("2026-01-02T04:00:00Z");
        let status = finished_status(&request, vec![results], later);
        let names: Vec<_> = status
            .observed_workloads
            .iter()
            .map(|one| one.workload.name.as_str())
            .collect();
        assert_eq!(names, ["a", "b", "c"]);
        assert_eq!(
            (status.observed_generation, status.finish_time),
            (Some(2), Some(Time(later)))
        );
    }

    #[test]
    fn a_finished_request_expires_after_its_ttl() {
        let done = request(&["a"], &[("a", "Successful")]);
        let now = at("2026-01-02T03:04:35Z");
        let status = finished_status(&done, Vec::new(), now);
        assert_eq!(
            status.finish_time,
            done.status.as_ref().unwrap().finish_time
        );
        assert_eq!(remaining_ttl(&done, now), Some(Duration::from_secs(30)));
        assert_eq!(
            remaining_ttl(&done, at("2026-01-03T00:00:00Z")),
            Some(Duration::ZERO)
        );
    }
}
