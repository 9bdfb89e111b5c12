//! Records a ClusterRolloutApproval in a FleetUpgrade.

use evenkeel_api::{kind::RequestContext, loopback::Client, status::StatusError};
use evenkeel_shared::{
    condition,
    field::FieldError,
    hosted,
    rollout::{
        ClusterRolloutApproval, GROUP, REMAINING_STAGE, RolloutApprovalSpec, RolloutStrategy,
        StageApproval,
    },
    upgrade::{FleetUpgrade, UpgradePhase},
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;
use serde_json::json;

use super::approval::decode;

/// Approves any stage of an upgrade, because each may turn out to have the first cluster.
pub(super) async fn approve(
    client: &Client,
    context: &RequestContext,
    spec: &RolloutApprovalSpec,
) -> Result<(), StatusError> {
    let table = client.server().registry().table();
    let kind = |group, name| {
        (table.find_kind(group, name))
            .ok_or_else(|| StatusError::internal(format!("{name} is not served")))
    };
    let invalid = |error| {
        Err(StatusError::invalid(
            GROUP,
            ClusterRolloutApproval::KIND,
            &spec.rollout_name,
            &[error],
        ))
    };
    if spec.reject {
        return invalid(FieldError::forbidden(
            "spec.reject",
            "an upgrade cannot be rolled back; pause or delete the FleetUpgrade instead",
        ));
    }
    let upgrades = kind(hosted::GROUP, FleetUpgrade::KIND)?;
    let mut upgrade: FleetUpgrade = decode(&client.get(upgrades, None, &spec.rollout_name).await?)?;
    let strategy: RolloutStrategy = match upgrade.spec.rollout_strategy_name.as_str() {
        "" => RolloutStrategy::default(),
        name => decode(
            &client
                .get(kind(GROUP, RolloutStrategy::KIND)?, None, name)
                .await?,
        )?,
    };
    let stages: Vec<_> = (strategy.spec.stages.iter().map(|stage| stage.name.as_str()))
        .chain([REMAINING_STAGE])
        .collect();
    let status = upgrade.status.get_or_insert_default();
    if status
        .approvals
        .iter()
        .any(|approval| approval.stage == spec.stage)
    {
        return Ok(());
    }
    if status.phase == Some(UpgradePhase::Succeeded) {
        return invalid(FieldError::invalid(
            "spec.rolloutName",
            &spec.rollout_name.as_str().into(),
            "the upgrade has ended",
        ));
    }
    if !stages.contains(&spec.stage.as_str()) {
        return invalid(FieldError::not_supported(
            "spec.stage",
            &spec.stage.as_str().into(),
            &stages,
        ));
    }
    status.approvals.push(StageApproval {
        stage: spec.stage.clone(),
        user: context.user.name.clone(),
        time: Some(Time(condition::whole_second(context.now))),
    });
    if !context.dry_run {
        client
            .replace_status(upgrades, None, json!(upgrade))
            .await?;
    }
    Ok(())
}
