//! Enqueues the templates that a change of a policy, a restriction, a quota or a PriorityClass concerns.

use std::collections::BTreeSet;

use evenkeel_control_plane_common::cache::restrictions;
use evenkeel_planner::{
    objects::{policies::Policy, restriction::Restriction},
    relations::Source as _,
};
use evenkeel_render::overrides::Policy as OverridePolicy;
use evenkeel_shared::{policy::ResourceSelector, quota::FederatedResourceQuota};
use evenkeel_store::{Event, EventKind, Key, Object, Scope};

use super::{Scheduler, decode};

impl Scheduler {
    /// Enqueues the templates that a policy's selectors may match. `namespace` is the policy's namespace.
    pub(super) fn enqueue_selected(&self, namespace: &str, selectors: &[ResourceSelector]) {
        self.queue
            .add_selected(self.inputs.selected_by(namespace, selectors));
    }

    /// Enqueues all Namespaces, because their overrides or their policy's clusters may have changed.
    pub(super) fn enqueue_namespaces(&self) {
        self.enqueue_kind("", "v1", "Namespace");
    }

    pub(super) fn enqueue_kind(&self, namespace: &str, api_version: &str, kind: &str) {
        let all = ResourceSelector {
            api_version: api_version.to_owned(),
            kind: kind.to_owned(),
            ..ResourceSelector::default()
        };
        self.enqueue_selected(namespace, &[all]);
    }

    pub(super) fn restriction_changed(&self, event: &Event) {
        let states = event.previous.iter().chain([&event.object]);
        let states: Vec<_> = states
            .map(|object| Restriction::decode(object.key.name(), &object.json))
            .collect();
        let is_selected = |namespace: &Object| {
            let labels = restrictions::labels_of(namespace);
            states.iter().any(|state| state.selects(&labels))
        };
        let all = Scope::all(self.inputs.kinds.namespaces.resource());
        let selected = self.inputs.list(&all, &is_selected);
        let keys = selected.iter().map(|namespace| &namespace.key);
        self.restrictions_changed_in(&keys.clone().map(Key::name).collect());
        self.queue.add_selected(keys.cloned().collect());
    }

    pub(super) fn restrictions_changed_in(&self, namespaces: &BTreeSet<&str>) {
        let mut bound = self.inputs.index.bound();
        bound.retain(|key| key.namespace().is_some_and(|own| namespaces.contains(own)));
        self.queue.add_background(bound);
        for namespace in namespaces {
            // A wildcard may select those that it had to leave out.
            self.enqueue_kind(namespace, "rbac.authorization.k8s.io/v1", "RoleBinding");
        }
    }

    pub(super) fn priority_class_changed(&self, name: &str) {
        let names_class = |policy: &Policy| {
            let named = policy.spec.schedule_priority.as_ref();
            named.is_some_and(|named| named.priority_class_name == name)
        };
        for policy in self.inputs.policies.matching(names_class) {
            self.queue.add_background(self.inputs.concerned_by(&policy));
        }
        // A workload of that class may have become their victim.
        self.enqueue_waiting();
    }

    pub(super) fn quota_changed(&self, event: &Event) {
        let limits = |object: &Object| {
            decode::<FederatedResourceQuota>(&object.json)
                .ok()
                .map(|quota| quota.spec)
        };
        let before = if event.kind == EventKind::Modified {
            event.previous.as_deref()
        } else {
            None
        };
        // Most changes are updates of the status.
        if before.is_none_or(|before| limits(before) != limits(&event.object)) {
            let namespace = event.object.key.namespace().unwrap_or_default();
            self.reservations.forget_unused_quota_ledger(namespace);
            self.enqueue_bound(namespace);
        }
    }

    pub(super) fn policy_changed(&self, event: &Event) {
        if self.is_synced() {
            self.recent_writes.see_policy(event);
        }
        let is_edited = std::cell::Cell::new(false);
        self.inputs
            .policies
            .apply(event, |namespace, before, after| {
                is_edited.set(true);
                for policy in before.into_iter().chain(after) {
                    if policy.undecodable {
                        // The selectors of an unreadable policy are unknown, so it may hold any template.
                        self.enqueue_bound(namespace);
                    }
                    self.queue.add_selected(self.inputs.concerned_by(policy));
                }
            });
        self.follow_order(event, is_edited.get());
    }

    pub(super) fn override_policy_changed(&self, event: &Event) {
        if self.is_synced() {
            self.recent_writes.see_policy(event);
        }
        self.inputs.overrides.apply(event, |_, before, after| {
            self.enqueue_waiting();
            for policy in before.into_iter().chain(after) {
                self.enqueue_overridden(policy);
            }
        });
    }

    pub(super) fn enqueue_overridden(&self, policy: &OverridePolicy) {
        let selectors = &policy.spec.resource_selectors;
        if selectors.is_empty() {
            self.enqueue_bound(&policy.namespace);
            if policy.namespace.is_empty() {
                self.enqueue_namespaces();
            }
            return;
        }
        let mut selected = self.inputs.selected_by(&policy.namespace, selectors);
        // The overrides of a dependency are part of its dependents' revisions.
        let dependents: BTreeSet<_> = selected
            .iter()
            .flat_map(|key| self.inputs.staged_dependents(key))
            .collect();
        selected.extend(dependents);
        self.queue.add_selected(selected);
    }
}
