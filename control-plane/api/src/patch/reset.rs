//! Fields that a write does not own: those that its endpoint cannot change, and those that are never tracked.

use std::sync::OnceLock;

use super::{fieldset::FieldSet, managed::Manager};
use crate::schema::TypeRef;

/// Returns the fields that no manager owns: the object's identity and the metadata that the server sets.
pub(super) fn untracked() -> &'static FieldSet {
    static SET: OnceLock<FieldSet> = OnceLock::new();
    SET.get_or_init(|| {
        FieldSet::of_fields(&[
            &["apiVersion"],
            &["kind"],
            &["metadata"],
            &["metadata", "name"],
            &["metadata", "namespace"],
            &["metadata", "creationTimestamp"],
            &["metadata", "selfLink"],
            &["metadata", "uid"],
            &["metadata", "clusterName"],
            &["metadata", "generation"],
            &["metadata", "managedFields"],
            &["metadata", "resourceVersion"],
        ])
    })
}

/// Returns the reset fields of the manager's endpoint: the subtrees that a write through it cannot change.
pub(super) fn fields(ty: &TypeRef, manager: &Manager) -> FieldSet {
    match (manager.subresource.as_deref(), ty.is_builtin()) {
        (None, _) if manager.has_status => FieldSet::of_fields(&[&["status"]]),
        (Some("status"), true) => {
            let kept = manager.kept_by_status.iter();
            let kept = kept.map(|field| vec!["metadata", *field]);
            let fields = [vec!["spec"]].into_iter().chain(kept).collect::<Vec<_>>();
            FieldSet::of_fields(&fields.iter().map(Vec::as_slice).collect::<Vec<_>>())
        }
        (Some("status"), false) => {
            FieldSet::of_fields(&[&["apiVersion"], &["kind"], &["metadata"], &["spec"]])
        }
        _ => FieldSet::default(),
    }
}
