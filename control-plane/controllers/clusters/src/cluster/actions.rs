//! Applies the actions that the planner returns for a cluster.

use std::sync::Arc;

use evenkeel_api::{kind::Kind, loopback::Preconditions, status::StatusError};
use evenkeel_control_plane_common::{clock, event::EventRecord};
use evenkeel_shared::{cluster::Cluster, moves::FOREGROUND_ANNOTATION, names, well_known};
use evenkeel_store::{Key, Object};
use k8s_openapi::api::core::v1::Taint;
use serde_json::{Value, json};

use super::{
    controller::Controller,
    plan::{Action, Leftover},
};

impl Controller {
    pub(super) async fn apply_action(
        &self,
        cluster: &Object,
        action: &Action,
    ) -> Result<(), StatusError> {
        let name = cluster.key.name();
        let namespace = names::execution_namespace(name);
        let no_preconditions = Preconditions::default();
        match action {
            Action::CreateNamespace => {
                let object = json!({"metadata": {
                    "name": namespace, "labels": {well_known::SYSTEM_LABEL: "true"},
                }});
                self.client
                    .create(&self.kinds.namespaces, None, object)
                    .await?;
            }
            Action::LabelNamespace => {
                let patch = json!({"metadata": {"labels": {well_known::SYSTEM_LABEL: "true"}}});
                self.client
                    .patch_merge(
                        &self.kinds.namespaces,
                        None,
                        &namespace,
                        None,
                        &patch,
                        well_known::CONTROL_PLANE_MANAGER,
                    )
                    .await?;
            }
            Action::DeleteNamespace => {
                self.client
                    .delete(&self.kinds.namespaces, None, &namespace, &no_preconditions)
                    .await?;
            }
            Action::Update { taints } => self.update(cluster, taints.as_deref()).await?,
            Action::Revoke => self.revoke_overdue(cluster).await?,
            Action::PreserveWork(work) => {
                let patch = json!({"spec": {"preserveResourcesOnDeletion": true}});
                self.patch_work(&namespace, work, &patch).await?;
            }
            Action::DeleteWork(work) => {
                // What waits for this Work to go has to wait for its pods.
                let patch = json!({"metadata": {"annotations": {FOREGROUND_ANNOTATION: "true"}}});
                self.patch_work(&namespace, work, &patch).await?;
                self.client
                    .delete(&self.kinds.works, Some(&namespace), work, &no_preconditions)
                    .await?;
            }
            Action::RemoveWorkFinalizer(work) => {
                let kind = &self.kinds.works;
                self.remove_finalizer(
                    kind,
                    Some(&namespace),
                    work,
                    well_known::EXECUTION_FINALIZER,
                )
                .await?;
            }
            Action::Delete(left) => {
                let (kind, object) = match left {
                    Leftover::Lease => (&self.kinds.leases, name),
                    Leftover::Secret(secret) => (&self.kinds.secrets, secret.as_str()),
                };
                self.client
                    .delete(
                        kind,
                        Some(names::CLUSTER_NAMESPACE),
                        object,
                        &no_preconditions,
                    )
                    .await?;
            }
            Action::RemoveFinalizer => {
                super::narrowing::remember(&self.client, &self.kinds.config_maps, cluster).await?;
                // Record the removal first, so that the agent never has a chance to recreate the Cluster.
                let deleted_at = self.deletion_times.lock().get(name).copied();
                self.record_removal(name, deleted_at.unwrap_or_else(clock::now))
                    .await
                    .map_err(|error| StatusError::internal(error.to_string()))?;
                let kind = &self.kinds.clusters;
                self.remove_finalizer(kind, None, name, well_known::CLUSTER_FINALIZER)
                    .await?;
                self.deletions_seen.lock().remove(name);
                tracing::info!(cluster = name, "cluster removed");
            }
        }
        Ok(())
    }

    async fn patch_work(
        &self,
        namespace: &str,
        name: &str,
        patch: &Value,
    ) -> Result<(), StatusError> {
        let manager = well_known::CONTROL_PLANE_MANAGER;
        self.client
            .patch_merge(
                &self.kinds.works,
                Some(namespace),
                name,
                None,
                patch,
                manager,
            )
            .await?;
        Ok(())
    }

    /// Revokes the credentials of an agent that has not cleaned up in time, and reports that its objects may remain.
    async fn revoke_overdue(&self, cluster: &Object) -> Result<(), StatusError> {
        let name = cluster.key.name();
        let deleted_at = self.deletion_times.lock().get(name).copied();
        let recorded = self
            .record_removal(name, deleted_at.unwrap_or_else(clock::now))
            .await;
        recorded.map_err(|error| StatusError::internal(error.to_string()))?;
        let message = format!(
            "The deletion did not finish within --cluster-removal-timeout ({}). The agent's credentials are revoked, and the objects of {} Work(s) may remain in the member.",
            humantime::format_duration(self.removal_timeout),
            self.works(&names::execution_namespace(name)).len()
        );
        tracing::warn!(cluster = name, "{message}");
        let object = decode(&cluster.json)?;
        let event = EventRecord {
            api_version: Cluster::API_VERSION,
            kind: Cluster::KIND,
            name,
            uid: object["metadata"]["uid"].as_str().unwrap_or_default(),
            component: "cluster-controller",
            reason: "RemovalTimedOut",
            message: &message,
            warning: true,
            key: "removal",
        };
        event.write(&self.client, &self.events, clock::now()).await
    }

    async fn update(&self, object: &Object, taints: Option<&[Taint]>) -> Result<(), StatusError> {
        let mut cluster = decode(&object.json)?;
        match taints {
            Some([]) => {
                if let Some(spec) = cluster["spec"].as_object_mut() {
                    spec.remove("taints");
                }
            }
            Some(taints) => cluster["spec"]["taints"] = json!(taints),
            None => {}
        }
        let finalizers = &mut cluster["metadata"]["finalizers"];
        if !finalizers.is_array() {
            *finalizers = json!([]);
        }
        if let Some(list) = finalizers.as_array_mut()
            && !list
                .iter()
                .any(|name| name == well_known::CLUSTER_FINALIZER)
        {
            list.push(well_known::CLUSTER_FINALIZER.into());
        }
        self.client
            .update(&self.kinds.clusters, None, cluster)
            .await?;
        Ok(())
    }

    /// Removes a finalizer from an object.
    async fn remove_finalizer(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        name: &str,
        finalizer: &str,
    ) -> Result<(), StatusError> {
        let key = Key::new(kind.resource(), namespace, name);
        let Some(object) = self.store.get(&key) else {
            return Ok(());
        };
        let mut value = decode(&object.json)?;
        if let Some(list) = value["metadata"]["finalizers"].as_array_mut() {
            list.retain(|name| name != finalizer);
        }
        self.client.update(kind, namespace, value).await?;
        Ok(())
    }
}

fn decode(json: &[u8]) -> Result<Value, StatusError> {
    serde_json::from_slice(json).map_err(|error| StatusError::internal(error.to_string()))
}
