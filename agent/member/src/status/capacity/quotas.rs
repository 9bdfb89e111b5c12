//! Watches the member's ResourceQuotas, and keeps what is left of those that limit pods.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_shared::{
    capacity::{CapacityReport, MAX_QUOTAS, QuotaReport, QuotaScope},
    cluster::ResourceList,
    quantity::Quantity,
    quota::requested_resource,
};
use parking_lot::Mutex;
use serde::Deserialize;
use tokio::sync::Notify;

use super::defaults::PodAdditions;
use crate::{
    client::RequestError,
    watcher::{Event, Sink},
};

/// The quotas by namespace and name.
type Quotas = BTreeMap<(String, String), QuotaReport>;

/// What the capacity report needs besides the nodes and pods.
#[derive(Default)]
pub(crate) struct CapacityInputs {
    quotas: Mutex<Quotas>,
    pub(super) additions: PodAdditions,
    /// The extended resource of each DeviceClass that has devices.
    pub(in crate::status) device_classes: Mutex<BTreeMap<String, String>>,
    /// Notified with each report of the Cluster's status, so that both reports describe the same moment.
    pub status_reported: Notify,
}

impl CapacityInputs {
    pub(crate) fn add_to(&self, report: &mut CapacityReport) {
        report.quotas = self
            .quotas
            .lock()
            .values()
            .take(MAX_QUOTAS)
            .cloned()
            .collect();
        report
            .device_classes
            .clone_from(&self.device_classes.lock());
        self.additions.add_to(report);
    }
}

/// The decoded fields of a ResourceQuota.
#[derive(Default, Deserialize)]
#[serde(default)]
pub(crate) struct QuotaItem {
    metadata: Metadata,
    spec: Spec,
    status: Status,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Metadata {
    namespace: String,
    name: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct Spec {
    hard: ResourceList,
    scopes: Vec<String>,
    scope_selector: ScopeSelector,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct ScopeSelector {
    match_expressions: Vec<QuotaScope>,
}

#[derive(Default, Deserialize)]
#[serde(default)]
struct Status {
    used: ResourceList,
}

impl QuotaItem {
    /// Adds the quota to `quotas`, or removes it if it limits no pods.
    fn put(self, quotas: &mut Quotas) {
        let Metadata { namespace, name } = self.metadata;
        let mut free = self.spec.hard;
        free.retain(|name, _| name.starts_with("limits.") || requested_resource(name).is_some());
        for (name, amount) in &mut free {
            let used = self.status.used.get(name).copied().unwrap_or_default();
            *amount = amount.minus(used).max(Quantity::ZERO);
        }
        let key = (namespace.clone(), name.clone());
        if free.is_empty() {
            quotas.remove(&key);
            return;
        }
        let mut scopes = self.spec.scope_selector.match_expressions;
        scopes.extend(self.spec.scopes.into_iter().map(|scope_name| QuotaScope {
            scope_name,
            operator: "Exists".to_owned(),
            values: Vec::new(),
        }));
        quotas.insert(
            key,
            QuotaReport {
                namespace,
                name,
                free,
                scopes,
            },
        );
    }
}

/// Applies the events of ResourceQuotas.
pub(crate) struct QuotaSink {
    inputs: Arc<CapacityInputs>,
    /// The quotas of a list that is not complete yet.
    listed: Quotas,
    has_warned: bool,
}

impl QuotaSink {
    pub(crate) fn new(inputs: Arc<CapacityInputs>) -> Self {
        Self {
            inputs,
            listed: Quotas::new(),
            has_warned: false,
        }
    }
}

impl Sink<QuotaItem> for QuotaSink {
    const RELISTS_AFTER_INTERRUPTION: bool = true;

    async fn take(&mut self, event: Event<QuotaItem>) {
        let mut quotas = self.inputs.quotas.lock();
        match event {
            Event::Restart => self.listed.clear(),
            Event::Listed(quota) => quota.put(&mut self.listed),
            Event::Synced => *quotas = std::mem::take(&mut self.listed),
            Event::Changed(quota) => quota.put(&mut quotas),
            Event::Deleted(QuotaItem { metadata, .. }) => {
                quotas.remove(&(metadata.namespace, metadata.name));
            }
        }
    }

    fn trouble(&mut self, failure: &RequestError) {
        if failure.code() != Some(403) {
            tracing::debug!(error = %failure, "failed to watch ResourceQuotas in the member cluster");
            return;
        }
        self.inputs.quotas.lock().clear();
        if !std::mem::replace(&mut self.has_warned, true) {
            tracing::warn!(
                "the role for the member cluster may not list and watch resourcequotas, so scheduling ignores them"
            );
        }
    }
}
