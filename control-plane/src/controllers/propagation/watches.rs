//! Watches the inputs of propagation, and enqueues the templates that a change affects.

use std::{
    collections::{HashMap, HashSet},
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use evenkeel_api::kind::{Kind, KindScope, Storage, Table};
use evenkeel_placement::{claim::selects_kind, fleet::ClusterView};
use evenkeel_propagation::{
    affected::{AffectedTemplates, affected_templates},
    failover::GateState,
    namespaces, overrides,
    template::is_template_kind,
};
use evenkeel_runtime::{Runtime, WorkQueue};
use evenkeel_shared::{
    customization::ResourceInterpreterCustomization, policy::ResourceSelector,
    quota::FederatedResourceQuota,
};
use evenkeel_store::{Event, EventKind, Key, ListQuery, Object, Resource, Scope};
use futures::future::join_all;

use super::{
    Controller, decode, dependents::crds, index::TemplateKey, pacing::is_status_update,
    policy_cache::CachedPolicy, reservations::RESERVATION_TIMEOUT, snapshot::priority_classes,
};
use crate::{
    cache::{interpreters, quotas, restrictions, rollouts},
    controllers::history,
};

/// Changes of the fleet within this time are handled as one batch.
const FLEET_DEBOUNCE: Duration = Duration::from_millis(200);
/// The minimum time between two requeues of the templates that wait for capacity.
const CAPACITY_DEBOUNCE: Duration = Duration::from_secs(1);

type Handler = fn(&Controller, &Event);

impl Controller {
    /// Starts the informers, and returns the work queue once they are synced.
    pub(super) async fn start_informers(
        self: &Arc<Self>,
        runtime: &Runtime,
    ) -> WorkQueue<TemplateKey> {
        let mut served = self.registry.changes();
        let mut before = Arc::clone(&served.borrow_and_update());
        let templates = self.new_templates(&before);
        // A namespace is not a template, but is reconciled like one.
        let templates = templates
            .into_iter()
            .chain([self.kinds.namespaces.resource()]);
        let mut handlers: Vec<(Resource, Handler)> = Vec::new();
        for resource in templates {
            handlers.push((resource, Self::template_changed));
        }
        for kind in [&self.kinds.bindings, &self.kinds.cluster_bindings] {
            handlers.push((kind.resource(), Self::binding_changed));
        }
        handlers.push((self.kinds.works.resource(), Self::work_changed));
        for resource in super::Policy::resources() {
            handlers.push((resource, Self::policy_changed));
        }
        for resource in overrides::Policy::resources() {
            handlers.push((resource, Self::override_policy_changed));
        }
        handlers.push((restrictions::resource(), Self::restriction_changed));
        handlers.push((quotas::resource(), Self::quota_changed));
        handlers.push((rollouts::strategies(), Self::strategy_changed));
        handlers.push((rollouts::snapshots(), Self::snapshot_changed));
        for is_namespaced in [true, false] {
            handlers.push((rollouts::rollouts(is_namespaced), Self::rollout_changed));
        }
        let (this, tasks) = (Arc::clone(self), runtime.clone());
        runtime.spawn_task(async move {
            while served.changed().await.is_ok() {
                let table = Arc::clone(&served.borrow_and_update());
                for resource in this.new_templates(&table) {
                    this.watch(&tasks, resource, Self::template_changed).await;
                }
                this.enqueue_redefined(&before, &table);
                before = table;
            }
        });
        runtime.spawn_task(Arc::clone(self).watch_fleet());
        runtime.spawn_task(Arc::clone(self).watch_capacity());
        let informers = handlers.into_iter();
        join_all(informers.map(|(resource, handler)| self.watch(runtime, resource, handler))).await;
        self.synced
            .store(!runtime.stop.is_cancelled(), Ordering::Release);
        self.explanation_changes.all_changed();
        // The objects that existed at the start wait behind those that change from now on.
        self.queue.add_background(self.queue.take());
        self.queue.clone()
    }

    async fn watch(self: &Arc<Self>, runtime: &Runtime, resource: Resource, handler: Handler) {
        let (on_change, on_relist) = (Arc::clone(self), Arc::clone(self));
        let handle = move |event: &Event| handler(&on_change, event);
        // A reconcile may have read an object that came and went while the watch was behind.
        let resync = move || on_relist.enqueue_bound("");
        runtime.watch_with_resync(resource, handle, resync).await;
    }

    /// Records the served template kinds, and returns the resources that are not watched yet. A kind that is removed stays
    /// watched, because its last objects are deleted with it, and it may be served again.
    fn new_templates(&self, table: &Table) -> Vec<Resource> {
        let mut known = self.templates.write();
        let mut new = Vec::new();
        // A resource may be served in several versions. As elsewhere, the first one represents it.
        for kind in table.kinds.iter().rev() {
            if matches!(kind.storage, Storage::Stored)
                && is_template_kind(kind.group, kind.kind)
                && known.insert(kind.resource(), Arc::clone(kind)).is_none()
            {
                new.push(kind.resource());
            }
        }
        new
    }

    fn template_changed(&self, event: &Event) {
        let key = &event.object.key;
        if event
            .previous
            .iter()
            .chain([&event.object])
            .all(|object| history::is_record(object))
        {
            return;
        }
        self.enqueue_paced(vec![key.clone()], is_status_update(event));
        self.enqueue_selecting_dependents(event);
        self.enqueue_staged_dependents(event);
        if key.resource == interpreters::resource() {
            self.enqueue_customized(event);
        }
        if key.resource == priority_classes() {
            self.enqueue_bound("");
        }
        // The labels of a Namespace decide which restrictions apply to it.
        if key.resource == self.kinds.namespaces.resource()
            && event
                .previous
                .as_ref()
                .is_some_and(|before| before.attributes.labels != event.object.attributes.labels)
        {
            self.enqueue_bound(key.name());
        }
    }

    /// Enqueues the templates of the kinds that a customization interprets or interpreted.
    fn enqueue_customized(&self, event: &Event) {
        for object in event.previous.iter().chain([&event.object]) {
            if let Ok(ResourceInterpreterCustomization { spec, .. }) = decode(&object.json) {
                let (api_version, kind) = (spec.target.api_version, spec.target.kind);
                self.enqueue_selected(
                    "",
                    &[ResourceSelector {
                        api_version,
                        kind,
                        ..ResourceSelector::default()
                    }],
                );
            }
        }
    }

    /// Enqueues the templates of the CRDs that were served anew, because their subresources may have changed.
    fn enqueue_redefined(&self, before: &Table, after: &Table) {
        let is_same = |kind: &Arc<Kind>| {
            before
                .find(kind.group, kind.version, kind.plural)
                .is_some_and(|old| Arc::ptr_eq(old, kind))
        };
        let redefined: HashSet<_> = after
            .kinds
            .iter()
            .filter(|kind| kind.custom && !is_same(kind))
            .map(|kind| kind.resource())
            .collect();
        if !redefined.is_empty() {
            let mut bound = self.index.bound();
            bound.retain(|key| redefined.contains(&key.resource));
            self.queue.add_background(bound);
        }
    }

    fn restriction_changed(&self, _: &Event) {
        self.enqueue_bound("");
    }

    fn quota_changed(&self, event: &Event) {
        let limits = |object: &Object| {
            decode::<FederatedResourceQuota>(&object.json)
                .ok()
                .map(|quota| quota.spec.overall)
        };
        let before = event
            .previous
            .as_deref()
            .filter(|_| event.kind == EventKind::Modified);
        // Most changes are updates of the status.
        if before.is_none_or(|before| limits(before) != limits(&event.object)) {
            let namespace = event.object.key.namespace().unwrap_or_default();
            self.forget_unused_quota_ledger(namespace);
            self.enqueue_bound(namespace);
        }
    }

    fn policy_changed(&self, event: &Event) {
        self.policies.apply(event, |namespace, before, after| {
            for policy in before.into_iter().chain(after) {
                if policy.undecodable {
                    // The selectors of an unreadable policy are unknown, so it may hold any template.
                    self.enqueue_bound(namespace);
                }
                self.enqueue_selected(namespace, &policy.spec.resource_selectors);
            }
        });
    }

    fn override_policy_changed(&self, event: &Event) {
        self.overrides.apply(event, |namespace, before, after| {
            self.enqueue_waiting();
            // The policy may select a dependency.
            self.enqueue_staged(namespace);
            for policy in before.into_iter().chain(after) {
                let selectors = &policy.spec.resource_selectors;
                if selectors.is_empty() {
                    self.enqueue_bound(namespace);
                    if namespace.is_empty() {
                        self.enqueue_namespaces();
                    }
                } else {
                    self.enqueue_selected(namespace, selectors);
                }
            }
        });
    }

    fn binding_changed(&self, event: &Event) {
        let (change, object, key) = (event.kind, &*event.object, &event.object.key);
        let template = if change == EventKind::Deleted {
            self.index.remove_binding(&key.path)
        } else {
            self.index.put_binding(object, &self.registry.table())
        };
        if let Some(template) = template {
            // Bindings that this controller creates or updates got their reservation during planning.
            match change {
                EventKind::Deleted => self.update_reservation(&template, None),
                EventKind::Added => {
                    let is_tracked = self.reservations.lock().remembers(&template);
                    if !is_tracked {
                        self.update_reservation(&template, decode(&object.json).ok().as_ref());
                    }
                }
                EventKind::Modified => {}
            }
            // The dependencies have to follow the binding's clusters.
            let mut affected = Vec::from_iter(self.dependencies.dependencies_of(&template));
            affected.extend(self.staged_dependencies(&template));
            affected.extend(self.rollouts.dependents(&template));
            affected.push(template);
            self.enqueue_paced(affected, is_status_update(event));
        }
        // Other placement changes are written by this controller, which enqueues the Namespace itself.
        if change == EventKind::Deleted
            || (change == EventKind::Added && !self.has_namespace_works(object))
        {
            self.enqueue_namespace(key.namespace());
        }
    }

    pub(super) fn enqueue_namespace(&self, namespace: Option<&str>) {
        if let Some(name) = namespace.filter(|name| namespaces::is_propagated(name, &self.skipped))
        {
            let key = Key::new(self.kinds.namespaces.resource(), None, name);
            self.queue.add(key);
        }
    }

    /// Enqueues all Namespaces, because their overrides or their policy's clusters may have changed.
    fn enqueue_namespaces(&self) {
        let all = ResourceSelector {
            api_version: "v1".to_owned(),
            kind: "Namespace".to_owned(),
            ..ResourceSelector::default()
        };
        self.enqueue_selected("", &[all]);
    }

    fn work_changed(&self, event: &Event) {
        let (change, object, key) = (event.kind, &*event.object, &event.object.key);
        let template = if change == EventKind::Deleted {
            self.index.remove_work(key)
        } else {
            self.index
                .put_bound_work(object, &self.registry.table(), |key| self.store.get(key))
        };
        let Some(template) = template else { return };
        if change == EventKind::Deleted {
            self.track_left_behind(&template, object);
        }
        if change != EventKind::Modified {
            // A CRD stays in the clusters that have custom resources of its kind.
            let name = format!(
                "{}.{}",
                template.resource.plural(),
                template.resource.group()
            );
            let crd = Key::new(crds(), None, &name);
            if self.store.get(&crd).is_some() {
                self.queue.add(crd);
            }
        }
        let mut affected = Vec::from_iter(self.rollouts.dependents(&template));
        affected.extend(self.staged_dependents(&template));
        affected.push(template);
        // At the start, the keys have to be in the queue when the informers have synced.
        let is_new = change == EventKind::Added && self.is_synced();
        self.enqueue_paced(affected, is_new || is_status_update(event));
    }

    /// Enqueues every template that has a binding in a namespace, or in all namespaces if `namespace` is empty.
    pub(super) fn enqueue_bound(&self, namespace: &str) {
        let mut bound = self.index.bound();
        bound.retain(|key| namespace.is_empty() || key.namespace() == Some(namespace));
        self.queue.add_background(bound);
    }

    fn enqueue_waiting(&self) {
        self.queue.add_all(self.waiting.lock().all());
    }

    /// Enqueues the templates that a policy's selectors may match. `namespace` is the policy's namespace.
    pub(super) fn enqueue_selected(&self, namespace: &str, selectors: &[ResourceSelector]) {
        self.queue.add_all(self.selected_by(namespace, selectors));
    }

    /// Returns the templates that a policy's selectors may match, whatever their labels.
    pub(super) fn selected_by(
        &self,
        namespace: &str,
        selectors: &[ResourceSelector],
    ) -> Vec<TemplateKey> {
        let mut keys = Vec::new();
        let table = self.registry.table();
        let selected = selectors.iter().flat_map(|selector| {
            let kinds = table
                .kinds
                .iter()
                .filter(|kind| selects_kind(selector, kind.group, kind.kind));
            kinds.map(move |kind| (selector, kind))
        });
        for (selector, kind) in selected {
            let namespace = [namespace, selector.namespace.as_str()]
                .into_iter()
                .find(|namespace| !namespace.is_empty())
                .filter(|_| kind.scope == KindScope::Namespaced);
            let scope = match namespace {
                Some(namespace) => Scope::namespace(kind.resource(), namespace),
                None => Scope::all(kind.resource()),
            };
            let named = |object: &Object| {
                (selector.name.is_empty() || object.key.name() == selector.name)
                    && !history::is_record(object)
            };
            let Ok(listing) = self.store.list(&scope, &ListQuery::default(), &named) else {
                continue;
            };
            keys.extend(listing.objects.iter().map(|object| object.key.clone()));
        }
        keys
    }

    /// Watches the fleet. A change enqueues either all bound templates or only those in the changed cluster. A burst of changes
    /// is handled as one batch.
    async fn watch_fleet(self: Arc<Self>) {
        let changed = self.fleet.subscribe();
        let mut known = HashMap::<Arc<str>, Arc<ClusterView>>::new();
        let mut fleet_unhealthy = self.is_fleet_unhealthy();
        loop {
            changed.wait().await;
            tokio::time::sleep(FLEET_DEBOUNCE).await;
            let names = changed.take();
            if names.is_empty() {
                continue;
            }
            self.explanation_changes.all_changed();
            // Templates held by the unhealthy-fleet threshold have to be enqueued when it clears. Those held by the warm-up or
            // the rate limit requeue themselves.
            let before = std::mem::replace(&mut fleet_unhealthy, self.is_fleet_unhealthy());
            let mut affects_all = before != fleet_unhealthy;
            for name in names {
                let view = self
                    .fleet
                    .get(&name)
                    .map(|summary| Arc::clone(&summary.view));
                let before = match &view {
                    Some(view) => known.insert(Arc::clone(&name), Arc::clone(view)),
                    None => known.remove(&name),
                };
                match affected_templates(before.as_deref(), view.as_deref()) {
                    AffectedTemplates::All => affects_all = true,
                    AffectedTemplates::PlacedInCluster => {
                        self.queue.add_all(self.index.templates_in_cluster(&name));
                    }
                }
            }
            if affects_all {
                self.queue.add_background(self.index.bound());
                if self.overrides.any(overrides::Policy::is_for_namespaces)
                    || self.policies.any(super::Policy::is_for_namespaces)
                {
                    self.enqueue_namespaces();
                }
            } else {
                // Spread constraints may become satisfiable when a cluster stops counting.
                self.enqueue_waiting();
            }
        }
    }

    fn is_fleet_unhealthy(&self) -> bool {
        self.eviction_gate.state().0.gate == GateState::FleetUnhealthy
    }

    /// Enqueues the waiting templates when capacity is freed or first reported. They are enqueued together, so that the highest
    /// priority is reconciled first.
    async fn watch_capacity(self: Arc<Self>) {
        let mut changed = self.fleet.capacity_changes();
        loop {
            tokio::select! {
                change = changed.changed() => if change.is_err() { return },
                () = self.yielded.notified() => {}
                () = tokio::time::sleep(RESERVATION_TIMEOUT) => if !self.reserved.load(Ordering::Acquire) { continue },
            }
            self.reserved.store(false, Ordering::Release);
            self.enqueue_waiting();
            tokio::time::sleep(CAPACITY_DEBOUNCE).await;
        }
    }
}
