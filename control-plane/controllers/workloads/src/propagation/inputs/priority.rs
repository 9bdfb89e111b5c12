//! Reads a template's priority, and its part in preemption.

use evenkeel_planner::{
    input::{Priority, preemption::PreemptionInputs},
    objects::binding::Claim,
    relations::priority,
};
use evenkeel_render::template::TemplateInfo;

use super::{Inputs, index::TemplateKey};

impl Inputs {
    /// Returns a template's priority in the work queue. Higher priorities are reconciled first.
    pub(crate) fn queue_priority(&self, key: &TemplateKey) -> i32 {
        if !self
            .policies
            .any(|policy| policy.spec.schedule_priority.is_some())
        {
            return 0;
        }
        let template = self.read_template(key).ok().flatten();
        let claim = template.and_then(|template| self.best_match(&TemplateInfo::of(&template)));
        self.priority(key, claim.as_ref()).0.value()
    }

    /// Returns a template's priority, and its part in preemption.
    pub(super) fn priority(
        &self,
        key: &TemplateKey,
        claim: Option<&Claim>,
    ) -> (Priority, PreemptionInputs) {
        let mut inputs = PreemptionInputs {
            is_enabled: self.preempts,
            ..PreemptionInputs::default()
        };
        let mut priority = Priority::Unset;
        if let Some(claim) = claim {
            let restrictions = self
                .restrictions
                .of_namespace(&self.store, key.namespace().unwrap_or_default());
            priority = priority::of(self, claim, &restrictions, &mut inputs);
        }
        inputs.preemptors = self.preemptions.preemptors(key, priority.value());
        inputs.contested = self.contested(key, priority.value());
        (priority, inputs)
    }
}
