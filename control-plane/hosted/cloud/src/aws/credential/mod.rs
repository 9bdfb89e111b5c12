//! AWS credentials: the supported sources, and a cache of the keys that they yield.

mod fetch;
mod source;

use std::sync::Arc;

use evenkeel_hosted::provider::CloudError;
use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;

pub use self::source::Source;
use super::{AccessKeys, client::AwsTransport};

/// Temporary keys are refreshed this long before they expire.
const REFRESH_MARGIN: SignedDuration = SignedDuration::from_mins(5);

/// A credential source and its cached keys.
#[derive(Debug)]
pub struct Credential {
    source: Source,
    last: Mutex<Option<Arc<AccessKeys>>>,
}

impl Credential {
    /// Creates a credential. Keys are not fetched until the first request.
    pub fn new(source: Source) -> Self {
        Self {
            source,
            last: Mutex::new(None),
        }
    }

    /// Drops rejected keys from the cache, as they may be revoked. Returns whether they were temporary, so that a retry may help.
    pub(super) fn invalidate(&self, rejected: &Arc<AccessKeys>) -> bool {
        let mut last = self.last.lock();
        if last
            .as_ref()
            .is_some_and(|last| Arc::ptr_eq(last, rejected))
        {
            *last = None;
        }
        rejected.expires.is_some()
    }

    /// Returns valid keys, from the cache if possible. The fetch holds no lock, so concurrent callers may each fetch keys.
    pub(super) async fn keys(&self, shared: &AwsTransport) -> Result<Arc<AccessKeys>, CloudError> {
        let now = (shared.clock.0)();
        let last = self.last.lock().clone();
        if let Some(keys) = last.filter(|keys| is_fresh(keys, now)) {
            return Ok(keys);
        }
        let keys = Arc::new(fetch::keys(&self.source, shared).await?);
        shared.redactor.learn(keys.secret.expose());
        if let Some(token) = &keys.token {
            shared.redactor.learn(token.expose());
        }
        *self.last.lock() = Some(keys.clone());
        Ok(keys)
    }
}

fn is_fresh(keys: &AccessKeys, now: Timestamp) -> bool {
    keys.expires
        .is_none_or(|end| end.duration_since(now) > REFRESH_MARGIN)
}

#[cfg(test)]
mod tests;
