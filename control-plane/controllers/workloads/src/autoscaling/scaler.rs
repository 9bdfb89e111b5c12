//! The writes that both autoscaling controllers make.

use std::sync::Arc;

use evenkeel_api::{
    kind::{Kind, Registry},
    loopback::Client,
    status::StatusError,
};
use evenkeel_control_plane_common::{clock, event::EventRecord};
use evenkeel_runtime::ReconcileResult;
use evenkeel_shared::autoscaling::{FederatedHPA, ObjectReference};
use evenkeel_store::{Key, Store};
use http::StatusCode;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::de::DeserializeOwned;
use serde_json::{Value, json};

use super::metrics::Metrics;
use crate::propagation::Scheduler;

pub(super) use evenkeel_planner::observe::confirmation::AUTOSCALER_MANAGER as MANAGER;
/// How often a write is tried that the aggregation of the template's status keeps overtaking.
const ATTEMPTS: usize = 10;
const CONFLICT_RETRY_DELAY: std::time::Duration = std::time::Duration::from_millis(50);

pub(super) struct Scaler {
    pub store: Store,
    pub client: Client,
    pub registry: Arc<Registry>,
    pub scheduler: Arc<Scheduler>,
    pub autoscalers: Arc<Kind>,
    pub events: Arc<Kind>,
    pub metrics: Metrics,
}

/// Returns the JSON merge patch that turns `old` into `new`.
fn merge_patch(old: &Value, new: &Value) -> Value {
    let (Value::Object(old), Value::Object(new)) = (old, new) else {
        return new.clone();
    };
    let changed = (new
        .iter()
        .filter(|(field, value)| old.get(*field) != Some(value)))
    .map(|(field, value)| {
        (
            field.clone(),
            merge_patch(old.get(field).unwrap_or(&Value::Null), value),
        )
    });
    let removed = (old.keys().filter(|field| !new.contains_key(*field)))
        .map(|field| (field.clone(), Value::Null));
    Value::Object(changed.chain(removed).collect())
}

/// Returns how a reconcile goes on after an error.
pub(super) fn after_error(error: &StatusError) -> ReconcileResult {
    if error.code == StatusCode::CONFLICT {
        return ReconcileResult::RequeueAfter(CONFLICT_RETRY_DELAY);
    }
    tracing::warn!(error = %error.message, "failed to reconcile an autoscaler");
    ReconcileResult::Failed
}

impl Scaler {
    /// Returns an object that exists and is not being deleted.
    pub(super) fn read<T: DeserializeOwned>(
        &self,
        key: &Key,
        metadata: fn(&T) -> &ObjectMeta,
    ) -> Result<Option<T>, StatusError> {
        let Some(object) = self.store.get(key) else {
            return Ok(None);
        };
        let json = evenkeel_api::object::encode::without_managed_fields(&object.json);
        let decoded: T = serde_json::from_slice(&json)
            .map_err(|error| StatusError::internal(error.to_string()))?;
        Ok(Some(decoded).filter(|one| metadata(one).deletion_timestamp.is_none()))
    }

    /// Sets the replicas of a template. With `from`, it fails with a conflict unless the template still has those.
    pub(super) async fn scale(
        &self,
        (namespace, reference): (&str, &ObjectReference),
        from: Option<i32>,
        to: i32,
    ) -> Result<(), StatusError> {
        let overtaken = || {
            StatusError::new(
                StatusCode::CONFLICT,
                "Conflict",
                "the template has changed meanwhile",
            )
        };
        for _ in 0..ATTEMPTS {
            let target = (self.scheduler.scale_target(namespace, reference))
                .map_err(StatusError::bad_request)?;
            if target.replicas == to {
                return Ok(());
            }
            if from.is_some_and(|from| from != target.replicas) {
                break;
            }
            let scaled = target.with_replicas(to).map_err(StatusError::bad_request)?;
            let mut patch = merge_patch(&target.template, &scaled);
            patch["metadata"]["resourceVersion"] =
                target.template["metadata"]["resourceVersion"].clone();
            let patched = (self.client).patch_merge(
                &target.kind,
                Some(namespace),
                &reference.name,
                None,
                &patch,
                MANAGER,
            );
            match patched.await {
                Err(error) if error.code == StatusCode::CONFLICT => {}
                Err(error) => return Err(error),
                Ok(_) => {
                    self.metrics.count_scaling(to > target.replicas);
                    return Ok(());
                }
            }
        }
        Err(overtaken())
    }

    /// Sets the bounds of a FederatedHPA.
    pub(crate) async fn set_bounds(
        &self,
        (namespace, name): (&str, &str),
        bounds: [Option<i32>; 2],
    ) -> Result<(), StatusError> {
        let fields = ["minReplicas", "maxReplicas"].into_iter().zip(bounds);
        let spec: Value = fields
            .filter_map(|(field, bound)| Some((field, bound?)))
            .collect();
        let patch = json!({"spec": spec});
        let patched = (self.client).patch_merge(
            &self.autoscalers,
            Some(namespace),
            name,
            None,
            &patch,
            MANAGER,
        );
        patched.await.map(drop)
    }

    /// Records an event on an autoscaler. Each message has an Event of its own.
    pub(super) async fn record(
        &self,
        (kind, metadata): (&str, &ObjectMeta),
        warning: bool,
        reason: &str,
        message: &str,
    ) {
        let event = EventRecord {
            api_version: FederatedHPA::API_VERSION,
            kind,
            name: metadata.name.as_deref().unwrap_or_default(),
            uid: metadata.uid.as_deref().unwrap_or_default(),
            component: MANAGER,
            reason,
            message,
            warning,
            key: message,
        };
        let namespace = metadata.namespace.as_deref();
        if let Err(error) = event
            .write_in(&self.client, &self.events, namespace, clock::now())
            .await
        {
            tracing::warn!(error = %error.message, "failed to record an event of an autoscaler");
        }
    }
}
