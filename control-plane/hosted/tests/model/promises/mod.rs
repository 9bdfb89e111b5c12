//! Checks the guarantees of docs/reference/hostedcluster.md on the real reconciler. A schedule mixes edits of both sides with refused,
//! failed and slow operations, crashes, changed credentials, `replace`, a second object, deletions and restores.

mod cloud;
mod edits;
mod schedule;

use std::collections::BTreeMap;

use self::schedule::Schedule;
use super::seeds;

#[test]
fn what_a_reconcile_cannot_know_it_does_not_assume() {
    let schedules = [
        (1999, "another account answers for a running creation"),
        (
            10_582,
            "a restore hides the request that created the cluster",
        ),
        (
            22_415,
            "the console re-creates a pool whose deletion was pending in a backup",
        ),
        (
            247_011,
            "another account does not know a create request whose response was lost",
        ),
        (
            436_534,
            "the console edits a cluster between its takeover and its first sync",
        ),
        (
            438_728,
            "the console re-creates a pool that a backup from the creation has dropped",
        ),
        (
            570_273,
            "the console creates and deletes a pool between two reads, while its creation is pending",
        ),
        (
            606_087,
            "the console deletes and re-creates a pool whose removal is held",
        ),
    ];
    for (seed, what) in schedules {
        assert_eq!(Schedule::run(seed).violation, None, "{seed}: {what}");
    }
}

#[test]
fn the_sync_keeps_its_promises() {
    let (seeds, mut operations) = (seeds(300), 0);
    let mut broken = BTreeMap::<&str, (usize, String)>::new();
    for seed in seeds.clone() {
        let world = Schedule::run(seed);
        operations += world.operations.len();
        if let Some((rule, message)) = &world.violation {
            let log = || format!("seed {seed}: {message}\n{}", world.log.join("\n"));
            broken.entry(rule).or_insert_with(|| (0, log())).0 += 1;
        }
    }
    println!("The schedules {seeds:?} sent {operations} operations.");
    for (rule, (count, first)) in &broken {
        println!("\n{rule}: broken by {count} schedules, first by {first}");
    }
    assert!(broken.is_empty(), "{:?}", broken.keys());
    assert!(seeds.count() == 1 || operations > 0);
}
