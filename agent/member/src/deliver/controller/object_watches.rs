//! Starts and stops the watches in the member, as the applied objects call for them.

use std::{collections::HashSet, sync::Arc};

use serde_json::Value;
use tokio::{sync::mpsc, task::JoinSet};

use super::{
    engine::WorkController,
    entries::{ControllerState, Observation},
};
use crate::{
    client::RequestError,
    deliver::member::{
        autoscaler::{self, AutoscalerSink},
        data_owners::{self, DataOwners},
        rest::RestMapping,
    },
    watcher::{Event, Sink, list_and_watch},
};

/// A watch event for an object of some kind.
pub(super) type ObjectEvent = (RestMapping, Event<Value>);

struct ObjectSink(RestMapping, mpsc::Sender<ObjectEvent>);

impl Sink<Value> for ObjectSink {
    const RELISTS_AFTER_INTERRUPTION: bool = true;

    async fn take(&mut self, event: Event<Value>) {
        let _ = self.1.send((self.0.clone(), event)).await;
    }

    fn trouble(&mut self, failure: &RequestError) {
        tracing::debug!(kind = self.0.kind, error = %failure, "failed to watch managed objects");
    }
}

impl WorkController {
    /// Watches the member's autoscalers while one of them controls the replicas of an applied workload.
    pub(super) fn watch_autoscalers(
        &self,
        state: &mut ControllerState,
        watchers: &mut JoinSet<()>,
        changes: &mpsc::Sender<Option<String>>,
    ) {
        if state.census.autoscaled > 0 {
            state.autoscaler_watch.get_or_insert_with(|| {
                watchers.spawn(list_and_watch(
                    self.member.client().clone(),
                    autoscaler::target(),
                    self.metrics.clone(),
                    AutoscalerSink::new(changes.clone()),
                ))
            });
        } else if let Some(watch) = state.autoscaler_watch.take() {
            watch.abort();
        }
    }

    /// Watches the member's claims from the first custom resource on.
    pub(super) fn watch_data(
        &self,
        state: &mut ControllerState,
        watchers: &mut JoinSet<()>,
        owners: &mpsc::Sender<DataOwners>,
    ) {
        if state.census.custom > 0 && state.data_watch.is_none() {
            let watch = data_owners::watch(
                self.member.clone(),
                self.served.clone(),
                self.metrics.clone(),
                owners.clone(),
            );
            state.data_watch = Some(watchers.spawn(watch));
        }
    }

    /// Reapplies the autoscaled workloads of a namespace, or of all namespaces, because their autoscaler may have been deleted.
    pub(super) fn autoscalers_changed(
        &self,
        state: &mut ControllerState,
        namespace: Option<&String>,
    ) {
        let affected = state.applied_objects(|key, placed| {
            placed.autoscaled && namespace.is_none_or(|namespace| key.namespace == *namespace)
        });
        for (name, key) in affected {
            self.handle_observation(state, &name, &key, Observation::Recheck);
        }
    }

    /// Watches exactly the kinds of which the agent has applied or deleted an object.
    pub(super) fn sync_object_watches(
        &self,
        state: &mut ControllerState,
        watchers: &mut JoinSet<()>,
        sender: &mpsc::Sender<ObjectEvent>,
    ) {
        while watchers.try_join_next().is_some() {}
        let catalogue = Arc::clone(&self.served.borrow().catalogue);
        let kinds = &mut state.deleted_kinds;
        kinds.retain(|served| catalogue.find(&served.api_version, &served.kind).is_some());
        let placed: HashSet<&RestMapping> =
            state.census.kinds().chain(&state.deleted_kinds).collect();
        state.watches.retain(|served, watch| {
            let needed = placed.contains(served);
            if !needed {
                watch.abort();
                state.seen.remove(served);
                state.listed_kinds.remove(served);
            }
            needed
        });
        for served in placed {
            if !state.watches.contains_key(served) {
                let watch = watchers.spawn(list_and_watch(
                    self.member.client().clone(),
                    served.target(),
                    self.metrics.clone(),
                    ObjectSink(served.clone(), sender.clone()),
                ));
                state.watches.insert(served.clone(), watch);
            }
        }
    }
}
