//! Leadership and fencing tokens for replicas that share a store.

use std::fmt;

use bytes::Bytes;
use futures::future::BoxFuture;
use tokio_util::sync::CancellationToken;

use crate::Revision;

/// A fencing token. A transaction that carries it commits only while the leader's term lasts, so a former leader that has not yet
/// noticed its loss cannot write.
#[derive(Clone, Debug)]
#[cfg_attr(
    not(feature = "etcd"),
    allow(
        dead_code,
        reason = "the other engines serve one process and issue no fence"
    )
)]
pub struct Fence {
    pub(crate) key: Bytes,
    /// The revision at which the leadership was won.
    pub(crate) term: Revision,
    pub(crate) lost: CancellationToken,
}

/// The leadership among the replicas that share a store. One process holds it at a time.
pub struct Leadership {
    fence: Option<Fence>,
    resignation: Option<ResignFn>,
}

/// A callback that releases the leadership.
pub(crate) type ResignFn = Box<dyn FnOnce() -> BoxFuture<'static, ()> + Send + Sync>;

impl Leadership {
    /// Returns the leadership of an unshared store, which needs no election or fence.
    pub(crate) fn uncontested() -> Self {
        Self {
            fence: None,
            resignation: None,
        }
    }

    #[cfg(feature = "etcd")]
    pub(crate) fn elected(fence: Fence, resignation: ResignFn) -> Self {
        Self {
            fence: Some(fence),
            resignation: Some(resignation),
        }
    }

    /// Returns the fencing token for this leader's transactions, or `None` if the store is not shared.
    pub fn fence(&self) -> Option<&Fence> {
        self.fence.as_ref()
    }

    /// Waits until the leadership is lost. A call to [`resign`](Self::resign) does not count as a loss.
    pub async fn lost(&self) {
        match &self.fence {
            Some(fence) => fence.lost.cancelled().await,
            None => std::future::pending().await,
        }
    }

    /// Releases the leadership, so that another replica can take over immediately.
    pub async fn resign(mut self) {
        if let Some(resignation) = self.resignation.take() {
            resignation().await;
        }
    }
}

impl fmt::Debug for Leadership {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let term = self.fence.as_ref().map(|fence| fence.term);
        f.debug_struct("Leadership")
            .field("term", &term)
            .finish_non_exhaustive()
    }
}
