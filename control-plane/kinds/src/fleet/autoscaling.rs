//! `autoscaling.karmada.io/v1alpha1`: FederatedHPA and CronFederatedHPA. Also the kind with which agents report their metrics.

use std::{marker::PhantomData, sync::Arc};

use evenkeel_api::{
    kind::{Column, Kind, KindScope, Review, Storage},
    openapi::Packed,
    render::table::age,
};
use evenkeel_autoscaling::{cron, metric::SCOPE_EXPLANATION};
use evenkeel_shared::{
    autoscaling::{
        AutoscalerSpec, AutoscalerStatus, FederatedHPA, GROUP, MetricScope, ScalingRules,
        cron::{CronFederatedHPA, CronSpec, CronStatus},
        report::{self, MetricsReport},
    },
    field::FieldError,
    openapi::Shape,
    selector::LabelSelector,
};
use jiff::Timestamp;
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::{age_column, computed, fleet_kind, typed::Typed};
use crate::{
    builtin::autoscaling::{default_behavior, default_metrics, targets, validation},
    column::{shown, wide},
    json::{each_mut, fill, items, text},
    status,
};

/// Each metric is a request to every member in every period.
const MAX_METRICS: usize = 20;
/// The most bytes of one metric, with its names and selectors.
const MAX_METRIC_BYTES: usize = 4096;

const AUTOSCALER: Typed<AutoscalerSpec, AutoscalerStatus> = Typed {
    default: |spec| {
        fill(spec, "minReplicas", 1);
        if spec["metrics"].is_null() || spec["metrics"] == json!([]) {
            spec["metrics"] = default_metrics();
        }
        if let Some(behavior) = spec.get_mut("behavior") {
            default_behavior(behavior);
        }
    },
    validate: |spec, _| validate_autoscaler(spec),
    warn: None,
    status: Some(PhantomData),
};

const CRON: Typed<CronSpec, CronStatus> = Typed {
    default: |spec| {
        for rule in each_mut(spec, "rules") {
            fill(rule, "suspend", false);
            fill(rule, "successfulHistoryLimit", cron::DEFAULT_HISTORY_LIMIT);
            fill(rule, "failedHistoryLimit", cron::DEFAULT_HISTORY_LIMIT);
        }
    },
    validate: |spec, _| {
        let target = json!({"scaleTargetRef": spec.scale_target_ref, "maxReplicas": 1});
        let mut errors = validation::autoscaler(&json!({"spec": target}), None);
        errors.extend(cron::validate(spec));
        errors
    },
    warn: None,
    status: Some(PhantomData),
};

/// Applies the rules of a HorizontalPodAutoscaler, and those of the fields that it does not have.
fn validate_autoscaler(spec: &AutoscalerSpec) -> Vec<FieldError> {
    let mut errors = validation::autoscaler(&json!({"spec": spec}), None);
    if spec.metrics.len() > MAX_METRICS {
        let count = spec.metrics.len();
        errors.push(FieldError::too_many("spec.metrics", count, MAX_METRICS));
    }
    for (index, metric) in spec.metrics.iter().enumerate() {
        if json!(metric).to_string().len() > MAX_METRIC_BYTES {
            errors.push(FieldError::too_long(
                format!("spec.metrics[{index}]"),
                MAX_METRIC_BYTES,
            ));
        }
        let path = |source: &str, field: &str| format!("spec.metrics[{index}].{source}.{field}");
        if (metric.external.as_ref()).is_some_and(|one| one.scope.is_none()) {
            errors.push(FieldError::required(
                path("external", "scope"),
                SCOPE_EXPLANATION,
            ));
        }
        let sources = [
            (metric.pods.as_ref()).map(|one| ("pods", &one.metric, None)),
            (metric.object.as_ref()).map(|one| ("object", &one.metric, one.scope.as_ref())),
            (metric.external.as_ref()).map(|one| ("external", &one.metric, one.scope.as_ref())),
        ];
        for (source, identifier, scope) in sources.into_iter().flatten() {
            if let Some(scope) = scope.filter(|scope| !scope.is_known()) {
                let (path, given) = (path(source, "scope"), json!(scope));
                errors.push(FieldError::not_supported(path, &given, MetricScope::KNOWN));
            }
            if let Some(Err(error)) = identifier.selector.as_ref().map(LabelSelector::of) {
                let (path, given) = (path(source, "metric.selector"), json!(identifier.selector));
                errors.push(FieldError::invalid(path, &given, &error.to_string()));
            }
        }
    }
    if let Some(behavior) = &spec.behavior {
        for (direction, rules) in [
            ("scaleUp", &behavior.scale_up),
            ("scaleDown", &behavior.scale_down),
        ] {
            let tolerance = rules
                .as_ref()
                .and_then(|rules: &ScalingRules| rules.tolerance);
            errors.extend(tolerance.filter(|one| one.nanos() < 0).map(|given| {
                let path = format!("spec.behavior.{direction}.tolerance");
                FieldError::invalid(path, &json!(given), "must be greater than or equal to zero")
            }));
        }
    }
    errors
}

fn reference_columns() -> [Column; 2] {
    [
        computed("REFERENCE-KIND", "The kind of the target.", |object, _| {
            text(object, "/spec/scaleTargetRef/kind").into()
        }),
        computed("REFERENCE-NAME", "The name of the target.", |object, _| {
            text(object, "/spec/scaleTargetRef/name").into()
        }),
    ]
}

/// Formats the last decision as `4->8, 2m ago`.
fn last_decision(object: &Value, now: Timestamp) -> Value {
    let (decision, time) = (
        &object["status"]["lastDecision"],
        text(object, "/status/lastScaleTime"),
    );
    let Some(time) = time
        .parse::<Timestamp>()
        .ok()
        .filter(|_| decision.is_object())
    else {
        return "<none>".into();
    };
    format!(
        "{}->{}, {} ago",
        decision["from"],
        decision["to"],
        age(time, now.max(time))
    )
    .into()
}

fn autoscaler_columns() -> Vec<Column> {
    let own = [
        computed(
            "TARGETS",
            "Each metric's value, and its target.",
            |object, _| targets(object).into(),
        ),
        shown("MINPODS", "integer", "The fewest replicas.", |object, _| {
            object["spec"]["minReplicas"].clone()
        }),
        shown("MAXPODS", "integer", "The most replicas.", |object, _| {
            object["spec"]["maxReplicas"].clone()
        }),
        shown(
            "REPLICAS",
            "integer",
            "The replicas of the target.",
            |object, _| object["status"]["desiredReplicas"].clone(),
        ),
        computed(
            "LAST-DECISION",
            "The latest change of the replicas.",
            last_decision,
        ),
        wide(
            "REASON",
            "string",
            "Why the replicas were last changed.",
            |object, _| text(object, "/status/lastDecision/reason").into(),
        ),
        age_column(),
    ];
    reference_columns().into_iter().chain(own).collect()
}

fn cron_columns() -> Vec<Column> {
    let own = [
        computed("NEXT", "When a rule is next executed.", |object, _| {
            let histories = items(object, "/status/executionHistories").iter();
            let times = histories.filter_map(|history| history["nextExecutionTime"].as_str());
            times.min().unwrap_or("<none>").into()
        }),
        computed(
            "FAILING",
            "The rules whose latest execution has failed.",
            |object, _| {
                let status = CronStatus::deserialize(&object["status"]).unwrap_or_default();
                let failing = (status.execution_histories.iter())
                    .filter(|history| cron::latest_failure(history).is_some());
                let names: Vec<_> = failing.map(|history| history.rule_name.as_str()).collect();
                names.join(",").into()
            },
        ),
        age_column(),
    ];
    reference_columns().into_iter().chain(own).collect()
}

pub(crate) fn kinds() -> [Kind; 2] {
    [
        Kind {
            short_names: &["fhpa"],
            columns: autoscaler_columns(),
            subresources: vec![status()],
            strategy: Arc::new(AUTOSCALER),
            ..fleet_kind(
                GROUP,
                "v1alpha1",
                FederatedHPA::KIND,
                "federatedhpas",
                "federatedhpa",
            )
        },
        Kind {
            short_names: &["cronfhpa"],
            columns: cron_columns(),
            subresources: vec![status()],
            strategy: Arc::new(CRON),
            ..fleet_kind(
                GROUP,
                "v1alpha1",
                CronFederatedHPA::KIND,
                "cronfederatedhpas",
                "cronfederatedhpa",
            )
        },
    ]
}

/// Returns the kind MetricsReport, whose requests `handler` answers.
pub fn metrics_reports(handler: Arc<dyn Review>) -> Kind {
    Kind {
        scope: KindScope::Cluster,
        storage: Storage::Review(handler),
        openapi: Some(Packed::of_value(&MetricsReport::shape())),
        ..Kind::new(
            report::GROUP,
            "v1alpha1",
            MetricsReport::KIND,
            "metricsreports",
            "metricsreport",
        )
    }
}
