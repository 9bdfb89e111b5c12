//! Stores the status of a FleetUpgrade or an AgentUpgrade, and records the Events that follow from its change.

use std::sync::Arc;

use evenkeel_api::{kind::Kind, loopback::Client};
use evenkeel_control_plane_common::{clock, event::EventRecord};
use evenkeel_shared::upgrade::FleetUpgradeStatus;
use evenkeel_upgrade::events;
use http::StatusCode;
use serde::Serialize;
use serde_json::json;

pub(super) struct Statuses {
    pub client: Client,
    pub upgrades: Arc<Kind>,
    pub events: Arc<Kind>,
    /// The source of the Events.
    pub component: &'static str,
}

impl Statuses {
    /// Returns whether the upgrade has the status afterwards.
    pub(super) async fn write(
        &self,
        upgrade: &(impl Serialize + Sync),
        before: Option<&FleetUpgradeStatus>,
        status: &FleetUpgradeStatus,
    ) -> bool {
        if before == Some(status) {
            return true;
        }
        let stored = json!(upgrade);
        let name = stored["metadata"]["name"].as_str().unwrap_or_default();
        let kind = self.upgrades.kind;
        let mut object = stored.clone();
        object["status"] = json!(status);
        if let Err(failure) = self
            .client
            .replace_status(&self.upgrades, None, object)
            .await
        {
            // Otherwise the watch has the change.
            if ![StatusCode::CONFLICT, StatusCode::NOT_FOUND].contains(&failure.code) {
                tracing::warn!(kind, upgrade = name, error = %failure.message, "failed to write the status of an upgrade");
            }
            return false;
        }
        for event in events::between(&before.cloned().unwrap_or_default(), status) {
            let record = EventRecord {
                api_version: stored["apiVersion"].as_str().unwrap_or_default(),
                kind,
                name,
                uid: stored["metadata"]["uid"].as_str().unwrap_or_default(),
                component: self.component,
                reason: event.reason,
                message: &event.message,
                warning: event.is_warning,
                key: &format!("{}/{}", event.reason, event.subject),
            };
            if let Err(failure) = record.write(&self.client, &self.events, clock::now()).await {
                tracing::warn!(kind, upgrade = name, error = %failure.message, "failed to record an Event of an upgrade");
            }
        }
        true
    }
}
