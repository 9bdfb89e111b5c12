//! The multi-cluster kinds: Karmada's API groups with Karmada's schemas, and Evenkeel's own groups.

mod approval;
pub(crate) mod autoscaling;
mod cluster;
pub(crate) mod explanation;
pub(crate) mod gates;
mod hosted;
pub(crate) mod inventory;
mod overrides;
mod policy;
mod record;
mod rollout;
pub(crate) mod simulation;
mod tenancy;
mod topology;
mod traffic;
mod typed;
mod upgrade;
mod upgrade_approval;
mod work;

use std::sync::{Arc, LazyLock};

use evenkeel_api::{
    kind::{Cell, Column, Kind, KindScope},
    openapi::Packed,
    schema::TypeRef,
};
use evenkeel_shared::{
    agent_upgrade::AgentUpgrade,
    autoscaling::{FederatedHPA, cron::CronFederatedHPA},
    binding::{ClusterResourceBinding, ResourceBinding},
    cluster::Cluster,
    customization::ResourceInterpreterCustomization,
    gates::checks::MetricProvider,
    openapi::Shape,
    overrides::{ClusterOverridePolicy, OverridePolicy},
    policy::{
        ClusterPropagationPolicy, ClusterTaintPolicy, ClusterTaintPolicySpec, PropagationPolicy,
    },
    quota::FederatedResourceQuota,
    rebalancer::{RebalancerSpec, RebalancerStatus, WorkloadRebalancer},
    record::WorkRecord,
    restriction::PlacementRestriction,
    rollout::{
        ClusterRolloutApproval, ClusterStagedRollout, RolloutApproval, RolloutSnapshot,
        RolloutStrategy, StagedRollout,
    },
    topology::ClusterTopology,
    traffic::{DNSZone, GlobalEndpoint, report::EndpointReport},
    upgrade::FleetUpgrade,
    work::Work,
};
use jiff::Timestamp;
use serde_json::Value;

use self::typed::Typed;
pub(super) use self::typed::{prune_fields, type_errors};
use super::{
    column::{custom, shown, wide},
    status,
};
use crate::json::{items, text};

const CATEGORIES: &[&str] = &["karmada-io"];

/// Returns the multi-cluster kinds: Clusters, Works, bindings, policies, HostedClusters and others.
pub fn kinds() -> Vec<Kind> {
    // Their schemas take a third of the control plane's start, and both its store and its API server ask for them.
    static KINDS: LazyLock<Vec<Kind>> = LazyLock::new(describe_kinds);
    KINDS.clone()
}

fn describe_kinds() -> Vec<Kind> {
    let mut kinds = vec![cluster::kind()];
    kinds.extend(work::kinds());
    kinds.push(record::kind());
    kinds.extend(policy());
    kinds.push(topology::kind());
    kinds.push(rebalancer());
    kinds.extend(tenancy::kinds());
    kinds.extend(autoscaling::kinds());
    kinds.extend(config());
    kinds.extend(rollout::kinds());
    kinds.push(gates::providers());
    kinds.extend(traffic::kinds());
    kinds.extend(approval::kinds());
    kinds.extend(upgrade::kinds());
    for kind in &mut kinds {
        let shape = shape(kind.kind);
        kind.schema = shape.as_ref().map(TypeRef::structural);
        kind.openapi = shape.as_ref().map(Packed::of_value);
    }
    kinds.extend(hosted::kinds());
    kinds.extend(inventory::profiles());
    kinds
}

/// Returns the OpenAPI schema of a kind that has a Rust type in the shared crate.
fn shape(kind: &str) -> Option<Value> {
    Some(match kind {
        Cluster::KIND => Cluster::shape(),
        Work::KIND => Work::shape(),
        WorkRecord::KIND => WorkRecord::shape(),
        ResourceBinding::KIND => ResourceBinding::shape(),
        ClusterResourceBinding::KIND => ClusterResourceBinding::shape(),
        PropagationPolicy::KIND => PropagationPolicy::shape(),
        ClusterPropagationPolicy::KIND => ClusterPropagationPolicy::shape(),
        ResourceInterpreterCustomization::KIND => ResourceInterpreterCustomization::shape(),
        OverridePolicy::KIND => OverridePolicy::shape(),
        ClusterOverridePolicy::KIND => ClusterOverridePolicy::shape(),
        ClusterTaintPolicy::KIND => ClusterTaintPolicy::shape(),
        ClusterTopology::KIND => ClusterTopology::shape(),
        WorkloadRebalancer::KIND => WorkloadRebalancer::shape(),
        PlacementRestriction::KIND => PlacementRestriction::shape(),
        FederatedResourceQuota::KIND => FederatedResourceQuota::shape(),
        FederatedHPA::KIND => FederatedHPA::shape(),
        CronFederatedHPA::KIND => CronFederatedHPA::shape(),
        RolloutStrategy::KIND => RolloutStrategy::shape(),
        MetricProvider::KIND => MetricProvider::shape(),
        GlobalEndpoint::KIND => GlobalEndpoint::shape(),
        EndpointReport::KIND => EndpointReport::shape(),
        DNSZone::KIND => DNSZone::shape(),
        StagedRollout::KIND => StagedRollout::shape(),
        ClusterStagedRollout::KIND => ClusterStagedRollout::shape(),
        FleetUpgrade::KIND => FleetUpgrade::shape(),
        AgentUpgrade::KIND => AgentUpgrade::shape(),
        RolloutSnapshot::KIND => RolloutSnapshot::shape(),
        RolloutApproval::KIND => RolloutApproval::shape(),
        ClusterRolloutApproval::KIND => ClusterRolloutApproval::shape(),
        _ => return None,
    })
}

fn fleet_kind(
    group: &'static str,
    version: &'static str,
    kind: &'static str,
    plural: &'static str,
    singular: &'static str,
) -> Kind {
    Kind {
        categories: CATEGORIES,
        ..Kind::new(group, version, kind, plural, singular)
    }
}

fn age_column() -> Column {
    custom(
        "AGE",
        "date",
        0,
        "Custom resource definition column (in JSONPath format): .metadata.creationTimestamp",
        Cell::Age,
    )
}

fn computed(
    name: &'static str,
    description: &'static str,
    print: fn(&Value, Timestamp) -> Value,
) -> Column {
    custom(name, "string", 0, description, Cell::Computed(print))
}

/// Formats a resource selector as `Deployment/web`, `Deployment/*` or `Deployment/(by label)`.
fn format_selector(selector: &Value) -> String {
    let name = match text(selector, "/name") {
        "" if selector.get("labelSelector").is_some() => "(by label)",
        "" => "*",
        name => name,
    };
    format!("{}/{name}", text(selector, "/kind"))
}

/// Returns a policy's replica scheduling mode: `Duplicated`, `Weighted`, `Aggregated` or `Spread`.
fn scheduling_mode(object: &Value) -> &str {
    let placement = &object["spec"]["placement"];
    if !items(placement, "/topologySpreadConstraints").is_empty() {
        return "Spread";
    }
    match text(placement, "/replicaScheduling/replicaSchedulingType") {
        "Divided" => text(placement, "/replicaScheduling/replicaDivisionPreference"),
        _ => "Duplicated",
    }
}

fn policy() -> Vec<Kind> {
    const GROUP: &str = "policy.karmada.io";
    let propagation_columns = || {
        vec![
            computed(
                "CONFLICT-RESOLUTION",
                "Custom resource definition column (in JSONPath format): .spec.conflictResolution",
                |object, _| object["spec"]["conflictResolution"].clone(),
            ),
            computed(
                "PRIORITY",
                "Custom resource definition column (in JSONPath format): .spec.priority",
                |object, _| match &object["spec"]["priority"] {
                    Value::Null => Value::Null,
                    priority => priority.to_string().into(),
                },
            ),
            // The control plane adds this field for tables only.
            shown(
                "MATCHED",
                "integer",
                "The number of resource templates that the policy has claimed.",
                |object, _| object["status"]["matched"].clone(),
            ),
            wide("RESOURCES", "string", "The selectors.", |object, _| {
                let selectors = items(object, "/spec/resourceSelectors").iter();
                selectors
                    .map(format_selector)
                    .collect::<Vec<_>>()
                    .join(",")
                    .into()
            }),
            wide(
                "REPLICAS",
                "string",
                "How replicas are distributed across clusters.",
                |object, _| scheduling_mode(object).into(),
            ),
            age_column(),
        ]
    };
    let taints: Typed<ClusterTaintPolicySpec> = typed::TAINTS;
    vec![
        Kind {
            short_names: &["pp"],
            columns: propagation_columns(),
            strategy: Arc::new(policy::PolicyStrategy),
            ..fleet_kind(
                GROUP,
                "v1alpha1",
                "PropagationPolicy",
                "propagationpolicies",
                "propagationpolicy",
            )
        },
        Kind {
            short_names: &["cpp"],
            scope: KindScope::Cluster,
            columns: propagation_columns(),
            strategy: Arc::new(policy::PolicyStrategy),
            ..fleet_kind(
                GROUP,
                "v1alpha1",
                "ClusterPropagationPolicy",
                "clusterpropagationpolicies",
                "clusterpropagationpolicy",
            )
        },
        Kind {
            short_names: &["op"],
            columns: vec![age_column()],
            strategy: Arc::new(overrides::OverrideStrategy),
            ..fleet_kind(
                GROUP,
                "v1alpha1",
                "OverridePolicy",
                "overridepolicies",
                "overridepolicy",
            )
        },
        Kind {
            short_names: &["cop"],
            scope: KindScope::Cluster,
            columns: vec![age_column()],
            strategy: Arc::new(overrides::OverrideStrategy),
            ..fleet_kind(
                GROUP,
                "v1alpha1",
                "ClusterOverridePolicy",
                "clusteroverridepolicies",
                "clusteroverridepolicy",
            )
        },
        Kind {
            scope: KindScope::Cluster,
            columns: vec![age_column()],
            strategy: Arc::new(taints),
            ..fleet_kind(
                GROUP,
                "v1alpha1",
                "ClusterTaintPolicy",
                "clustertaintpolicies",
                "clustertaintpolicy",
            )
        },
    ]
}

/// Returns the WorkloadRebalancer kind, which requests a fresh placement of workloads.
fn rebalancer() -> Kind {
    let strategy: Typed<RebalancerSpec, RebalancerStatus> = typed::REBALANCER;
    Kind {
        scope: KindScope::Cluster,
        columns: vec![age_column()],
        subresources: vec![status()],
        strategy: Arc::new(strategy),
        ..fleet_kind(
            "apps.karmada.io",
            "v1alpha1",
            WorkloadRebalancer::KIND,
            "workloadrebalancers",
            "workloadrebalancer",
        )
    }
}

/// Returns the kinds that configure the resource interpreter. Webhook configurations are stored as written, for karmada-agent.
fn config() -> Vec<Kind> {
    const GROUP: &str = "config.karmada.io";
    vec![
        Kind {
            short_names: &["ric"],
            strategy: Arc::new(typed::CUSTOMIZATION),
            scope: KindScope::Cluster,
            columns: vec![
                computed(
                    "TARGET-API-VERSION",
                    "Custom resource definition column (in JSONPath format): .spec.target.apiVersion",
                    |object, _| text(object, "/spec/target/apiVersion").into(),
                ),
                computed(
                    "TARGET-KIND",
                    "Custom resource definition column (in JSONPath format): .spec.target.kind",
                    |object, _| text(object, "/spec/target/kind").into(),
                ),
                age_column(),
            ],
            ..fleet_kind(
                GROUP,
                "v1alpha1",
                "ResourceInterpreterCustomization",
                "resourceinterpretercustomizations",
                "resourceinterpretercustomization",
            )
        },
        Kind {
            scope: KindScope::Cluster,
            columns: vec![age_column()],
            ..fleet_kind(
                GROUP,
                "v1alpha1",
                "ResourceInterpreterWebhookConfiguration",
                "resourceinterpreterwebhookconfigurations",
                "resourceinterpreterwebhookconfiguration",
            )
        },
    ]
}
