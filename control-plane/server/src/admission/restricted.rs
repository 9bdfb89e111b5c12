//! Warns of a policy that asks for more than the PlacementRestrictions of its namespace allow. The scheduler enforces them.

use std::{collections::BTreeSet, sync::Arc};

use evenkeel_api::{
    auth::{Admission, Attributes, UserInfo},
    status::StatusError,
};
use evenkeel_control_plane_common::cache::{fleet::Fleet, restrictions::RestrictionCache};
use evenkeel_planner::objects::{binding::is_placed_in, restriction::Restriction};
use evenkeel_shared::policy::{ConflictResolution, PropagationSpec};
use evenkeel_store::Store;
use serde::Deserialize as _;
use serde_json::Value;

/// The maximum number of clusters that a warning names.
const MAX_NAMED_CLUSTERS: usize = 5;

/// Compares propagation policies with PlacementRestrictions.
pub(crate) struct RestrictionWarnings {
    pub store: Store,
    pub fleet: Arc<Fleet>,
    pub restrictions: RestrictionCache,
}

impl RestrictionWarnings {
    fn compare(&self, restriction: &Restriction, spec: &PropagationSpec) -> Vec<String> {
        let (placement, (fleet, _)) = (&spec.placement, self.fleet.views());
        let denies = format!("PlacementRestriction {} does not allow", restriction.name);
        let mut warnings = Vec::new();
        // A policy without an affinity asks for whichever clusters are allowed.
        let has_affinity =
            placement.cluster_affinity.is_some() || !placement.cluster_affinities.is_empty();
        let forbidden = fleet.iter().filter(|cluster| {
            has_affinity
                && is_placed_in(placement, cluster)
                && !restriction.allows_cluster(cluster, &[])
        });
        let forbidden: Vec<_> = forbidden.map(|cluster| cluster.name.as_str()).collect();
        if !forbidden.is_empty() {
            let named = forbidden[..forbidden.len().min(MAX_NAMED_CLUSTERS)].join(", ");
            warnings.push(format!(
                "spec.placement: {denies} {} of the selected clusters, such as {named}",
                forbidden.len()
            ));
        }
        if let Some(i) = placement
            .cluster_tolerations
            .iter()
            .position(|toleration| !restriction.allows_toleration(toleration))
        {
            warnings.push(format!(
                "spec.placement.clusterTolerations[{i}]: {denies} every taint that this matches"
            ));
        }
        if spec.conflict_resolution == Some(ConflictResolution::Overwrite)
            && !restriction.allows_overwrite()
        {
            warnings.push(format!(
                "spec.conflictResolution: {denies} Overwrite, so Abort applies"
            ));
        }
        let class = spec
            .schedule_priority
            .as_ref()
            .map(|priority| &priority.priority_class_name);
        if let Some((class, allowed)) = class.zip(restriction.allowed_priority_classes())
            && !allowed.contains(class)
        {
            warnings.push(format!(
                "spec.schedulePriority: {denies} this PriorityClass, so the priority is at most 0"
            ));
        }
        warnings
    }
}

impl Admission for RestrictionWarnings {
    fn admit(
        &self,
        _: &UserInfo,
        _: &Attributes,
        _: Option<&Value>,
        _: Option<&mut Value>,
    ) -> Result<(), StatusError> {
        Ok(())
    }

    fn warnings(&self, attributes: &Attributes, policy: &Value) -> Vec<String> {
        let is_policy = attributes.group == "policy.karmada.io"
            && attributes.resource.ends_with("propagationpolicies");
        let Some(Ok(spec)) = is_policy.then(|| PropagationSpec::deserialize(&policy["spec"]))
        else {
            return Vec::new();
        };
        let selected = spec
            .resource_selectors
            .iter()
            .map(|selector| selector.namespace.as_str());
        let namespaces: BTreeSet<_> = selected.chain([attributes.namespace.as_str()]).collect();
        let restrictions = namespaces
            .into_iter()
            .flat_map(|namespace| self.restrictions.of_namespace(&self.store, namespace).0);
        let warnings: BTreeSet<_> = restrictions
            .flat_map(|restriction| self.compare(&restriction, &spec))
            .collect();
        warnings.into_iter().collect()
    }
}
