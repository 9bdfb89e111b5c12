//! Tells the event of a status update from that of an edit, without decoding the object.

use evenkeel_api::object::encode;
use evenkeel_store::{Event, EventKind, Object};
use serde::Deserialize;
use serde_json::value::RawValue;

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

/// Returns whether an event changes neither the generation nor the metadata that controllers read.
pub fn is_status_update(event: &Event) -> bool {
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
