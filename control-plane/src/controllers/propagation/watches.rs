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
use evenkeel_runtime::{queue, queue::Turn};
use evenkeel_shared::policy::ResourceSelector;
use evenkeel_store::{EventKind, Key, ListQuery, Resource, Scope};
use tokio_util::{
    sync::CancellationToken,
    task::{AbortOnDropHandle, TaskTracker},
};

use super::{
    CONCURRENCY, Controller, decode, dependents::crds, index::TemplateKey, reservations::RELEASED,
    snapshot::priority_classes,
};

/// Changes of the fleet within this time cost one pass over the bindings.
const FLEET_QUIET: Duration = Duration::from_millis(200);
/// Room that changes within this time costs one pass over what waits for it.
const ROOM_QUIET: Duration = Duration::from_secs(1);

impl Controller {
    /// Until `stop`.
    pub async fn run(self: &Arc<Self>, stop: CancellationToken) {
        let tracker = self.follow_all(&stop);
        self.until_synced(&stop).await;
        self.explained.all_changed();
        // Everything that was there at the start can wait for what is changed from now on.
        self.due.mark_later(self.due.take());
        // Each on a task of its own: a storm of them has all processors, not one.
        let turn = |key| {
            let controller = Arc::clone(self);
            let turn = tokio::spawn(async move { controller.turn(key).await });
            let turn = AbortOnDropHandle::new(turn);
            async move {
                turn.await
                    .unwrap_or_else(|error| match error.try_into_panic() {
                        Ok(panic) => std::panic::resume_unwind(panic),
                        Err(_) => Turn::Done,
                    })
            }
        };
        let rank = |key: &TemplateKey| self.rank(key);
        queue::run_ranked(self.due.clone(), CONCURRENCY, stop, rank, turn).await;
        tracker.wait().await;
    }

    /// Knows what the one knows that decides, and decides nothing: to explain. Until `stop`.
    pub async fn look_on(self: &Arc<Self>, stop: CancellationToken) {
        let tracker = self.follow_all(&stop);
        self.until_synced(&stop).await;
        self.explained.all_changed();
        let turn = async |key| {
            // The leader records the events.
            self.left_behind.lock().remove(&key);
            self.explained_anew(&key);
            Turn::Done
        };
        queue::run(self.due.clone(), 1, stop, turn).await;
        tracker.wait().await;
    }

    fn follow_all(self: &Arc<Self>, stop: &CancellationToken) -> TaskTracker {
        let mut served = self.registry.changes();
        let templates = self.new_templates(&served.borrow_and_update());
        self.unread.store(templates.len() + 4, Ordering::Release);
        let tracker = TaskTracker::new();
        // Namespaces are no templates, and have turns like them.
        for resource in templates
            .into_iter()
            .chain([self.kinds.namespaces.resource()])
        {
            self.follow_templates(&tracker, resource, true, stop);
        }
        {
            let (controller, stop, tasks) = (Arc::clone(self), stop.clone(), tracker.clone());
            tracker.spawn(async move {
                while let Some(Ok(())) = stop.run_until_cancelled(served.changed()).await {
                    let table = Arc::clone(&served.borrow_and_update());
                    for resource in controller.new_templates(&table) {
                        controller.follow_templates(&tasks, resource, false, &stop);
                    }
                }
            });
        }
        for kind in [&self.kinds.bindings, &self.kinds.cluster_bindings] {
            let (controller, stop) = (Arc::clone(self), stop.clone());
            let resource = kind.resource();
            tracker.spawn(async move {
                controller
                    .follow(resource, true, &stop, |change, key, object| {
                        controller.binding_changed(change, key, object);
                    })
                    .await;
            });
        }
        {
            let (controller, stop) = (Arc::clone(self), stop.clone());
            tracker.spawn(async move {
                let resource = controller.kinds.works.resource();
                controller
                    .follow(resource, true, &stop, |change, key, object| {
                        controller.work_changed(change, key, object);
                    })
                    .await;
            });
        }
        {
            let (controller, stop) = (Arc::clone(self), stop.clone());
            tracker.spawn(async move {
                let store = controller.store.clone();
                controller
                    .policies
                    .run(store, stop, |namespace, before, after| {
                        for policy in before.into_iter().chain(after) {
                            if policy.unread {
                                // Whatever it has: what it selects is not known.
                                controller.mark_bound(namespace);
                            }
                            controller.mark_selected(namespace, &policy.spec.resource_selectors);
                        }
                    })
                    .await;
            });
        }
        {
            let (controller, stop) = (Arc::clone(self), stop.clone());
            tracker.spawn(async move {
                let store = controller.store.clone();
                controller
                    .overrides
                    .run(store, stop, |namespace, before, after| {
                        controller.mark_waiting();
                        for policy in before.into_iter().chain(after) {
                            let selectors = &policy.spec.resource_selectors;
                            if selectors.is_empty() {
                                controller.mark_bound(namespace);
                                if namespace.is_empty() {
                                    controller.mark_namespaces();
                                }
                            } else {
                                controller.mark_selected(namespace, selectors);
                            }
                        }
                    })
                    .await;
            });
        }
        {
            let (controller, stop) = (Arc::clone(self), stop.clone());
            tracker.spawn(async move { controller.follow_fleet(&stop).await });
        }
        {
            let (controller, stop) = (Arc::clone(self), stop.clone());
            tracker.spawn(async move { controller.follow_room(&stop).await });
        }
        tracker.close();
        tracker
    }

    pub(super) async fn until_synced(&self, stop: &CancellationToken) {
        while !self.is_synced() && !stop.is_cancelled() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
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

    /// Gives every template of a resource its turn when it changes. `at_start`: readiness waits for the first look.
    fn follow_templates(
        self: &Arc<Self>,
        tracker: &TaskTracker,
        resource: Resource,
        at_start: bool,
        stop: &CancellationToken,
    ) {
        let (controller, stop) = (Arc::clone(self), stop.clone());
        tracker.spawn(async move {
            let due = controller.due.clone();
            let is_class = resource == priority_classes();
            controller
                .follow(resource, at_start, &stop, |_, key, _| {
                    due.mark(key.clone());
                    if is_class {
                        controller.mark_bound("");
                    }
                })
                .await;
        });
    }

    /// Follows a resource: every object that is there, every change, and what went away unseen.
    pub(super) async fn follow(
        &self,
        resource: Resource,
        at_start: bool,
        stop: &CancellationToken,
        changed: impl Fn(EventKind, &Key, &evenkeel_store::Object),
    ) {
        let scope = Scope::all(resource);
        let mut first = true;
        loop {
            let (listing, mut watch) = self.store.list_and_watch(&scope);
            for object in &listing.objects {
                changed(EventKind::Added, &object.key, object);
            }
            drop(listing);
            if first {
                first = false;
                self.unread
                    .fetch_sub(usize::from(at_start), Ordering::AcqRel);
            } else {
                // What was deleted while events were lost is not in the list: everything that is bound is looked at.
                self.due.mark_later(self.index.bound());
            }
            loop {
                let event = tokio::select! {
                    () = stop.cancelled() => return,
                    event = watch.next() => event,
                };
                match event {
                    None => return,
                    Some(Err(_)) => break,
                    Some(Ok(event)) => changed(event.kind, &event.object.key, &event.object),
                }
            }
        }
    }

    pub(super) fn binding_changed(
        &self,
        change: EventKind,
        key: &Key,
        object: &evenkeel_store::Object,
    ) {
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
            self.due.mark_all(self.needs.of(&template));
            self.due.mark_all(self.rollouts.dependents(&template));
            self.due.mark(template);
        }
        // Other changes of where things go are made here, and mark it themselves.
        if matches!(change, EventKind::Added | EventKind::Deleted) {
            self.mark_namespace(key.namespace());
        }
    }

    pub(super) fn mark_namespace(&self, namespace: Option<&str>) {
        if let Some(name) = namespace.filter(|name| namespaces::is_propagated(name, &self.skipped))
        {
            let key = Key::new(self.kinds.namespaces.resource(), None, name);
            self.due.mark(key);
        }
    }

    /// Marks all namespaces: what they differ by from cluster to cluster may have changed.
    fn mark_namespaces(&self) {
        let all = ResourceSelector {
            api_version: "v1".to_owned(),
            kind: "Namespace".to_owned(),
            ..ResourceSelector::default()
        };
        self.mark_selected("", &[all]);
    }

    pub(super) fn work_changed(
        &self,
        change: EventKind,
        key: &Key,
        object: &evenkeel_store::Object,
    ) {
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
                self.due.mark(crd);
            }
        }
        self.due.mark_all(self.rollouts.dependents(&template));
        self.due.mark(template);
    }

    /// Marks everything that is bound, in one namespace if that is given.
    pub(super) fn mark_bound(&self, namespace: &str) {
        let mut bound = self.index.bound();
        bound.retain(|key| namespace.is_empty() || key.namespace() == Some(namespace));
        self.due.mark_later(bound);
    }

    fn mark_waiting(&self) {
        self.due.mark_all(self.waiting.lock().all());
    }

    /// Marks the templates that a policy's selectors name; `namespace` is the policy's.
    pub(super) fn mark_selected(&self, namespace: &str, selectors: &[ResourceSelector]) {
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
            self.due
                .mark_all(listing.objects.iter().map(|object| object.key.clone()));
        }
    }

    /// A change of the fleet concerns everything that is bound, or only what is in the cluster; a storm of them costs one
    /// pass.
    pub(super) async fn follow_fleet(&self, stop: &CancellationToken) {
        let changed = self.fleet.subscribe();
        let mut known = HashMap::<Arc<str>, Arc<ClusterView>>::new();
        let mut braked = self.is_braked();
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                () = changed.wait() => {}
            }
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
                    Reach::Holders => self.due.mark_all(self.index.held_by(&name)),
                }
            }
            if everybody {
                self.due.mark_later(self.index.bound());
                if self.overrides.any(overrides::Policy::is_for_namespaces)
                    || self.policies.any(super::Policy::is_for_namespaces)
                {
                    self.mark_namespaces();
                }
            } else {
                // Where a cluster no longer counts, constraints may be met that were not.
                self.mark_waiting();
            }
        }
    }

    fn is_braked(&self) -> bool {
        self.guard.situation().0.gate == Gate::Braked
    }

    /// Room that was freed, or reported for the first time, concerns what waits for it: all of it together, so that the one with
    /// the highest priority is first.
    pub(super) async fn follow_room(&self, stop: &CancellationToken) {
        let mut changed = self.fleet.room();
        loop {
            tokio::select! {
                () = stop.cancelled() => return,
                change = changed.changed() => if change.is_err() { return },
                () = self.gave_way.notified() => {}
                () = tokio::time::sleep(RELEASED) => if !self.reserved.load(Ordering::Acquire) { continue },
            }
            self.reserved.store(false, Ordering::Release);
            self.mark_waiting();
            tokio::select! {
                () = stop.cancelled() => return,
                () = tokio::time::sleep(ROOM_QUIET) => {}
            }
        }
    }
}
