//! Answers the gates controller's questions about templates.

use std::{collections::BTreeMap, sync::Arc};

use evenkeel_control_plane_common::{
    cache::{fleet::Fleet, rollouts::TemplateId},
    clock,
};
use evenkeel_planner::{
    gates::{self, Manifests},
    objects::binding,
};
use evenkeel_shared::binding::ObjectReference;

use super::Scheduler;

impl Scheduler {
    pub(crate) fn fleet(&self) -> &Arc<Fleet> {
        &self.inputs.fleet
    }

    /// Returns whether a template runs pods, or may as far as is known.
    pub(crate) fn runs_pods(&self, template: &ObjectReference) -> bool {
        let found = self.inputs.binding_by_id(&TemplateId::of(template));
        found
            .ok()
            .flatten()
            .is_none_or(|binding| binding::runs_pods(&binding.spec))
    }

    /// Returns the manifests that a revision would change in some clusters. It has none while the template cannot be read.
    pub(crate) fn manifests_of_revision(
        &self,
        template: &ObjectReference,
        revision: i64,
        clusters: &[String],
    ) -> BTreeMap<String, Manifests> {
        let read = || {
            if !self.is_synced() {
                return None;
            }
            let key = self.inputs.keys_of([TemplateId::of(template)]).pop()?;
            let subject = self
                .inputs
                .subject(&self.inputs.kind_of(&key)?, &key)
                .ok()?;
            let (mut snapshot, _) = self.inputs.snapshot(&subject).ok()?;
            self.follow_references(&subject, &mut snapshot).ok()?;
            // The dry run is of the selector that a Service gets in the end.
            snapshot.pod_labels = None;
            Some(gates::manifests_of_revision(
                &snapshot,
                revision,
                clusters,
                clock::now(),
            ))
        };
        read().unwrap_or_default()
    }
}
