//! Constructors for the table columns of `kubectl get`.

use evenkeel_api::kind::{Cell, Column};
use jiff::Timestamp;
use serde_json::Value;

/// kube-apiserver's description of the Age column.
pub(crate) const CREATED: &str = "CreationTimestamp is a timestamp representing the server time when this object was created. It is not guaranteed to be set in happens-before order across separate operations. Clients may not set this value. It is represented in RFC3339 form and is in UTC.\n\nPopulated by the system. Read-only. Null for lists. More info: https://git.k8s.io/community/contributors/devel/sig-architecture/api-conventions.md#metadata";
/// kube-apiserver's description of the Containers column.
pub(crate) const CONTAINERS: &str = "Names of each container in the template.";
/// kube-apiserver's description of the Images column.
pub(crate) const IMAGES: &str = "Images referenced by each container in the template.";

/// Computes a cell from the object and the current time.
pub(crate) type Print = fn(&Value, Timestamp) -> Value;

/// Returns a column that is always shown (priority 0).
pub(crate) fn shown(
    name: &'static str,
    type_: &'static str,
    description: &'static str,
    print: Print,
) -> Column {
    Column {
        name: name.into(),
        type_: type_.into(),
        format: "".into(),
        priority: 0,
        description: description.into(),
        cell: Cell::Computed(print),
    }
}

/// Returns a column that only `-o wide` shows.
pub(crate) fn wide(
    name: &'static str,
    type_: &'static str,
    description: &'static str,
    print: Print,
) -> Column {
    Column {
        priority: 1,
        ..shown(name, type_, description, print)
    }
}

/// Returns the Age column of a built-in kind.
pub(crate) fn age() -> Column {
    Column {
        name: "Age".into(),
        type_: "string".into(),
        format: "".into(),
        priority: 0,
        description: CREATED.into(),
        cell: Cell::Age,
    }
}

/// Returns the only column of kinds for which kube-apiserver has no printer.
pub(crate) fn created_at() -> Column {
    shown("Created At", "date", CREATED, |object, _| {
        crate::json::text(object, "/metadata/creationTimestamp").into()
    })
}

/// Returns a column with an explicit priority and cell source, like a CRD's additional printer column.
pub(crate) fn custom(
    name: &'static str,
    type_: &'static str,
    priority: i32,
    description: &'static str,
    cell: Cell,
) -> Column {
    Column {
        name: name.into(),
        type_: type_.into(),
        format: "".into(),
        priority,
        description: description.into(),
        cell,
    }
}
