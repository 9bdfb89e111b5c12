//! `hosted.evenkeel.io/v1alpha1` FleetUpgrade, and `rollout.evenkeel.io/v1alpha1` AgentUpgrade.

use std::{marker::PhantomData, sync::Arc};

use evenkeel_api::kind::{Column, Kind, KindScope, Strategy};
use evenkeel_shared::{
    agent_upgrade::{self, AgentUpgrade, AgentUpgradeSpec, image_problem},
    field::FieldError,
    hosted::{GROUP, VERSION},
    rollout,
    selector::LabelSelector,
    upgrade::{FleetUpgrade, FleetUpgradeSpec, FleetUpgradeStatus, PLURAL, minor},
    validate::names::subdomain,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1 as meta;
use serde_json::{Value, json};

use super::{age_column, typed::Typed};
use crate::{
    column::{Print, shown, wide},
    json::{items, text},
    status,
};

const MAX_CONFIRMATIONS: usize = 5000;
const MAX_MINOR: u64 = 99;

const UPGRADE: Typed<FleetUpgradeSpec, FleetUpgradeStatus> = Typed {
    default: |_| {},
    validate: |spec, _| validate(spec),
    warn: None,
    status: Some(PhantomData),
};

const AGENT_UPGRADE: Typed<AgentUpgradeSpec, FleetUpgradeStatus> = Typed {
    default: |_| {},
    validate: |spec, _| validate_agent_upgrade(spec),
    warn: None,
    status: Some(PhantomData),
};

/// Validates the fields that both kinds have.
fn validate_stages(selector: Option<&meta::LabelSelector>, strategy: &str) -> Vec<FieldError> {
    let mut errors = Vec::new();
    if let Some(Err(error)) = selector.map(LabelSelector::of) {
        errors.push(FieldError::invalid(
            "spec.clusterSelector",
            &json!(selector),
            &error.to_string(),
        ));
    }
    if !strategy.is_empty() {
        let problems = subdomain(strategy).into_iter();
        errors
            .extend(problems.map(|why| {
                FieldError::invalid("spec.rolloutStrategyName", &strategy.into(), &why)
            }));
    }
    errors
}

fn validate_agent_upgrade(spec: &AgentUpgradeSpec) -> Vec<FieldError> {
    let mut errors = validate_stages(spec.cluster_selector.as_ref(), &spec.rollout_strategy_name);
    if spec.image.is_empty() {
        errors.push(FieldError::required("spec.image", ""));
    } else if let Some(why) = image_problem(&spec.image) {
        errors.push(FieldError::invalid(
            "spec.image",
            &spec.image.as_str().into(),
            why,
        ));
    }
    errors
}

fn validate(spec: &FleetUpgradeSpec) -> Vec<FieldError> {
    let mut errors = validate_stages(spec.cluster_selector.as_ref(), &spec.rollout_strategy_name);
    if spec.cluster_selector.is_none() {
        errors.push(FieldError::required(
            "spec.clusterSelector",
            "use {} to select all clusters",
        ));
    }
    let version = spec.kubernetes_version.as_str();
    if version.is_empty() {
        errors.push(FieldError::required("spec.kubernetesVersion", ""));
    } else if minor(version)
        .is_none_or(|minor| minor > MAX_MINOR || version != format!("1.{minor}"))
    {
        errors.push(FieldError::invalid(
            "spec.kubernetesVersion",
            &version.into(),
            "must be a minor version such as \"1.35\"; each cloud chooses the patch version",
        ));
    }
    if spec.confirmed_blocks.len() > MAX_CONFIRMATIONS {
        errors.push(FieldError::too_many(
            "spec.confirmedBlocks",
            spec.confirmed_blocks.len(),
            MAX_CONFIRMATIONS,
        ));
    }
    errors
}

struct UpgradeStrategy<T> {
    typed: T,
    kind: &'static str,
    /// The field of the spec that says what the clusters are to run.
    target: &'static str,
}

impl<T: Strategy> Strategy for UpgradeStrategy<T> {
    fn prune(&self, object: &mut Value) -> Vec<String> {
        self.typed.prune(object)
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        self.typed.validate(object)
    }

    /// An approval holds for the clusters, the version and the stages that it was given for.
    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        let why = format!("field is immutable; create another {}", self.kind);
        let fields = ["clusterSelector", self.target, "rolloutStrategyName"].into_iter();
        let changed = fields.filter(|field| new["spec"][field] != old["spec"][field]);
        changed
            .map(|field| FieldError::invalid(format!("spec.{field}"), &new["spec"][field], &why))
            .collect()
    }
}

/// Formats the clusters that have nothing left to do, and all clusters, as `2/5`.
fn progress(upgrade: &Value) -> Value {
    let clusters = items(upgrade, "/status/clusters");
    let done = (clusters.iter())
        .filter(|cluster| ["Upgraded", "Unchanged", "Skipped"].contains(&text(cluster, "/state")));
    format!("{}/{}", done.count(), clusters.len()).into()
}

fn columns(target: Column) -> Vec<Column> {
    let string = |name, description, print: Print| shown(name, "string", description, print);
    vec![
        target,
        string("Phase", "The phase of the upgrade.", |object, _| {
            text(object, "/status/phase").into()
        }),
        string(
            "Stage",
            "The stage that the upgrade is in, or waits for.",
            |object, _| text(object, "/status/stage").into(),
        ),
        string(
            "Progress",
            "Clusters that are done / all clusters.",
            |object, _| progress(object),
        ),
        wide("Strategy", "string", "The RolloutStrategy.", |object, _| {
            text(object, "/spec/rolloutStrategyName").into()
        }),
        age_column(),
        // The control plane adds this field for tables only.
        string(
            "State",
            "The state that `status` and the web UI show.",
            |object, _| text(object, "/status/state").into(),
        ),
        string("Message", "What the upgrade waits for.", |object, _| {
            text(object, "/status/message").into()
        }),
    ]
}

pub(super) fn kinds() -> [Kind; 2] {
    let version = shown("Version", "string", "The version to reach.", |object, _| {
        text(object, "/spec/kubernetesVersion").into()
    });
    let image = shown("Image", "string", "The image to reach.", |object, _| {
        text(object, "/spec/image").into()
    });
    [
        Kind {
            scope: KindScope::Cluster,
            columns: columns(version),
            subresources: vec![status()],
            strategy: Arc::new(UpgradeStrategy {
                typed: UPGRADE,
                kind: FleetUpgrade::KIND,
                target: "kubernetesVersion",
            }),
            ..Kind::new(GROUP, VERSION, FleetUpgrade::KIND, PLURAL, "fleetupgrade")
        },
        Kind {
            scope: KindScope::Cluster,
            columns: columns(image),
            subresources: vec![status()],
            strategy: Arc::new(UpgradeStrategy {
                typed: AGENT_UPGRADE,
                kind: AgentUpgrade::KIND,
                target: "image",
            }),
            ..Kind::new(
                rollout::GROUP,
                VERSION,
                AgentUpgrade::KIND,
                agent_upgrade::PLURAL,
                "agentupgrade",
            )
        },
    ]
}
