//! Bounds the Works that running reconciles hold decoded.

use tokio::sync::watch;

/// No reconcile of a wide template starts while the running ones hold this many decoded Works, of about 25 kB each.
const MAX_DECODED_WORKS: usize = 1024;

pub(super) struct Pacing {
    decoded_works: watch::Sender<usize>,
    /// Admits the waiting reconciles in the order of their arrival.
    admission: tokio::sync::Mutex<()>,
}

impl Default for Pacing {
    fn default() -> Self {
        Self {
            decoded_works: watch::Sender::new(0),
            admission: tokio::sync::Mutex::default(),
        }
    }
}

/// Counts the Works of one reconcile until it is dropped.
pub(super) struct DecodedWorks<'a>(&'a Pacing, usize);

impl Pacing {
    /// Waits until a reconcile may start. It must not await anything else before it calls [`hold`](Self::hold).
    pub async fn admit(&self) {
        let _first = self.admission.lock().await;
        let mut decoded = self.decoded_works.subscribe();
        // `self` owns the sender, so the wait cannot fail.
        drop(decoded.wait_for(|works| *works < MAX_DECODED_WORKS).await);
    }

    pub fn hold(&self, works: usize) -> DecodedWorks<'_> {
        self.decoded_works.send_modify(|all| *all += works);
        DecodedWorks(self, works)
    }
}

impl Drop for DecodedWorks<'_> {
    fn drop(&mut self) {
        self.0.decoded_works.send_modify(|all| *all -= self.1);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[tokio::test]
    async fn a_reconcile_waits_while_others_hold_too_many_works() {
        let pacing = Pacing::default();
        let small = pacing.hold(MAX_DECODED_WORKS - 1);
        assert!(pacing.admit().now_or_never().is_some());
        let large = pacing.hold(10 * MAX_DECODED_WORKS);
        drop(small);
        assert!(pacing.admit().now_or_never().is_none());
        drop(large);
        assert!(pacing.admit().now_or_never().is_some());
    }
}
