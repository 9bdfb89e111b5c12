//! Asks the control plane for its timings, and notices when it has been started with other ones.

use std::time::Duration;

use evenkeel_member::client::{ApiClient, RequestError};
use evenkeel_shared::timings::{FleetTimings, PATH};

use crate::{
    config::{TimingFlags, Timings},
    transport::Channel,
};

const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Returns the timings that the agent is to run with.
pub(crate) async fn read(
    control: &ApiClient,
    flags: &TimingFlags,
) -> Result<Timings, RequestError> {
    match control.get::<FleetTimings>(PATH).await {
        Ok(fleet) => Ok(flags.resolve(Some(fleet))),
        // A control plane of 0.4.0 has no such route.
        Err(failure) if matches!(failure.code(), Some(403 | 404)) => Ok(flags.resolve(None)),
        Err(failure) => Err(failure),
    }
}

/// Returns when the timings are no longer the `current` ones. Only a restart changes the control plane's flags, and that ends the
/// connection, so each connection asks once.
pub(crate) async fn wait_for_change(
    channel: Option<&Channel>,
    control: &ApiClient,
    flags: &TimingFlags,
    current: Timings,
) {
    let Some(channel) = channel else {
        return std::future::pending().await;
    };
    loop {
        let connection = channel.server().await;
        match read(control, flags).await {
            Ok(timings) if timings != current => return,
            Ok(_) => connection.cancelled().await,
            Err(error) => {
                tracing::debug!(%error, "failed to read the control plane's timings");
                tokio::time::sleep(RETRY_DELAY).await;
            }
        }
    }
}
