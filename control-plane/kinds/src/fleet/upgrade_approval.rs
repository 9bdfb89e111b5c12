//! Records a ClusterRolloutApproval in a FleetUpgrade or an AgentUpgrade.

use evenkeel_api::{kind::RequestContext, loopback::Client, status::StatusError};
use evenkeel_shared::{
    agent_upgrade::AgentUpgrade,
    condition,
    field::FieldError,
    hosted,
    rollout::{
        ClusterRolloutApproval, GROUP, REMAINING_STAGE, RolloutApprovalSpec, RolloutStrategy,
        StageApproval,
    },
    upgrade::{ApprovedKind, FleetUpgrade, FleetUpgradeStatus},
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
    let upgrades = if spec.rollout_kind == Some(ApprovedKind::AgentUpgrade) {
        kind(GROUP, AgentUpgrade::KIND)?
    } else {
        kind(hosted::GROUP, FleetUpgrade::KIND)?
    };
    if spec.reject {
        let why = format!(
            "an upgrade cannot be rolled back; pause or delete the {} instead",
            upgrades.kind
        );
        return invalid(FieldError::forbidden("spec.reject", &why));
    }
    let mut upgrade = client.get(upgrades, None, &spec.rollout_name).await?;
    let strategy: RolloutStrategy = match crate::json::text(&upgrade, "/spec/rolloutStrategyName") {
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
    let mut status = decode::<Option<FleetUpgradeStatus>>(&upgrade["status"])?.unwrap_or_default();
    if status
        .approvals
        .iter()
        .any(|approval| approval.stage == spec.stage)
    {
        return Ok(());
    }
    if status.has_ended() {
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
    upgrade["status"] = json!(status);
    if !context.dry_run {
        client.replace_status(upgrades, None, upgrade).await?;
    }
    Ok(())
}
