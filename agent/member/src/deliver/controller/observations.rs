//! Turns the watch events of the member into reconciles of the Works that own their objects.

use std::collections::HashSet;

use evenkeel_shared::well_known::WORK_NAME_ANNOTATION;
use serde_json::{Value, json};
use tokio::time::Instant;

use super::{
    effect::{Effect, observation_effect},
    engine::WorkController,
    entries::{ControllerState, Observation},
    fight::Fight,
    queue::Urgency,
};
use crate::{
    deliver::{member::rest::RestMapping, object::manifest::ObjectKey},
    watcher::Event,
};

impl WorkController {
    /// Handles a watch event of the member. Returns the key and uid of an object that the agent deleted and that has reappeared.
    pub(crate) fn handle_object_event(
        &self,
        state: &mut ControllerState,
        served: &RestMapping,
        event: Event<Value>,
    ) -> Option<(ObjectKey, String)> {
        if !state.watches.contains_key(served) {
            return None;
        }
        if served.kind == "CustomResourceDefinition" {
            // Both applying and scheduling custom resources wait until discovery lists their kind.
            self.discover.notify_one();
        }
        match event {
            Event::Restart => {
                state.seen.insert(served.clone(), HashSet::new());
            }
            Event::Synced => {
                let seen = state.seen.remove(served)?;
                // A restore of the member interrupts every watch, and may be over between two probes.
                let is_first_list = state.listed_kinds.insert(served.clone());
                state.needs_scan |= !is_first_list;
                // A shared namespace lacks the managed label, so the list never includes it.
                for (shared, observation) in
                    [(false, Observation::Missing), (true, Observation::Recheck)]
                {
                    let unlisted = state.applied_objects(|key, placed| {
                        placed.mapping == *served && placed.shared == shared && !seen.contains(key)
                    });
                    for (name, key) in unlisted {
                        self.handle_observation(state, &name, &key, observation.clone());
                    }
                }
            }
            Event::Listed(mut object) => {
                let (name, key) = Self::identify(served, &mut object)?;
                let uid = object["metadata"]["uid"].as_str().unwrap_or_default();
                if !state.entries.contains_key(&name) && state.was_deleted(uid) {
                    return Some((key, uid.to_owned()));
                }
                self.handle_observation(state, &name, &key, Observation::Listed(object));
                state.seen.get_mut(served)?.insert(key);
            }
            Event::Changed(mut object) => {
                let (name, key) = Self::identify(served, &mut object)?;
                self.handle_observation(state, &name, &key, Observation::Changed(object));
            }
            Event::Deleted(mut object) => {
                let (name, key) = Self::identify(served, &mut object)?;
                self.handle_observation(state, &name, &key, Observation::Deleted(object));
            }
        }
        None
    }

    /// Returns the name of the Work that owns an object, and the object's key. Another Cluster's Work for the same object has the same
    /// name, so its takeover shows as drift.
    fn identify(served: &RestMapping, object: &mut Value) -> Option<(String, ObjectKey)> {
        // List items have no apiVersion or kind.
        let fields = object.as_object_mut()?;
        fields.insert("apiVersion".to_owned(), json!(served.api_version));
        fields.insert("kind".to_owned(), json!(served.kind));
        let key = ObjectKey::of(object).ok()?;
        let annotations = &object["metadata"]["annotations"];
        Some((annotations[WORK_NAME_ANNOTATION].as_str()?.to_owned(), key))
    }

    /// Acts on an observation of an object of the Work `name`.
    pub(crate) fn handle_observation(
        &self,
        state: &mut ControllerState,
        name: &str,
        key: &ObjectKey,
        observation: Observation,
    ) {
        let Some(entry) = state.entries.get_mut(name) else {
            return;
        };
        if entry.running {
            entry.defer_observation(key, observation);
            return;
        }
        match observation_effect(entry, || state.store.work(name), key, &observation) {
            Effect::Stale => state.enqueue(name),
            Effect::Unchanged => {}
            Effect::StatusChanged => {
                if key.rank() == 1 {
                    // A CRD may have become Established, which makes its kind available for scheduling.
                    self.discover.notify_one();
                }
                state.enqueue_status(name, Instant::now());
            }
            Effect::Drift(cause) => {
                self.metrics.drift_corrections.inc();
                let gone = matches!(observation, Observation::Deleted(_) | Observation::Missing);
                tracing::info!(work = name, object = %key, gone, "drift detected in the member cluster, reapplying object");
                let fight = Fight::after(
                    entry.fight.as_deref(),
                    format!("{key}: {cause}"),
                    Instant::now(),
                );
                let due = fight.due;
                let urgency = fight.report().map_or(Urgency::Change, |_| Urgency::Retry);
                entry.fight = Some(Box::new(fight));
                state.schedule(name, due, urgency);
            }
        }
    }
}
