//! Watches what the member adds to the resources of pods: the defaults of LimitRanges, and the overheads of RuntimeClasses.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_shared::{
    capacity::{CapacityReport, ContainerDefaults, MAX_DEFAULTED_NAMESPACES, MAX_OVERHEADS},
    cluster::ResourceList,
};
use parking_lot::Mutex;
use serde::Deserialize as _;
use serde_json::Value;

use super::CapacityInputs;
use crate::{
    client::RequestError,
    watcher::{Event, Sink},
};

/// The part of each object that matters, by namespace and name.
type Parts = BTreeMap<(String, String), Value>;

#[derive(Default)]
pub(super) struct PodAdditions {
    limit_ranges: Mutex<Parts>,
    runtime_classes: Mutex<Parts>,
}

impl PodAdditions {
    pub(super) fn add_to(&self, report: &mut CapacityReport) {
        let mut by_namespace = BTreeMap::<String, ContainerDefaults>::new();
        for ((namespace, _), spec) in &*self.limit_ranges.lock() {
            by_namespace
                .entry(namespace.clone())
                .or_default()
                .add_limit_range(spec);
        }
        by_namespace.retain(|_, defaults| !defaults.is_empty());
        // Most namespaces have the same defaults.
        let mut shared = BTreeMap::<_, Vec<String>>::new();
        for (namespace, defaults) in by_namespace.into_iter().take(MAX_DEFAULTED_NAMESPACES) {
            shared
                .entry((defaults.requests, defaults.limits))
                .or_default()
                .push(namespace);
        }
        for ((requests, limits), namespaces) in shared {
            report.container_defaults.push(ContainerDefaults {
                namespaces,
                requests,
                limits,
            });
        }
        let classes = self.runtime_classes.lock();
        let overheads = classes.iter().filter_map(|((_, name), overhead)| {
            Some((
                name.clone(),
                ResourceList::deserialize(&overhead["podFixed"]).ok()?,
            ))
        });
        report.overheads = overheads.take(MAX_OVERHEADS).collect();
    }
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum AdditionKind {
    LimitRange,
    RuntimeClass,
}

impl AdditionKind {
    pub(crate) fn path(self) -> &'static str {
        match self {
            Self::LimitRange => "/api/v1/limitranges",
            Self::RuntimeClass => "/apis/node.k8s.io/v1/runtimeclasses",
        }
    }
}

/// Applies the events of one of the two kinds.
pub(crate) struct AdditionSink {
    inputs: Arc<CapacityInputs>,
    kind: AdditionKind,
    /// The objects of a list that is not complete yet.
    listed: Parts,
    has_warned: bool,
}

impl AdditionSink {
    pub(crate) fn new(inputs: Arc<CapacityInputs>, kind: AdditionKind) -> Self {
        Self {
            inputs,
            kind,
            listed: Parts::new(),
            has_warned: false,
        }
    }
}

fn key_of(object: &Value) -> (String, String) {
    let text = |field: &str| object["metadata"][field].as_str().unwrap_or_default();
    (text("namespace").to_owned(), text("name").to_owned())
}

impl Sink<Value> for AdditionSink {
    const RELISTS_AFTER_INTERRUPTION: bool = true;

    async fn take(&mut self, event: Event<Value>) {
        let additions = &self.inputs.additions;
        let (parts, field) = match self.kind {
            AdditionKind::LimitRange => (&additions.limit_ranges, "spec"),
            AdditionKind::RuntimeClass => (&additions.runtime_classes, "overhead"),
        };
        match event {
            Event::Restart => self.listed.clear(),
            Event::Listed(object) => {
                self.listed.insert(key_of(&object), object[field].clone());
            }
            Event::Synced => *parts.lock() = std::mem::take(&mut self.listed),
            Event::Changed(object) => {
                parts.lock().insert(key_of(&object), object[field].clone());
                // Until this is reported, a quota admits pods at less than they get.
                self.inputs.status_reported.notify_one();
            }
            Event::Deleted(object) => {
                parts.lock().remove(&key_of(&object));
            }
        }
    }

    fn trouble(&mut self, failure: &RequestError) {
        let kind = self.kind;
        if failure.code() != Some(403) {
            tracing::debug!(?kind, error = %failure, "failed to watch a kind in the member cluster");
        } else if !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!(
                ?kind,
                "the role for the member cluster may not list and watch this kind, so quotas do not count what it adds to pods"
            );
        }
    }
}
