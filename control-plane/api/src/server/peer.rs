//! The client of a connection, and its cached authentication result.

use std::{net::IpAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::auth::UserInfo;

/// The client of a connection.
#[derive(Default)]
pub(crate) struct Peer {
    /// The client certificate in DER.
    pub certificate: Option<Vec<u8>>,
    /// The source address. Forwarding headers are ignored, because this server terminates TLS itself.
    pub address: Option<IpAddr>,
    user: Mutex<Option<Known>>,
    /// The identity of an in-process client, which needs no authentication.
    inside: Option<Arc<UserInfo>>,
}

/// The cached result of authenticating the connection.
struct Known {
    user: Arc<UserInfo>,
    asked: Instant,
    /// The generation of the authenticators at that time.
    edition: u64,
}

/// How long an authentication result is cached. A connection's certificate cannot change, but it can expire. A revocation takes
/// effect at once, because it changes the generation of the authenticators.
const REMEMBERED: Duration = Duration::from_mins(1);

impl Peer {
    pub fn new(certificate: Option<Vec<u8>>, address: IpAddr) -> Self {
        Self {
            certificate,
            address: Some(address),
            user: Mutex::default(),
            inside: None,
        }
    }

    /// Returns the peer of an in-process client.
    pub fn inside(user: Arc<UserInfo>) -> Self {
        Self {
            inside: Some(user),
            ..Self::default()
        }
    }

    /// Returns the cached user, unless the entry has expired or belongs to another generation of the authenticators.
    pub fn known(&self, edition: u64) -> Option<Arc<UserInfo>> {
        if self.inside.is_some() {
            return self.inside.clone();
        }
        self.user
            .lock()
            .as_ref()
            .filter(|known| known.edition == edition && known.asked.elapsed() < REMEMBERED)
            .map(|known| Arc::clone(&known.user))
    }

    /// Caches the user. `generation` must have been read before authenticating.
    pub fn know(&self, user: &Arc<UserInfo>, edition: u64) {
        *self.user.lock() = Some(Known {
            user: Arc::clone(user),
            asked: Instant::now(),
            edition,
        });
    }
}
