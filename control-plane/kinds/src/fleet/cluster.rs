//! `cluster.karmada.io/v1alpha1` Cluster.

use std::sync::Arc;

use evenkeel_api::{
    kind::{Cell, Column, Kind, KindScope, RequestContext, Strategy},
    status::StatusError,
};
use evenkeel_shared::{
    capacity::{DEFAULT_GRADE_CPUS, DEFAULT_GRADE_GIBIBYTES},
    cluster::{ClusterSpec, ClusterStatus, NodeSummary, ResourceSummary},
    condition::whole_second,
    decode,
    field::FieldError,
    hosted::{HOSTED_PHASE, HOSTED_PROVIDER, HOSTED_VERSION},
    identity::AGENT_VERSION_ANNOTATION,
    json::parse::Path,
    quantity::{Format, Quantity},
    validate,
    verdict::ClusterFacts,
    well_known,
};
use jiff::Timestamp;
use serde::Deserialize as _;
use serde_json::{Value, json};

use super::{
    fleet_kind,
    typed::{check_status, prune, prune_fields, type_errors},
};
use crate::{
    column::custom,
    json::{at, child, condition, drop_field, each_mut, fill, items, text},
    print, status,
};

pub(super) fn kind() -> Kind {
    Kind {
        scope: KindScope::Cluster,
        columns: columns(),
        subresources: vec![status()],
        strategy: Arc::new(ClusterStrategy),
        unconditional_update: true,
        ..fleet_kind(
            "cluster.karmada.io",
            "v1alpha1",
            "Cluster",
            "clusters",
            "cluster",
        )
    }
}

fn columns() -> Vec<Column> {
    let column = |name, priority, description, print: fn(&Value, Timestamp) -> Value| {
        custom(name, "string", priority, description, Cell::Computed(print))
    };
    vec![
        column(
            "Version",
            0,
            "KubernetesVersion represents version of the member cluster.",
            |object, _| text(object, "/status/kubernetesVersion").into(),
        ),
        column(
            "Mode",
            0,
            "SyncMode describes how a cluster sync resources from karmada control plane.",
            |object, _| text(object, "/spec/syncMode").into(),
        ),
        column(
            "Ready",
            0,
            "The aggregate readiness state of this cluster for accepting workloads.",
            |object, _| {
                condition(object, well_known::READY)
                    .map_or("Unknown", |ready| text(ready, "/status"))
                    .into()
            },
        ),
        custom("Age", "date", 0, crate::column::CREATED, Cell::Age),
        column(
            "Zones",
            1,
            "Zones represents the failure zones(also called availability zones) of the member cluster.",
            |object, _| {
                print::or(
                    &print::strings(items(object, "/spec/zones")).join(","),
                    print::NONE,
                )
                .into()
            },
        ),
        column(
            "Region",
            1,
            "Region represents the region in which the member cluster locate in.",
            |object, _| print::or(text(object, "/spec/region"), print::NONE).into(),
        ),
        column(
            "Provider",
            1,
            "Provider represents the cloud provider name of the member cluster.",
            |object, _| {
                let provider = text(object, "/spec/provider");
                let hosted = annotation(object, HOSTED_PROVIDER);
                print::or(provider, print::or(hosted, print::NONE)).into()
            },
        ),
        column(
            "API-Endpoint",
            1,
            "The API endpoint of the member cluster.",
            |object, _| print::or(text(object, "/spec/apiEndpoint"), print::NONE).into(),
        ),
        column(
            "Proxy-URL",
            1,
            "The proxy URL of the member cluster.",
            |object, _| print::or(text(object, "/spec/proxyURL"), print::NONE).into(),
        ),
        column(
            "Hosted-Version",
            1,
            "For a hosted cluster, the Kubernetes version that the cloud provider reports.",
            |object, _| print::or(annotation(object, HOSTED_VERSION), print::NONE).into(),
        ),
        column(
            "Hosted-Phase",
            1,
            "For a hosted cluster, the phase of its HostedCluster.",
            |object, _| print::or(annotation(object, HOSTED_PHASE), print::NONE).into(),
        ),
        column(
            "Status",
            0,
            "The state of the cluster, such as Active, Joining, NotReady, Paused, Cordoned or Drained.",
            |object, _| state(object).into(),
        ),
        column(
            "Taints",
            0,
            "The keys of the cluster's taints, without their prefixes.",
            |object, _| print::or(&taint_names(object), print::NONE).into(),
        ),
        column(
            "Agent",
            1,
            "The version of the cluster's agent.",
            |object, _| print::or(annotation(object, AGENT_VERSION_ANNOTATION), print::NONE).into(),
        ),
        // The control plane adds this field for tables only.
        column(
            "Heartbeat",
            1,
            "The time since the control plane received the agent's last heartbeat.",
            |object, now| print::since(object, "/status/lastHeartbeatTime", now).into(),
        ),
    ]
}

fn state(cluster: &Value) -> String {
    ClusterFacts::deserialize(cluster)
        .unwrap_or_default()
        .verdict()
        .state
}

fn taint_names(cluster: &Value) -> String {
    let names = items(cluster, "/spec/taints")
        .iter()
        .filter_map(|taint| text(taint, "/key").rsplit('/').next());
    Vec::from_iter(names.collect::<std::collections::BTreeSet<_>>()).join(",")
}

fn annotation<'a>(object: &'a Value, name: &str) -> &'a str {
    at(object, "/metadata/annotations")[name]
        .as_str()
        .unwrap_or_default()
}

struct ClusterStrategy;

impl ClusterStrategy {
    /// Keeps tolerations running when a manifest of the Cluster is applied again. Its list lacks the times, and the taints of an outage.
    fn keep_taint_times(new: &mut Value, old: &Value) {
        let (before, is_of_outage) = (items(old, "/spec/taints"), |taint: &&Value| {
            [well_known::TAINT_NOT_READY, well_known::TAINT_UNREACHABLE]
                .contains(&text(taint, "/key"))
        });
        let mut taints = items(new, "/spec/taints").to_vec();
        for taint in taints
            .iter_mut()
            .filter(|one| one["effect"] == well_known::NO_EXECUTE)
        {
            let same = (before.iter())
                .find(|one| one["key"] == taint["key"] && one["effect"] == taint["effect"]);
            if let Some(added) = same.and_then(|one| one["timeAdded"].as_str()) {
                fill(taint, "timeAdded", added);
            }
        }
        let is_down = (items(old, "/status/conditions").iter())
            .any(|one| one["type"] == well_known::READY && one["status"] != "True");
        if is_down && !taints.iter().any(|one| is_of_outage(&one)) {
            taints.extend(before.iter().filter(is_of_outage).cloned());
        }
        if let Some(spec) = child(new, "spec").filter(|_| !taints.is_empty()) {
            spec["taints"] = taints.into();
        }
    }

    fn set_taint_times(ctx: &RequestContext, object: &mut Value) {
        let now = whole_second(ctx.now).to_string();
        if let Some(spec) = child(object, "spec") {
            for taint in each_mut(spec, "taints") {
                if taint["effect"] == well_known::NO_EXECUTE {
                    fill(taint, "timeAdded", now.as_str());
                }
            }
        }
    }
}

impl Strategy for ClusterStrategy {
    fn orphan(&self, object: &mut Value) {
        object["metadata"]["annotations"][evenkeel_shared::delivery::ORPHANED_ANNOTATION] =
            "true".into();
    }

    fn default(&self, object: &mut Value) {
        if let Some(spec) = object.get_mut("spec").filter(|spec| spec.is_object()) {
            let zone = text(spec, "/zone").to_owned();
            if !zone.is_empty() && items(spec, "/zones").is_empty() {
                spec["zones"] = json!([zone]);
                drop_field(spec, "zone");
            }
            if items(spec, "/resourceModels").is_empty() {
                spec["resourceModels"] = default_models();
            } else {
                normalize_models(spec);
            }
        }
    }

    fn prune(&self, object: &mut Value) -> Vec<String> {
        let mut dropped = prune_fields(object, &["spec", "status"]);
        dropped.extend(prune::<ClusterSpec>(object, "spec"));
        dropped.extend(prune::<ClusterStatus>(object, "status"));
        dropped
    }

    fn prepare_create(&self, ctx: &RequestContext, object: &mut Value) -> Result<(), StatusError> {
        Self::set_taint_times(ctx, object);
        Ok(())
    }

    fn prepare_update(
        &self,
        ctx: &RequestContext,
        new: &mut Value,
        old: &Value,
    ) -> Result<(), StatusError> {
        Self::keep_taint_times(new, old);
        Self::set_taint_times(ctx, new);
        Ok(())
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        let mut errors = Vec::new();
        match decode::read::<ClusterSpec>(at(object, "/spec"), "spec") {
            Ok(spec) => errors.extend(validate::cluster(
                text(object, "/metadata/name"),
                &spec.value,
            )),
            Err(error) => {
                errors.extend(type_errors::<ClusterSpec, ClusterStatus>(
                    object, "spec", error,
                ));
            }
        }
        errors.extend(check_status::<ClusterSpec, ClusterStatus>(object));
        errors
    }

    fn independent_fields(&self) -> &'static [Path] {
        &[&["spec"], &["status", "apiEnablements"]]
    }

    /// Validates only the status, because a status write leaves the stored spec unchanged.
    fn check_part(&self, _: &str, new: &Value, _: &Value, errors: &mut Vec<FieldError>) {
        errors.extend(check_status::<ClusterSpec, ClusterStatus>(new));
    }

    /// Rejects implausible capacity, which would attract the replicas of every workload.
    fn check_reported(&self, new: &Value, old: &Value, errors: &mut Vec<FieldError>) {
        let changed = |field: &str| {
            Some(&new["status"][field]).filter(|value| **value != old["status"][field])
        };
        if let Some(Ok(summary)) = changed("nodeSummary").map(NodeSummary::deserialize) {
            errors.extend(validate::capacity::node_summary(&summary));
        }
        if let Some(Ok(summary)) = changed("resourceSummary").map(ResourceSummary::deserialize) {
            errors.extend(validate::capacity::resource_summary(&summary));
        }
    }

    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        // The ID distinguishes a cluster from another one with the same name, so it is immutable once set.
        let (new_id, old_id) = (at(new, "/spec/id"), at(old, "/spec/id"));
        if old_id.is_null() || new_id == old_id {
            return Vec::new();
        }
        vec![FieldError::invalid("spec.id", new_id, "field is immutable")]
    }
}

/// Returns Karmada's nine default resource model grades.
fn default_models() -> Value {
    let cpu = |grade: usize| DEFAULT_GRADE_CPUS.get(grade).copied();
    let memory = |grade: usize| DEFAULT_GRADE_GIBIBYTES.get(grade).map(|size| size << 30);
    let bound = |amount: Option<i64>, format: Format| {
        amount.map_or(Quantity::from_units(i64::MAX), |amount| {
            Quantity::from_units(amount).with_format(format)
        })
    };
    (0..DEFAULT_GRADE_CPUS.len())
        .map(|grade| {
            json!({"grade": grade, "ranges": [
                {"name": "cpu", "min": bound(cpu(grade), Format::Decimal), "max": bound(cpu(grade + 1), Format::Decimal)},
                {"name": "memory", "min": bound(memory(grade), Format::Binary), "max": bound(memory(grade + 1), Format::Binary)},
            ]})
        })
        .collect::<Vec<_>>()
        .into()
}

/// Sorts the resource models by grade, and extends the first down to 0 and the last up to the maximum.
fn normalize_models(spec: &mut Value) {
    let Some(models) = spec["resourceModels"].as_array_mut() else {
        return;
    };
    models.sort_by_key(|model| model["grade"].as_u64());
    for range in models
        .first_mut()
        .into_iter()
        .flat_map(|model| each_mut(model, "ranges"))
    {
        range["min"] = "0".into();
    }
    for range in models
        .last_mut()
        .into_iter()
        .flat_map(|model| each_mut(model, "ranges"))
    {
        range["max"] = "9223372036854775807".into();
    }
}
