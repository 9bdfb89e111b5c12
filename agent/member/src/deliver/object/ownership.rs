//! Determines who owns an object in the member, and whether a Work may apply it.

use evenkeel_interpreter::builtin::default_account;
use evenkeel_shared::{
    delivery::FORMER_UID_ANNOTATION,
    well_known::{
        AGENT_MANAGER, CONFLICT_OVERWRITE, CONFLICT_RESOLUTION_ANNOTATION, MANAGED_LABEL,
        PLACED_BY_ANNOTATION, RELEASED_FROM_ANNOTATION, TEMPLATE_UID_ANNOTATION,
        WORK_NAME_ANNOTATION, WORK_NAMESPACE_ANNOTATION,
    },
    work::Work,
};
use serde_json::Value;

use super::{last_apply::LastApply, managed_fields};

/// In place of the template from which an object was released: a user has orphaned it, and the next template of its name adopts it.
pub(crate) const ANY_TEMPLATE: &str = "*";

/// The ownership of a live object, which determines how a manifest is applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Ownership {
    /// The object does not exist.
    Absent,
    /// The object is managed by Evenkeel, or was released from the same template. Changes to the manifest's fields are reverted.
    Managed,
    /// The object is unmanaged, and the policy's conflictResolution is Overwrite.
    Adopt,
    /// The object is an unmanaged Namespace, or the account `default`. The manifest's fields are applied without force, and the
    /// object outlives the Work.
    Shared,
    /// The object is being deleted, and is recreated when the deletion completes.
    Terminating,
    /// The object is unmanaged, and is not modified.
    Unmanaged,
}

pub(crate) fn is_managed(object: &Value) -> bool {
    object["metadata"]["labels"][MANAGED_LABEL] == "true"
}

/// Returns whether an agent released this object. It returns only to the template that it came
/// from. A CRD returns to any template, since applying a CRD takes nobody's data, and so does an object that a user has orphaned.
fn was_released(live: &Value, desired: &Value) -> bool {
    let template = &live["metadata"]["annotations"][RELEASED_FROM_ANNOTATION];
    template.is_string()
        && (template == ANY_TEMPLATE
            || desired["kind"] == "CustomResourceDefinition"
            || *template == desired["metadata"]["annotations"][TEMPLATE_UID_ANNOTATION])
}

/// Returns whether an object has the marks of another Work although no agent has written it, as when an operator copies the metadata
/// of a parent to its children.
fn has_copied_marks(live: &Value, desired: &Value) -> bool {
    let [theirs, ours] = [live, desired].map(|object| &object["metadata"]["annotations"]);
    theirs[PLACED_BY_ANNOTATION].is_string()
        && theirs[WORK_NAME_ANNOTATION] != ours[WORK_NAME_ANNOTATION]
        && !is_delivered(live)
}

/// Returns whether an agent has written an object. A controller may have copied the marks of its parent to it.
pub(crate) fn is_delivered(live: &Value) -> bool {
    managed_fields::entries(live)
        .iter()
        .any(|entry| entry["manager"] == AGENT_MANAGER)
}

/// Returns the name of the Work in `namespace` that owns an object.
pub(crate) fn owning_work<'a>(live: &'a Value, namespace: &str) -> Option<&'a str> {
    let annotations = &live["metadata"]["annotations"];
    let is_from_here = is_managed(live) && annotations[WORK_NAMESPACE_ANNOTATION] == namespace;
    if !is_from_here {
        return None;
    }
    annotations[WORK_NAME_ANNOTATION].as_str()
}

/// Determines how `desired` may be applied to the `live` object.
pub(crate) fn classify_ownership(live: Option<&Value>, desired: &Value) -> Ownership {
    // The member creates this account in every namespace, and all pods there that name no other run as it.
    if default_account::is(desired) && !live.is_some_and(is_managed) {
        return Ownership::Shared;
    }
    let Some(live) = live else {
        return Ownership::Absent;
    };
    if !live["metadata"]["deletionTimestamp"].is_null() {
        Ownership::Terminating
    } else if (is_managed(live) && !has_copied_marks(live, desired)) || was_released(live, desired)
    {
        Ownership::Managed
    } else if desired["metadata"]["annotations"][CONFLICT_RESOLUTION_ANNOTATION]
        == CONFLICT_OVERWRITE
    {
        Ownership::Adopt
    } else if desired["kind"] == "Namespace" && desired["apiVersion"] == "v1" {
        Ownership::Shared
    } else {
        Ownership::Unmanaged
    }
}

/// Describes the owner of a managed object if that is another Cluster than the one with the UID `cluster`, for which `work` has
/// the manifest `desired`. A Cluster that has joined again or was imported has a new UID, and is recognized by the template.
pub(crate) fn other_cluster(
    live: &Value,
    work: &Work,
    desired: &Value,
    cluster: &str,
) -> Option<String> {
    let [theirs, ours] = [live, desired].map(|object| &object["metadata"]["annotations"]);
    if !is_managed(live) {
        return None;
    }
    let namespace = theirs[WORK_NAMESPACE_ANNOTATION].as_str()?;
    let name = evenkeel_shared::names::cluster_of_namespace(namespace).unwrap_or(namespace);
    if ours[WORK_NAMESPACE_ANNOTATION] != namespace {
        return Some(format!("the Cluster {name}"));
    }
    let former = work
        .metadata
        .annotations
        .as_ref()
        .and_then(|all| all.get(FORMER_UID_ANNOTATION));
    let is_other = LastApply::of(live)?.cluster != cluster
        && former.is_none_or(|uid| theirs[TEMPLATE_UID_ANNOTATION] != *uid)
        && theirs[TEMPLATE_UID_ANNOTATION] != ours[TEMPLATE_UID_ANNOTATION];
    if !is_other {
        return None;
    }

    Some(format!(
        "the Cluster {name} of another control plane, or to an earlier one of that name"
    ))
}

/// Returns whether the named Work owns the object, so that the object is removed with it.
pub(crate) fn belongs_to(live: &Value, namespace: &str, name: &str) -> bool {
    owning_work(live, namespace) == Some(name)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn ownership_of_live_objects() {
        let managed = json!({"metadata": {"labels": {"karmada.io/managed": "true"}}});
        let foreign = json!({"metadata": {"labels": {"app": "x"}}});
        let terminating = json!({"metadata": {"labels": {"karmada.io/managed": "true"}, "deletionTimestamp": "t"}});
        let plain = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {}});
        let overwrite = json!({"kind": "Deployment", "metadata": {"annotations":
            {"work.karmada.io/conflict-resolution": "overwrite"}}});
        let abort = json!({"kind": "Deployment", "metadata": {"annotations":
            {"work.karmada.io/conflict-resolution": "abort"}}});
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {}});
        let other = json!({"apiVersion": "x.io/v1", "kind": "Namespace", "metadata": {}});
        for (name, live, desired, expected) in [
            ("absent", None, &plain, Ownership::Absent),
            ("managed", Some(&managed), &plain, Ownership::Managed),
            ("unmanaged", Some(&foreign), &plain, Ownership::Unmanaged),
            (
                "unmanaged, abort",
                Some(&foreign),
                &abort,
                Ownership::Unmanaged,
            ),
            (
                "unmanaged, overwrite",
                Some(&foreign),
                &overwrite,
                Ownership::Adopt,
            ),
            ("a namespace", Some(&foreign), &namespace, Ownership::Shared),
            (
                "kind Namespace in another group",
                Some(&foreign),
                &other,
                Ownership::Unmanaged,
            ),
            (
                "terminating",
                Some(&terminating),
                &plain,
                Ownership::Terminating,
            ),
        ] {
            assert_eq!(classify_ownership(live, desired), expected, "{name}");
        }
    }

    #[test]
    fn an_object_belongs_only_to_the_work_that_applied_it() {
        let object = |managed: &str, namespace: &str, name: &str| {
            json!({"metadata": {
                "labels": {"karmada.io/managed": managed},
                "annotations": {"work.karmada.io/namespace": namespace, "work.karmada.io/name": name},
            }})
        };
        let belongs = |object| belongs_to(&object, "karmada-es-m1", "w");
        assert!(belongs(object("true", "karmada-es-m1", "w")));
        assert!(!belongs(object("false", "karmada-es-m1", "w")));
        assert!(!belongs(object("true", "karmada-es-m2", "w")));
        assert!(!belongs(object("true", "karmada-es-m1", "other")));
        assert!(!belongs(json!({})));
    }
}
