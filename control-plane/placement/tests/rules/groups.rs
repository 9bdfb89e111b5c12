//! Compares group selection with an exhaustive enumeration.

use evenkeel_placement::cluster_spread::{
    choose::{Group, choose},
    order::Limits,
};
use proptest::prelude::*;

use crate::cases::cases;

/// Selects groups by enumerating all sets, as Karmada does.
fn enumerate_sets(groups: &[Group<'_>], limits: Limits, clusters: usize) -> Option<Vec<usize>> {
    fn extend(
        sorted: &[(usize, &Group<'_>)],
        from: usize,
        path: &mut Vec<usize>,
        stop: &dyn Fn(&[usize]) -> bool,
        max: usize,
        found: &mut Vec<Vec<usize>>,
    ) {
        if stop(path) {
            found.push(path.clone());
            return;
        }
        if path.len() >= max {
            return;
        }
        for at in from..sorted.len() {
            path.push(at);
            extend(sorted, at + 1, path, stop, max, found);
            path.pop();
        }
    }
    let mut sorted: Vec<_> = groups.iter().enumerate().collect();
    sorted.sort_by(|(_, a), (_, b)| {
        a.size
            .cmp(&b.size)
            .then(b.weight.cmp(&a.weight))
            .then(a.name.cmp(b.name))
    });
    let enough = |path: &[usize]| {
        !path.is_empty()
            && path.len() >= limits.min
            && path.len() <= limits.max
            && path.iter().map(|&at| sorted[at].1.size).sum::<usize>() >= clusters
    };
    let mut found = Vec::new();
    extend(&sorted, 0, &mut Vec::new(), &enough, limits.max, &mut found);
    let quality = |path: &Vec<usize>| {
        let sum = |of: &dyn Fn(&Group<'_>) -> i64| path.iter().map(|&at| of(sorted[at].1)).sum();
        let (weight, size): (i64, i64) = (
            sum(&|group| group.weight),
            sum(&|group| i64::try_from(group.size).unwrap()),
        );
        (weight, size)
    };
    let best = found.iter().rev().max_by_key(|path| quality(path))?.clone();
    let by_weight = |path: &Vec<usize>| {
        let mut path = path.clone();
        path.sort_by(|&a, &b| {
            let (a, b) = (sorted[a].1, sorted[b].1);
            b.weight.cmp(&a.weight).then(a.name.cmp(b.name))
        });
        path
    };
    let best = by_weight(&best);
    let shorter = found
        .iter()
        .map(by_weight)
        .filter(|path| path.len() < best.len() && best.starts_with(path))
        .min_by_key(Vec::len);
    Some(
        shorter
            .unwrap_or(best)
            .into_iter()
            .map(|at| sorted[at].0)
            .collect(),
    )
}

proptest! {
    #![proptest_config(cases(3000))]

    #[test]
    fn selection_equals_exhaustive_enumeration(
        given in prop::collection::vec((1..5usize, 0..4i64), 0..9),
        min in 1..5usize,
        more in prop_oneof![Just(usize::MAX), 0..5usize],
        clusters in 0..14usize,
    ) {
        let names: Vec<String> = (0..given.len()).map(|at| format!("r{at}")).collect();
        let groups: Vec<Group<'_>> = given
            .iter()
            .zip(&names)
            .map(|(&(size, weight), name)| Group { name, size, weight: weight * 1000 })
            .collect();
        let limits = Limits { min, max: min.saturating_add(more) };
        prop_assert_eq!(choose(&groups, limits, clusters), enumerate_sets(&groups, limits, clusters));
    }
}

#[test]
fn two_hundred_regions_are_chosen_at_once() {
    let names: Vec<String> = (0..200).map(|at| format!("r{at:03}")).collect();
    let groups: Vec<Group<'_>> = names
        .iter()
        .zip(1..)
        .map(|(name, n)| Group {
            name,
            size: 1 + n % 7,
            weight: i64::try_from(n * 37 % 101).unwrap(),
        })
        .collect();
    let chosen = choose(&groups, Limits { min: 20, max: 60 }, 150).unwrap();
    assert!((20..=60).contains(&chosen.len()));
    assert!(chosen.iter().map(|&at| groups[at].size).sum::<usize>() >= 150);
}

/// An input too large for the exact search must quickly give a valid, though not optimal, result.
#[test]
fn ten_thousand_groups() {
    let names: Vec<String> = (0..10_000).map(|at| format!("r{at:05}")).collect();
    let groups: Vec<Group<'_>> = names
        .iter()
        .zip(1..)
        .map(|(name, n)| Group {
            name,
            size: n % 5,
            weight: i64::MAX - i64::try_from(n % 7).unwrap(),
        })
        .collect();
    let limits = Limits { min: 500, max: 800 };
    let chosen = choose(&groups, limits, 3200).unwrap();
    assert!((500..=800).contains(&chosen.len()));
    assert!(chosen.iter().map(|&at| groups[at].size).sum::<usize>() >= 3200);
    assert_eq!(
        choose(&groups, limits, 3201),
        None,
        "the largest have 4 clusters each"
    );
    for limits in [
        Limits {
            min: usize::MAX,
            max: usize::MAX,
        },
        Limits { min: 2, max: 1 },
    ] {
        assert_eq!(choose(&groups, limits, 1), None);
    }
    assert_eq!(choose(&groups, Limits::default(), usize::MAX), None);
    assert_eq!(choose(&[], Limits::default(), 0), None);
}
