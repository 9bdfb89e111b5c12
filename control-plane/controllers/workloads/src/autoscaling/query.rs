//! Builds the query with which the agents measure a FederatedHPA's workload.

use evenkeel_api::kind::{SubresourceKind, Table};
use evenkeel_autoscaling::metric::{Metric, Target};
use evenkeel_control_plane_common::permission::guess_plural;
use evenkeel_shared::{
    autoscaling::{
        FederatedHPA, ObjectReference,
        report::{MetricQuery, WorkloadQuery},
    },
    binding::ResourceBinding,
    names,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::LabelSelector;
use serde::Deserialize as _;
use serde_json::{Value, json};

use crate::propagation::ScaleTarget;

/// Writes a selector as the parameter `labelSelector` takes it.
fn format_selector(selector: &LabelSelector) -> String {
    let labels = selector.match_labels.iter().flatten();
    let expressions = selector.match_expressions.iter().flatten().map(|one| {
        let (key, values) = (
            &one.key,
            one.values.as_deref().unwrap_or_default().join(","),
        );
        match one.operator.as_str() {
            "Exists" => key.clone(),
            "DoesNotExist" => format!("!{key}"),
            operator => format!("{key} {} ({values})", operator.to_lowercase()),
        }
    });
    let all: Vec<_> = labels
        .map(|(key, value)| format!("{key}={value}"))
        .chain(expressions)
        .collect();
    all.join(",")
}

/// Returns the selector of a workload's pods: its own, or the one that a member reports for its scale subresource.
fn pod_selector(target: &ScaleTarget, binding: &ResourceBinding) -> Option<String> {
    let own = &target.template["spec"]["selector"];
    let own = [own.clone(), json!({"matchLabels": own})]
        .iter()
        .filter_map(|shape| LabelSelector::deserialize(shape).ok())
        .map(|selector| format_selector(&selector))
        .find(|text| !text.is_empty());
    let reported = || {
        let pointer = target
            .kind
            .subresources
            .iter()
            .find_map(|one| match one.kind {
                SubresourceKind::Scale { label_selector, .. } => label_selector,
                _ => None,
            })?;
        let mut copies = binding
            .status
            .iter()
            .flat_map(|status| &status.aggregated_status);
        let found = target.template.pointer(pointer).or_else(|| {
            let pointer = pointer.strip_prefix("/status")?;
            copies.find_map(|copy| copy.status.as_ref()?.pointer(pointer))
        });
        found.and_then(Value::as_str).map(str::to_owned)
    };
    own.or_else(reported)
}

/// Returns the resource of an object as the custom metrics API names it.
fn qualified_resource(table: &Table, object: &ObjectReference) -> String {
    let served = table.find_kind(object.group(), &object.kind);
    let plural = served.map_or_else(|| guess_plural(&object.kind), |kind| kind.plural.to_owned());
    match object.group() {
        "" => plural,
        group => format!("{plural}.{group}"),
    }
}

pub(super) fn of(
    autoscaler: &FederatedHPA,
    (target, binding): (&ScaleTarget, &ResourceBinding),
    table: &Table,
) -> WorkloadQuery {
    let metric = |metric: Metric<'_>| MetricQuery {
        type_: Some(metric.type_.clone()),
        name: metric.name.to_owned(),
        container: metric.container.to_owned(),
        selector: (metric.identifier.and_then(|one| one.selector.as_ref()))
            .map_or_default(format_selector),
        needs_requests: matches!(metric.target, Target::Utilization(_)),
        object_resource: (metric
            .object
            .map_or_default(|one| qualified_resource(table, one))),
        object_name: (metric.object.map_or_default(|one| one.name.clone())),
    };
    let metrics = Metric::all(&autoscaler.spec).unwrap_or_default();
    let mut query = WorkloadQuery {
        id: String::new(),
        namespace: autoscaler.namespace().to_owned(),
        target: autoscaler.spec.scale_target_ref.clone(),
        selector: pod_selector(target, binding).unwrap_or_default(),
        metrics: metrics.into_iter().map(metric).collect(),
    };
    let digest = names::fnv1a_64(&serde_json::to_vec(&query).unwrap_or_default());
    query.id = format!("{}/{}/{digest:x}", query.namespace, autoscaler.name());
    query
}
