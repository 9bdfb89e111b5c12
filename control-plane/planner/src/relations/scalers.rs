//! Tells the count of a FederatedHPA from a user's. Only a user's overrules the autoscaler in a member, or the two would take turns.

use evenkeel_shared::autoscaling::ObjectReference;

use super::subject::Subject;
use crate::input::Snapshot;

/// Returns whether a template's count has changed, and a FederatedHPA scales it.
pub(super) fn has_set_count(subject: Subject<'_>, snapshot: &Snapshot<'_>) -> bool {
    let (Some(template), Some(stored)) = (snapshot.template, &snapshot.binding) else {
        return false;
    };
    let count = template["spec"]["replicas"].as_i64();
    if count.is_none_or(|count| count == i64::from(stored.spec.replicas)) {
        return false;
    }
    let resource = &stored.spec.resource;
    let own = ObjectReference {
        api_version: resource.api_version.clone(),
        kind: resource.kind.clone(),
        name: resource.name.clone(),
    };
    let autoscalers = subject.source.autoscalers(subject.namespace());
    autoscalers
        .iter()
        .any(|autoscaler| autoscaler.spec.scale_target_ref.is_same(&own))
}
