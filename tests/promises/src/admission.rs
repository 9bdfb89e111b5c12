//! What a member's admission webhook does with the agent's writes. Both drivers use these rules.

use std::{collections::BTreeSet, time::Duration};

use serde_json::Value;

use crate::history::{Behaviour, app::Kind};

/// How long an API server waits for a webhook.
pub const TIMEOUT: Duration = Duration::from_secs(10);
/// The field that the webhook rewrites.
pub const IMAGE: &str = "/spec/template/spec/containers/0/image";

pub enum Verdict {
    Allow,
    /// The new value of [`IMAGE`].
    Rewrite(String),
    Reject(&'static str),
}

/// Returns whether the webhook never responds to writes in a namespace.
pub fn hangs(behaviours: &BTreeSet<Behaviour>, namespace: &str) -> bool {
    (behaviours.iter())
        .any(|one| matches!(one, Behaviour::Hangs(team) if team.to_string() == namespace))
}

/// Judges a write. `old` is `None` for a create, and `new` for a delete.
pub fn admit(
    behaviours: &BTreeSet<Behaviour>,
    resource: &str,
    old: Option<&Value>,
    new: Option<&Value>,
) -> Verdict {
    let has = |behaviour| behaviours.contains(&behaviour);
    let is_workload = Kind::ALL.iter().any(|kind| kind.plural() == resource);
    let has_label = |object: &Value| object["metadata"]["labels"]["env"].is_string();
    let Some(new) = new else {
        return if is_workload && has(Behaviour::RejectsDeletion) {
            Verdict::Reject("workloads may not be deleted")
        } else {
            Verdict::Allow
        };
    };
    if resource == "namespaces"
        && has(Behaviour::RejectsNamespaceLabel)
        && has_label(new)
        && !old.is_some_and(has_label)
    {
        return Verdict::Reject("the label env is reserved");
    }
    match new.pointer(IMAGE).and_then(Value::as_str) {
        Some(image) if old.is_none() && has(Behaviour::MutatesOnCreate) => {
            Verdict::Rewrite(format!("mirror.example/{image}"))
        }
        _ => Verdict::Allow,
    }
}
