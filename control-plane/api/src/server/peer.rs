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
    user: Mutex<Option<CachedIdentity>>,
    /// The identity of an in-process client, which needs no authentication.
    in_process: Option<Arc<UserInfo>>,
}

/// The cached result of authenticating the connection.
struct CachedIdentity {
    user: Arc<UserInfo>,
    authenticated_at: Instant,
    /// The generation of the authenticators at that time.
    generation: u64,
}

/// How long an authentication result is cached. A connection's certificate cannot change, but it can expire. A revocation takes
/// effect at once, because it changes the generation of the authenticators.
const CACHE_TTL: Duration = Duration::from_mins(1);

impl Peer {
    pub(crate) fn new(certificate: Option<Vec<u8>>, address: IpAddr) -> Self {
        Self {
            certificate,
            address: Some(address),
            user: Mutex::default(),
            in_process: None,
        }
    }

    /// Returns the peer of an in-process client.
    pub(crate) fn in_process(user: Arc<UserInfo>) -> Self {
        Self {
            in_process: Some(user),
            ..Self::default()
        }
    }

    /// Returns the cached user, unless the entry has expired or belongs to another generation of the authenticators.
    pub(crate) fn cached_user(&self, generation: u64) -> Option<Arc<UserInfo>> {
        if self.in_process.is_some() {
            return self.in_process.clone();
        }
        self.user
            .lock()
            .as_ref()
            .filter(|known| {
                known.generation == generation && known.authenticated_at.elapsed() < CACHE_TTL
            })
            .map(|known| Arc::clone(&known.user))
    }

    /// Caches the user and returns it. `generation` must have been read before authenticating.
    pub(crate) fn cache_user(&self, user: UserInfo, generation: u64) -> Arc<UserInfo> {
        let mut cached = self.user.lock();
        // The connection's watches hold the former value, so an equal one would be a second copy for each agent.
        let former = cached.take().filter(|former| *former.user == user);
        let user = former.map_or_else(|| Arc::new(user), |former| former.user);
        *cached = Some(CachedIdentity {
            user: Arc::clone(&user),
            authenticated_at: Instant::now(),
            generation,
        });
        user
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unchanged_user_is_held_once() {
        let peer = Peer::default();
        let cache = |name: &str| {
            peer.cache_user(
                UserInfo {
                    name: name.into(),
                    ..UserInfo::default()
                },
                0,
            )
        };
        assert!(Arc::ptr_eq(&cache("ann"), &cache("ann")));
        assert_eq!(cache("bob").name, "bob");
    }
}
