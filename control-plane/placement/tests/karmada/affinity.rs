use evenkeel_placement::{affinity, fleet::ClusterView};
use evenkeel_shared::{cluster::Cluster, placement::ClusterAffinity};
use serde_json::json;

use crate::karmada::{exact, from};

#[test]
fn cluster_affinity_matches_karmada() {
    exact(
        "affinity",
        |input| {
            let affinity: ClusterAffinity = from(&input["affinity"]);
            let cluster: Cluster = from(&input["cluster"]);
            json!({"matches": affinity::matches(&affinity, &ClusterView::of(&cluster))})
        },
        Clone::clone,
    );
}
