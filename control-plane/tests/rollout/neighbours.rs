//! Seeded schedules of two workloads that share a ConfigMap. Whenever the fleet is at rest, each runs an image together with a
//! configuration that it was written for. Once all changes are good and approved, both rollouts succeed.

use std::collections::BTreeSet;

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use serde_json::json;

use super::world::{CONFIG, WEB, World, version};

const WORKLOADS: [&str; 2] = [WEB, "other"];
const IMAGE: &str = "/spec/template/spec/containers/0/image";

fn approve(world: &mut World, name: &str) {
    let status = world.status_of(name);
    if world.is_up() && status.is_running() && status.approvals.is_empty() {
        world.approve(name, "production");
    }
}

/// Returns each workload's name with its latest image and configuration.
fn latest(world: &World) -> [[String; 3]; 2] {
    let of = |name: &str| version(&world.templates[name].object).to_owned();
    WORKLOADS.map(|name| [name.to_owned(), of(name), of(CONFIG)])
}

fn check_pairs(world: &World, written: &BTreeSet<[String; 3]>) {
    let configs = world.versions(CONFIG);
    for name in WORKLOADS {
        let images = world.versions(name);
        for (image, config) in images.split(' ').zip(configs.split(' ')) {
            let pair = [name, image, config].map(str::to_owned);
            // After a rollback, a later configuration goes out with the stable image.
            let number = |text: &str| {
                text.trim_start_matches(char::is_alphabetic)
                    .parse::<u32>()
                    .unwrap()
            };
            let is_as_new = |other: &[String; 3]| {
                other[..2] == pair[..2] && number(&other[2]) <= number(&pair[2])
            };
            world.check(written.iter().any(is_as_new), || {
                format!("{name} runs {images} with {configs}")
            });
        }
    }
}

fn run(seed: u64) {
    let mut rng = SmallRng::seed_from_u64(seed);
    let strategy = json!({"progressDeadline": "60s", "stages": [
        {"name": "canary", "labelSelector": {"matchLabels": {"ring": "canary"}}, "soak": "20s"},
        {"name": "production", "labelSelector": {}, "requireApproval": true}]});
    let rings = ["canary", "production", "production"];
    let mut world = World::new(&rings, strategy, &json!({}));
    world.add_workload(WORKLOADS[1], &json!({}));
    world.note(format!("seed {seed}"));
    let mut written = BTreeSet::from(latest(&world));
    for change in 2..rng.random_range(6..16) {
        let name = WORKLOADS[rng.random_range(0..2)];
        let bad = rng.random_ratio(1, 3).then_some("bad");
        match rng.random_range(0..9) {
            0..=2 => world.edit(name, IMAGE, format!("{}{change}", bad.unwrap_or("v"))),
            3 | 4 => world.set_config(&format!("{}{change}", bad.unwrap_or("c"))),
            5 => world.dies_after = Some(rng.random_range(0..12)),
            _ => approve(&mut world, name),
        }
        written.extend(latest(&world));
        if rng.random_ratio(1, 3) {
            world.run(400);
            check_pairs(&world, &written);
        } else {
            world.run(rng.random_range(0..40));
        }
    }
    world.dies_after = None;
    for name in WORKLOADS {
        world.edit(name, IMAGE, "v99");
    }
    world.set_config("c99");
    for _ in 0..10 {
        world.run(40);
        for name in WORKLOADS {
            approve(&mut world, name);
        }
    }
    check_pairs(&world, &latest(&world).into());
    for name in WORKLOADS {
        let status = world.status_of(name);
        world.check(status.stable_revision == status.revision, || {
            format!("{name} ends with {:?}", status.message)
        });
    }
}

#[test]
fn no_schedule_leaves_a_workload_with_an_older_configuration_than_it_was_written_for() {
    let count = std::env::var("EVENKEEL_SCHEDULES").map_or(50, |text| text.parse().unwrap());
    (0..count).for_each(run);
}
