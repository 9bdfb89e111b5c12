//! Limits the proxied requests that one user has open.

use std::{collections::HashMap, sync::Arc};

use evenkeel_api::status::StatusError;
use parking_lot::Mutex;
use prometheus_client::metrics::gauge::Gauge;

/// The default of `--max-proxy-streams-per-identity`. It leaves some of a member's streams to other users.
pub const DEFAULT_STREAMS_PER_IDENTITY: usize = 128;

pub(crate) struct StreamLimits {
    /// The limit of one user, or 0 for none.
    max: usize,
    open: Mutex<HashMap<String, usize>>,
    gauge: Gauge,
}

/// Counts one request until it is dropped.
pub(crate) struct Permit(Arc<StreamLimits>, String);

impl StreamLimits {
    pub(crate) fn new(max: usize, gauge: Gauge) -> Self {
        Self {
            max,
            open: Mutex::default(),
            gauge,
        }
    }

    pub(crate) fn acquire(self: &Arc<Self>, user: &str) -> Result<Permit, StatusError> {
        let mut open = self.open.lock();
        let count = open.entry(user.to_owned()).or_default();
        if self.max > 0 && *count >= self.max {
            return Err(StatusError::busy(&format!(
                "user {user:?} has {count} proxied requests open, which is the limit"
            )));
        }
        *count += 1;
        self.gauge.inc();
        Ok(Permit(Arc::clone(self), user.to_owned()))
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let Self(limits, user) = self;
        limits.gauge.dec();
        let mut open = limits.open.lock();
        match open.get_mut(user) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(open.remove(user)),
        }
    }
}
