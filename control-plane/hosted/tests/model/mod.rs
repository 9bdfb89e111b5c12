//! Random schedules of edits here, edits in the cloud, refreshes, stale reads, operations that take their time or fail,
//! crashes and lost answers. At the end every edit is in force on both sides, overwritten by a later edit of the same
//! leaf, or listed as a conflict; and no leaf with d = b was ever in a request. The same edits go through a model of
//! Rancher's rule, which works on whole top-level fields and has no base.
//!
//! `EVENKEEL_SCHEDULES=1000000 cargo test --release -p evenkeel-hosted --test integration model:: -- --nocapture` runs many, and
//! `EVENKEEL_SEED=7` that one alone.

mod cloud;
mod ours;
mod pool;
mod rancher;
mod world;

use std::collections::BTreeMap;

use serde_json::Value;
use world::{Edit, LEAVES, Made, Random, Side, get};

/// The edits of one leaf that were made last on each side, and the order.
#[derive(Default)]
struct Last {
    here: Option<Value>,
    there: Option<Value>,
    latest: Option<(Side, Value)>,
}

fn last_edits(edits: &[Edit]) -> BTreeMap<usize, Last> {
    let mut last = BTreeMap::<usize, Last>::new();
    for edit in edits {
        let entry = last.entry(edit.leaf).or_default();
        match edit.side {
            Side::Here => entry.here = Some(edit.value.clone()),
            Side::There => entry.there = Some(edit.value.clone()),
        }
        entry.latest = Some((edit.side, edit.value.clone()));
    }
    last
}

/// Edits that are neither in force, nor overwritten by a later edit, nor shown as a conflict.
fn lost(edits: &[Edit], config: &Value, upstream: &Value, conflicts: &[String]) -> Vec<String> {
    let mut lost = Vec::new();
    for (leaf, last) in last_edits(edits) {
        let path = LEAVES[leaf].path;
        let (d, u) = (get(config, leaf), get(upstream, leaf));
        let held = conflicts.iter().any(|conflict| conflict == path);
        let (side, latest) = last.latest.expect("there is an edit");
        let fine = if held {
            last.here.is_none_or(|here| here == d) && last.there.is_none_or(|there| there == u)
        } else {
            d == latest && u == latest
        };
        if !fine {
            lost.push(format!(
                "{path}: {side:?} {latest}, but here {d} and there {u}"
            ));
        }
    }
    lost
}

/// What schedules came to.
#[derive(Default)]
struct Sum {
    edits: usize,
    conflicts: usize,
    requests: usize,
    /// Edits that Rancher's rule lost.
    theirs: usize,
}

fn run(seed: u64, sum: &mut Sum) {
    let mut random = Random::new(seed);
    let mut ours = ours::Ours::new();
    let mut rancher = rancher::Rancher::new();
    let mut made = Made::default();
    for _ in 0..30 {
        world::event(&mut random, &mut ours, &mut rancher, &mut made);
    }
    ours.settle();
    rancher.settle();
    let shown = ours.conflicts();
    let (here, there) = (&ours.config, &ours.cloud.upstream);
    let mut missing = lost(&made.edits, here, there, &shown);
    missing.extend(made.pool.lost(here, there, &shown));
    assert!(
        missing.is_empty(),
        "seed {seed}: {missing:#?}\n{made:#?}\nhere {here:#}\nthere {there:#}"
    );
    sum.edits += made.numbers;
    sum.conflicts += shown.len();
    sum.requests += ours.cloud.requests;
    sum.theirs += lost(&made.edits, &rancher.config, &rancher.cloud, &[]).len();
}

fn variable(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Both sides add the group, the console deletes its own and adds another, and the one here is taken back.
#[test]
fn taking_back_a_group_that_never_arrived_leaves_the_one_from_the_console() {
    run(19_634, &mut Sum::default());
}

#[test]
fn no_edit_is_lost() {
    let seeds = match variable("EVENKEEL_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..variable("EVENKEEL_SCHEDULES").unwrap_or(1_500),
    };
    let schedules = seeds.end - seeds.start;
    let mut sum = Sum::default();
    for seed in seeds {
        run(seed, &mut sum);
    }
    println!(
        "{schedules} schedules, {} edits, {} requests: 0 lost and {} shown as conflicts; Rancher's rule lost {}",
        sum.edits, sum.requests, sum.conflicts, sum.theirs
    );
    assert!(
        schedules == 1 || sum.requests > 0 && sum.conflicts > 0 && sum.theirs > 0,
        "the schedules exercise something"
    );
}
