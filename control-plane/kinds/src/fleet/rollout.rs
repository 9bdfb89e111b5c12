//! `rollout.evenkeel.io/v1alpha1`: strategies, the state of staged rollouts, and their snapshots.

use std::sync::Arc;

use evenkeel_api::{
    kind::{Kind, KindScope, RequestContext, Strategy},
    status::StatusError,
};
use evenkeel_shared::{
    decode,
    field::FieldError,
    gates::{
        GateStatus,
        checks::{MetricCheck, StageChecks},
    },
    moves::RolloutStrategyExtensions,
    openapi::Shape,
    rollout::{
        ClusterStagedRollout, DEFAULT_PROGRESS_DEADLINE, GROUP, RolloutSnapshot, RolloutStage,
        RolloutStrategy, RolloutStrategySpec, StagedRollout,
    },
    validate,
    windows::{StageWindows, Window},
};
use evenkeel_stages::windows::Windows;
use serde::Deserialize as _;
use serde_json::Value;

use super::{
    age_column,
    extension::{self, Extension},
    gates::validate_checks,
    typed::{self, Typed},
};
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
    validate: |spec, _| validate::rollout_strategy(spec),
    warn: Some(unreachable_stages),
    status: None,
};

const SWITCHES: [&str; 2] = ["stageFirstRevision", "preflight"];
pub const EXTENSIONS: [Extension; 3] = [
    Extension {
        path: &["spec"],
        shape: RolloutStrategyExtensions::shape,
        fields: &SWITCHES,
    },
    Extension {
        path: &["spec", "stages", extension::EACH],
        shape: StageWindows::shape,
        fields: &["windows", "blackoutDates", "timeZone"],
    },
    Extension {
        path: &["spec", "stages", extension::EACH],
        shape: StageChecks::shape,
        fields: &["checks"],
    },
];
pub const GATES: [Extension; 1] = [Extension {
    path: &["status"],
    shape: GateStatus::shape,
    fields: &["checks", "preflight"],
}];

/// The strategy of the kinds of rollouts. Their released type lacks the gates' records, so a write without them keeps those of its revision.
struct KeepsGates;

impl Strategy for KeepsGates {
    fn prepare_update(
        &self,
        _: &RequestContext,
        new: &mut Value,
        old: &Value,
    ) -> Result<(), StatusError> {
        let Some(Value::Object(status)) = new.get_mut("status") else {
            return Ok(());
        };
        for field in GATES[0].fields {
            let records = (status.remove(*field)).unwrap_or_else(|| old["status"][field].clone());
            let is_current = |record: &&Value| Some(&record["revision"]) == status.get("revision");
            let kept: Vec<_> = items(&records, "")
                .iter()
                .filter(is_current)
                .cloned()
                .collect();
            status.extend((!kept.is_empty()).then(|| ((*field).to_owned(), kept.into())));
        }
        Ok(())
    }
}

/// The strategy of the kind RolloutStrategy.
struct WithExtensions;

impl Strategy for WithExtensions {
    fn prune(&self, object: &mut Value) -> Vec<String> {
        let mut dropped = extension::prune(&EXTENSIONS, object, |object| STRATEGY.prune(object));
        let stages = object
            .pointer_mut("/spec/stages")
            .and_then(Value::as_array_mut);
        for (index, stage) in stages.into_iter().flatten().enumerate() {
            let mut unknown = typed::prune::<Vec<Window>>(stage, "windows");
            unknown.extend(typed::prune::<Vec<MetricCheck>>(stage, "checks"));
            dropped.extend(
                unknown
                    .iter()
                    .map(|path| format!("spec.stages[{index}].{path}")),
            );
        }
        dropped
    }

    fn default(&self, object: &mut Value) {
        Strategy::default(&STRATEGY, object);
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = STRATEGY.validate(object);
        for (field, value) in SWITCHES.map(|field| (field, &object["spec"][field])) {
            if !value.is_null() && !value.is_boolean() {
                errors.push(FieldError::type_invalid(
                    format!("spec.{field}"),
                    value,
                    "must be of type boolean",
                ));
            }
        }
        for (index, stage) in items(object, "/spec/stages")
            .iter()
            .enumerate()
            .filter(|(_, stage)| stage.is_object())
        {
            let path = format!("spec.stages[{index}]");
            match decode::read::<StageWindows>(stage, &path) {
                Ok(fields) => errors.extend(
                    Windows::parse(&fields.value, &path)
                        .err()
                        .into_iter()
                        .flatten(),
                ),
                Err(error) => errors.push(error),
            }
            match decode::read::<StageChecks>(stage, &path) {
                Ok(fields) => errors.extend(validate_checks(&fields.value.checks, &path)),
                Err(error) => errors.push(error),
            }
        }
        errors
    }

    fn warnings(&self, new: &Value, old: Option<&Value>) -> Vec<String> {
        let (mut warnings, stages) = (STRATEGY.warnings(new, old), items(new, "/spec/stages"));
        let has_windows = |stage: &Value| {
            !items(stage, "/windows").is_empty() || !items(stage, "/blackoutDates").is_empty()
        };
        let spec = RolloutStrategySpec::deserialize(&new["spec"]).unwrap_or_default();
        if stages.iter().any(has_windows) && !spec.stages.iter().any(selects_all) {
            warnings.push("the clusters that no stage selects have no window; add a last stage with labelSelector {} to give them one".to_owned());
        }
        let compares = |check: &Value| text(check, "/query").contains("${stable.clusters}");
        if let Some(last) = spec.stages.iter().position(selects_all)
            && items(&stages[last], "/checks").iter().any(compares)
        {
            warnings.push(format!("spec.stages[{last}].checks: the last stage leaves no cluster for ${{stable.clusters}}, so it waits for ever"));
        }
        warnings
    }
}

fn selects_all(stage: &RolloutStage) -> bool {
    stage.label_selector.as_ref().is_some_and(|selector| {
        selector.match_labels.iter().flatten().count()
            + selector.match_expressions.iter().flatten().count()
            == 0
    })
}

fn unreachable_stages(spec: &RolloutStrategySpec) -> Vec<String> {
    let warning = |first| {
        format!("spec.stages[{first}] selects all clusters, so the stages after it get none")
    };
    (spec.stages.iter().position(selects_all))
        .filter(|first| first + 1 < spec.stages.len())
        .map(warning)
        .into_iter()
        .collect()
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
        strategy: Arc::new(KeepsGates),
        ..Kind::new(GROUP, "v1alpha1", kind, plural, singular)
    }
}

/// Returns the stored kinds. All but RolloutStrategy are written by the control plane alone, and need no validation.
pub fn kinds() -> [Kind; 4] {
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
            strategy: Arc::new(WithExtensions),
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
