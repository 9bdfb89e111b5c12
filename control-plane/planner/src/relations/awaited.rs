//! A workload starts in a cluster only after what it names has been applied there. It could otherwise start on somebody else's ConfigMap
//! of that name, look healthy, and replace the copy that has the right one.
//!
//! An edit waits likewise for what it newly names, unless a rollout orders the two. Only what this control plane is to deliver to that
//! cluster is waited for. Anything else may be the member's own.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use evenkeel_placement::fleet::ClusterView;
use evenkeel_render::{template::TemplateInfo, work};
use evenkeel_shared::{condition, key::Key, policy::PurgeMode, well_known};

use super::{
    followers::is_follower,
    index::presence::Scope,
    lacking::optional_references,
    references::{self, in_namespace_of},
    source::ReadError,
    subject::{Subject, Watched},
};
use crate::{
    input::{
        AwaitedDependency, DependencyState, Snapshot,
        depends_on::order_of,
        rollouts::{Rollout, is_staged_kind, selects_pods, strategy_name},
    },
    memory::{ByCluster, TrackedBinding},
    objects::binding,
    pace::OTHERS_CHECK_SECONDS,
};

/// Returns, for each cluster in which the template or its edit has yet to start, the first object that it waits for.
pub(super) fn dependencies(
    subject: Subject<'_>,
    snapshot: &Snapshot<'_>,
    watched: &mut Watched,
) -> Result<ByCluster<AwaitedDependency>, ReadError> {
    let mut awaited = ByCluster::new();
    let Some(own) = &snapshot.binding else {
        return Ok(awaited);
    };
    let generation = snapshot
        .template
        .and_then(|template| template["metadata"]["generation"].as_i64());
    let is_staged = strategy_name(own).is_some();
    let is_due = |cluster: &str| match snapshot.works.get(cluster) {
        Some(current) => !is_staged && work::template_generation(current) != generation,
        None => true,
    };
    let due_clusters: Vec<Arc<ClusterView>> = own
        .spec
        .clusters
        .iter()
        .filter(|target| is_due(&target.name))
        .filter_map(|target| subject.source.cluster(&target.name))
        .collect();
    if due_clusters.is_empty() {
        return Ok(awaited);
    }

    let in_template = named_in(subject, snapshot, None);
    let mut read = BTreeMap::new();
    for cluster in &due_clusters {
        let mut named = if snapshot.overrides.is_empty() {
            in_template.clone()
        } else {
            named_in(subject, snapshot, Some(cluster))
        };
        // With overrides, a revision has the dependencies of all clusters, and each gets only those that the template names there.
        if is_staged && snapshot.overrides.is_empty() {
            named.extend(subject.source.staged_dependencies(subject.key));
        }
        if !named.is_empty() {
            named = &named - &named_by_copy(subject, snapshot, &cluster.name);
        }
        for key in named {
            if !read.contains_key(&key) {
                read.insert(key.clone(), Named::read(subject, &key)?);
            }
            if let Some(dependency) = &read[&key]
                && let Some(state) = dependency.state_in(subject, snapshot, own, cluster)
            {
                let object = subject.title(&key);
                awaited.insert(cluster.name.clone(), AwaitedDependency { object, state });
                // No event says that it will never get a binding, as when its policy is deleted first.
                if dependency.binding.is_none() {
                    watched.within(OTHERS_CHECK_SECONDS);
                }
                watched.awaited.insert(key);
                break;
            }
        }
    }
    Ok(awaited)
}

/// Returns what the template names, or its manifest for a cluster. While a script fails, nothing new starts anyway.
fn named_in(
    subject: Subject<'_>,
    snapshot: &Snapshot<'_>,
    cluster: Option<&ClusterView>,
) -> BTreeSet<Key> {
    let Some(template) = snapshot.template else {
        return BTreeSet::new();
    };
    let object = match cluster {
        None => Cow::Borrowed(template),
        Some(cluster) => {
            let inputs = &snapshot.render_inputs;
            // A wait would hide the error of the overrides.
            let Some(manifest) = inputs.overridden(template, &snapshot.overrides, cluster) else {
                return BTreeSet::new();
            };
            Cow::Owned(in_namespace_of(template, manifest))
        }
    };
    references::of(subject.source, &snapshot.interpreter, &object)
        .map_or_default(|named| named.keys)
}

/// Returns what the manifest names that a cluster has already.
fn named_by_copy(subject: Subject<'_>, snapshot: &Snapshot<'_>, cluster: &str) -> BTreeSet<Key> {
    let manifest = snapshot
        .works
        .get(cluster)
        .and_then(|work| work.spec.workload.manifests.first());
    let Some((template, manifest)) = snapshot.template.zip(manifest) else {
        return BTreeSet::new();
    };
    let manifest = in_namespace_of(template, manifest.clone());
    references::of(subject.source, &snapshot.interpreter, &manifest)
        .map_or_default(|named| named.keys)
}

/// A template that the workload names.
struct Named {
    key: Key,
    info: TemplateInfo,
    binding: Option<TrackedBinding>,
    rollout: Rollout,
    /// Whether a policy claims it, and has yet to give it a binding.
    is_unscheduled: bool,
}

impl Named {
    /// Returns `None` for a template that is not waited for in any cluster.
    fn read(subject: Subject<'_>, key: &Key) -> Result<Option<Self>, ReadError> {
        let source = subject.source;
        let Some(template) = source.template(key)? else {
            return Ok(None);
        };
        let info = TemplateInfo::of(&template);
        // Two objects that name each other would wait for ever.
        let is_in_cycle =
            !references::is_leaf(key) && references::may_name(source, key, &template, subject.key);
        if info.terminating || is_in_cycle {
            return Ok(None);
        }
        let binding = source.binding_of(key)?;
        let is_unscheduled = binding.is_none()
            && subject
                .claim_of(&template, &info, None)
                .is_ok_and(|claim| claim.policy().is_some());
        Ok(Some(Self {
            key: key.clone(),
            rollout: source.rollout(key, binding.as_ref())?,
            info,
            binding,
            is_unscheduled,
        }))
    }

    /// Returns what keeps the workload from starting in a cluster, as far as it concerns this template.
    fn state_in(
        &self,
        subject: Subject<'_>,
        snapshot: &Snapshot<'_>,
        own: &TrackedBinding,
        cluster: &ClusterView,
    ) -> Option<DependencyState> {
        let is_staged = strategy_name(own).is_some();
        if is_staged && !self.is_in_revision(snapshot, cluster) {
            return None;
        }
        let work = subject.source.work(&self.key, &cluster.name);
        if work.is_none()
            && self.rollout.withholds(cluster)
            && !is_staged
            && snapshot.propagates_dependencies()
        {
            return Some(DependencyState::Withheld);
        }
        if !binding::runs_pods(&own.spec) || self.waits_for(subject, own) {
            return None;
        }
        let Some(work) = work.filter(|work| work.metadata.deletion_timestamp.is_none()) else {
            return self
                .is_due_in(snapshot, own, cluster)
                .then_some(DependencyState::Pending);
        };
        // A Work that is no longer wanted here stays for this very workload, so the wait might never end.
        let is_wanted = |binding: &TrackedBinding| {
            binding::desired_clusters(&binding.spec).contains(cluster.name.as_str())
        };
        if !self.binding.as_ref().is_some_and(is_wanted) && !self.is_due_in(snapshot, own, cluster)
        {
            return None;
        }
        // A suspended Work is not applied again, so what the member has got before counts.
        let applied = if work.spec.suspend_dispatching {
            work.status
                .as_ref()
                .and_then(|status| condition::find(&status.conditions, well_known::APPLIED))
        } else {
            work.current_condition(well_known::APPLIED)
        };
        match applied {
            Some(applied) if applied.status == "True" => None,
            // The member has our object, and has only refused an edit of it. That must not block a failover.
            Some(_)
                if work
                    .status
                    .as_ref()
                    .is_some_and(|status| !status.manifest_statuses.is_empty()) =>
            {
                None
            }
            Some(_) => Some(DependencyState::Failed),
            None => Some(DependencyState::Pending),
        }
    }

    /// Returns whether this template's policy depends on the workload's, as an application does on its migration.
    fn waits_for(&self, subject: Subject<'_>, workload: &TrackedBinding) -> bool {
        let Some(own_order) = self.binding.as_ref().and_then(|binding| order_of(binding)) else {
            return false;
        };
        order_of(workload)
            .is_some_and(|other| subject.source.index().order.leads_to(&own_order, &other))
    }

    /// A cluster may get an earlier revision of the workload, which names other objects than its template.
    fn is_in_revision(&self, snapshot: &Snapshot<'_>, cluster: &ClusterView) -> bool {
        if selects_pods(self.key.resource.group(), &self.info.kind) {
            return false;
        }
        if !is_staged_kind(&self.info.api_version, &self.info.kind) {
            return true;
        }
        let is_optional = || {
            snapshot.template.is_some_and(|workload| {
                optional_references(&self.info.namespace, workload).contains(&self.key)
            })
        };
        // An optional object that the revision runs without comes only with a later one.
        snapshot
            .rollout
            .own
            .object_for(cluster, &self.info)
            .is_some_and(|object| !object.snapshot.is_empty() || !is_optional())
    }

    /// Returns whether a cluster that has no Work of this template is going to get one.
    fn is_due_in(
        &self,
        snapshot: &Snapshot<'_>,
        own: &TrackedBinding,
        cluster: &ClusterView,
    ) -> bool {
        if cluster.apis_complete && !cluster.serves(&self.info.api_version, &self.info.kind) {
            return false;
        }
        let Some(binding) = &self.binding else {
            return self.is_unscheduled || snapshot.propagates_dependencies();
        };
        // It moves only once the workload has left its old cluster, so that must not wait for it.
        let mut tasks = binding.spec.graceful_eviction_tasks.iter();
        if tasks.any(|task| {
            task.purge_mode == Some(PurgeMode::Directly)
                && snapshot.works.contains_key(&task.from_cluster)
        }) {
            return false;
        }
        let follows = is_follower(binding)
            && Scope::of(binding).has_policy()
            && Scope::of(binding) == Scope::of(own);
        follows
            || snapshot.propagates_dependencies()
            || binding::desired_clusters(&binding.spec).contains(cluster.name.as_str())
    }
}
