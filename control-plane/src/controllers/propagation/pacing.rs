//! Paces reconciles under load: joins the status changes of a template, and bounds the Works that are held decoded.

use evenkeel_api::object::encode;
use evenkeel_shared::coalesce::Coalescer;
use evenkeel_store::{Event, EventKind, Object};
use parking_lot::Mutex;
use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::sync::watch;

use super::{Scheduler, inputs::index::TemplateKey};
use crate::clock::Stopwatch;

/// The rate of status changes in the whole fleet above which those of one template are joined.
const IMMEDIATE_CHANGES_PER_SECOND: u32 = 50;
/// No reconcile of a wide template starts while the running ones hold this many decoded Works, of about 25 kB each.
const MAX_DECODED_WORKS: usize = 1024;

pub(super) struct Pacing {
    coalescer: Mutex<Coalescer>,
    stopwatch: Stopwatch,
    decoded_works: watch::Sender<usize>,
    /// Admits the waiting reconciles in the order of their arrival.
    admission: tokio::sync::Mutex<()>,
}

impl Default for Pacing {
    fn default() -> Self {
        Self {
            coalescer: Mutex::new(Coalescer::new(IMMEDIATE_CHANGES_PER_SECOND)),
            stopwatch: Stopwatch::start(),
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

impl Scheduler {
    /// Enqueues the templates that an event affects. During a burst they wait for further events if `may_wait` says so.
    pub(super) fn enqueue_paced(&self, templates: Vec<TemplateKey>, may_wait: bool) {
        let delay = may_wait.then(|| {
            self.pacing
                .coalescer
                .lock()
                .delay(self.pacing.stopwatch.read())
        });
        match delay.flatten() {
            None => self.queue.add_all(templates),
            Some(delay) => {
                for template in templates {
                    self.queue.add_after(template, delay);
                }
            }
        }
    }
}

/// The metadata that an update of the status leaves as it is.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Intent<'a> {
    generation: i64,
    deletion_timestamp: Option<&'a str>,
    #[serde(borrow)]
    annotations: Option<&'a RawValue>,
    #[serde(borrow)]
    finalizers: Option<&'a RawValue>,
}

/// Returns whether an event changes neither the generation nor the metadata that planning reads.
pub(super) fn is_status_update(event: &Event) -> bool {
    fn intent(object: &Object) -> Option<(i64, [Option<&str>; 3])> {
        let intent: Intent<'_> = encode::metadata(&object.json)?;
        let [annotations, finalizers] =
            [intent.annotations, intent.finalizers].map(|raw| raw.map(RawValue::get));
        Some((
            intent.generation,
            [intent.deletion_timestamp, annotations, finalizers],
        ))
    }
    let is_like = |previous: &Object| {
        previous.attributes.labels == event.object.attributes.labels
            && intent(previous).is_some_and(|before| Some(before) == intent(&event.object))
    };
    event.kind == EventKind::Modified && event.previous.as_deref().is_some_and(is_like)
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
