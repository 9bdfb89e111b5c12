//! Defaults, validation and warnings for the pod spec, shared by Pod and every kind that has a pod template.

mod defaults;
mod paths;
pub(crate) mod validation;
pub(crate) mod warnings;

pub(crate) use defaults::{canonicalize, pod, template};
pub(crate) use validation::{
    claim, matches, pod as pod_rules, resource, scheduling, template as template_rules,
};
pub(crate) use validation::{
    validate_annotation_update, validate_create, validate_selector, validate_update,
};
pub(crate) use warnings::warnings;
pub(crate) use warnings::{fractional_bytes, label_deprecation, name_warning};
