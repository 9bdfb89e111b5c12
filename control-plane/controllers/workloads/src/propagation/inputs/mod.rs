//! The caches and indexes from which the planner's snapshot of a template is read. Nothing here writes to the store, or decides
//! anything: the rules between templates are in [`evenkeel_planner::relations`].

pub(super) mod index;
pub(super) mod keys;
mod matches;
mod namespace;
mod openings;
pub(super) mod overlay;
pub(super) mod overridden;
pub(super) mod policy_cache;
mod preemptions;
pub(super) mod priority;
pub(super) mod reports;
mod rollout_index;
mod rollouts;
pub(super) mod snapshot;
mod source;
pub(super) mod traffic;

use std::{
    collections::{BTreeMap, HashMap},
    sync::Arc,
};

use evenkeel_api::kind::{Kind, Registry};
use evenkeel_control_plane_common::{
    cache::{fleet::Fleet, interpreters::Interpreters, restrictions::RestrictionCache},
    credentials::Credentials,
    kinds::Kinds,
};
use evenkeel_placement::topology_spread::defaults::Defaults;
use evenkeel_planner::objects::{lazy::DigestKey, policies::Policy, skipped::SkippedNamespaces};
use evenkeel_shared::policy::StatusAggregation;
use evenkeel_store::{Resource, Store};
use parking_lot::{Mutex, RwLock};
use serde_json::Value;

use self::{
    index::{Index, TemplateKey},
    policy_cache::PolicyCache,
    preemptions::Preemptions,
    rollout_index::RolloutIndex,
};
use super::{decode, eviction_gate::EvictionGate, helm::KeptHooksCache};

/// The settings of the control plane that planning depends on.
pub struct PlanningSettings {
    /// The topology spread constraints of workloads that have none.
    pub defaults: Defaults,
    /// The `statusAggregation` of policies that have none.
    pub status_aggregation: StatusAggregation,
    pub skipped: SkippedNamespaces,
    /// The value of `--preemption`.
    pub preempts: bool,
    pub digest_key: DigestKey,
}

/// Everything that planning reads. Clones share the caches.
#[derive(Clone)]
pub struct Inputs {
    pub(super) store: Store,
    pub(super) registry: Arc<Registry>,
    pub(super) fleet: Arc<Fleet>,
    pub(super) kinds: Kinds,
    pub(super) eviction_gate: Arc<EvictionGate>,
    pub(super) skipped: SkippedNamespaces,
    defaults: Arc<Defaults>,
    status_aggregation: StatusAggregation,
    pub(super) policies: Arc<PolicyCache<Policy>>,
    pub(super) overrides: Arc<PolicyCache<evenkeel_render::overrides::Policy>>,
    pub(super) credentials: Arc<Credentials>,
    digest_key: DigestKey,
    restrictions: Arc<RestrictionCache>,
    interpreters: Arc<Interpreters>,
    kept_hooks: Arc<KeptHooksCache>,
    pub(super) index: Arc<Index>,
    pub(super) relations: Arc<evenkeel_planner::relations::index::Index>,
    preempts: bool,
    pub(super) preemptions: Arc<Preemptions>,
    pub(super) rollout_index: Arc<RolloutIndex>,
    /// Why the last writes for a template were rejected: by cluster, and under the empty name for its binding and status.
    pub(super) rejected: Arc<Mutex<HashMap<TemplateKey, BTreeMap<String, String>>>>,
    /// The watched template kinds, as they were last served. A kind that was removed is still needed to clean up its bindings.
    pub(super) templates: Arc<RwLock<HashMap<Resource, Arc<Kind>>>>,
    /// The templates of an [overlay], if these inputs have one.
    assumed: Option<Arc<HashMap<TemplateKey, Value>>>,
}

impl Inputs {
    pub fn new(
        store: Store,
        registry: Arc<Registry>,
        fleet: Arc<Fleet>,
        kinds: Kinds,
        eviction_gate: EvictionGate,
        settings: PlanningSettings,
    ) -> Self {
        Self {
            store,
            registry,
            fleet,
            kinds,
            eviction_gate: Arc::new(eviction_gate),
            skipped: settings.skipped,
            defaults: Arc::new(settings.defaults),
            status_aggregation: settings.status_aggregation,
            policies: Arc::default(),
            overrides: Arc::default(),
            credentials: Arc::default(),
            digest_key: settings.digest_key,
            restrictions: Arc::default(),
            interpreters: Arc::default(),
            kept_hooks: Arc::default(),
            index: Arc::default(),
            relations: Arc::default(),
            preempts: settings.preempts,
            preemptions: Arc::default(),
            rollout_index: Arc::default(),
            rejected: Arc::default(),
            templates: Arc::default(),
            assumed: None,
        }
    }

    /// Forgets a workload that has neither a binding nor a Work.
    pub(super) fn forget_if_gone(&self, key: &TemplateKey) {
        let has_works = || {
            let (views, _) = self.fleet.views();
            views
                .iter()
                .any(|view| self.work_name_in(key, &view.name).is_some())
        };
        self.relations.presence.forget_unbound(key, has_works);
    }

    /// Returns the kind of a template, even if it is not served any longer.
    pub(super) fn kind_of(&self, key: &TemplateKey) -> Option<Arc<Kind>> {
        let served = self.registry.table().find_resource(&key.resource).cloned();
        served.or_else(|| self.templates.read().get(&key.resource).cloned())
    }
}
