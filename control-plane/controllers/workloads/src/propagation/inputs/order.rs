//! Reads what a policy's `dependsOn` means for a template: the policies that go before it, and the workloads that leave before it.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use evenkeel_api::{authorship, status::StatusError};
use evenkeel_control_plane_common::clock;
use evenkeel_planner::{
    gates,
    input::{
        Snapshot,
        depends_on::{Prerequisite, Unmet, order_of},
    },
    memory::{TrackedBinding, TrackedWork},
    objects::{
        binding::{self, Claim},
        policies::ClaimState,
    },
};
use evenkeel_render::template::TemplateInfo;
use evenkeel_shared::{gates::order::PolicyOrder, job, policy::PropagationPolicy};
use evenkeel_store::{Event, EventKind, Resource};
use parking_lot::RwLock;
use serde_json::Value;

use super::{Inputs, decode, index::TemplateKey, kept::Kept};

/// The seconds for which a deleted object waits for dependents that stay. `kubectl delete -f` may be about to delete those too.
const DELETION_GRACE_SECONDS: i64 = 10;

/// The seconds for which an edit waits for those of its dependencies. Helm and kubectl apply a release one object at a time.
const EDIT_GRACE_SECONDS: i64 = 5;

/// The namespace and the name of a policy. The namespace of a cluster-wide one is empty.
type PolicyId = (String, String);

/// An index of the policies and the templates that have a `dependsOn`.
#[derive(Default)]
pub(crate) struct OrderIndex {
    policies: RwLock<BTreeMap<PolicyId, PolicyOrder>>,
    /// Each template with whether it can use what it depends on, as a ConfigMap cannot.
    templates: RwLock<HashMap<TemplateKey, (PolicyOrder, bool)>>,
}

impl OrderIndex {
    /// Records a change of a policy. Returns the names in its `dependsOn`, if that has changed.
    pub(crate) fn set_policy(&self, event: &Event) -> Option<Vec<String>> {
        let key = &event.object.key;
        let id = (
            key.namespace().unwrap_or_default().to_owned(),
            key.name().to_owned(),
        );
        let policy = (decode::<PropagationPolicy>(&event.object.json).ok())
            .filter(|_| event.kind != EventKind::Deleted);
        let names: Vec<_> = (policy.into_iter().flat_map(|one| one.spec.depends_on))
            .map(|one| one.name)
            .collect();
        let mut policies = self.policies.write();
        let before = policies.remove(&id).unwrap_or_default();
        if !names.is_empty() {
            let (namespace, name) = id.clone();
            policies.insert(
                id,
                PolicyOrder {
                    namespace,
                    name,
                    depends_on: names.clone(),
                },
            );
        }
        (before.depends_on != names).then_some(names)
    }

    /// Records the binding of a template, or that it has none.
    pub(crate) fn set_binding(&self, key: &TemplateKey, binding: Option<&TrackedBinding>) {
        let entry =
            binding.and_then(|one| Some((order_of(one)?, !binding::only_serves_pods(&one.spec))));
        match entry.filter(|(order, _)| !order.depends_on.is_empty()) {
            Some(entry) => self.templates.write().insert(key.clone(), entry),
            None => self.templates.write().remove(key),
        };
    }

    /// Returns the templates whose `dependsOn` can mean a policy, each with whether it can use that policy's objects.
    pub(crate) fn dependents(&self, namespace: &str, name: &str) -> BTreeMap<TemplateKey, bool> {
        let templates = self.templates.read();
        let found = templates
            .iter()
            .filter(|(_, (order, _))| order.names(namespace, name));
        found
            .map(|(key, (_, is_user))| (key.clone(), *is_user))
            .collect()
    }

    /// Returns the place of a claiming policy in the order. A binding keeps that once it has one, because dependents may outlive their policy.
    pub(super) fn place_of(
        &self,
        claim: &Claim,
        binding: Option<&TrackedBinding>,
    ) -> Option<PolicyOrder> {
        let (policies, (namespace, name)) = (self.policies.read(), (&claim.namespace, &claim.name));
        if let Some(own) = policies.get(&(namespace.clone(), name.clone())) {
            return Some(own.clone());
        }
        let is_named = policies.values().any(|other| other.names(namespace, name))
            || (binding.and_then(|binding| order_of(binding)))
                .is_some_and(|had| (&had.namespace, &had.name) == (namespace, name));
        is_named.then(|| PolicyOrder {
            namespace: namespace.clone(),
            name: name.clone(),
            depends_on: Vec::new(),
        })
    }
}

impl Inputs {
    /// Returns the namespace of the policy that a `dependsOn` in `namespace` means by a name, and the templates that it may claim.
    pub(crate) fn named_policy(
        &self,
        namespace: &str,
        name: &str,
    ) -> Option<(String, Vec<TemplateKey>)> {
        let policy =
            (self.policies.in_namespace(namespace).into_iter()).find(|one| one.name == name)?;
        Some((
            policy.namespace.clone(),
            self.selected_by(&policy.namespace, &policy.spec.resource_selectors),
        ))
    }

    /// Finds what keeps the template's next content out of its clusters. Adds the templates that it waits for to `awaited`.
    pub(crate) fn prerequisites(
        &self,
        key: &TemplateKey,
        snapshot: &Snapshot<'_>,
        awaited: &mut BTreeSet<TemplateKey>,
    ) -> Result<BTreeMap<String, Prerequisite>, StatusError> {
        let mut unmet = BTreeMap::new();
        let Some(order) = (snapshot
            .binding
            .as_ref()
            .and_then(|binding| order_of(binding)))
        .filter(|one| !one.depends_on.is_empty()) else {
            return Ok(unmet);
        };
        let mut due = gates::due_clusters(snapshot, clock::now());
        for name in &order.depends_on {
            if due.is_empty() {
                break;
            }
            let named = self.named_policy(&order.namespace, name);
            let waits = |why, object: String| Prerequisite {
                policy: name.clone(),
                object,
                why,
            };
            let absent = match &named {
                None => Some(Unmet::NoPolicy),
                // A Job's TTL may have emptied the policy.
                Some((_, templates)) if templates.is_empty() && !snapshot.works.is_empty() => None,
                Some(_) => Some(Unmet::NoObject),
            };
            let absent = absent.map(|why| waits(why, String::new()));
            let mut found: BTreeMap<&str, Option<Prerequisite>> = BTreeMap::new();
            for other in named.iter().flat_map(|(_, templates)| templates) {
                let policy = (
                    named.as_ref().map_or("", |(namespace, _)| namespace),
                    name.as_str(),
                );
                for (cluster, why) in self.readiness(other, policy, &due)? {
                    let known = found.entry(cluster).or_default();
                    // A soak must delay no failover, and may need the traffic of a dependent.
                    let why = why.filter(|why| {
                        *why != Unmet::Soaking || snapshot.works.contains_key(cluster)
                    });
                    if let Some(why) =
                        why.filter(|why| known.as_ref().is_none_or(|known| *why < known.why))
                    {
                        *known = Some(waits(why, self.title(other, key)));
                        awaited.insert(other.clone());
                    }
                }
            }
            let in_cluster = |cluster: &String| {
                Some((
                    cluster.clone(),
                    found
                        .remove(cluster.as_str())
                        .unwrap_or_else(|| absent.clone())?,
                ))
            };
            unmet.extend(due.iter().filter_map(in_cluster));
            due.retain(|cluster| !unmet.contains_key(cluster));
        }
        let is_just_edited = |template: &Value| {
            let edits = authorship::journal_of(&self.store, template);
            (edits.iter()).any(|edit| {
                edit.is_edit()
                    && (0..EDIT_GRACE_SECONDS)
                        .contains(&(clock::now().as_second() - edit.time.as_second()))
            })
        };
        if !due.is_empty() && snapshot.template.is_some_and(is_just_edited) {
            let waits = Prerequisite {
                policy: order.depends_on[0].clone(),
                object: String::new(),
                why: Unmet::JustEdited,
            };
            unmet.extend(due.into_iter().map(|cluster| (cluster, waits.clone())));
        }
        Ok(unmet)
    }

    /// Returns [`gates::readiness`] of a template if a policy claims it, and else nothing.
    fn readiness<'a>(
        &self,
        key: &TemplateKey,
        policy: (&str, &str),
        clusters: &'a [String],
    ) -> Result<BTreeMap<&'a str, Option<Unmet>>, StatusError> {
        let Some((kind, template)) = self.kind_of(key).zip(self.read_template(key)?) else {
            return Ok(BTreeMap::new());
        };
        let (info, binding) = (TemplateInfo::of(&template), self.locate(&kind, key)?.1);
        let claimed = self.activated(Some(&template), &info, binding.as_ref());
        if self.skipped.contains(&info.namespace)
            || !matches!(claimed, Ok(ClaimState::By(claim)) if (&*claim.namespace, &*claim.name) == policy)
        {
            return Ok(BTreeMap::new());
        }
        let subject = self.subject(&kind, key)?;
        let (snapshot, _) = self.snapshot(&subject)?;
        Ok(gates::readiness(&snapshot, clusters, clock::now()))
    }

    /// Names a template to the readers of another.
    fn title(&self, key: &TemplateKey, reader: &TemplateKey) -> String {
        let kind = self.kind_of(key).map_or("", |kind| kind.kind);
        match key.namespace() {
            Some(_) if key.namespace() != reader.namespace() => {
                format!("a {kind} of another namespace")
            }
            _ => format!("{kind} {}", key.name()),
        }
    }

    /// Returns whether a cluster has an object, unless that is a Job which has finished there.
    fn runs_in(&self, key: &TemplateKey, cluster: &str) -> bool {
        let has_finished = |work: TrackedWork| {
            let mut reports = work
                .status
                .iter()
                .flat_map(|status| &status.manifest_statuses);
            reports.any(|one| one.status.as_ref().and_then(job::final_condition).is_some())
        };
        let is_job = key.resource == Resource::new("batch", "jobs");
        self.has_work(key, cluster)
            && !(is_job && self.work_in(key, cluster).is_some_and(has_finished))
    }

    /// Returns the Ready clusters that a moving template cannot leave, because a dependent is there. A template that is being deleted is
    /// `kept` instead, and only until the dependents that are leaving too have left.
    pub(super) fn follow_dependents(
        &self,
        key: &TemplateKey,
        snapshot: &Snapshot<'_>,
        kept: &mut Kept,
    ) -> BTreeSet<String> {
        let mut clusters = BTreeSet::new();
        let Some((own, order)) =
            (snapshot.binding.as_ref()).and_then(|one| Some((one, order_of(one)?)))
        else {
            return clusters;
        };
        let deleted_at = own
            .metadata
            .deletion_timestamp
            .as_ref()
            .map(|time| time.0.as_second());
        let grace = (deleted_at.map(|at| at + DELETION_GRACE_SECONDS - clock::now().as_second()))
            .filter(|left| (1..=DELETION_GRACE_SECONDS).contains(left));
        let is_recreated = snapshot
            .template
            .is_some_and(|one| !binding::is_bound_to(own, &TemplateInfo::of(one)));
        let is_ready = |name: &str| {
            self.fleet
                .get(name)
                .is_some_and(|one| one.view.ready && !one.terminating)
        };
        let live = (snapshot.works.iter())
            .filter(|(name, work)| work.metadata.deletion_timestamp.is_none() && is_ready(name));
        let live: Vec<_> = live.map(|(name, _)| name).collect();
        for (other, is_user) in self.order.dependents(&order.namespace, &order.name) {
            let shared: Vec<_> = (live.iter().copied())
                .filter(|name| is_user && other != *key && self.runs_in(&other, name))
                .collect();
            if shared.is_empty() || is_recreated {
                continue;
            }
            if deleted_at.is_none() {
                let has_lost =
                    |name: &&String| own.spec.clusters.iter().all(|one| one.name != **name);
                kept.workloads
                    .extend(shared.iter().any(has_lost).then(|| other.clone()));
                clusters.extend(shared.into_iter().cloned());
                continue;
            }
            let is_deleted = self.store.get(&other).is_none()
                || self
                    .binding_for(&other)
                    .is_none_or(|one| one.metadata.deletion_timestamp.is_some());
            if is_deleted || grace.is_some() {
                let why = format!(
                    "{} depends on its policy, and goes first",
                    self.title(&other, key)
                );
                kept.clusters
                    .extend(shared.into_iter().map(|name| (name.clone(), why.clone())));
                kept.seconds = kept.seconds.into_iter().chain(grace).min();
                kept.workloads.insert(other);
            }
        }
        clusters
    }
}
