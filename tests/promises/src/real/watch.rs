//! Turns the watch of a collection into observations.

use std::collections::BTreeMap;

use evenkeel_member::{
    client::RequestError,
    metrics::Metrics,
    watcher::{Event, Sink, WatchTarget, list_and_watch},
};
use serde_json::Value;

use crate::{
    fleet::{self, Observation, Observer},
    history::Cluster,
};

struct Relay {
    cluster: Option<Cluster>,
    resource: &'static str,
    observer: Observer,
    /// The objects by UID.
    known: BTreeMap<String, Value>,
    /// During a list, the objects from before that it has not shown yet.
    unlisted: BTreeMap<String, Value>,
}

/// Reports every change until the task is aborted.
pub async fn observe(
    client: kube::Client,
    cluster: Option<Cluster>,
    collection: &'static str,
    observer: Observer,
) {
    let target = WatchTarget {
        path: collection.to_owned(),
        selector: String::new(),
    };
    let relay = Relay {
        cluster,
        resource: fleet::plural(collection),
        observer,
        known: BTreeMap::new(),
        unlisted: BTreeMap::new(),
    };
    list_and_watch(client, target, Metrics::default(), relay).await;
}

impl Relay {
    fn report(&self, object: Value, is_deleted: bool) {
        drop(self.observer.send(Observation {
            cluster: self.cluster,
            resource: self.resource,
            object,
            is_deleted,
        }));
    }
}

impl Sink<Value> for Relay {
    async fn take(&mut self, event: Event<Value>) {
        let uid = |object: &Value| object["metadata"]["uid"].to_string();
        match event {
            Event::Restart => self.unlisted.append(&mut self.known),
            Event::Listed(object) | Event::Changed(object) => {
                let before = self.unlisted.remove(&uid(&object));
                self.known.insert(uid(&object), object.clone());
                if before.is_none_or(|before| before["metadata"] != object["metadata"]) {
                    self.report(object, false);
                }
            }
            Event::Synced => {
                for object in std::mem::take(&mut self.unlisted).into_values() {
                    self.report(object, true);
                }
            }
            Event::Deleted(object) => {
                self.known.remove(&uid(&object));
                self.report(object, true);
            }
        }
    }

    /// The watch fails whenever its server has crashed, and is retried.
    fn trouble(&mut self, _: &RequestError) {}
}
