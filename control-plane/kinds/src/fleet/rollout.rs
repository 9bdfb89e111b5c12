//! `rollout.evenkeel.io/v1alpha1`: strategies, the state of staged rollouts, and their snapshots.

use std::sync::Arc;

use evenkeel_api::kind::{Kind, KindScope};
use evenkeel_shared::{
    field::FieldError,
    rollout::{
        ClusterStagedRollout, DEFAULT_PROGRESS_DEADLINE, GROUP, RolloutSnapshot, RolloutStage,
        RolloutStrategy, RolloutStrategySpec, StagedRollout,
    },
    validate,
};
use evenkeel_stages::windows::Windows;
use serde_json::Value;

use super::{age_column, gates::validate_checks, typed::Typed};
use crate::{
    column::{Print, shown, wide},
    json::{fill, items, text},
};

const STRATEGY: Typed<RolloutStrategySpec> = Typed {
    default: |spec| {
        fill(spec, "progressDeadline", DEFAULT_PROGRESS_DEADLINE);
        fill(spec, "maxFailures", 0);
        fill(spec, "onFailure", "Rollback");
    },
    validate: |spec, _| validate_strategy(spec),
    warn: Some(warn_of_strategy),
    status: None,
};

fn validate_strategy(spec: &RolloutStrategySpec) -> Vec<FieldError> {
    let mut errors = validate::rollout_strategy(spec);
    for (index, stage) in spec.stages.iter().enumerate() {
        let path = format!("spec.stages[{index}]");
        if let Err(invalid) = Windows::parse(stage, &path) {
            errors.extend(invalid);
        }
        errors.extend(validate_checks(&stage.checks, &path));
    }
    errors
}

fn warn_of_strategy(spec: &RolloutStrategySpec) -> Vec<String> {
    let mut warnings = Vec::new();
    let Some(last) = spec.stages.iter().position(selects_all) else {
        let has_windows =
            |stage: &RolloutStage| !stage.windows.is_empty() || !stage.blackout_dates.is_empty();
        if spec.stages.iter().any(has_windows) {
            warnings.push("the clusters that no stage selects have no window; add a last stage with labelSelector {} to give them one".to_owned());
        }
        return warnings;
    };
    if last + 1 < spec.stages.len() {
        warnings.push(format!(
            "spec.stages[{last}] selects all clusters, so the stages after it get none"
        ));
    }
    if spec.stages[last]
        .checks
        .iter()
        .any(|check| check.query.contains("${stable.clusters}"))
    {
        warnings.push(format!("spec.stages[{last}].checks: the last stage leaves no cluster for ${{stable.clusters}}, so it waits for ever"));
    }
    warnings
}

fn selects_all(stage: &RolloutStage) -> bool {
    stage.label_selector.as_ref().is_some_and(|selector| {
        selector.match_labels.iter().flatten().count()
            + selector.match_expressions.iter().flatten().count()
            == 0
    })
}

/// Formats the clusters that are healthy with the latest revision, and all clusters, as `2/5`.
fn progress(rollout: &Value) -> Value {
    let clusters = items(rollout, "/status/clusters");
    let is_done = |cluster: &&Value| {
        ["Unchanged", "Soaking", "Scaling", "Updated"].contains(&text(cluster, "/state"))
    };
    format!(
        "{}/{}",
        clusters.iter().filter(is_done).count(),
        clusters.len()
    )
    .into()
}

fn rollout_kind(kind: &'static str, plural: &'static str, singular: &'static str) -> Kind {
    let string = |name, description, print: Print| shown(name, "string", description, print);
    Kind {
        columns: vec![
            shown(
                "Revision",
                "integer",
                "The latest revision.",
                |object, _| object["status"]["revision"].clone(),
            ),
            string("Phase", "The phase of the latest revision.", |object, _| {
                text(object, "/status/phase").into()
            }),
            string(
                "Stage",
                "The stage that the revision is in, waits for, or failed in.",
                |object, _| text(object, "/status/stage").into(),
            ),
            string(
                "Progress",
                "Clusters that are healthy with the revision / all clusters.",
                |object, _| progress(object),
            ),
            wide(
                "Stable",
                "integer",
                "The revision to which a rollback returns.",
                |object, _| object["status"]["stableRevision"].clone(),
            ),
            wide("Strategy", "string", "The RolloutStrategy.", |object, _| {
                text(object, "/spec/strategyName").into()
            }),
            age_column(),
            string(
                "Message",
                "What the rollout waits for, or why it failed.",
                |object, _| text(object, "/status/message").into(),
            ),
        ],
        ..Kind::new(GROUP, "v1alpha1", kind, plural, singular)
    }
}

/// Returns the stored kinds. All but RolloutStrategy are written by the control plane alone, and need no validation.
pub(super) fn kinds() -> [Kind; 4] {
    [
        Kind {
            scope: KindScope::Cluster,
            columns: vec![
                shown(
                    "Stages",
                    "string",
                    "The names of the stages.",
                    |object, _| {
                        let names = items(object, "/spec/stages")
                            .iter()
                            .map(|stage| text(stage, "/name"));
                        names.collect::<Vec<_>>().join(",").into()
                    },
                ),
                shown(
                    "On-Failure",
                    "string",
                    "What happens when a rollout fails.",
                    |object, _| text(object, "/spec/onFailure").into(),
                ),
                age_column(),
            ],
            strategy: Arc::new(STRATEGY),
            ..Kind::new(
                GROUP,
                "v1alpha1",
                RolloutStrategy::KIND,
                "rolloutstrategies",
                "rolloutstrategy",
            )
        },
        rollout_kind(StagedRollout::KIND, "stagedrollouts", "stagedrollout"),
        Kind {
            scope: KindScope::Cluster,
            ..rollout_kind(
                ClusterStagedRollout::KIND,
                "clusterstagedrollouts",
                "clusterstagedrollout",
            )
        },
        Kind {
            scope: KindScope::Cluster,
            columns: vec![age_column()],
            confidential: true,
            ..Kind::new(
                GROUP,
                "v1alpha1",
                RolloutSnapshot::KIND,
                "rolloutsnapshots",
                "rolloutsnapshot",
            )
        },
    ]
}
