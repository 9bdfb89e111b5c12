//! Finds the policy of a template. A dependency passes between a policy and the workloads that propagate it without a gap, in which the
//! members would lose it under running pods.

use evenkeel_render::template::TemplateInfo;
use evenkeel_shared::binding::BindingSnapshot;
use serde_json::Value;

use super::{followers::is_follower, index::presence::Scope, references, subject::Subject};
use crate::{
    input::Snapshot,
    memory::TrackedBinding,
    objects::{
        binding::{Claim, is_placed},
        policies::{self, ClaimState},
    },
};

/// The policy of a template. At most one field is set.
#[derive(Default)]
pub struct Claimed {
    pub claim: Option<Claim>,
    pub undecodable_policy: Option<String>,
    /// The `Lazy` policy that waits for an edit of the template.
    pub deferred: Option<String>,
}

impl Claimed {
    pub fn of(
        subject: Subject<'_>,
        template: Option<&Value>,
        binding: Option<&TrackedBinding>,
    ) -> Self {
        let mut claimed = Self::default();
        let Some(template) = template else {
            return claimed;
        };
        match subject.claim_of(template, &TemplateInfo::of(template), binding) {
            Ok(ClaimState::By(claim)) => claimed.claim = Some(*claim),
            Ok(ClaimState::Undecodable(policy)) => claimed.undecodable_policy = Some(policy),
            Ok(ClaimState::Unclaimed) => {}
            Err(policy) => claimed.deferred = Some(policy),
        }
        claimed
    }

    /// Closes the gaps of a handover. `required_by` has the workloads that propagate the template now.
    pub(super) fn hand_over(
        &mut self,
        subject: Subject<'_>,
        snapshot: &Snapshot<'_>,
        required_by: &mut Vec<BindingSnapshot>,
    ) {
        let Some(template) = snapshot.template else {
            return;
        };
        let Some(binding) = &snapshot.binding else {
            return;
        };
        // A Lazy policy takes over at once what a workload no longer propagates, because the pods still use it.
        if self.deferred.is_some() && keep_former_dependents(subject, binding, required_by) {
            self.claim = subject.best_match(&TemplateInfo::of(template));
            self.deferred = None;
        }
        // In turn, it gives a dependency up only once its workloads propagate that.
        if self.claim.is_none() && self.undecodable_policy.is_none() && self.deferred.is_none() {
            let info = TemplateInfo::of(template);
            let candidates = subject.source.policies_for(&info);
            let holder = policies::lazy_holder(
                &candidates,
                Some(template),
                &info,
                binding,
                &subject.digest_key,
            );
            if holder.is_some() && is_unpropagated(subject, template, binding, required_by) {
                self.claim = holder;
            }
        }
        // The workloads keep what a policy takes over, until that has a placement or follows them.
        let is_taken_over = self.claim.is_some() && !binding.spec.required_by.is_empty();
        if is_taken_over && !is_placed(binding) && !is_follower(binding) {
            keep_former_dependents(subject, binding, required_by);
        }
    }
}

/// Adds to `required_by` the workloads that a binding lists, that still exist and that it lacks. Returns whether there are any.
fn keep_former_dependents(
    subject: Subject<'_>,
    binding: &TrackedBinding,
    required_by: &mut Vec<BindingSnapshot>,
) -> bool {
    let presence = &subject.source.index().presence;
    let workloads = presence.workloads(&Scope::of_namespace(binding.namespace()));
    let mut has_added = false;
    for listed in &binding.spec.required_by {
        let is_missing = required_by.iter().all(|known| known.name != listed.name);
        let exists = workloads
            .values()
            .any(|workload| *workload.binding == *listed.name);
        if is_missing && exists {
            required_by.push(listed.clone());
            has_added = true;
        }
    }
    required_by.sort_by(|a, b| (&a.namespace, &a.name).cmp(&(&b.namespace, &b.name)));
    has_added
}

/// Returns whether a workload of a dependency's policy names it, and is not among those that propagate it.
fn is_unpropagated(
    subject: Subject<'_>,
    template: &Value,
    binding: &TrackedBinding,
    required_by: &[BindingSnapshot],
) -> bool {
    if template["kind"] == "Service" {
        return false;
    }
    let workloads = subject
        .source
        .index()
        .presence
        .workloads(&Scope::of(binding));
    for (key, workload) in &workloads {
        let propagates = required_by
            .iter()
            .any(|known| *known.name == *workload.binding);
        if !propagates
            && let Some(user) = subject.template(key)
            && references::may_name(subject.source, key, &user, subject.key)
        {
            return true;
        }
    }
    false
}
