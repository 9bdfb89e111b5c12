//! Batch placement must give the same result as a sequence of single decisions.

use evenkeel_placement::topology_spread::{
    axis::Axes,
    batch::{Placed, Request, place},
    filter::{Filter, FilterResult},
    nodes::by_name,
    score::score,
};
use proptest::prelude::*;

use crate::{
    cases::cases,
    spread::instances::{Instance, fleet, instance, several},
};

/// Places replicas one at a time with the Filter and Score phases.
fn one_by_one(axes: &Axes, names: &[&str], capacity: &[u64], replicas: u64) -> Placed {
    let mut axes = axes.clone();
    let mut free_capacity = capacity.to_vec();
    let mut placed = Placed {
        replicas: vec![0; names.len()],
        unplaced: 0,
    };
    for done in 0..replicas {
        let best = {
            let filter = Filter::new(&axes);
            let feasible: Vec<usize> = (0..names.len())
                .filter(|&at| free_capacity[at] > 0 && filter.verdict(at) == FilterResult::Success)
                .collect();
            let scores = score(&axes, &feasible);
            let value = |at: usize| scores.as_ref().map_or(0, |scores| scores[at].normalised);
            (0..feasible.len())
                .min_by(|&a, &b| {
                    let name = |at: usize| names[feasible[at]];
                    value(b).cmp(&value(a)).then_with(|| name(a).cmp(name(b)))
                })
                .map(|at| feasible[at])
        };
        let Some(best) = best else {
            placed.unplaced = replicas - done;
            break;
        };
        placed.replicas[best] += 1;
        free_capacity[best] = free_capacity[best].saturating_sub(1);
        for axis in axes.hard.iter_mut().chain(&mut axes.soft) {
            axis.pods[best] += u32::from(axis.counts_copies);
        }
    }
    placed
}

fn agrees(instance: &Instance) -> Result<(), TestCaseError> {
    let Instance {
        axes,
        names,
        capacity,
        replicas,
    } = instance;
    let order = by_name(names);
    let names: Vec<&str> = names.iter().map(String::as_str).collect();
    let request = Request {
        axes,
        order: &order,
        capacity,
        replicas: *replicas,
    };
    prop_assert_eq!(
        place(request, &vec![0; order.len()]),
        Ok(one_by_one(axes, &names, capacity, *replicas))
    );
    Ok(())
}

proptest! {
    #![proptest_config(cases(3000))]

    #[test]
    fn batch_is_a_sequence_of_single_decisions(instance in instance()) {
        agrees(&instance)?;
    }
}

proptest! {
    #![proptest_config(cases(600))]

    #[test]
    fn batch_agrees_over_many_rounds(instance in instance(), more in 1..12u64) {
        agrees(&Instance { replicas: instance.replicas * more, ..instance })?;
    }

    #[test]
    fn batch_agrees_under_several_constraints(instance in several()) {
        agrees(&instance)?;
    }

    #[test]
    fn batch_agrees_for_clusters_in_zones(instance in fleet()) {
        agrees(&instance)?;
    }
}
