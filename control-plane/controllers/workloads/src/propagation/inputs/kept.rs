//! Finds the clusters that keep an object which is no longer propagated, because a workload there still needs it.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_control_plane_common::clock;
use evenkeel_planner::{
    input::Snapshot,
    memory::{TrackedBinding, TrackedWork},
    objects::binding::{is_bound_to, is_orphaned},
    observe::former,
};
use evenkeel_render::template::TemplateInfo;
use evenkeel_shared::autoscaling::{FederatedHPA, GROUP, ObjectReference};
use evenkeel_store::{ListQuery, Resource, Scope};
use memchr::memmem;
use serde::Deserialize as _;
use serde_json::Value;

use super::{Inputs, index::TemplateKey, references::is_named_by_pods};

/// The seconds that a new FederatedHPA has to measure the pods of the members' autoscalers, and to raise its template to them.
const TAKEOVER_SECONDS: i64 = 45;

#[derive(Default)]
pub(super) struct Kept {
    /// A clause for each cluster, which says why.
    pub clusters: BTreeMap<String, String>,
    /// The workloads on whose Works that depends.
    pub workloads: BTreeSet<TemplateKey>,
    /// The seconds after which it ends by itself.
    pub seconds: Option<i64>,
}

impl Inputs {
    /// Returns where the Works of a template stay although its binding is gone or being deleted. Those of a template that has been
    /// created again go.
    pub(super) fn kept(&self, key: &TemplateKey, snapshot: &Snapshot<'_>) -> Kept {
        let binding = snapshot.binding.as_ref();
        let is_leaving = binding.is_none_or(|one| {
            one.metadata.deletion_timestamp.is_some()
                && snapshot
                    .template
                    .is_none_or(|object| is_bound_to(one, &TemplateInfo::of(object)))
        });
        let manifest =
            (snapshot.works.values()).find_map(|work| work.spec.workload.manifests.first());
        match manifest.filter(|_| is_leaving) {
            Some(manifest) if is_named_by_pods(key) => {
                self.kept_for_workloads(key, manifest, snapshot)
            }
            Some(manifest) if key.resource.plural() == "horizontalpodautoscalers" => self
                .kept_for_takeover(key, manifest, snapshot)
                .unwrap_or_default(),
            _ => Kept::default(),
        }
    }

    /// Returns whether one of the workloads for which a deleted template stays is being orphaned. Its pods keep running. Those of the
    /// last reconcile count too: the ServiceAccount through which a workload uses a Secret may have been orphaned first, and be gone.
    pub(super) fn has_orphaned_user(
        &self,
        key: &TemplateKey,
        snapshot: &Snapshot<'_>,
        kept: &Kept,
    ) -> bool {
        let is_leaving =
            |one: TrackedBinding| is_orphaned(&one) && one.metadata.deletion_timestamp.is_none();
        snapshot.template.is_none()
            && is_named_by_pods(key)
            && (kept.workloads.iter().chain(&self.staged_dependents(key)))
                .chain(&self.rollouts.dependencies_of(key))
                .filter_map(|user| self.binding_for(user))
                .any(is_leaving)
    }

    /// Returns whether a deleted template that stays for a workload has yet to learn that the workload is orphaned.
    pub(crate) fn has_unaware_dependency(&self, workload: &TemplateKey) -> bool {
        let mut kept = (self.rollouts.dependents(workload).into_iter())
            .chain(self.staged_dependencies(workload));
        kept.any(|key| {
            is_named_by_pods(&key)
                && self.store.get(&key).is_none()
                && self.binding_for(&key).is_some_and(|one| !is_orphaned(&one))
        })
    }

    /// Forgets a workload that has neither a binding nor a Work.
    pub(crate) fn forget_if_gone(&self, key: &TemplateKey) {
        let has_works = || (self.fleet.views().0.iter()).any(|view| self.has_work(key, &view.name));
        self.presence.forget_unbound(key, has_works);
    }

    pub(super) fn binding_for(&self, key: &TemplateKey) -> Option<TrackedBinding> {
        self.locate(&*self.kind_of(key)?, key).ok()?.1
    }

    /// A dependency stays where the member has a workload that names it, or whose ServiceAccount does.
    fn kept_for_workloads(
        &self,
        key: &TemplateKey,
        manifest: &Value,
        snapshot: &Snapshot<'_>,
    ) -> Kept {
        let (namespace, kind) = (
            key.namespace().unwrap_or_default(),
            manifest["kind"].as_str().unwrap_or_default(),
        );
        let (mut kept, workloads) = (Kept::default(), self.presence.with_copies(namespace));
        let accounts = if kind == "Secret" {
            self.bound_accounts(namespace)
        } else {
            Vec::new()
        };
        let live =
            (snapshot.works.iter()).filter(|(_, work)| work.metadata.deletion_timestamp.is_none());
        for (cluster, _) in live {
            let accounts = (accounts.iter())
                .filter(|account| self.work_naming(account, cluster, (key, kind)).is_some());
            let mut named = [(key, kind)]
                .into_iter()
                .chain(accounts.map(|account| (account, "ServiceAccount")));
            let user = named.find_map(|named| {
                workloads.iter().find_map(|workload| {
                    let work = self.work_naming(workload, cluster, named)?;
                    (!self.is_wanted((workload, &work), key)).then_some((workload, work))
                })
            });
            if let Some((workload, work)) = user {
                let kind = work.spec.workload.manifests[0]["kind"]
                    .as_str()
                    .unwrap_or_default();
                kept.clusters.insert(
                    cluster.clone(),
                    format!("{kind} {} still uses it", workload.name()),
                );
                kept.workloads.insert(workload.clone());
            }
        }
        kept
    }

    /// Returns the ServiceAccounts of a namespace that have a binding, also if they are deleted.
    fn bound_accounts(&self, namespace: &str) -> Vec<TemplateKey> {
        let (scope, table) = (
            Scope::namespace(self.kinds.bindings.resource(), namespace),
            self.registry.table(),
        );
        let listing = self.store.list(&scope, &ListQuery::default(), &|one| {
            one.key.name().contains("serviceaccount")
        });
        let bindings = listing.map_or_default(|listing| listing.objects);
        let templates = bindings
            .iter()
            .filter_map(|one| self.index.template_of(one, &table));
        templates
            .filter(|key| key.resource.plural() == "serviceaccounts")
            .collect()
    }

    /// Returns a template's Work in a cluster, if the member's object may name a dependency of some kind.
    fn work_naming(
        &self,
        user: &TemplateKey,
        cluster: &str,
        (key, kind): (&TemplateKey, &str),
    ) -> Option<TrackedWork> {
        let stored = self
            .store
            .get(&self.work_key(cluster, &self.work_name_in(user, cluster)?))?;
        let work = memmem::find(&stored.json, key.name().as_bytes())
            .and_then(|_| self.work_in(user, cluster))?;
        let manifest = work.spec.workload.manifests.first()?;
        (former::may_name(&work, kind, key.name()) || self.may_name((user, manifest), key))
            .then_some(work)
    }

    /// Returns whether a workload's template names a dependency too. Its user has then deleted that in spite of the pods, as in a plain
    /// cluster. A copy that is being deleted is not that of the template.
    fn is_wanted(&self, (workload, work): (&TemplateKey, &TrackedWork), key: &TemplateKey) -> bool {
        work.metadata.deletion_timestamp.is_none()
            && (self.read_template(workload).ok().flatten()).is_some_and(|one| {
                one["metadata"]["deletionTimestamp"].is_null()
                    && self.may_name((workload, &one), key)
            })
    }

    /// A HorizontalPodAutoscaler stays while a new FederatedHPA takes its workload over. The members would return to the template's count.
    fn kept_for_takeover(
        &self,
        key: &TemplateKey,
        manifest: &Value,
        snapshot: &Snapshot<'_>,
    ) -> Option<Kept> {
        let target = ObjectReference::deserialize(&manifest["spec"]["scaleTargetRef"]).ok()?;
        let scope = Scope::namespace(Resource::new(GROUP, "federatedhpas"), key.namespace()?);
        let listed = self
            .store
            .list(&scope, &ListQuery::default(), &|_| true)
            .ok()?
            .objects;
        let mut all = listed
            .iter()
            .filter_map(|one| serde_json::from_slice::<FederatedHPA>(&one.json).ok());
        let successor = all.find(|one| one.spec.scale_target_ref.is_same(&target))?;
        let age = clock::now().as_second()
            - successor
                .metadata
                .creation_timestamp
                .as_ref()?
                .0
                .as_second();
        let why = format!("the FederatedHPA {} is taking over", successor.name());
        (0..TAKEOVER_SECONDS).contains(&age).then(|| Kept {
            clusters: (snapshot.works.keys())
                .map(|cluster| (cluster.clone(), why.clone()))
                .collect(),
            seconds: Some(TAKEOVER_SECONDS - age),
            ..Kept::default()
        })
    }
}
