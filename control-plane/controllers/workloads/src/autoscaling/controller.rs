//! The FederatedHPA controller. Once in each period it asks the workload's clusters for samples, decides on the latest ones, and scales.

use std::{
    collections::{BTreeSet, HashMap},
    sync::Arc,
};

use evenkeel_api::status::StatusError;
use evenkeel_autoscaling::{
    decision::{self, ABLE_TO_SCALE, Obstacle, SCALING_ACTIVE},
    workload::{ClusterShare, Workload},
};
use evenkeel_control_plane_common::{
    cache::{fleet::Fleet, readiness::Ready},
    clock,
    status_update::is_status_update,
};
use evenkeel_planner::{memory::TrackedBinding, objects::binding};
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue, off_worker_thread};
use evenkeel_shared::{
    autoscaling::{AutoscalerStatus, FederatedHPA, ObjectReference},
    condition,
};
use evenkeel_store::{Event, EventKind, Key};
use http::StatusCode;
use parking_lot::Mutex;
use serde_json::json;

use super::{
    exchange::{Exchange, Sight},
    query,
    scaler::{Scaler, after_error},
    target_of,
};
use crate::propagation::{ScaleTarget, reported_obstacle};

/// The namespace, the group, the kind and the name of a workload.
type TargetId = [String; 4];

/// The type and the reason of a condition that is False, and its message.
type Failure = ((&'static str, &'static str), String);

fn target_id(namespace: &str, target: &ObjectReference) -> TargetId {
    [namespace, target.group(), &target.kind, &target.name].map(str::to_owned)
}

fn is_unusual(cluster: &ClusterShare<'_>) -> bool {
    cluster.is_ready
        && !cluster.sample.is_ok_and(|sample| {
            sample.error.is_empty()
                && sample.member_autoscaler.is_empty()
                && sample.metrics.iter().all(|one| one.error.is_empty())
        })
}

/// Which autoscalers name which workload.
#[derive(Default)]
struct Targets {
    by_autoscaler: HashMap<Key, TargetId>,
    names: HashMap<TargetId, BTreeSet<String>>,
}

impl Targets {
    fn update(&mut self, event: &Event) {
        let key = &event.object.key;
        if let Some(former) = self.by_autoscaler.remove(key) {
            let names = self.names.entry(former.clone()).or_default();
            names.remove(key.name());
            if names.is_empty() {
                self.names.remove(&former);
            }
        }
        if let Some(target) =
            target_of(&event.object.json).filter(|_| event.kind != EventKind::Deleted)
        {
            let id = target_id(key.namespace().unwrap_or_default(), &target);
            (self.names.entry(id.clone()).or_default()).insert(key.name().to_owned());
            self.by_autoscaler.insert(key.clone(), id);
        }
    }
}

pub(super) struct Controller {
    scaler: Arc<Scaler>,
    fleet: Arc<Fleet>,
    exchange: Arc<Exchange>,
    targets: Mutex<Targets>,
}

impl evenkeel_runtime::Controller for Controller {
    type Key = Key;
    const NAME: &'static str = "autoscaler";
    const CONCURRENCY: usize = 8;

    async fn start(self: &Arc<Self>, runtime: &Runtime) -> WorkQueue<Key> {
        let controller = Arc::clone(self);
        let enqueue = move |event: &Event| {
            if !is_status_update(event) {
                controller.targets.lock().update(event);
                controller
                    .exchange
                    .autoscalers
                    .add(event.object.key.clone());
            }
        };
        runtime.watch(super::autoscalers(), enqueue).await;
        self.exchange.autoscalers.clone()
    }

    async fn reconcile(&self, key: Key) -> ReconcileResult {
        match self.reconcile_autoscaler(&key).await {
            Ok(true) => ReconcileResult::RequeueAfter(self.exchange.period),
            Ok(false) => {
                self.exchange.forget(&key);
                ReconcileResult::Done
            }
            Err(error) => after_error(&error),
        }
    }
}

impl Controller {
    pub(super) fn new(scaler: Arc<Scaler>, fleet: Arc<Fleet>, exchange: Arc<Exchange>) -> Self {
        Self {
            scaler,
            fleet,
            exchange,
            targets: Mutex::default(),
        }
    }

    /// Returns whether the autoscaler exists.
    async fn reconcile_autoscaler(&self, key: &Key) -> Result<bool, StatusError> {
        let Some(autoscaler) = self.scaler.read(key, |one: &FederatedHPA| &one.metadata)? else {
            return Ok(false);
        };
        let status = match self.find_workload(&autoscaler) {
            Ok((target, binding)) => self.decide(key, &autoscaler, &target, &binding),
            Err((failure, why)) => {
                self.exchange.forget(key);
                Some(decision::failed(&autoscaler, failure, &why, clock::now()))
            }
        };
        let Some(status) = status else {
            return Ok(true);
        };
        if status.current_replicas == status.desired_replicas {
            self.write_status(&autoscaler, status).await?;
        } else {
            self.scale(autoscaler, status).await?;
        }
        Ok(true)
    }

    /// Carries out a decision. The status is written first, so that no crash lets a change escape the limits on their rate, unless the
    /// last attempt has failed.
    async fn scale(
        &self,
        autoscaler: FederatedHPA,
        status: AutoscalerStatus,
    ) -> Result<(), StatusError> {
        let mut conditions = autoscaler.status.iter().flat_map(|one| &one.conditions);
        let written = if conditions.any(|one| one.reason == decision::FAILED_UPDATE) {
            autoscaler.clone()
        } else {
            self.write_status(&autoscaler, status.clone()).await?
        };
        let target = (autoscaler.namespace(), &autoscaler.spec.scale_target_ref);
        let (from, to) = (status.current_replicas, status.desired_replicas);
        let outcome = match self.scaler.scale(target, Some(from), to).await {
            Ok(()) => {
                let message = condition::find(&status.conditions, ABLE_TO_SCALE)
                    .map_or("", |one| &one.message);
                let subject = (FederatedHPA::KIND, &autoscaler.metadata);
                self.scaler
                    .record(subject, false, "SuccessfulRescale", message)
                    .await;
                status
            }
            // Another writer has set the replicas, so the decision is void.
            Err(error) if error.code == StatusCode::CONFLICT => {
                autoscaler.status.unwrap_or_default()
            }
            Err(error) => decision::not_scaled(&autoscaler, status, &error.message, clock::now()),
        };
        self.write_status(&written, outcome).await.map(drop)
    }

    /// Returns the autoscaler's template and its binding.
    fn find_workload(
        &self,
        autoscaler: &FederatedHPA,
    ) -> Result<(ScaleTarget, TrackedBinding), Failure> {
        let (namespace, reference) = (autoscaler.namespace(), &autoscaler.spec.scale_target_ref);
        let ObjectReference { kind, name, .. } = reference;
        let rival = (self
            .targets
            .lock()
            .names
            .get(&target_id(namespace, reference)))
        .and_then(|names| {
            names
                .iter()
                .find(|other| *other != autoscaler.name())
                .cloned()
        });
        if let Some(rival) = rival {
            let why = format!(
                "The FederatedHPA {rival} scales {kind} {name} too, so neither does. Delete one of them."
            );
            return Err(((SCALING_ACTIVE, "AmbiguousSelector"), why));
        }
        let scheduler = &self.scaler.scheduler;
        let target = (scheduler.scale_target(namespace, reference))
            .map_err(|why| ((ABLE_TO_SCALE, "FailedGetScaleTargetRef"), why))?;
        let binding = scheduler
            .binding_of(&target)
            .map_err(|error| error.message)
            .and_then(|binding| {
                binding.ok_or_else(|| {
                    format!("No policy claims {kind} {name}, so it runs in no cluster.")
                })
            });
        let binding = binding.map_err(|why| ((ABLE_TO_SCALE, "FailedGetBinding"), why))?;
        Ok((target, binding))
    }

    fn is_ready(&self, cluster: &str) -> bool {
        (self.fleet.get(cluster)).is_some_and(|summary| summary.readiness() == Ready::True)
    }

    /// Returns the next status, or `None` while the first sample of a cluster is awaited.
    fn decide(
        &self,
        key: &Key,
        autoscaler: &FederatedHPA,
        target: &ScaleTarget,
        binding: &TrackedBinding,
    ) -> Option<AutoscalerStatus> {
        let spec = &binding.spec;
        let assigned = (spec.clusters.iter().filter(|one| one.replicas > 0))
            .map(|one| (one.name.as_str(), (one.replicas, false)));
        // A copy that is leaving still carries load.
        let leaving = (spec.graceful_eviction_tasks.iter())
            .map(|task| {
                (
                    task.from_cluster.as_str(),
                    (task.replicas.unwrap_or(0), true),
                )
            })
            .filter(|(name, _)| self.is_ready(name) && binding::share(&spec.clusters, name) == 0);
        let (names, shares): (Vec<_>, Vec<_>) = assigned.chain(leaving).unzip();
        let query = query::of(autoscaler, (target, binding), &self.scaler.registry.table());
        let has_selector = !query.selector.is_empty();
        let member_names = self.scaler.scheduler.member_names(target);
        let sights = self.exchange.ask(key, query, &names, &member_names);
        let bounds = autoscaler.spec.min_replicas.unwrap_or(1)..=autoscaler.spec.max_replicas;
        let scheduler = &self.scaler.scheduler;
        let (pinned, mut clusters) = (scheduler.pinned_clusters(target, binding), Vec::new());
        for ((name, (assigned, is_leaving)), sight) in names.into_iter().zip(shares).zip(&sights) {
            let is_ready = self.is_ready(name);
            let sample = match sight {
                _ if !is_ready => Err("is not Ready"),
                Sight::Sample(sample) => Ok(&**sample),
                Sight::Awaited if bounds.contains(&target.replicas) => return None,
                Sight::Expired => Err("has stopped reporting metrics"),
                Sight::Awaited | Sight::Unanswered => Err(
                    "reports no metrics, because its agent is too old or its replica does not reach the leader",
                ),
            };
            clusters.push(ClusterShare {
                name,
                assigned: assigned.into(),
                is_leaving,
                is_ready,
                pin: pinned.get(name).copied(),
                takes_growth: true,
                sample,
            });
        }
        if !scheduler.is_synced() {
            return None;
        }
        // Where the growth goes matters only while a Ready cluster is silent or scales itself.
        let more =
            (target.replicas.saturating_mul(2).saturating_add(1)).min(autoscaler.spec.max_replicas);
        if more > target.replicas && clusters.iter().any(is_unusual) {
            let full = off_worker_thread(|| scheduler.full_clusters(target, binding, more));
            for cluster in &mut clusters {
                cluster.takes_growth = !full.contains(&cluster.name);
            }
        }
        let workload = Workload {
            replicas: target.replicas,
            is_divided: spec.placement.as_ref().is_some_and(binding::divides)
                || binding::is_divided(spec),
            has_selector,
            clusters,
        };
        let obstacle = |replicas| {
            if replicas == target.replicas {
                return reported_obstacle(binding, replicas);
            }
            off_worker_thread(|| scheduler.growth_obstacle(target, replicas)).unwrap_or_else(
                |error| {
                    Some(Obstacle {
                        reason: "FailedSchedule".to_owned(),
                        message: error.message,
                    })
                },
            )
        };
        Some(decision::decide(
            autoscaler,
            &workload,
            obstacle,
            clock::now(),
        ))
    }

    /// Writes a status if it differs, with a warning for each new problem. Returns the autoscaler as it then is.
    async fn write_status(
        &self,
        autoscaler: &FederatedHPA,
        status: AutoscalerStatus,
    ) -> Result<FederatedHPA, StatusError> {
        let mut next = autoscaler.clone();
        if next.status.as_ref() == Some(&status) {
            return Ok(next);
        }
        let before = next.status.replace(status).unwrap_or_default();
        let (scaler, namespace) = (&self.scaler, Some(autoscaler.namespace()));
        let written = (scaler
            .client
            .update_status(&scaler.autoscalers, namespace, json!(next)))
        .await?;
        next.metadata.resource_version = written["metadata"]["resourceVersion"]
            .as_str()
            .map(str::to_owned);
        for problem in next.status.iter().flat_map(|status| &status.conditions) {
            let known = condition::find(&before.conditions, &problem.type_);
            if decision::is_problem(problem)
                && known.is_none_or(|known| known.reason != problem.reason)
            {
                let subject = (FederatedHPA::KIND, &autoscaler.metadata);
                scaler
                    .record(subject, true, &problem.reason, &problem.message)
                    .await;
            }
        }
        Ok(next)
    }
}
