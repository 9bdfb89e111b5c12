//! The operator of trainings. One runs for its `seconds`, and deletes itself soon after its end. Its pods are not modelled.

use serde_json::json;

use super::view::{View, condition};
use crate::history::{Time, training::PLURAL};

/// The seconds for which an ended training stays.
const TIME_TO_LIVE: Time = 3;

pub fn reconcile_all(view: &mut View<'_>) {
    for training in view.all(PLURAL).to_vec() {
        let started = training.object["status"]["started"].as_i64();
        let started = started.unwrap_or(view.now.max(1));
        let end = started + training.object["spec"]["seconds"].as_i64().unwrap_or(0);
        let has_ended = view.now >= end;
        let has_said_so = training.object["status"]["conditions"][0]["status"] == "True";
        if has_said_so && view.now >= end + TIME_TO_LIVE {
            view.remove(&training);
            continue;
        }
        let completed = condition(&training, "Completed", has_ended, "Operator", "");
        view.set_status(
            &training,
            json!({"started": started, "conditions": [completed]}),
        );
        let due = if has_ended { end + TIME_TO_LIVE } else { end };
        view.wake_at = view.wake_at.min(due);
    }
}
