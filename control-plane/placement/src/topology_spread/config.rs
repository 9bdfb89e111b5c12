//! The configuration of default constraints, with the fields of kube-scheduler's `PodTopologySpreadArgs`.

use evenkeel_shared::{field::FieldError, validate::names};
use k8s_openapi::api::core::v1::TopologySpreadConstraint;
use serde::Deserialize;
use serde_json::json;

use super::{
    constraint::{DO_NOT_SCHEDULE, SCHEDULE_ANYWAY},
    defaults::Defaults,
    validate::{check_min_domains, check_policies, pair},
};

const SYSTEM: &str = "System";
const LIST: &str = "List";

/// The operator's configuration of default topology spread constraints.
#[derive(Clone, Debug, Default, PartialEq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct DefaultConstraints {
    /// `System` (the default) for the built-in constraints, or `List` for `defaultConstraints`.
    pub defaulting_type: Option<String>,
    /// The constraints to use with `List`. An empty list disables defaults.
    pub default_constraints: Vec<TopologySpreadConstraint>,
}

impl DefaultConstraints {
    /// Validates the configuration and returns the defaults that it selects. `system` holds the built-in ones.
    ///
    /// # Errors
    /// Returns every field error, with its path below `path` (which may be empty). Everything that kube-scheduler rejects is
    /// rejected at the same path. So are settings that it accepts but ignores or misreads: `matchLabelKeys`, and values of
    /// `minDomains` and the node inclusion policies that would be invalid in a pod.
    pub fn read(&self, system: Defaults, path: &str) -> Result<Defaults, Vec<FieldError>> {
        let dot = if path.is_empty() { "" } else { "." };
        let errors = self.validate(&format!("{path}{dot}"));
        if !errors.is_empty() {
            return Err(errors);
        }
        Ok(if self.is_list() {
            Defaults::List(self.default_constraints.clone())
        } else {
            system
        })
    }

    fn is_list(&self) -> bool {
        self.defaulting_type.as_deref() == Some(LIST)
    }

    fn validate(&self, parent: &str) -> Vec<FieldError> {
        let mut errors = Vec::new();
        let path = format!("{parent}defaultingType");
        match self.defaulting_type.as_deref() {
            None | Some(SYSTEM) if self.default_constraints.is_empty() => {}
            None | Some(SYSTEM) => errors.push(FieldError::invalid(
                path,
                &json!(SYSTEM),
                "must be List when defaultConstraints is set",
            )),
            Some(LIST) => {}
            Some(other) => errors.push(FieldError::not_supported(
                path,
                &json!(other),
                &[SYSTEM, LIST],
            )),
        }
        let list = &self.default_constraints;
        for (index, constraint) in list.iter().enumerate() {
            let path = format!("{parent}defaultConstraints[{index}]");
            check(constraint, &path, &mut errors);
            // The duplicate is reported at the later constraint, whereas pod validation reports the earlier one.
            let same = |earlier: &TopologySpreadConstraint| pair(earlier) == pair(constraint);
            if list[..index].iter().any(same) {
                errors.push(FieldError::duplicate(path, &json!(pair(constraint))));
            }
        }
        errors
    }
}

fn check(constraint: &TopologySpreadConstraint, path: &str, errors: &mut Vec<FieldError>) {
    let at = |field: &str| format!("{path}.{field}");
    if constraint.max_skew <= 0 {
        let skew = json!(constraint.max_skew);
        errors.push(FieldError::invalid(
            at("maxSkew"),
            &skew,
            "must be greater than zero",
        ));
    }
    let key = &constraint.topology_key;
    if key.is_empty() {
        errors.push(FieldError::required(at("topologyKey"), "can not be empty"));
    } else {
        let wrong = names::qualified_name(key);
        errors.extend(
            wrong
                .iter()
                .map(|why| FieldError::invalid(at("topologyKey"), &json!(key), why)),
        );
    }
    match constraint.when_unsatisfiable.as_str() {
        DO_NOT_SCHEDULE | SCHEDULE_ANYWAY => {}
        "" => errors.push(FieldError::required(
            at("whenUnsatisfiable"),
            "can not be empty",
        )),
        other => errors.push(FieldError::not_supported(
            at("whenUnsatisfiable"),
            &json!(other),
            &[DO_NOT_SCHEDULE, SCHEDULE_ANYWAY],
        )),
    }
    if constraint.label_selector.is_some() {
        let why = "must not be set: a default constraint derives its selector from the Services and controller that select the pod";
        errors.push(FieldError::forbidden(at("labelSelector"), why));
    }
    if constraint
        .match_label_keys
        .iter()
        .any(|keys| !keys.is_empty())
    {
        let why = "has no effect on a default constraint";
        errors.push(FieldError::forbidden(at("matchLabelKeys"), why));
    }
    check_min_domains(constraint, path, errors);
    check_policies(constraint, path, errors);
}

#[cfg(test)]
mod tests {
    use super::*;

    fn field_errors(config: serde_json::Value, path: &str) -> Vec<String> {
        let config: DefaultConstraints = serde_json::from_value(config).unwrap();
        let errors = config.read(Defaults::fleet(), path).err();
        errors
            .into_iter()
            .flatten()
            .map(|error| format!("{} {}", error.path, error.kind.as_str()))
            .collect()
    }

    #[test]
    fn every_error_has_its_field_path() {
        let with = |change: serde_json::Value| {
            let mut constraint =
                json!({"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "ScheduleAnyway"});
            for (field, value) in change.as_object().unwrap() {
                constraint[field] = value.clone();
            }
            json!({"defaultingType": "List", "defaultConstraints": [constraint]})
        };
        let first = |field: &str| format!("defaultConstraints[0].{field}");
        let table = [
            (json!({}), vec![]),
            (json!({"defaultingType": "System"}), vec![]),
            (json!({"defaultingType": "List"}), vec![]),
            (with(json!({})), vec![]),
            (
                json!({"defaultingType": "Other"}),
                vec!["defaultingType FieldValueNotSupported".to_owned()],
            ),
            (
                json!({"defaultConstraints": with(json!({}))["defaultConstraints"]}),
                vec!["defaultingType FieldValueInvalid".to_owned()],
            ),
            (
                with(json!({"maxSkew": 0})),
                vec![first("maxSkew FieldValueInvalid")],
            ),
            (
                with(json!({"topologyKey": ""})),
                vec![first("topologyKey FieldValueRequired")],
            ),
            (
                with(json!({"topologyKey": "a b"})),
                vec![first("topologyKey FieldValueInvalid")],
            ),
            (
                with(json!({"whenUnsatisfiable": ""})),
                vec![first("whenUnsatisfiable FieldValueRequired")],
            ),
            (
                with(json!({"whenUnsatisfiable": "Maybe"})),
                vec![first("whenUnsatisfiable FieldValueNotSupported")],
            ),
            (
                with(json!({"labelSelector": {}})),
                vec![first("labelSelector FieldValueForbidden")],
            ),
            (
                with(json!({"matchLabelKeys": ["a"]})),
                vec![first("matchLabelKeys FieldValueForbidden")],
            ),
            (
                with(json!({"minDomains": 2})),
                vec![first("minDomains FieldValueInvalid")],
            ),
            (
                with(json!({"nodeTaintsPolicy": "Maybe"})),
                vec![first("nodeTaintsPolicy FieldValueNotSupported")],
            ),
        ];
        for (config, expected) in table {
            assert_eq!(field_errors(config.clone(), ""), expected, "{config}");
        }
    }

    #[test]
    fn a_duplicate_is_reported_at_the_later_constraint() {
        let one =
            json!({"maxSkew": 1, "topologyKey": "zone", "whenUnsatisfiable": "DoNotSchedule"});
        let mut other = one.clone();
        other["whenUnsatisfiable"] = json!("ScheduleAnyway");
        let config = json!({"defaultingType": "List", "defaultConstraints": [one, other, one]});
        assert_eq!(
            field_errors(config, "placement.topologySpread"),
            ["placement.topologySpread.defaultConstraints[2] FieldValueDuplicate"]
        );
    }

    #[test]
    fn the_configured_defaults_are_used() {
        let read = |config: serde_json::Value| {
            let config: DefaultConstraints = serde_json::from_value(config).unwrap();
            config.read(Defaults::fleet(), "").unwrap()
        };
        assert!(matches!(read(json!({})), Defaults::System(list) if list.len() == 2));
        let none = json!({"defaultingType": "List"});
        assert!(matches!(read(none), Defaults::List(list) if list.is_empty()));
    }
}
