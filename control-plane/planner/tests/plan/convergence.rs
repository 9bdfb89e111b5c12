//! The planner converges after any sequence of changes.

use proptest::prelude::*;
use serde_json::json;

use super::{claim, cluster, deployment, placed};

#[derive(Clone, Debug)]
enum Change {
    Template(Option<i64>),
    Claim(Option<u8>),
    Cluster {
        index: usize,
        state: Option<(bool, bool)>,
    },
    Agents,
    Steps(u8),
}

fn change() -> impl Strategy<Value = Change> {
    prop_oneof![
        proptest::option::of(1_i64..4).prop_map(Change::Template),
        proptest::option::of(0_u8..4).prop_map(Change::Claim),
        (
            0_usize..3,
            proptest::option::of((any::<bool>(), any::<bool>()))
        )
            .prop_map(|(index, state)| Change::Cluster { index, state }),
        Just(Change::Agents),
        (1_u8..4).prop_map(Change::Steps),
    ]
}

proptest! {
    /// After any sequence of changes the planner converges, and the Works are exactly those of the target clusters and of the
    /// clusters with an eviction task.
    #[test]
    fn the_planner_converges_on_the_works_of_the_decision(
        changes in proptest::collection::vec(change(), 1..30),
    ) {
        const NAMES: [&str; 3] = ["a", "b", "c"];
        let mut states = [Some((true, false)); 3];
        let mut world = placed();
        for change in changes {
            match change {
                Change::Template(generation) => world.template = generation.map(deployment),
                Change::Claim(which) => {
                    world.claim = which.map(|which| claim(&match which {
                        0 => json!({}),
                        1 => json!({"clusterAffinity": {"clusterNames": ["a", "c"]}}),
                        2 => json!({"clusterAffinity": {"clusterNames": ["nowhere"]}}),
                        _ => json!({"replicaScheduling": {"replicaSchedulingType": "Divided"}}),
                    }));
                }
                Change::Cluster { index, state } => states[index] = state,
                Change::Agents => world.run_agents(),
                Change::Steps(count) => {
                    for _ in 0..count {
                        world.step();
                    }
                }
            }
            world.fleet = NAMES
                .iter()
                .zip(states)
                .filter_map(|(name, state)| {
                    let (ready, terminating) = state?;
                    Some(cluster(name, ready, terminating))
                })
                .collect();
        }
        // Let the agents report and remove Works until nothing changes.
        for _ in 0..4 {
            world.settle();
            world.run_agents();
        }
        world.settle();
        prop_assert!(world.step().is_empty());
        let works = world.works.keys().cloned().collect::<Vec<_>>();
        match &world.binding {
            None => {
                prop_assert!(works.is_empty());
                prop_assert!(world.template.is_none() || world.claim.is_none());
            }
            Some(binding) => {
                let mut decided = binding
                    .spec
                    .clusters
                    .iter()
                    .map(|target| target.name.clone())
                    .collect::<Vec<_>>();
                // A dropped cluster keeps its Work until all targets are healthy or the grace period expires.
                let tasks = &binding.spec.graceful_eviction_tasks;
                let is_ready = |name: &String| {
                    let mut clusters = world.fleet.iter();
                    clusters.any(|cluster| cluster.name == *name && cluster.ready)
                };
                // A placement that has failed keeps what is left of the earlier one, which replaces nothing.
let is_scheduled = world.condition("Scheduled").0 == "True";
let replaced = is_scheduled && !decided.is_empty() && decided.iter().all(is_ready);
                prop_assert!(tasks.is_empty() || !replaced, "{tasks:?}");
                decided.extend(tasks.iter().map(|task| task.from_cluster.clone()));
                decided.sort();
                prop_assert_eq!(works, decided);
            }
        }
    }
}
