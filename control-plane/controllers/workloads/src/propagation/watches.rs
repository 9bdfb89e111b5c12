//! Watches the inputs of propagation, and enqueues the templates that a change affects.

use evenkeel_planner::relations::{Source as _, index::Edge};
use std::{
    collections::HashSet,
    sync::{Arc, atomic::Ordering},
};

use evenkeel_api::{
    authorship,
    kind::{Kind, Storage, Table},
    object::encode::without_managed_fields,
};
use evenkeel_control_plane_common::{
    cache::{interpreters, quotas, restrictions, rollouts},
    credentials,
    status_update::is_status_update,
};
use evenkeel_planner::{
    memory::TrackedBinding,
    objects::policies::Policy,
    relations::{
        attachment, dependents::crds, priority::priority_classes, references::is_leaf,
        services::any_workload,
    },
};
use evenkeel_render::{overrides::Policy as OverridePolicy, template::is_template_kind};
use evenkeel_runtime::{Runtime, WorkQueue};
use evenkeel_shared::{
    binding::ResourceBindingSpec, customization::ResourceInterpreterCustomization, traffic,
};
use evenkeel_store::{Event, EventKind, Key, Object, Resource};
use futures::future::join_all;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Deserialize;

use super::{
    Scheduler, decode,
    inputs::{index::TemplateKey, policy_cache::CachedPolicy, reports::news},
    queue::Cause,
};
use crate::templates::is_template;

#[derive(Deserialize)]
struct BindingWithoutStatus {
    metadata: ObjectMeta,
    spec: ResourceBindingSpec,
}

type Handler = fn(&Scheduler, &Event);

impl Scheduler {
    /// Starts the informers, and returns the work queue once they are synced.
    pub(super) async fn start_informers(
        self: &Arc<Self>,
        runtime: &Runtime,
    ) -> WorkQueue<TemplateKey> {
        let mut served = self.inputs.registry.changes();
        let mut before = Arc::clone(&served.borrow_and_update());
        let templates = self.new_templates(&before);
        // A namespace is not a template, but is reconciled like one.
        let templates = templates
            .into_iter()
            .chain([self.inputs.kinds.namespaces.resource()]);
        let mut handlers: Vec<(Resource, Handler)> = Vec::new();
        for resource in templates {
            handlers.push((resource, Self::template_changed));
        }
        for kind in [
            &self.inputs.kinds.bindings,
            &self.inputs.kinds.cluster_bindings,
        ] {
            handlers.push((kind.resource(), Self::binding_changed));
        }
        handlers.push((self.inputs.kinds.works.resource(), Self::work_changed));
        for resource in Policy::resources() {
            handlers.push((resource, Self::policy_changed));
        }
        for resource in OverridePolicy::resources() {
            handlers.push((resource, Self::override_policy_changed));
        }
        self.inputs.credentials.load(&self.inputs.store);
        self.restore_job_results();
        let inputs = self.inputs.clone();
        runtime.spawn_task(async move { inputs.credentials.keep_stored(&inputs.store).await });
        for resource in credentials::referrers() {
            handlers.push((resource, |this, event| {
                this.queue.add_all(this.inputs.credentials.see(event));
            }));
        }
        handlers.push((restrictions::resource(), Self::restriction_changed));
        handlers.push((quotas::resource(), Self::quota_changed));
        handlers.push((super::inputs::snapshot::claim_templates(), |this, event| {
            this.enqueue_bound(event.object.key.namespace().unwrap_or_default());
        }));
        handlers.push((authorship::resource(), Self::authorship_changed));
        handlers.push((rollouts::strategies(), Self::strategy_changed));
        handlers.push((rollouts::snapshots(), Self::snapshot_changed));
        handlers.push((
            Resource::new(traffic::GROUP, "globalendpoints"),
            |this, event| this.queue.add_all(this.inputs.see_endpoint(event)),
        ));
        for is_namespaced in [true, false] {
            handlers.push((rollouts::rollouts(is_namespaced), Self::rollout_changed));
        }
        let this = Arc::clone(self);
        let tasks = runtime.clone();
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
        let this = Arc::clone(self);
        runtime.spawn_task(async move { this.reservations.watch_capacity().await });
        let informers = handlers.into_iter();
        join_all(informers.map(|(resource, handler)| self.watch(runtime, resource, handler))).await;
        self.synced
            .store(!runtime.stop.is_cancelled(), Ordering::Release);
        self.explanation_changes.all_changed();
        // The objects that existed at the start wait behind those that change from now on.
        let keys = self.queue.keys();
        keys.add_background(keys.take());
        keys.clone()
    }

    async fn watch(self: &Arc<Self>, runtime: &Runtime, resource: Resource, handler: Handler) {
        let on_change = Arc::clone(self);
        let on_relist = Arc::clone(self);
        let handle = move |event: &Event| handler(&on_change, event);
        // A reconcile may have read an object that came and went while the watch was behind.
        let resync = move || on_relist.enqueue_bound("");
        runtime.watch_with_resync(resource, handle, resync).await;
    }

    /// Records the served template kinds, and returns the resources that are not watched yet. A kind that is removed stays
    /// watched, because its last objects are deleted with it, and it may be served again.
    fn new_templates(&self, table: &Table) -> Vec<Resource> {
        let mut known = self.inputs.templates.write();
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
        let was_template = event.previous.as_deref().is_some_and(is_template);
        let is_template_now = is_template(&event.object);
        if !was_template && !is_template_now {
            return;
        }
        // A workload names the account `default` only while that is a template.
        if key.resource.plural() == "serviceaccounts" && key.name() == "default" && self.is_synced()
        {
            self.enqueue_bound(key.namespace().unwrap_or_default());
        }
        let cause = if is_status_update(event) {
            Cause::Status
        } else {
            self.restores.see(event);
            self.unsettle_standing(key);
            if self.is_synced() {
                self.recent_writes.see_template(event);
            }
            if event.kind != EventKind::Modified {
                self.queue
                    .add_all(self.inputs.relations.edges(Edge::Awaits).sources_of(key));
            }
            self.enqueue_selecting_services(key);
            if !is_leaf(key) {
                // Its dependencies are also those of its dependents.
                self.queue
                    .add_all(self.inputs.relations.edges(Edge::Names).sources_of(key));
            }
            Cause::Template
        };
        self.queue.changed(key, event, cause);
        self.notify(key, event);
        self.enqueue_selecting_dependents(event);
        self.enqueue_staged_dependents(event);
        if !is_status_update(event)
            && attachment::is_disruption_budget(key)
            && event.previous.iter().chain([&event.object]).any(|budget| {
                decode(&budget.json)
                    .is_ok_and(|budget| attachment::min_available(&budget).is_some())
            })
        {
            self.enqueue_bound(key.namespace().unwrap_or_default());
        }
        if key.resource == interpreters::resource() {
            self.enqueue_customized(event);
        }
        if key.resource == priority_classes() {
            self.priority_class_changed(key.name());
        }
        // The labels of a Namespace decide which restrictions apply to it.
        if key.resource == self.inputs.kinds.namespaces.resource()
            && event
                .previous
                .as_ref()
                .is_some_and(|before| before.attributes.labels != event.object.attributes.labels)
        {
            self.restrictions_changed_in(&[key.name()].into());
        }
    }

    /// Enqueues the Services whose selectors change, and which may follow the pod labels of a template.
    fn enqueue_selecting_services(&self, key: &TemplateKey) {
        if key.resource.group() == "apps" {
            let selects = self.inputs.relations.edges(Edge::Selects);
            self.queue.add_all(selects.sources_of(&any_workload(key)));
        }
    }

    /// Enqueues the templates whose label selectors may have begun or ceased to select an object.
    fn enqueue_selecting_dependents(&self, event: &Event) {
        let object = &event.object;
        let previous = event.previous.as_ref();
        if event.kind != EventKind::Modified
            || previous.is_none_or(|before| before.attributes.labels != object.attributes.labels)
        {
            let selector = Key::new(object.key.resource.clone(), object.key.namespace(), "");
            self.queue.add_all(
                self.inputs
                    .relations
                    .edges(Edge::Names)
                    .sources_of(&selector),
            );
        }
    }

    /// Enqueues the templates of the kinds that a customization interprets or interpreted.
    fn enqueue_customized(&self, event: &Event) {
        for object in event.previous.iter().chain([&event.object]) {
            if let Ok(ResourceInterpreterCustomization { spec, .. }) = decode(&object.json) {
                self.enqueue_kind("", &spec.target.api_version, &spec.target.kind);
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
            let mut bound = self.inputs.index.bound();
            bound.retain(|key| redefined.contains(&key.resource));
            self.queue.add_background(bound);
        }
    }

    /// A request that names a default changes the authorship of a template, and not the template.
    fn authorship_changed(&self, event: &Event) {
        let previous = if event.kind == EventKind::Modified {
            event.previous.as_deref()
        } else {
            None
        };
        if authorship::concerns_delivery(&event.object, previous)
            && let Some(template) = authorship::subject(&event.object)
                .filter(|key| key.resource.group() != "policy.karmada.io")
        {
            self.queue.add_all(self.inputs.staged_dependents(&template));
            self.queue.changed(&template, event, Cause::Template);
        }
    }

    fn binding_changed(&self, event: &Event) {
        let change = event.kind;
        let object = &*event.object;
        let key = &event.object.key;
        let template = if change == EventKind::Deleted {
            self.inputs.index.remove_binding(&key.path)
        } else {
            self.inputs
                .index
                .put_binding(object, &self.inputs.registry.table())
        };
        if let Some(template) = template {
            let is_status_update = is_status_update(event);
            if !is_status_update {
                let json = || without_managed_fields(&object.json);
                let binding = match change {
                    EventKind::Deleted => {
                        self.reservations.set(&template, None);
                        None
                    }
                    // Bindings that this controller creates or updates got their reservation during planning.
                    EventKind::Added if !self.reservations.remembers(&template) => {
                        let whole = decode::<TrackedBinding>(&json()).ok();
                        if let Some(whole) = &whole {
                            self.reservations.restore(&template, whole);
                        }
                        whole
                    }
                    _ => decode(&json())
                        .ok()
                        .map(|BindingWithoutStatus { metadata, spec }| {
                            evenkeel_shared::binding::ResourceBinding {
                                metadata,
                                spec,
                                status: None,
                            }
                            .into()
                        }),
                };
                self.releases
                    .see_binding(&self.inputs, &template, binding.as_ref());
                self.inputs
                    .preemptions
                    .set_binding(&template, binding.as_ref());
                self.inputs
                    .relations
                    .order
                    .set_binding(&template, binding.as_ref());
                // What the workload uses may have been frozen with it.
                if let Some(namespace) = template.namespace().filter(|name| {
                    self.inputs
                        .relations
                        .presence
                        .suspended(name)
                        .contains(&template)
                }) {
                    self.enqueue_bound(namespace);
                }
                self.queue.add_all(
                    self.inputs
                        .relations
                        .presence
                        .set(&template, binding.as_ref()),
                );
                self.inputs.forget_if_gone(&template);
                if change == EventKind::Added {
                    self.enqueue_selecting_services(&template);
                }
            }
            // The workloads that it selects may have begun to run without it.
            if !is_status_update || has_failure_changed(event) {
                self.enqueue_selected_workloads(&template);
            }
            // The dependencies have to follow the binding's clusters.
            let mut affected = Vec::from_iter(
                self.inputs
                    .relations
                    .edges(Edge::Names)
                    .targets_of(&template),
            );
            affected.extend(self.inputs.staged_dependencies(&template));
            affected.extend(
                self.inputs
                    .relations
                    .edges(Edge::Awaits)
                    .sources_of(&template),
            );
            self.queue.add_affected(affected, is_status_update);
            let cause = if is_status_update {
                Cause::Status
            } else {
                Cause::Edit
            };
            self.notify(&template, event);
            self.queue.changed(&template, event, cause);
        }
        // Other placement changes are written by this controller, which enqueues the Namespace itself.
        if change == EventKind::Deleted
            || (change == EventKind::Added && !self.inputs.has_namespace_works(object))
        {
            self.queue
                .add_all(self.inputs.namespace_key(key.namespace()));
        }
    }

    /// Enqueues the workloads whose pods a Service, a disruption budget or a NetworkPolicy selects.
    pub(super) fn enqueue_selected_workloads(&self, key: &TemplateKey) {
        let relations = &self.inputs.relations;
        if let Some(selector) = relations.selectors.of(key) {
            let namespace = key.namespace().unwrap_or_default();
            self.queue
                .add_affected(relations.pod_labels.selected_by(namespace, &selector), true);
        }
    }

    fn work_changed(&self, event: &Event) {
        let change = event.kind;
        let object = &*event.object;
        let key = &event.object.key;
        let template = if change == EventKind::Deleted {
            self.inputs.index.remove_work(key)
        } else {
            self.inputs
                .index
                .put_bound_work(object, &self.inputs.registry.table(), |key| {
                    self.inputs.store.get(key)
                })
        };
        let Some(template) = template else { return };
        if change == EventKind::Deleted {
            self.left_behind.track(&template, object);
            self.inputs.forget_if_gone(&template);
        }
        self.repairs.track(&template, event);
        if change != EventKind::Modified {
            // A CRD stays in the clusters that have custom resources of its kind.
            let name = format!(
                "{}.{}",
                template.resource.plural(),
                template.resource.group()
            );
            let crd = Key::new(crds(), None, &name);
            if self.inputs.store.get(&crd).is_some() {
                self.queue.add(crd);
            }
        }
        let mut affected = Vec::from_iter(
            self.inputs
                .relations
                .edges(Edge::Awaits)
                .sources_of(&template),
        );
        affected.extend(self.inputs.staged_dependents(&template));
        let is_report = is_status_update(event);
        if !is_report {
            // An override may have changed what the manifest of this cluster references.
            affected.extend(
                self.inputs
                    .relations
                    .edges(Edge::Names)
                    .targets_of(&template),
            );
            affected.extend(
                self.inputs
                    .relations
                    .edges(Edge::Selects)
                    .sources_of(&template),
            );
        }
        // At the start, the keys have to be in the queue when the informers have synced.
        let is_new = change == EventKind::Added && self.is_synced();
        self.queue.add_affected(affected, is_new || is_report);
        let cause = match (is_report, is_new) {
            (true, _) => Cause::Report(news(event)),
            (false, true) => Cause::Status,
            (false, false) => Cause::Edit,
        };
        self.notify(&template, event);
        self.queue.changed(&template, event, cause);
    }

    /// Enqueues every template that has a binding in a namespace, or in all namespaces if `namespace` is empty.
    pub(super) fn enqueue_bound(&self, namespace: &str) {
        let mut bound = self.inputs.index.bound();
        bound.retain(|key| namespace.is_empty() || key.namespace() == Some(namespace));
        self.queue.add_background(bound);
    }

    pub(super) fn enqueue_waiting(&self) {
        self.queue.add_all(self.reservations.waiting());
    }
}

/// Returns whether a binding has entered or left the state `ApplyFailed`, without decoding it.
fn has_failure_changed(event: &Event) -> bool {
    let has_failed = |binding: &Object| {
        memchr::memmem::find(&binding.json, br#""reason":"ApplyFailed""#).is_some()
    };
    event.previous.as_deref().is_some_and(has_failed) != has_failed(&event.object)
}
