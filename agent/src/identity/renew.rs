//! Rotates the client certificate before it expires or when the CA changes, without interrupting requests in flight.

use std::{convert::Infallible, time::Duration};

use evenkeel_member::{backoff::Backoff, client::ApiClient, clock};
use evenkeel_shared::identity::{CA_BUNDLE_PATH, known_bundle_query};
use jiff::{SignedDuration, Timestamp};
use rcgen::KeyPair;
use serde_json::Value;

use super::{Bootstrapper, Identity, IdentityError, IdentityStore, ca_bundle, request};
use crate::{metrics, transport::Channel};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
const INITIAL_BACKOFF: Duration = Duration::from_secs(5);
const MAX_BACKOFF: Duration = Duration::from_mins(5);
/// The limit on one sleep, because the wall clock may be adjusted meanwhile.
const MAX_SLEEP: Duration = Duration::from_hours(1);
/// Certificate validity has a resolution of one second.
const MIN_RENEWAL_DELAY: Duration = Duration::from_secs(1);

/// Returns the time of the next renewal: after two thirds of the lifetime, plus up to 5% of it for `jitter` in 0..=1, so that
/// agents that registered together do not renew together.
fn renewal_due(not_before: Timestamp, not_after: Timestamp, jitter: f64) -> Timestamp {
    let lifetime = not_after.duration_since(not_before).as_secs_f64().max(0.0);
    let wait = lifetime * (2.0 / 3.0 + jitter.clamp(0.0, 1.0) / 20.0);
    SignedDuration::try_from_secs_f64(wait)
        .ok()
        .and_then(|wait| not_before.checked_add(wait).ok())
        .unwrap_or(not_after)
}

/// Returns the minimum delay after a renewal, since with a clock that runs ahead every new certificate is due at once. It is a
/// quarter of the remaining validity, so that a short certificate does not expire, or of the lifetime if it appears expired.
fn min_renewal_delay(not_before: Timestamp, not_after: Timestamp, now: Timestamp) -> Duration {
    let from = if now < not_after { now } else { not_before };
    let left = Duration::try_from(not_after.duration_since(from)).unwrap_or_default();
    (left / 4).clamp(MIN_RENEWAL_DELAY, MAX_SLEEP)
}

/// Rotates the certificate until the task is aborted. `ca_period` is the interval at which the control plane's CAs are read.
pub(crate) async fn rotate_certificate(
    mut identity: Identity,
    bootstrapper: Bootstrapper,
    store: IdentityStore,
    channel: Channel,
    ca_period: Duration,
) -> Infallible {
    let caller = ApiClient::new(channel.client(), REQUEST_TIMEOUT);
    let mut backoff = Backoff::new(INITIAL_BACKOFF, MAX_BACKOFF);
    let mut not_before = clock::now();
    loop {
        let due =
            renewal_due(identity.not_before, identity.not_after, rand::random()).max(not_before);
        let (ca_pem, needs_renewal) = tokio::select! {
            () = wait_until(due) => (identity.ca_pem.clone(), true),
            () = wait_for_clock_before(identity.not_before) => (identity.ca_pem.clone(), true),
            change = wait_for_ca_change(&identity, &caller, ca_period) => change,
        };
        let mut next = Identity {
            ca_pem,
            ..identity.clone()
        };
        let renewals = &bootstrapper.readiness.metrics.certificate_renewals;
        let loaded = async {
            if needs_renewal {
                next = request_renewal(&next, &bootstrapper, &caller).await?;
            }
            next.credentials()
        };
        match loaded.await {
            Ok(credentials) => channel.set_credentials(credentials),
            Err(error) => {
                renewals.get_or_create(&metrics::FAILED).inc();
                let wait = backoff.wait();
                tracing::warn!(%error, until = %identity.not_after, retry_in = ?wait, "failed to renew the client certificate, retrying");
                tokio::time::sleep(wait).await;
                continue;
            }
        }
        if needs_renewal {
            renewals.get_or_create(&metrics::OK).inc();
            bootstrapper
                .readiness
                .set_certificate_expiry(next.not_after);
            tracing::info!(until = %next.not_after, "client certificate renewed");
        }
        if next.ca_pem != identity.ca_pem {
            tracing::info!("the control plane's trusted CAs changed, and were updated");
        }
        while let Err(error) = store.save(&next).await {
            let wait = backoff.wait();
            tracing::error!(%error, retry_in = ?wait, "failed to save the renewed client certificate, retrying");
            tokio::time::sleep(wait).await;
        }
        backoff.reset();
        identity = next;
        let now = clock::now();
        not_before = now
            .checked_add(min_renewal_delay(
                identity.not_before,
                identity.not_after,
                now,
            ))
            .unwrap_or(now);
    }
}

/// Waits until the control plane's CAs differ from those of an identity. Returns the bundle to store, and whether the client
/// certificate is from an earlier CA.
async fn wait_for_ca_change(
    identity: &Identity,
    caller: &ApiClient,
    period: Duration,
) -> (String, bool) {
    let mut path = CA_BUNDLE_PATH.to_owned();
    loop {
        tokio::time::sleep(period.mul_f64(rand::random_range(0.75..1.25))).await;
        // A failure shows in the heartbeats too.
        let Ok(response) = caller.get::<Value>(&path).await else {
            continue;
        };
        let Some(published) = response["certificates"].as_str() else {
            continue;
        };
        path = format!("{CA_BUNDLE_PATH}?{}", known_bundle_query(published));
        let needs_renewal = !ca_bundle::has_current_issuer(identity, published);
        match ca_bundle::updated(&identity.ca_pem, published) {
            Some(bundle) => return (bundle, needs_renewal),
            None if needs_renewal => return (identity.ca_pem.clone(), true),
            None => {}
        }
    }
}

/// Requests a new certificate. It authenticates with the current one while that is valid, and otherwise with the token.
async fn request_renewal(
    identity: &Identity,
    bootstrapper: &Bootstrapper,
    caller: &ApiClient,
) -> Result<Identity, IdentityError> {
    if identity.not_after <= clock::now() {
        return match bootstrapper.bootstrap().await {
            Err(IdentityError::NoToken) => Err(IdentityError::Expired(identity.not_after)),
            result => result,
        };
    }
    let client = request::certificate(caller, &bootstrapper.cluster, &KeyPair::generate()?).await?;
    Identity::new(identity.ca_pem.clone(), client, &bootstrapper.cluster)
}

/// Waits until the clock is before the start of a certificate. That was then issued while the control plane's clock was ahead.
async fn wait_for_clock_before(start: Timestamp) {
    loop {
        tokio::time::sleep(MAX_SLEEP).await;
        if clock::now() < start {
            return;
        }
    }
}

async fn wait_until(time: Timestamp) {
    while let Ok(left) = Duration::try_from(time.duration_since(clock::now())) {
        if left.is_zero() {
            return;
        }
        tokio::time::sleep(left.min(MAX_SLEEP)).await;
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn renewal_is_due_after_two_thirds_of_the_lifetime() {
        let at = |second| Timestamp::from_second(second).unwrap();
        assert_eq!(renewal_due(at(0), at(300), 0.0), at(200));
        assert_eq!(renewal_due(at(0), at(300), 1.0), at(215));
        assert_eq!(renewal_due(at(300), at(300), 0.5), at(300));
        assert_eq!(renewal_due(at(300), at(0), 0.5), at(300));
    }

    #[test]
    fn a_certificate_that_is_due_at_once_is_not_renewed_without_pause() {
        let at = |second| Timestamp::from_second(second).unwrap();
        for (name, not_after, now, seconds) in [
            ("the clock is ahead", 1000, 800, 50),
            ("the clock is past the expiry", 1000, 5000, 250),
            ("short and backdated", 308, 300, 2),
            ("no lifetime", 0, 0, 1),
            ("long", 1_000_000, 0, 3600),
        ] {
            let wait = min_renewal_delay(at(0), at(not_after), at(now));
            assert_eq!(wait, Duration::from_secs(seconds), "{name}");
        }
    }

    proptest! {
        /// At least a quarter of the lifetime remains for retries.
        #[test]
        fn renewal_leaves_time_for_retries(from in 0_i64..4_000_000_000, life in 1_i64..1_000_000_000, spread in 0.0..=1.0_f64) {
            let start = Timestamp::from_second(from).unwrap();
            let end = Timestamp::from_second(from + life).unwrap();
            let due = renewal_due(start, end, spread);
            prop_assert!(due > start && due < end);
            let left = end.duration_since(due).as_secs_f64();
            prop_assert!(left >= life as f64 * 0.25);
        }
    }
}
