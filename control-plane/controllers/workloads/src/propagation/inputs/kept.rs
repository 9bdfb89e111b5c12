//! Finds the clusters that keep an object which is no longer propagated, because a workload there still needs it.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_control_plane_common::clock;
use evenkeel_propagation::{binding::is_bound_to, former, plan::Snapshot, template::TemplateInfo};
use evenkeel_shared::autoscaling::{FederatedHPA, ObjectReference};
use memchr::memmem::Finder;
use serde::Deserialize as _;
use serde_json::Value;

use super::{Inputs, index::TemplateKey, references::is_named_by_pods};
use crate::autoscaling::{autoscalers, targeting};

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

    /// A dependency stays where the member has a workload that names it. If the workload's template names it too, the user has
    /// deleted it in spite of that, as in a plain cluster.
    fn kept_for_workloads(
        &self,
        key: &TemplateKey,
        manifest: &Value,
        snapshot: &Snapshot<'_>,
    ) -> Kept {
        let (mut kept, name) = (Kept::default(), Finder::new(key.name()));
        let kind = manifest["kind"].as_str().unwrap_or_default();
        let workloads =
            (self.presence).workloads(&("".into(), key.namespace().unwrap_or_default().into()));
        let live =
            (snapshot.works.iter()).filter(|(_, work)| work.metadata.deletion_timestamp.is_none());
        for (cluster, _) in live {
            let user = workloads.keys().find_map(|workload| {
                let stored = self
                    .store
                    .get(&self.work_key(cluster, &self.work_name_in(workload, cluster)?))?;
                let work = name
                    .find(&stored.json)
                    .and_then(|_| self.work_in(workload, cluster))?;
                let own = work.spec.workload.manifests.first()?;
                let is_used = former::may_name(&work, kind, key.name())
                    || self.may_name((workload, own), key);
                let template = self
                    .read_template(workload)
                    .ok()?
                    .filter(|one| one["metadata"]["deletionTimestamp"].is_null());
                let is_wanted =
                    template.is_some_and(|template| self.may_name((workload, &template), key));
                (is_used && !is_wanted).then(|| {
                    (
                        workload,
                        own["kind"].as_str().unwrap_or_default().to_owned(),
                    )
                })
            });
            if let Some((workload, kind)) = user {
                kept.clusters.insert(
                    cluster.clone(),
                    format!("{kind} {} still uses it", workload.name()),
                );
                kept.workloads.insert(workload.clone());
            }
        }
        kept
    }

    /// A HorizontalPodAutoscaler stays while a new FederatedHPA takes its workload over. The members would return to the template's count.
    fn kept_for_takeover(
        &self,
        key: &TemplateKey,
        manifest: &Value,
        snapshot: &Snapshot<'_>,
    ) -> Option<Kept> {
        let target = ObjectReference::deserialize(&manifest["spec"]["scaleTargetRef"]).ok()?;
        let successor =
            targeting::<FederatedHPA>(&self.store, autoscalers(), key.namespace()?, &target)
                .pop()?;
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
