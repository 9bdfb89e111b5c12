//! Converts the objects that earlier releases have stored, so that no other code has to know those releases.
//!
//! [`run`] is called at every start, before anything is served, and so also after a restore. Each conversion leaves a converted object
//! as it is, and the mark that ends the migration is written last. After a kill, the next start therefore goes on.
//!
//! No manifest is changed, so nothing changes in a member. The objects keep the order of their revisions, which says whether a `Lazy`
//! policy has taken effect.

#![warn(unreachable_pub)]

mod access;
mod bindings;
mod claim_marks;
mod hosted;
mod memory;
mod objects;
mod quotas;
mod restrictions;
mod rollouts;
#[cfg(test)]
mod tests;
mod traffic;

use std::time::Duration;

use evenkeel_planner::objects::lazy::DigestKey;
use evenkeel_store::{CommitError, FORMAT, Fence, Key, Store};
use tokio::time::{Instant, sleep};

use self::objects::Objects;

/// The state blob with the format whose conversions are complete.
const CONVERTED: &str = "migration/converted";
/// How long the replicas of an earlier release have to stop.
const STOP_TIMEOUT: Duration = Duration::from_mins(1);
const POLL_PERIOD: Duration = Duration::from_millis(50);

/// The reason why the conversion has not finished. The next start continues it.
#[derive(Debug, thiserror::Error)]
pub enum MigrationError {
    #[error(
        "failed to convert the store to format {FORMAT}: a replica of an earlier release still uses it; stop that one, and start again"
    )]
    OldReplica,
    #[error("failed to convert {key:?} to format {FORMAT}: {source}; the next start tries again")]
    Object { key: Key, source: Box<CommitError> },
    #[error("failed to convert the store to format {FORMAT}: {0}; the next start tries again")]
    Store(#[from] CommitError),
}

fn is_converted(store: &Store) -> bool {
    store
        .state(CONVERTED)
        .is_some_and(|format| format == FORMAT.to_string())
}

/// Begins the epoch of this start, and converts the store unless that has been done. Of several replicas one converts, and the others
/// wait.
pub async fn run(store: &Store, now_micros: fn() -> u64) -> Result<(), MigrationError> {
    // This comes first, because an earlier release must not read a store that is half converted either.
    store.raise_format().await?;
    if is_converted(store) {
        // A full store still serves reads.
        if let Err(error) = store.begin_epoch(now_micros()).await {
            tracing::warn!(%error, "failed to record this start in the store; retrying before the first write");
        }
        return Ok(());
    }
    let deadline = Instant::now() + STOP_TIMEOUT;
    let converted_by_another = async {
        while !is_converted(store) {
            sleep(POLL_PERIOD).await;
        }
    };
    let elected = async {
        wait_for_old_replicas(store, deadline).await?;
        Ok::<_, MigrationError>(store.campaign("a replica that converts the store").await)
    };
    let leadership = tokio::select! {
        biased;
        () = converted_by_another => return Ok(()),
        leadership = elected => leadership?,
    };
    let result = convert(store, leadership.fence(), now_micros()).await;
    leadership.resign().await;
    result
}

/// Waits until no replica serves. Each one that does keeps a notice in the store, and none of this release does so before the conversion.
async fn wait_for_old_replicas(store: &Store, deadline: Instant) -> Result<(), MigrationError> {
    if !store.notices().is_empty() {
        tracing::info!("waiting for the replicas of the earlier release to stop");
    }
    while !store.notices().is_empty() {
        if Instant::now() > deadline {
            return Err(MigrationError::OldReplica);
        }
        sleep(POLL_PERIOD).await;
    }
    Ok(())
}

async fn convert(
    store: &Store,
    fence: Option<&Fence>,
    now_micros: u64,
) -> Result<(), MigrationError> {
    store.catch_up().await?;
    if is_converted(store) {
        return Ok(());
    }
    // This waits for the earlier replicas to stop, because they would hand out the revisions that the epoch skips.
    store.begin_epoch(now_micros).await?;
    store.settle_key().await?;
    store.reencrypt(fence).await?;
    let digest_key = DigestKey(store.lasting_key().await?.derive(DigestKey::PURPOSE));
    if store.statistics().objects > 0 {
        tracing::info!(format = FORMAT, "converting the stored objects");
        let objects = Objects::new(store, fence);
        access::convert(&objects).await?;
        bindings::convert(&objects, &digest_key).await?;
        rollouts::convert(&objects).await?;
        quotas::convert(&objects).await?;
        restrictions::convert(&objects).await?;
        claim_marks::convert(&objects).await?;
        hosted::convert(&objects).await?;
        traffic::convert(&objects).await?;
        memory::convert(&objects).await?;
    }
    store
        .set_state_as(fence, CONVERTED, FORMAT.to_string().into())
        .await?;
    Ok(())
}
