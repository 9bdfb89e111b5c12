//! Randomized model test of the merge. Schedules mix spec edits, cloud edits, refreshes, stale reads, slow or failing
//! operations, crashes and lost responses. At the end, every edit must be applied on both sides, overwritten by a later edit
//! of the same leaf, or listed as a conflict, and no request may have contained a leaf whose desired value equals its base.
//! The same edits also run through a baseline without a merge base, to check that the schedules can lose edits at all.
//!
//! `EVENKEEL_SCHEDULES=1000000 cargo test --release -p evenkeel-hosted --test integration model:: -- --nocapture` runs more
//! schedules, and `EVENKEEL_SEED=7` runs a single one.

mod cloud;
mod intent;
mod ours;
mod pool;
mod promises;
mod rancher;
mod world;

use std::collections::BTreeMap;

use serde_json::Value;
use world::{Edit, EditHistory, LEAVES, Random, Side, get};

/// The last edit of one leaf on each side, and the later of the two.
#[derive(Default)]
struct LastEdits {
    here: Option<Value>,
    there: Option<Value>,
    latest: Option<(Side, Value)>,
}

fn last_edits(edits: &[Edit]) -> BTreeMap<usize, LastEdits> {
    let mut last = BTreeMap::<usize, LastEdits>::new();
    for edit in edits {
        let entry = last.entry(edit.leaf).or_default();
        match edit.side {
            Side::Spec => entry.here = Some(edit.value.clone()),
            Side::Cloud => entry.there = Some(edit.value.clone()),
        }
        entry.latest = Some((edit.side, edit.value.clone()));
    }
    last
}

/// Returns the edits that are not applied, overwritten by a later edit, or reported as a conflict.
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
                "{path}: {side:?} {latest}, but the spec has {d} and the cloud has {u}"
            ));
        }
    }
    lost
}

/// Totals over all schedules.
#[derive(Default)]
struct Totals {
    edits: usize,
    conflicts: usize,
    requests: usize,
    /// The number of edits that the baseline lost.
    lost_by_baseline: usize,
}

fn run(seed: u64, totals: &mut Totals) {
    let mut random = Random::new(seed);
    let mut ours = ours::ReconcilerModel::new();
    let mut rancher = rancher::Baseline::new();
    let mut history = EditHistory::default();
    for _ in 0..30 {
        world::event(&mut random, &mut ours, &mut rancher, &mut history);
    }
    ours.converge();
    rancher.converge();
    let shown = ours.conflicts();
    let (here, there) = (&ours.config, &ours.cloud.upstream);
    let mut missing = lost(&history.edits, here, there, &shown);
    missing.extend(history.pool.lost(here, there, &shown));
    assert!(
        missing.is_empty(),
        "seed {seed}: {missing:#?}\n{history:#?}\nspec {here:#}\ncloud {there:#}"
    );
    totals.edits += history.numbers;
    totals.conflicts += shown.len();
    totals.requests += ours.cloud.requests;
    totals.lost_by_baseline += lost(&history.edits, &rancher.config, &rancher.cloud, &[]).len();
}

fn env_number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// Both sides add the group, the console deletes and re-adds its own, and the group is then removed from the spec.
#[test]
fn removing_an_unpushed_group_keeps_the_group_created_in_the_console() {
    run(19_634, &mut Totals::default());
}

fn seeds(default: u64) -> std::ops::Range<u64> {
    if let Some(seed) = env_number("EVENKEEL_SEED") {
        return seed..seed + 1;
    }
    let first = env_number("EVENKEEL_FIRST_SEED").unwrap_or(0);
    first..first + env_number("EVENKEEL_SCHEDULES").unwrap_or(default)
}

#[test]
fn no_edit_is_lost() {
    let seeds = seeds(1_500);
    let schedules = seeds.end - seeds.start;
    let mut totals = Totals::default();
    for seed in seeds {
        run(seed, &mut totals);
    }
    println!(
        "{schedules} schedules, {} edits, {} requests: 0 lost and {} shown as conflicts; the baseline without a merge base lost {}",
        totals.edits, totals.requests, totals.conflicts, totals.lost_by_baseline
    );
    assert!(
        schedules == 1
            || totals.requests > 0 && totals.conflicts > 0 && totals.lost_by_baseline > 0,
        "the schedules must cause requests, conflicts, and lost edits in the baseline"
    );
}
