//! Resolves the PriorityClass that a policy names, and whether the template's namespace has been given it.

use evenkeel_planner::{
    input::{Priority, preemption::PreemptionInputs},
    objects::binding::Claim,
};
use evenkeel_render::template::TemplateInfo;
use evenkeel_store::{Key, Resource};

use super::{Inputs, index::TemplateKey};

/// Returns the store's resource for PriorityClasses.
pub(crate) fn priority_classes() -> Resource {
    Resource::new("scheduling.k8s.io", "priorityclasses")
}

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
        let named = claim.and_then(|claim| {
            Some((
                claim,
                &claim.spec.schedule_priority.as_ref()?.priority_class_name,
            ))
        });
        let priority = named.map_or(Priority::Unset, |(claim, name)| {
            let Ok(Some(class)) = self.read_template(&Key::new(priority_classes(), None, name))
            else {
                return Priority::MissingClass(name.clone());
            };
            let value = (class["value"]
                .as_i64()
                .and_then(|value| value.try_into().ok()))
            .unwrap_or(0);
            let is_given = self.is_class_given(key, claim, name);
            inputs.may_preempt = self.preempts && is_given && class["preemptionPolicy"] != "Never";
            // Anybody may ask for less than the default.
            inputs.denied_class = (!is_given && value > 0).then(|| name.clone());
            Priority::Value(if is_given { value } else { value.min(0) })
        });
        inputs.preemptors = self.preemptions.preemptors(key, priority.value());
        inputs.contested = self.contested(key, priority.value());
        (priority, inputs)
    }

    /// Returns whether every restriction that lists classes has this one. With preemption, a team's own policy needs such a list.
    fn is_class_given(&self, key: &TemplateKey, claim: &Claim, class: &str) -> bool {
        let restrictions =
            (self.restrictions).of_namespace(&self.store, key.namespace().unwrap_or_default());
        let lists: Vec<_> = (restrictions.0.iter())
            .filter_map(|restriction| restriction.allowed_priority_classes())
            .collect();
        lists
            .iter()
            .all(|list| list.iter().any(|name| name == class))
            && (!lists.is_empty() || !self.preempts || claim.namespace.is_empty())
    }
}
