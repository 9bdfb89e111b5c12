//! The other side of a connection.

use std::{net::IpAddr, sync::Arc, time::Duration};

use parking_lot::Mutex;
use tokio::time::Instant;

use crate::auth::UserInfo;

/// What is known of the other side of a connection.
#[derive(Default)]
pub(crate) struct Peer {
    /// The client certificate in DER.
    pub certificate: Option<Vec<u8>>,
    /// Where the connection comes from. A header that says otherwise is not believed: TLS ends here.
    pub address: Option<IpAddr>,
    user: Mutex<Option<Known>>,
    /// A part of this process, and who it is.
    inside: Option<Arc<UserInfo>>,
}

/// Who a certificate says it is.
struct Known {
    user: Arc<UserInfo>,
    asked: Instant,
    /// That of the authenticators then.
    edition: u64,
}

/// How long it is not asked again who a certificate says it is: the certificate of a connection does not change, but
/// it runs out. What the authenticators take back is taken back at once.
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

    /// A part of this process.
    pub fn inside(user: Arc<UserInfo>) -> Self {
        Self {
            inside: Some(user),
            ..Self::default()
        }
    }

    /// Who it was when it was last asked, if that is not long ago and of this edition of the authenticators.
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

    /// Remembers who it is. The edition is that from before it was asked.
    pub fn know(&self, user: &Arc<UserInfo>, edition: u64) {
        *self.user.lock() = Some(Known {
            user: Arc::clone(user),
            asked: Instant::now(),
            edition,
        });
    }
}
