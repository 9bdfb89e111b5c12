//! What Pods and pod templates have in common: defaults and the rules that every template kind checks.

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
