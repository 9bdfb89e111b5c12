//! What the manifests of a template depend on besides the template and the rules of its overrides. The module is internal.
//!
//! The released [`Snapshot`](crate::plan::Snapshot) has no field for it, so it is attached to the template's metadata. It is thereby
//! part of a rollout's content too: a change is staged, and a rollback restores it.

use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::delivery::{AUTHORSHIP_ANNOTATION, Authorship, OverrideExtensions};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::{
    binding::full_name,
    overrides::{self, AppliedOverrides, OverrideError, Policy, default_marks, variables},
};

const FIELD: &str = "renderInputs";
/// Older agents deliver the annotation, and all annotations of an object share 256 KiB.
const MAX_ANNOTATION_BYTES: usize = 16 << 10;

#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct RenderInputs {
    pub(crate) authorship: Authorship,
    /// The options of the override policies that have any, by `namespace/name`.
    options: BTreeMap<String, OverrideExtensions>,
    /// The values of the variables in those policies, by cluster and variable.
    pub(crate) values: BTreeMap<String, BTreeMap<String, Option<String>>>,
}

impl RenderInputs {
    pub fn new(authorship: Authorship) -> Self {
        Self {
            authorship,
            ..Self::default()
        }
    }

    /// Adds the options of a policy, and the values that it substitutes. `annotation` looks up a key in the named cluster.
    pub fn add_policy(
        &mut self,
        policy: &Policy,
        options: &OverrideExtensions,
        fleet: &[Arc<ClusterView>],
        annotation: impl Fn(&str, &str) -> Option<String>,
    ) {
        self.options.insert(
            full_name((&policy.namespace, &policy.name)),
            options.clone(),
        );
        if options.substitute {
            variables::record(self, policy, fleet, annotation);
        }
    }

    pub(crate) fn options_of(&self, policy: &Policy) -> OverrideExtensions {
        self.options
            .get(&full_name((&policy.namespace, &policy.name)))
            .cloned()
            .unwrap_or_default()
    }

    /// Attaches the inputs. Empty ones leave the template as it is, and with it the digest of its rollout.
    pub fn attach(&self, template: &mut Value) {
        if *self != Self::default() {
            template["metadata"][FIELD] = json!(self);
        }
    }

    pub(crate) fn of(template: &Value) -> Self {
        Self::deserialize(&template["metadata"][FIELD]).unwrap_or_default()
    }

    pub(crate) fn detach(template: &mut Value) -> Self {
        let inputs = Self::of(template);
        if let Some(Value::Object(metadata)) = template.get_mut("metadata") {
            metadata.remove(FIELD);
        }
        inputs
    }

    /// Takes from `other` whether the replicas are a default. Scaling is no revision, even if it first writes them.
    pub(crate) fn scale_like(&mut self, other: &Self) {
        for pointer in ["/spec/replicas", "/spec/parallelism"] {
            self.authorship.defaults.remove(pointer);
            let default = other.authorship.defaults.get(pointer);
            self.authorship
                .defaults
                .extend(default.map(|value| (pointer.to_owned(), value.clone())));
        }
    }

    /// Applies overrides to a manifest, and annotates it with its authorship. What an override sets counts as written.
    pub(crate) fn render<'a>(
        &self,
        manifest: &mut Value,
        policies: impl IntoIterator<Item = &'a Policy>,
        cluster: &ClusterView,
    ) -> Result<AppliedOverrides, OverrideError> {
        let mut policies = policies.into_iter().peekable();
        let mut authorship = Cow::Borrowed(&self.authorship);
        let has_marks = policies.peek().is_some() && !authorship.defaults.is_empty();
        if has_marks {
            default_marks::add(manifest, &authorship.defaults);
        }
        let applied = overrides::apply_with(manifest, policies, cluster, self)?;
        if has_marks {
            authorship.to_mut().defaults = default_marks::take(manifest, &self.authorship.defaults);
        }
        if let Some(Value::Object(annotations)) = manifest.pointer_mut("/metadata/annotations") {
            annotations.remove(AUTHORSHIP_ANNOTATION);
        }
        if !(authorship.defaults.keys()).all(|pointer| has_field(manifest, pointer)) {
            (authorship.to_mut().defaults).retain(|pointer, _| has_field(manifest, pointer));
        }
        let encode =
            |authorship: &Authorship| serde_json::to_string(authorship).unwrap_or_default();
        let mut text = encode(&authorship);
        if text.len() > MAX_ANNOTATION_BYTES {
            authorship.remove_defaults(manifest);
            authorship.to_mut().defaults.clear();
            text = encode(&authorship);
        }
        if !authorship.is_empty() {
            crate::work::metadata_map(manifest, "annotations")
                .insert(AUTHORSHIP_ANNOTATION.to_owned(), text.into());
        }
        Ok(applied)
    }
}

/// Returns whether a JSON pointer leads to a value. [`Value::pointer`] would copy each segment twice.
fn has_field(object: &Value, pointer: &str) -> bool {
    if pointer.contains('~') {
        return object.pointer(pointer).is_some();
    }
    let found = (pointer.split('/').skip(1)).try_fold(object, |parent, name| match parent {
        Value::Array(items) => items.get(name.parse::<usize>().ok()?),
        _ => parent.get(name),
    });
    found.is_some()
}

/// Returns a function that gives a template as its overrides make it for a cluster, or `None` if they fail.
pub fn overrider<'a>(
    template: &Value,
    policies: &'a [Arc<Policy>],
) -> impl Fn(&ClusterView) -> Option<Value> + use<'a> {
    let mut template = template.clone();
    let inputs = RenderInputs::detach(&mut template);
    move |cluster| {
        let mut manifest = template.clone();
        inputs
            .render(&mut manifest, policies.iter().map(Arc::as_ref), cluster)
            .ok()?;
        Some(manifest)
    }
}
