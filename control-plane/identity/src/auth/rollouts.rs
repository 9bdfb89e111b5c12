//! Keeps clients from writing the state of staged rollouts. A deleted StagedRollout would give an unproven revision to all
//! clusters, and an edited one would pass stages without their approval.

use evenkeel_api::{auth::Attributes, server::Intervention, status::StatusError};
use evenkeel_shared::{agent_upgrade, hosted, rollout::GROUP, upgrade};

/// Rejects every request that would change a StagedRollout, a ClusterStagedRollout, a RolloutSnapshot or the status of an upgrade.
pub fn filter(request: &Attributes) -> Option<Intervention> {
    if ["get", "list", "watch"].contains(&request.verb.as_str()) {
        return None;
    }
    let resource = (request.group.as_str(), request.resource.as_str());
    let is_upgrade = [
        (hosted::GROUP, upgrade::PLURAL),
        (GROUP, agent_upgrade::PLURAL),
    ]
    .contains(&resource);
    if is_upgrade && request.subresource == "status" {
        let why = "only the control plane writes its status; use its spec or an approval";
        return Some(Intervention::Reject(StatusError::forbidden(
            &request.group,
            &request.resource,
            &request.name,
            why,
        )));
    }
    let is_state = request.group == GROUP
        && [
            "stagedrollouts",
            "clusterstagedrollouts",
            "rolloutsnapshots",
        ]
        .contains(&request.resource.as_str());
    is_state.then(|| {
        let why = "only the control plane writes it; change the template to start another rollout, or remove rolloutStrategyName \
            from its policy to end this one";
        Intervention::Reject(StatusError::forbidden(GROUP, &request.resource, &request.name, why))
    })
}
