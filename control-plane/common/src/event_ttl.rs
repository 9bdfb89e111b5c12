//! Deletes Events an hour after their last occurrence, like kube-apiserver's default `--event-ttl`.

use std::{sync::Arc, time::Duration};

use evenkeel_api::{
    kind::Kind,
    loopback::{Client, Preconditions},
};
use evenkeel_runtime::{ReconcileResult, Runtime, WorkQueue};
use evenkeel_store::{ListQuery, Object, Scope};
use futures::StreamExt;
use jiff::{SignedDuration, Timestamp};
use serde::Deserialize;

use crate::clock;

const TTL: SignedDuration = SignedDuration::from_hours(1);
const PERIOD: Duration = Duration::from_mins(5);
/// The maximum number of concurrent deletions.
const CONCURRENCY: usize = 32;

/// Deletes expired events periodically.
pub struct Controller {
    pub client: Client,
    pub events: Arc<Kind>,
}

impl evenkeel_runtime::Controller for Controller {
    type Key = ();
    const NAME: &'static str = "event_ttl";
    const CONCURRENCY: usize = 1;
    const CANCEL_ON_STOP: bool = true;

    async fn start(self: &Arc<Self>, _: &Runtime) -> WorkQueue<Self::Key> {
        let queue = WorkQueue::default();
        queue.add(());
        queue
    }

    async fn reconcile(&self, (): ()) -> ReconcileResult {
        let Self { client, events } = self;
        let store = client.server().store();
        let now = clock::now();
        let is_expired = |object: &Object| {
            last_seen(&object.json).is_some_and(|seen| now.duration_since(seen) > TTL)
        };
        let Ok(listing) = store.list(
            &Scope::all(events.resource()),
            &ListQuery::default(),
            &is_expired,
        ) else {
            return ReconcileResult::Failed;
        };
        let deletions = listing.objects.into_iter().map(|object| {
            async move {
                let (namespace, name) = (object.key.namespace(), object.key.name());
                // The precondition spares an Event that has recurred in the meantime.
                let preconditions = Preconditions {
                    resource_version: Some(object.revision.to_string()),
                    ..Preconditions::default()
                };
                if let Err(failure) = client.delete(events, namespace, name, &preconditions).await {
                    tracing::debug!(event = ?object.key, error = %failure.message, "failed to delete expired event");
                }
            }
        });
        let deletions = futures::stream::iter(deletions).buffer_unordered(CONCURRENCY);
        deletions.for_each(|()| std::future::ready(())).await;
        ReconcileResult::RequeueAfter(PERIOD)
    }
}

/// Returns the time of an Event's last occurrence.
fn last_seen(json: &[u8]) -> Option<Timestamp> {
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct EventTimes {
        last_timestamp: Option<Timestamp>,
        event_time: Option<Timestamp>,
        series: Option<Series>,
        metadata: Metadata,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Series {
        last_observed_time: Option<Timestamp>,
    }
    #[derive(Deserialize)]
    #[serde(rename_all = "camelCase")]
    struct Metadata {
        creation_timestamp: Option<Timestamp>,
    }
    let event: EventTimes = serde_json::from_slice(json).ok()?;
    [
        event.series.and_then(|series| series.last_observed_time),
        event.last_timestamp,
        event.event_time,
        event.metadata.creation_timestamp,
    ]
    .into_iter()
    .flatten()
    .max()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_latest_time_of_an_event_counts() {
        let table = [
            (r#"{"metadata":{}}"#, None),
            ("[]", None),
            (
                r#"{"metadata":{"creationTimestamp":"2026-01-01T00:00:00Z"},"lastTimestamp":null}"#,
                Some("2026-01-01T00:00:00Z"),
            ),
            (
                r#"{"metadata":{"creationTimestamp":"2026-01-01T00:00:00Z"},"lastTimestamp":"2026-01-01T02:00:00Z"}"#,
                Some("2026-01-01T02:00:00Z"),
            ),
            (
                r#"{"metadata":{"creationTimestamp":"2026-01-01T00:00:00Z"},"eventTime":"2026-01-01T01:00:00.000001Z","series":{"lastObservedTime":"2026-01-01T03:00:00Z"}}"#,
                Some("2026-01-01T03:00:00Z"),
            ),
        ];
        for (json, expected) in table {
            let expected = expected.map(|text| text.parse::<Timestamp>().unwrap());
            assert_eq!(last_seen(json.as_bytes()), expected, "{json}");
        }
    }
}
