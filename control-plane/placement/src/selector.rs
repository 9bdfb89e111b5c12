//! Evaluation of label selectors and their requirements.

use std::collections::BTreeMap;

use evenkeel_shared::validate::names;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;

/// Evaluates one requirement against a label value, which is `None` if the key is absent.
///
/// Returns `None` for a requirement that admission would reject: an unknown operator, `In` or `NotIn` without values,
/// `Exists` or `DoesNotExist` with values, or `Gt` or `Lt` without exactly one integer.
pub fn requirement(operator: &str, values: &[String], value: Option<&str>) -> Option<bool> {
    let listed = || value.is_some_and(|value| values.iter().any(|listed| listed == value));
    match operator {
        "In" if !values.is_empty() => Some(listed()),
        "NotIn" if !values.is_empty() => Some(!listed()),
        "Exists" if values.is_empty() => Some(value.is_some()),
        "DoesNotExist" if values.is_empty() => Some(value.is_none()),
        "Gt" | "Lt" => {
            let [bound] = values else { return None };
            let bound = bound.parse::<i64>().ok()?;
            let Some(number) = value.and_then(|value| value.parse::<i64>().ok()) else {
                return Some(false);
            };
            Some(if operator == "Gt" {
                number > bound
            } else {
                number < bound
            })
        }
        _ => None,
    }
}

/// Returns whether labels satisfy every part of a selector. An empty selector matches everything, and a selector with a
/// malformed requirement matches nothing.
pub fn matches(selector: &LabelSelector, labels: &BTreeMap<String, String>) -> bool {
    let pairs = selector.match_labels.iter().flatten();
    let requirements = selector.match_expressions.iter().flatten();
    pairs
        .into_iter()
        .all(|(key, value)| labels.get(key) == Some(value))
        && requirements.into_iter().all(|part| {
            let values = part.values.as_deref().unwrap_or_default();
            let label = labels.get(&part.key).map(String::as_str);
            is_label_operator(&part.operator)
                && requirement(&part.operator, values, label) == Some(true)
                && is_well_formed(&part.key, values)
        })
}

/// Returns whether the key and values are valid for labels. An invalid requirement never matches, even if it is negated.
pub(crate) fn is_well_formed(key: &str, values: &[String]) -> bool {
    names::qualified_name(key).is_empty()
        && values
            .iter()
            .all(|value| names::label_value(value).is_empty())
}

/// Returns false for `Gt` and `Lt`, which only node selectors support.
fn is_label_operator(operator: &str) -> bool {
    !matches!(operator, "Gt" | "Lt")
}

/// A conjunction of requirements, possibly from several selectors. An empty conjunction matches everything.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Requirements {
    all: Vec<Requirement>,
    /// Whether any requirement is malformed, in which case nothing matches.
    malformed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Requirement {
    key: String,
    operator: String,
    values: Vec<String>,
}

impl Requirements {
    /// Returns the requirements of a `LabelSelector`.
    pub fn of_selector(selector: &LabelSelector) -> Self {
        let mut requirements = Self::of_pairs(selector.match_labels.iter().flatten());
        for part in selector.match_expressions.iter().flatten() {
            let values = part.values.as_deref().unwrap_or_default();
            requirements.require(&part.key, &part.operator, values);
            requirements.malformed |= !is_label_operator(&part.operator);
        }
        requirements
    }

    /// Returns one equality requirement for each key-value pair.
    pub fn of_pairs<'a>(pairs: impl IntoIterator<Item = (&'a String, &'a String)>) -> Self {
        let mut requirements = Self::default();
        for (key, value) in pairs {
            requirements.require_value(key, value);
        }
        requirements
    }

    /// Adds the requirement that a label has this value.
    pub(crate) fn require_value(&mut self, key: &str, value: &str) {
        self.require(key, "In", &[value.to_owned()]);
    }

    /// Adds a requirement from the fields of a `LabelSelectorRequirement` or a `NodeSelectorRequirement`.
    pub(crate) fn require(&mut self, key: &str, operator: &str, values: &[String]) {
        self.malformed |= requirement(operator, values, None).is_none();
        self.all.push(Requirement {
            key: key.to_owned(),
            operator: operator.to_owned(),
            values: values.to_vec(),
        });
    }

    /// Adds all requirements of `other`.
    pub(crate) fn and(&mut self, other: Self) {
        self.all.extend(other.all);
        self.malformed |= other.malformed;
    }

    /// Returns whether the labels satisfy all requirements.
    pub fn matches(&self, labels: &BTreeMap<String, String>) -> bool {
        self.matches_by(|key| labels.get(key).map(String::as_str))
    }

    /// Like [`Self::matches`], but looks labels up through a function.
    pub fn matches_by<'a>(&self, label: impl Fn(&str) -> Option<&'a str>) -> bool {
        !self.malformed
            && self.all.iter().all(|part| {
                requirement(&part.operator, &part.values, label(&part.key)) == Some(true)
            })
    }

    /// Returns whether there are no requirements.
    pub(crate) fn is_empty(&self) -> bool {
        self.all.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn requirements() {
        type Case = (
            &'static str,
            &'static [&'static str],
            Option<&'static str>,
            Option<bool>,
        );
        let table: &[Case] = &[
            ("In", &["a", "b"], Some("a"), Some(true)),
            ("In", &["a"], Some("c"), Some(false)),
            ("In", &["a"], None, Some(false)),
            ("In", &[], Some("a"), None),
            ("NotIn", &["a"], Some("a"), Some(false)),
            ("NotIn", &["a"], None, Some(true)),
            ("NotIn", &[], None, None),
            ("Exists", &[], Some(""), Some(true)),
            ("Exists", &[], None, Some(false)),
            ("Exists", &["x"], Some("x"), None),
            ("DoesNotExist", &[], None, Some(true)),
            ("DoesNotExist", &[], Some("x"), Some(false)),
            ("Gt", &["1"], Some("2"), Some(true)),
            ("Gt", &["1"], Some("x"), Some(false)),
            ("Gt", &["1"], None, Some(false)),
            ("Gt", &["x"], Some("2"), None),
            ("Lt", &["3"], Some("2"), Some(true)),
            ("Lt", &["3", "4"], Some("2"), None),
            ("Near", &["a"], Some("a"), None),
        ];
        for (operator, values, value, expected) in table {
            let values = values
                .iter()
                .map(|text| (*text).to_owned())
                .collect::<Vec<_>>();
            assert_eq!(
                requirement(operator, &values, *value),
                *expected,
                "{operator} {values:?} {value:?}"
            );
        }
    }
    /// `matches` and `Requirements::matches` must agree.
    #[test]
    fn requirements_match_like_their_selector() {
        let labels = BTreeMap::from([("a".to_owned(), "1".to_owned())]);
        let table = [
            (serde_json::json!({}), true),
            (serde_json::json!({"matchLabels": {"a": "1"}}), true),
            (serde_json::json!({"matchLabels": {"a": "2"}}), false),
            (
                serde_json::json!({"matchExpressions": [{"key": "b", "operator": "DoesNotExist"}]}),
                true,
            ),
            (
                serde_json::json!({"matchExpressions": [{"key": "b", "operator": "NotIn"}]}),
                false,
            ),
            (
                serde_json::json!({"matchExpressions": [{"key": "a", "operator": "Gt", "values": ["0"]}]}),
                false,
            ),
        ];
        for (selector, expected) in table {
            let selector: LabelSelector = serde_json::from_value(selector).unwrap();
            assert_eq!(matches(&selector, &labels), expected, "{selector:?}");
            let requirements = Requirements::of_selector(&selector);
            assert_eq!(requirements.matches(&labels), expected, "{selector:?}");
        }
    }
}
