//! Reads a template together with all that its manifests depend on.

use std::{borrow::Borrow, sync::Arc};

use evenkeel_api::{authorship, status::StatusError};
use evenkeel_propagation::{overrides, render_inputs::RenderInputs, template::TemplateInfo};
use evenkeel_shared::delivery::{Authorship, OverrideExtensions};
use serde::Deserialize;
use serde_json::Value;

use super::{Inputs, index::TemplateKey};

/// An override policy with all its fields.
#[derive(Clone, PartialEq)]
pub(crate) struct OverridePolicy {
    pub rules: Arc<overrides::Policy>,
    pub options: OverrideExtensions,
}

impl OverridePolicy {
    pub fn decode(namespace: &str, name: &str, json: &[u8]) -> Self {
        #[derive(Default, Deserialize)]
        struct Options {
            spec: OverrideExtensions,
        }
        Self {
            rules: Arc::new(overrides::Policy::decode(namespace, name, json)),
            options: serde_json::from_slice::<Options>(json)
                .unwrap_or_default()
                .spec,
        }
    }
}

impl Borrow<overrides::Policy> for &OverridePolicy {
    fn borrow(&self) -> &overrides::Policy {
        &self.rules
    }
}

/// The override policies that select a template, in the order in which they apply.
pub(crate) type Overrides = Vec<Arc<overrides::Policy>>;

impl Inputs {
    /// Returns a template with its [`RenderInputs`] attached, and its overrides.
    pub(crate) fn read_for_rendering(
        &self,
        key: &TemplateKey,
    ) -> Result<Option<(Value, Overrides)>, StatusError> {
        let revision = || self.store.get(key).map(|object| object.revision);
        loop {
            let before = revision();
            let Some(mut template) = self.read_template(key)? else {
                return Ok(None);
            };
            let authorship = authorship::read(&self.store, &template);
            // The authorship of another revision would pass defaults off as written.
            if revision() == before {
                let overrides = self.attach_render_inputs(&mut template, authorship);
                return Ok(Some((template, overrides)));
            }
        }
    }

    /// Returns whether an override policy selects a template.
    pub(crate) fn has_overrides(&self, template: &Value) -> bool {
        let info = TemplateInfo::of(template);
        let all = self.overrides.in_namespace(&info.namespace);
        !overrides::in_order(all.iter().map(Arc::as_ref), info.selectable()).is_empty()
    }

    pub(crate) fn attach_render_inputs(
        &self,
        template: &mut Value,
        authorship: Authorship,
    ) -> Overrides {
        let (info, mut inputs) = (TemplateInfo::of(template), RenderInputs::new(authorship));
        let all = self.overrides.in_namespace(&info.namespace);
        let selecting: Vec<&OverridePolicy> =
            overrides::in_order(all.iter().map(Arc::as_ref), info.selectable());
        for policy in selecting
            .iter()
            .filter(|policy| policy.options != OverrideExtensions::default())
        {
            inputs.add_policy(
                &policy.rules,
                &policy.options,
                &self.fleet.views().0,
                |cluster, key| self.fleet.get(cluster)?.annotations.get(key).cloned(),
            );
        }
        inputs.attach(template);
        selecting
            .iter()
            .map(|policy| Arc::clone(&policy.rules))
            .collect()
    }
}
