//! `hosted.evenkeel.io/v1alpha1` FleetUpgrade.

use std::{marker::PhantomData, sync::Arc};

use evenkeel_api::kind::{Kind, KindScope, Strategy};
use evenkeel_shared::{
    field::FieldError,
    hosted::{GROUP, VERSION},
    selector::LabelSelector,
    upgrade::{FleetUpgrade, FleetUpgradeSpec, FleetUpgradeStatus, PLURAL, minor},
    validate::names::subdomain,
};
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

fn validate(spec: &FleetUpgradeSpec) -> Vec<FieldError> {
    let mut errors = Vec::new();
    match spec.cluster_selector.as_ref().map(LabelSelector::of) {
        None => errors.push(FieldError::required(
            "spec.clusterSelector",
            "use {} to select all clusters",
        )),
        Some(Err(error)) => errors.push(FieldError::invalid(
            "spec.clusterSelector",
            &json!(spec.cluster_selector),
            &error.to_string(),
        )),
        Some(Ok(_)) => {}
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
    let strategy = spec.rollout_strategy_name.as_str();
    let problems = subdomain(strategy)
        .into_iter()
        .filter(|_| !strategy.is_empty());
    errors.extend(
        problems.map(|why| FieldError::invalid("spec.rolloutStrategyName", &strategy.into(), &why)),
    );
    if spec.confirmed_blocks.len() > MAX_CONFIRMATIONS {
        errors.push(FieldError::too_many(
            "spec.confirmedBlocks",
            spec.confirmed_blocks.len(),
            MAX_CONFIRMATIONS,
        ));
    }
    errors
}

struct UpgradeStrategy;

impl Strategy for UpgradeStrategy {
    fn prune(&self, object: &mut Value) -> Vec<String> {
        UPGRADE.prune(object)
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        UPGRADE.validate(object)
    }

    /// An approval holds for the clusters, the version and the stages that it was given for.
    fn validate_update(&self, new: &Value, old: &Value) -> Vec<FieldError> {
        let fields = [
            "clusterSelector",
            "kubernetesVersion",
            "rolloutStrategyName",
        ]
        .into_iter();
        (fields.filter(|field| new["spec"][field] != old["spec"][field]))
            .map(|field| {
                FieldError::invalid(
                    format!("spec.{field}"),
                    &new["spec"][field],
                    "field is immutable; create another FleetUpgrade",
                )
            })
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

pub(super) fn kind() -> Kind {
    let string = |name, description, print: Print| shown(name, "string", description, print);
    Kind {
        scope: KindScope::Cluster,
        columns: vec![
            string("Version", "The version to reach.", |object, _| {
                text(object, "/spec/kubernetesVersion").into()
            }),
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
        ],
        subresources: vec![status()],
        strategy: Arc::new(UpgradeStrategy),
        ..Kind::new(GROUP, VERSION, FleetUpgrade::KIND, PLURAL, "fleetupgrade")
    }
}
