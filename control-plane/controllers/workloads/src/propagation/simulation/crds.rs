//! A cluster that gets a CRD serves its kind from then on, which lets the custom resources follow.

use std::sync::Arc;

use evenkeel_placement::fleet::ClusterView;
use evenkeel_planner::memory::TrackedBinding;
use evenkeel_store::Resource;
use serde_json::Value;

/// Adds the served versions of a CRD to the clusters of its binding. Returns its resource if any cluster lacked one.
pub(super) fn assume_served(
    fleet: &mut [Arc<ClusterView>],
    crd: &Value,
    binding: &TrackedBinding,
) -> Option<Resource> {
    let group = crd["spec"]["group"].as_str()?;
    let names = &crd["spec"]["names"];
    let kind = names["kind"].as_str()?;
    let plural = names["plural"].as_str()?;
    let versions = crd["spec"]["versions"]
        .as_array()?
        .iter()
        .filter(|version| version["served"] == true)
        .filter_map(|version| Some(format!("{group}/{}", version["name"].as_str()?)));
    let mut is_new = false;
    for version in versions {
        for target in &binding.spec.clusters {
            if let Ok(index) = fleet.binary_search_by(|view| view.name.cmp(&target.name))
                && !fleet[index].serves(&version, kind)
            {
                let apis = &mut Arc::make_mut(&mut fleet[index]).apis;
                is_new |= Arc::make_mut(apis).insert((version.clone(), kind.to_owned()));
            }
        }
    }
    if !is_new {
        return None;
    }

    Some(Resource::new(group, plural))
}
