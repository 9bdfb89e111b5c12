//! A policy with `activationPreference: Lazy` takes effect on a template only when the template is created or edited.
//!
//! As in Karmada this holds for a new policy, for an edit of a policy, and for a policy that preempts another one. A binding
//! stores a digest of its template, because many kinds have no generation, and label changes never increase it.

use evenkeel_render::{claim_marks, template::TemplateInfo};
use evenkeel_shared::{
    binding::ResourceBinding,
    policy::{ActivationPreference, SchedulePriority, SchedulePrioritySource, Suspension},
};
use serde_json::Value;
use sha2::{Digest, Sha256};

use super::binding::{Claim, annotation};

/// On a binding: the generation of the template when a `Lazy` policy last saw it. It is used if the digest is missing.
pub(crate) const GENERATION_ANNOTATION: &str = "policy.evenkeel.io/activated-generation";
/// On a binding: the [`digest`] of the template when a `Lazy` policy last saw it.
pub const DIGEST_ANNOTATION: &str = "policy.evenkeel.io/activated-digest";

/// On a binding: the PriorityClass that a `Lazy` policy named when it last took effect. The binding's spec has only its value.
pub(crate) const CLASS_ANNOTATION: &str = "policy.evenkeel.io/activated-priority-class";

/// The key of the digests on bindings. Without one, a reader of a binding could test guesses at the content of its Secret.
#[derive(Clone, Copy, Default)]
pub struct DigestKey(pub [u8; 32]);

impl std::fmt::Debug for DigestKey {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("DigestKey")
    }
}

impl DigestKey {
    /// What the key is derived from the store's key for.
    pub const PURPOSE: &str = "digests";
    /// How a keyed digest begins.
    pub const PREFIX: &str = "keyed:";

    /// Returns the form in which a [`digest`] is stored.
    pub fn apply(&self, digest: &str) -> String {
        let keyed = Sha256::new()
            .chain_update(self.0)
            .chain_update(digest)
            .finalize();
        format!("{}{}", Self::PREFIX, hex::encode(&keyed[..16]))
    }
}

/// Returns a digest of a template's user-written fields. It is stored, so changing this function activates all policies.
pub fn digest(template: &Value) -> String {
    let mut metadata = template["metadata"].clone();
    claim_marks::remove(&mut metadata);
    digest_with(template, &metadata)
}

fn digest_with(template: &Value, metadata: &Value) -> String {
    let mut hasher = Sha256::new();
    for (field, value) in template.as_object().into_iter().flatten() {
        if !["apiVersion", "metadata", "status"].contains(&field.as_str()) {
            hasher.update(format!("{field}={value};"));
        }
    }
    hasher.update(format!(
        "{};{}",
        metadata["labels"], metadata["annotations"]
    ));
    let mut first = [0; 16];
    first.copy_from_slice(&hasher.finalize()[..16]);
    format!("{:032x}", u128::from_be_bytes(first))
}

pub(crate) fn is_lazy(claim: &Claim) -> bool {
    claim.spec.activation_preference == Some(ActivationPreference::Lazy)
}

/// Replaces the settings of a `Lazy` policy with those of the current binding, unless the template has changed. Its rollout
/// strategy takes effect at once, because it is to guard that change.
pub fn defer(
    claim: &mut Claim,
    object: Option<&Value>,
    template: &TemplateInfo,
    current: &ResourceBinding,
    key: &DigestKey,
) {
    if !is_lazy(claim) {
        return;
    }
    let is_unchanged = match annotation(current, DIGEST_ANNOTATION).zip(object) {
        // A stored digest may include the claim marks that a template brought from Karmada.
        Some((seen, object)) => {
            seen == key.apply(&digest(object))
                || seen == key.apply(&digest_with(object, &object["metadata"]))
        }
        None => annotation(current, GENERATION_ANNOTATION)
            .is_none_or(|seen| seen == template.generation.to_string()),
    };
    if !is_unchanged {
        return;
    }
    claim.spec.status_aggregation = super::binding::status_aggregation(current);
    let applied = &current.spec;
    let spec = &mut claim.spec;
    spec.placement = applied.placement.clone().unwrap_or_default();
    spec.schedule_priority = annotation(current, CLASS_ANNOTATION).map(|class| SchedulePriority {
        priority_class_source: Some(SchedulePrioritySource::KubePriorityClass),
        priority_class_name: class.to_owned(),
    });
    spec.propagate_deps = applied.propagate_deps;
    spec.scheduler_name.clone_from(&applied.scheduler_name);
    spec.failover.clone_from(&applied.failover);
    spec.conflict_resolution
        .clone_from(&applied.conflict_resolution);
    spec.preserve_resources_on_deletion = applied.preserve_resources_on_deletion;
    spec.suspension = applied.suspension.as_ref().map(|suspension| Suspension {
        dispatching: suspension.dispatching,
        dispatching_on_clusters: suspension.dispatching_on_clusters.clone(),
    });
}
