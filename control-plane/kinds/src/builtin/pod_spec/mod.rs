//! Defaults, validation and warnings for the pod spec, shared by Pod and every kind that has a pod template.

mod defaults;
mod paths;
pub mod validation;
pub(crate) mod warnings;

pub use defaults::{canonical, pod, template};
pub use validation::{
    annotation_change, change, claim, matches, new_pod, pod as pod_rules, resource, scheduling,
    selected, template as template_rules,
};
pub use warnings::{fraction, of_name, replaced, warnings};
