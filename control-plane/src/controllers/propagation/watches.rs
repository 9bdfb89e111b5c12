//! Follows what placement looks at, and marks the templates that a change concerns.

use std::{
    collections::HashMap,
    sync::{Arc, atomic::Ordering},
    time::Duration,
};

use evenkeel_api::kind::{KindScope, Storage, Table};
use evenkeel_placement::fleet::ClusterView;
use evenkeel_propagation::{
    affected::{Reach, reach},
    failover::Gate,
    namespaces, overrides,
    template::is_template_kind,
};
use evenkeel_runtime::{Runtime, WorkQueue};
use evenkeel_shared::policy::ResourceSelector;
use evenkeel_store::{Event, EventKind, Key, ListQuery, Resource, Scope};
use futures::future::join_all;

use super::{
    Controller, decode, dependents::crds, index::TemplateKey, policy_cache::Known,
    reservations::RELEASED, snapshot::priority_classes,
};

/// Changes of the fleet within this time cost one pass over the bindings.
const FLEET_QUIET: Duration = Duration::from_millis(200);
/// Room that changes within this time costs one pass over what waits for it.
const ROOM_QUIET: Duration = Duration::from_secs(1);

type Handler = fn(&Controller, &Event);

impl Controller {
    /// Starts the informers, and returns the work queue once they are synced.
    pub(super) async fn start_informers(
        self: &Arc<Self>,
        runtime: &Runtime,
    ) -> WorkQueue<TemplateKey> {
        let mut served = self.registry.changes();
        let templates = self.new_templates(&served.borrow_and_update());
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
        let (this, tasks) = (Arc::clone(self), runtime.clone());
        runtime.spawn_task(async move {
            while served.changed().await.is_ok() {
                let table = Arc::clone(&served.borrow_and_update());
                for resource in this.new_templates(&table) {
                    this.watch(&tasks, resource, Self::template_changed).await;
                }
            }
        });
        runtime.spawn_task(Arc::clone(self).follow_fleet());
        runtime.spawn_task(Arc::clone(self).follow_room());
        let informers = handlers.into_iter();
        join_all(informers.map(|(resource, handler)| self.watch(runtime, resource, handler))).await;
        self.synced
            .store(!runtime.stop.is_cancelled(), Ordering::Release);
        self.explained.all_changed();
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

    /// Takes note of the kinds of templates, and gives the resources that are not followed yet. One whose kind went is
    /// followed on: its last objects go with it, and it may come back.
    fn new_templates(&self, table: &Table) -> Vec<Resource> {
        let mut known = self.templates.write();
        let mut new = Vec::new();
        // One storage may be served in several versions: the first names it, as everywhere.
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
        self.queue.add(key.clone());
        if key.resource == priority_classes() {
            self.enqueue_bound("");
        }
    }

    fn policy_changed(&self, event: &Event) {
        self.policies.apply(event, |namespace, before, after| {
            for policy in before.into_iter().chain(after) {
                if policy.unread {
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
            // Those that are made or changed here were noted with the decision.
            match change {
                EventKind::Deleted => self.note_binding(&template, None),
                EventKind::Added => {
                    let is_noted = self.occupancy.lock().remembers(&template);
                    if !is_noted {
                        self.note_binding(&template, decode(&object.json).ok().as_ref());
                    }
                }
                EventKind::Modified => {}
            }
            // What goes where it goes has to follow.
            self.queue.add_all(self.needs.of(&template));
            self.queue.add_all(self.rollouts.dependents(&template));
            self.queue.add(template);
        }
        // Other changes of where things go are made here, and mark it themselves.
        if matches!(change, EventKind::Added | EventKind::Deleted) {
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

    /// Marks all namespaces: what they differ by from cluster to cluster may have changed.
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
            self.note_left_behind(&template, object);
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
        self.queue.add_all(self.rollouts.dependents(&template));
        self.queue.add(template);
    }

    /// Marks everything that is bound, in one namespace if that is given.
    pub(super) fn enqueue_bound(&self, namespace: &str) {
        let mut bound = self.index.bound();
        bound.retain(|key| namespace.is_empty() || key.namespace() == Some(namespace));
        self.queue.add_background(bound);
    }

    fn enqueue_waiting(&self) {
        self.queue.add_all(self.waiting.lock().all());
    }

    /// Marks the templates that a policy's selectors name; `namespace` is the policy's.
    pub(super) fn enqueue_selected(&self, namespace: &str, selectors: &[ResourceSelector]) {
        let table = self.registry.table();
        for selector in selectors {
            let group = selector
                .api_version
                .split_once('/')
                .map_or("", |(group, _)| group);
            let Some(kind) = table.find_kind(group, &selector.kind) else {
                continue;
            };
            let namespace = [namespace, selector.namespace.as_str()]
                .into_iter()
                .find(|namespace| !namespace.is_empty())
                .filter(|_| kind.scope == KindScope::Namespaced);
            let scope = match namespace {
                Some(namespace) => Scope::namespace(kind.resource(), namespace),
                None => Scope::all(kind.resource()),
            };
            let named = |object: &evenkeel_store::Object| {
                selector.name.is_empty() || object.key.name() == selector.name
            };
            let Ok(listing) = self.store.list(&scope, &ListQuery::default(), &named) else {
                continue;
            };
            self.queue
                .add_all(listing.objects.iter().map(|object| object.key.clone()));
        }
    }

    /// A change of the fleet concerns everything that is bound, or only what is in the cluster; a storm of them costs one
    /// pass.
    async fn follow_fleet(self: Arc<Self>) {
        let changed = self.fleet.subscribe();
        let mut known = HashMap::<Arc<str>, Arc<ClusterView>>::new();
        let mut braked = self.is_braked();
        loop {
            changed.wait().await;
            tokio::time::sleep(FLEET_QUIET).await;
            let names = changed.take();
            if names.is_empty() {
                continue;
            }
            self.explained.all_changed();
            // Whoever was held back by the brake has to hear of its release; those that other gates hold back ask again by
            // themselves.
            let before = std::mem::replace(&mut braked, self.is_braked());
            let mut everybody = before != braked;
            for name in names {
                let view = self
                    .fleet
                    .get(&name)
                    .map(|summary| Arc::clone(&summary.view));
                let before = match &view {
                    Some(view) => known.insert(Arc::clone(&name), Arc::clone(view)),
                    None => known.remove(&name),
                };
                match reach(before.as_deref(), view.as_deref()) {
                    Reach::Everybody => everybody = true,
                    Reach::Holders => self.queue.add_all(self.index.held_by(&name)),
                }
            }
            if everybody {
                self.queue.add_background(self.index.bound());
                if self.overrides.any(overrides::Policy::is_for_namespaces)
                    || self.policies.any(super::Policy::is_for_namespaces)
                {
                    self.enqueue_namespaces();
                }
            } else {
                // Where a cluster no longer counts, constraints may be met that were not.
                self.enqueue_waiting();
            }
        }
    }

    fn is_braked(&self) -> bool {
        self.guard.situation().0.gate == Gate::Braked
    }

    /// Room that was freed, or reported for the first time, concerns what waits for it: all of it together, so that the one with
    /// the highest priority is first.
    async fn follow_room(self: Arc<Self>) {
        let mut changed = self.fleet.room();
        loop {
            tokio::select! {
                change = changed.changed() => if change.is_err() { return },
                () = self.gave_way.notified() => {}
                () = tokio::time::sleep(RELEASED) => if !self.reserved.load(Ordering::Acquire) { continue },
            }
            self.reserved.store(false, Ordering::Release);
            self.enqueue_waiting();
            tokio::time::sleep(ROOM_QUIET).await;
        }
    }
}
