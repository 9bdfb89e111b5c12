//! Reads a template together with all that its manifests depend on.

use std::sync::Arc;

use evenkeel_api::{authorship, status::StatusError};
use evenkeel_planner::relations::source::Rendering;
use evenkeel_render::{
    overrides::{self, render_inputs::RenderInputs},
    template::TemplateInfo,
};
use evenkeel_shared::delivery::Authorship;
use serde_json::Value;

use super::{Inputs, index::TemplateKey};

impl Inputs {
    /// Returns a template with what renders it.
    pub(crate) fn read_for_rendering(
        &self,
        key: &TemplateKey,
    ) -> Result<Option<(Value, Rendering)>, StatusError> {
        let revision = || self.store.get(key).map(|object| object.revision);
        loop {
            let before = revision();
            let Some(template) = self.read_template(key)? else {
                return Ok(None);
            };
            let authorship = authorship::read(&self.store, &template);
            // The authorship of another revision would pass defaults off as written.
            if revision() == before {
                let rendering = self.rendering(&template, authorship);
                return Ok(Some((template, rendering)));
            }
        }
    }

    /// Returns whether an override policy selects a template.
    pub(crate) fn has_overrides(&self, template: &Value) -> bool {
        let info = TemplateInfo::of(template);
        let all = self.overrides.in_namespace(&info.namespace);
        !overrides::in_order(all.iter().map(Arc::as_ref), info.selectable()).is_empty()
    }

    pub(crate) fn rendering(&self, template: &Value, authorship: Authorship) -> Rendering {
        let info = TemplateInfo::of(template);
        let overrides = overrides::in_order(
            self.overrides.in_namespace(&info.namespace),
            info.selectable(),
        );
        let mut inputs = RenderInputs::new(authorship);
        for policy in overrides.iter().filter(|policy| policy.spec.substitute) {
            inputs.add_policy(policy, &self.fleet.views().0, |cluster, key| {
                self.fleet.get(cluster)?.annotations.get(key).cloned()
            });
        }
        Rendering { overrides, inputs }
    }
}
