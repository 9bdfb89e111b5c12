//! Keeps clients from writing the state of staged rollouts. A deleted StagedRollout would give an unproven revision to all
//! clusters, and an edited one would pass stages without their approval.

use evenkeel_api::{auth::Attributes, server::Intervention, status::StatusError};
use evenkeel_shared::rollout::GROUP;

/// Rejects every request that would change a StagedRollout, a ClusterStagedRollout or a RolloutSnapshot.
pub fn filter(request: &Attributes) -> Option<Intervention> {
    let is_state = request.group == GROUP
        && [
            "stagedrollouts",
            "clusterstagedrollouts",
            "rolloutsnapshots",
        ]
        .contains(&request.resource.as_str());
    (is_state && !["get", "list", "watch"].contains(&request.verb.as_str())).then(|| {
        let why = "only the control plane writes it; change the template to start another rollout, or remove rolloutStrategyName \
            from its policy to end this one";
        Intervention::Reject(StatusError::forbidden(GROUP, &request.resource, &request.name, why))
    })
}
