//! Creates the signing key for service account tokens at the first start, and rotates it.

use std::{sync::Arc, time::Duration};

use evenkeel_api::{
    auth::{Clock, serviceaccount::keys},
    kind::Kind,
    loopback::Client,
    status::StatusError,
};
use serde_json::Value;
use tokio::time::MissedTickBehavior;
use tokio_util::sync::CancellationToken;

const PERIOD: Duration = Duration::from_hours(1);
const POLL_PERIOD: Duration = Duration::from_millis(50);

/// Creates or rotates the signing keys if that is due.
///
/// # Errors
/// Fails if the Secret that holds the keys cannot be read or written.
pub async fn reconcile(client: &Client, clock: &Clock) -> Result<(), StatusError> {
    let secrets = secret_kind(client)?;
    let current = match client
        .get(&secrets, Some(keys::NAMESPACE), keys::NAME)
        .await
    {
        Ok(secret) => secret,
        Err(failure) if failure.reason == "NotFound" => Value::Null,
        Err(failure) => return Err(failure),
    };
    let next = keys::rotate(&current, clock())
        .map_err(|error| StatusError::internal(error.to_string()))?;
    let Some(next) = next else {
        return Ok(());
    };
    let written = if current.is_null() {
        client.create(&secrets, Some(keys::NAMESPACE), next).await
    } else {
        client.update(&secrets, Some(keys::NAMESPACE), next).await
    };
    match written {
        // Another replica wrote the keys first.
        Err(failure) if matches!(failure.reason, "AlreadyExists" | "Conflict") => Ok(()),
        Err(failure) => Err(failure),
        Ok(_) => {
            tracing::info!("service account signing keys updated");
            Ok(())
        }
    }
}

/// Waits until the signing keys exist.
pub async fn wait_until_created(client: &Client) {
    let Ok(secrets) = secret_kind(client) else {
        return;
    };
    while client
        .get(&secrets, Some(keys::NAMESPACE), keys::NAME)
        .await
        .is_err()
    {
        tokio::time::sleep(POLL_PERIOD).await;
    }
}

fn secret_kind(client: &Client) -> Result<Arc<Kind>, StatusError> {
    let table = client.server().registry().table();
    let secret_kind = table.find_kind("", "Secret").cloned();
    secret_kind.ok_or_else(|| StatusError::internal("the kind Secret is not served"))
}

/// Reconciles the signing keys every hour until `stop` is cancelled.
pub async fn run(client: Client, clock: Clock, stop: CancellationToken) {
    let mut ticks = tokio::time::interval(PERIOD);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tokio::select! {
            () = stop.cancelled() => return,
            _ = ticks.tick() => {}
        }
        if let Err(failure) = reconcile(&client, &clock).await {
            tracing::warn!(error = %failure.message, "failed to rotate the service account signing keys");
        }
    }
}
