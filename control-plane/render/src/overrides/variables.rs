//! Substitutes a cluster's values in the overriders of a policy with `substitute: true`.

use std::sync::Arc;

use evenkeel_placement::fleet::ClusterView;
use evenkeel_shared::{
    overrides::Overriders,
    substitution::{self, Variable},
};
use serde_json::json;

use super::{OverriderError, Policy, render_inputs::RenderInputs, targets};

/// The most that the variables of one rule may insert.
const MAX_INSERTED_BYTES: usize = 1 << 20;

/// Returns the value of a variable, except of an annotation, which a view does not have.
fn in_view(variable: Variable<'_>, cluster: &ClusterView) -> Option<String> {
    let if_set = |text: &String| (!text.is_empty()).then(|| text.clone());
    match variable {
        Variable::Name => Some(cluster.name.clone()),
        Variable::Region => if_set(&cluster.region),
        Variable::Provider => if_set(&cluster.provider),
        Variable::Label(key) => cluster.labels.get(key).cloned(),
        Variable::Annotation(_) => None,
    }
}

/// Records the values that a policy uses in the clusters that it targets. A name never changes, and needs no record.
pub(crate) fn record(
    inputs: &mut RenderInputs,
    policy: &Policy,
    fleet: &[Arc<ClusterView>],
    annotation: impl Fn(&str, &str) -> Option<String>,
) {
    for (target, overriders) in policy.rules() {
        for (_, text) in substitution::texts(&mut json!(overriders)) {
            let record = |name: &str, variable: Variable<'_>| {
                for cluster in fleet
                    .iter()
                    .filter(|cluster| variable != Variable::Name && targets(target, cluster))
                {
                    let value = match variable {
                        Variable::Annotation(key) => annotation(&cluster.name, key),
                        _ => in_view(variable, cluster),
                    };
                    inputs
                        .values
                        .entry(cluster.name.clone())
                        .or_default()
                        .insert(name.to_owned(), value);
                }
                Some(String::new())
            };
            // Rendering reports an error.
            substitution::substitute(text, record).ok();
        }
    }
}

/// Returns the overriders for a cluster. One that has joined after the values were recorded uses its present ones.
pub(super) fn substituted(
    overriders: &Overriders,
    inputs: &RenderInputs,
    cluster: &ClusterView,
) -> Result<Overriders, OverriderError> {
    let mut overriders = json!(overriders);
    let mut inserted = 0;
    let mut problem = None;
    for (_, text) in substitution::texts(&mut overriders) {
        let result = substitution::substitute(text, |name, variable| {
            let recorded = inputs
                .values
                .get(&cluster.name)
                .and_then(|values| values.get(name));
            let value = recorded
                .cloned()
                .unwrap_or_else(|| in_view(variable, cluster));
            inserted += value.as_ref().map_or(0, String::len);
            if recorded.is_none() && matches!(variable, Variable::Annotation(_)) {
                problem = Some(format!(
                    "the cluster's revision has no value for ${{{name}}}, so it waits for the next one"
                ));
            } else if inserted > MAX_INSERTED_BYTES {
                problem = Some(format!(
                    "its variables insert more than {MAX_INSERTED_BYTES} bytes"
                ));
            }
            value.filter(|_| problem.is_none())
        });
        *text = problem
            .take()
            .map_or(result.map_err(|error| error.to_string()), Err)
            .map_err(OverriderError::Substitution)?;
    }
    serde_json::from_value(overriders)
        .map_err(|error| OverriderError::Substitution(error.to_string()))
}
