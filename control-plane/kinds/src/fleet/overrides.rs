//! The strategy of OverridePolicies and ClusterOverridePolicies.

use evenkeel_api::kind::Strategy;
use evenkeel_shared::{field::FieldError, substitution};
use serde_json::Value;

use super::typed::OVERRIDES;

pub(crate) struct OverrideStrategy;

impl Strategy for OverrideStrategy {
    fn prune(&self, object: &mut Value) -> Vec<String> {
        OVERRIDES.prune(object)
    }

    fn default(&self, object: &mut Value) {
        Strategy::default(&OVERRIDES, object);
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let (mut errors, mut sample) = (Vec::new(), object.clone());
        if object["spec"]["substitute"] == true {
            // The other rules, such as those for the values of labels, see a letter in place of each variable.
            for (path, text) in substitution::texts(&mut sample["spec"]) {
                *text = substitution::substitute(text, |_, _| Some("x".to_owned())).unwrap_or_else(
                    |error| {
                        errors.push(FieldError::invalid(
                            format!("spec{path}"),
                            &text.as_str().into(),
                            &error.to_string(),
                        ));
                        "x".to_owned()
                    },
                );
            }
        }
        errors.extend(OVERRIDES.validate(&sample));
        errors
    }

    fn warnings(&self, new: &Value, old: Option<&Value>) -> Vec<String> {
        let (mut warnings, mut spec) = (OVERRIDES.warnings(new, old), new["spec"].clone());
        if spec["substitute"] != true
            && let Some((path, _)) = substitution::texts(&mut spec)
                .iter()
                .find(|(_, text)| text.contains("${cluster."))
        {
            warnings.push(format!("spec{path}: the variable is delivered as it is written, because spec.substitute is not true"));
        }
        warnings
    }
}
