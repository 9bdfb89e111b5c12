//! Determines who owns an object in the member, and whether a Work may apply it.

use evenkeel_shared::well_known::{
    CONFLICT_OVERWRITE, CONFLICT_RESOLUTION_ANNOTATION, MANAGED_LABEL, RELEASED_FROM_ANNOTATION,
    TEMPLATE_UID_ANNOTATION, WORK_NAME_ANNOTATION, WORK_NAMESPACE_ANNOTATION,
};
use serde_json::Value;

/// The ownership of a live object, which determines how a manifest is applied.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Claim {
    /// The object does not exist.
    Create,
    /// The object is managed by Evenkeel, or was released from the same template. Changes to the manifest's fields are reverted.
    Ours,
    /// The object is unmanaged, and the policy's conflictResolution is Overwrite.
    TakeOver,
    /// The object is an unmanaged Namespace. The manifest's fields are applied without force, and the Namespace outlives the
    /// Work.
    Share,
    /// The object is being deleted, and is recreated when the deletion completes.
    Going,
    /// The object is unmanaged, and is not modified.
    Refused,
}

fn is_managed(object: &Value) -> bool {
    object["metadata"]["labels"][MANAGED_LABEL] == "true"
}

/// Returns whether an agent released this object to protect its data. A volume returns only to the template that it came
/// from. A CRD returns to any template, since applying a CRD takes nobody's data.
fn was_released(live: &Value, desired: &Value) -> bool {
    let template = &live["metadata"]["annotations"][RELEASED_FROM_ANNOTATION];
    template.is_string()
        && (desired["kind"] == "CustomResourceDefinition"
            || *template == desired["metadata"]["annotations"][TEMPLATE_UID_ANNOTATION])
}

/// Returns the name of the Work in `namespace` that owns an object.
pub fn placed_by<'a>(live: &'a Value, namespace: &str) -> Option<&'a str> {
    let annotations = &live["metadata"]["annotations"];
    let is_from_here = is_managed(live) && annotations[WORK_NAMESPACE_ANNOTATION] == namespace;
    annotations[WORK_NAME_ANNOTATION]
        .as_str()
        .filter(|_| is_from_here)
}

/// Determines how `desired` may be applied to the `live` object.
pub fn claim(live: Option<&Value>, desired: &Value) -> Claim {
    let Some(live) = live else {
        return Claim::Create;
    };
    if !live["metadata"]["deletionTimestamp"].is_null() {
        Claim::Going
    } else if is_managed(live) || was_released(live, desired) {
        Claim::Ours
    } else if desired["metadata"]["annotations"][CONFLICT_RESOLUTION_ANNOTATION]
        == CONFLICT_OVERWRITE
    {
        Claim::TakeOver
    } else if desired["kind"] == "Namespace" && desired["apiVersion"] == "v1" {
        Claim::Share
    } else {
        Claim::Refused
    }
}

/// Returns whether the named Work owns the object, so that the object is removed with it.
pub fn belongs_to(live: &Value, namespace: &str, name: &str) -> bool {
    placed_by(live, namespace) == Some(name)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn claims() {
        let managed = json!({"metadata": {"labels": {"karmada.io/managed": "true"}}});
        let foreign = json!({"metadata": {"labels": {"app": "x"}}});
        let going = json!({"metadata": {"labels": {"karmada.io/managed": "true"}, "deletionTimestamp": "t"}});
        let plain = json!({"apiVersion": "apps/v1", "kind": "Deployment", "metadata": {}});
        let overwrite = json!({"kind": "Deployment", "metadata": {"annotations":
            {"work.karmada.io/conflict-resolution": "overwrite"}}});
        let abort = json!({"kind": "Deployment", "metadata": {"annotations":
            {"work.karmada.io/conflict-resolution": "abort"}}});
        let namespace = json!({"apiVersion": "v1", "kind": "Namespace", "metadata": {}});
        let other = json!({"apiVersion": "x.io/v1", "kind": "Namespace", "metadata": {}});
        for (name, live, desired, expected) in [
            ("absent", None, &plain, Claim::Create),
            ("managed", Some(&managed), &plain, Claim::Ours),
            ("unmanaged", Some(&foreign), &plain, Claim::Refused),
            ("unmanaged, abort", Some(&foreign), &abort, Claim::Refused),
            (
                "unmanaged, overwrite",
                Some(&foreign),
                &overwrite,
                Claim::TakeOver,
            ),
            ("a namespace", Some(&foreign), &namespace, Claim::Share),
            (
                "kind Namespace in another group",
                Some(&foreign),
                &other,
                Claim::Refused,
            ),
            ("terminating", Some(&going), &plain, Claim::Going),
        ] {
            assert_eq!(claim(live, desired), expected, "{name}");
        }
    }

    #[test]
    fn only_what_a_work_placed_goes_with_it() {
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
