//! The quota usage of each namespace, including decisions whose bindings are not written yet. It is read and updated under the
//! reservation lock, so two workloads cannot both take the last of a quota.

use std::collections::{HashMap, HashSet};

use evenkeel_control_plane_common::cache::quotas;
use evenkeel_planner::{memory::TrackedBinding, objects::quota};
use evenkeel_shared::cluster::ResourceList;

use super::{Reservations, TemplateKey};

/// The usage of the namespaces that have a quota.
#[derive(Default)]
pub(super) struct QuotaLedger(HashMap<String, NamespaceUsage>);

#[derive(Default)]
struct NamespaceUsage {
    total: ResourceList,
    by_template: HashMap<TemplateKey, ResourceList>,
    /// The templates with a change that does not fit.
    waiting: HashSet<TemplateKey>,
}

impl NamespaceUsage {
    /// Sets the usage of a template. Returns whether that frees any quota.
    fn set(&mut self, key: &TemplateKey, usage: ResourceList) -> bool {
        let before = self.by_template.remove(key).unwrap_or_default();
        quota::subtract(&mut self.total, &before);
        quota::add(&mut self.total, &usage);
        let frees = quota::grows(&usage, &before);
        if !usage.is_empty() {
            self.by_template.insert(key.clone(), usage);
        }
        frees
    }
}

impl Reservations {
    /// Returns what the other templates of a namespace use. The first call for a namespace reads its bindings.
    pub(super) fn quota_used_by_others(&self, key: &TemplateKey) -> ResourceList {
        let namespace = key.namespace().unwrap_or_default();
        let mut ledger = self.quota_ledger.lock();
        let usage = ledger.0.entry(namespace.to_owned()).or_insert_with(|| {
            let mut usage = NamespaceUsage::default();
            let table = self.inputs.registry.table();
            for (binding, used) in quotas::usage_by_binding(&self.inputs.store, namespace) {
                if let Some(template) = self.inputs.index.template_of(&binding, &table) {
                    usage.set(&template, used);
                }
            }
            usage
        });
        let mut others = usage.total.clone();
        if let Some(own) = usage.by_template.get(key) {
            quota::subtract(&mut others, own);
        }
        others
    }

    /// Records the usage of a template's binding, and enqueues the templates that wait for the quota that this frees. `waits`
    /// says whether the template waits itself, or is `None` if that has not changed.
    pub(super) fn record_quota_usage(
        &self,
        key: &TemplateKey,
        binding: Option<&TrackedBinding>,
        waits: Option<bool>,
    ) {
        let mut ledger = self.quota_ledger.lock();
        let Some(usage) = ledger.0.get_mut(key.namespace().unwrap_or_default()) else {
            return;
        };
        match waits {
            Some(true) => {
                usage.waiting.insert(key.clone());
            }
            Some(false) => {
                usage.waiting.remove(key);
            }
            None => {}
        }
        if usage.set(key, binding.map_or_default(quota::usage_of_binding)) {
            self.queue.add_all(usage.waiting.drain());
        }
    }

    /// Stops tracking a namespace if it has no quota left.
    pub(crate) fn forget_unused_quota_ledger(&self, namespace: &str) {
        if quotas::of_namespace(&self.inputs.store, namespace).is_empty() {
            self.quota_ledger.lock().0.remove(namespace);
        }
    }
}
