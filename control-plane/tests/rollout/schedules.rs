//! Seeded schedules of crashes, cluster failures, scaling and overlapping changes. From the Works and the members alone, the
//! simulation checks continuously that:
//!
//! 1. no cluster gets a version before it has soaked in the canary and has been approved, and none but the canary gets a bad one,
//! 2. no more clusters are being updated at once than `maxConcurrency` allows,
//! 3. scaling and failover do not wait.
//!
//! A running rollout must always say what it waits for. After the faults end, it must succeed unless the change is bad or
//! failover has emptied an open stage.
//!
//! `EVENKEEL_SCHEDULES` sets the number of schedules. `EVENKEEL_SCHEDULE` runs a single one by its number.

use std::collections::{BTreeMap, BTreeSet};

use rand::{RngExt as _, SeedableRng as _, rngs::SmallRng};
use serde_json::json;

use super::world::{CONFIG, Delivery, WEB, World, version};

const SCHEDULES: u64 = 30;
const SOAK: u64 = 30;
const CONCURRENCY: usize = 2;
const ROLLED_BACK: &str = "rollout.evenkeel.io/rolled-back-contents";
const RINGS: [&str; 7] = [
    "canary",
    "canary",
    "production",
    "production",
    "production",
    "production",
    "production",
];

/// Returns the number in a version such as `v7` or `bad12`. Later changes have higher numbers.
fn number(version: &str) -> u64 {
    version
        .trim_start_matches(char::is_alphabetic)
        .parse()
        .unwrap()
}

struct Observer {
    world: World,
    /// The seconds for which each version has been healthy in a canary.
    soaked: BTreeMap<String, u64>,
    approved: BTreeSet<String>,
    /// The versions that did not have to pass a stage, because the workload had no cluster in it, by ring.
    exempt: BTreeSet<(String, &'static str)>,
    /// The production clusters that have got the latest change, and have not been healthy with it yet.
    updating: BTreeSet<String>,
    /// The versions of the revisions that were rolled back. An edit of the other object alone goes out without them.
    rolled_back: BTreeSet<String>,
    seen_revision: i64,
}

impl Observer {
    fn latest(&self) -> [String; 2] {
        [WEB, CONFIG].map(|name| version(&self.world.templates[name].object).to_owned())
    }

    /// Returns the versions of the rollout's latest revision, which is behind the templates while the control plane is down.
    fn in_rollout(&self) -> Vec<String> {
        let (status, snapshots) = (self.world.status(), &self.world.templates[WEB].snapshots);
        status
            .objects(status.revision)
            .iter()
            .map(|object| version(&snapshots[&object.snapshot].spec.object).to_owned())
            .collect()
    }

    fn approve(&mut self) {
        if self.world.is_up() && self.world.status().is_running() {
            self.approved.extend(self.in_rollout());
            self.world.approve(WEB, "production");
        }
    }

    fn run(&mut self, seconds: u64) {
        for _ in 0..seconds {
            self.note_empty_stages();
            self.world.tick();
            self.note_empty_stages();
            self.observe();
        }
    }

    fn note_empty_stages(&mut self) {
        let placed = &self.world.templates[WEB]
            .binding
            .as_ref()
            .unwrap()
            .spec
            .clusters;
        for ring in ["canary", "production"] {
            if placed
                .iter()
                .all(|target| self.world.members[&target.name].ring != ring)
            {
                self.exempt.extend(
                    self.in_rollout()
                        .into_iter()
                        .chain(self.latest())
                        .map(|version| (version, ring)),
                );
            }
        }
    }

    fn observe(&mut self) {
        let deliveries = std::mem::take(&mut self.world.deliveries);
        let (wanted, world) = (self.in_rollout(), &self.world);
        if world.phase() == "RolledBack" {
            self.rolled_back.extend(wanted.clone());
        }
        let canaries = world
            .members
            .iter()
            .filter(|(_, member)| member.ring == "canary");
        // A dead canary counts until its grace period ends, because nobody can know better.
        let healthy: BTreeSet<_> = canaries
            .filter_map(|(name, _)| {
                world
                    .running_in(name)
                    .or_else(|| world.last_reported_in(name))
            })
            .flatten()
            .collect();
        for version in healthy {
            *self.soaked.entry(version.to_owned()).or_default() += 1;
        }
        if std::mem::replace(&mut self.seen_revision, world.status().revision)
            != world.status().revision
            || world.status().has_failed()
        {
            self.updating.clear();
        }
        self.updating.retain(|name| {
            let is_placed = world.templates[WEB]
                .binding
                .as_ref()
                .unwrap()
                .spec
                .clusters
                .iter()
                .any(|target| target.name == *name);
            is_placed
                && world.members[name].ready
                && world
                    .running_in(name)
                    .is_none_or(|running| running != wanted[..])
        });
        for Delivery { cluster, from, to } in deliveries
            .iter()
            .filter(|one| world.members[&one.cluster].ring != "canary" && number(&one.to) > 1)
        {
            let is_exempt = |ring| self.exempt.contains(&(to.clone(), ring));
            let soaked = self.soaked.get(to).copied().unwrap_or(0);
            world.check(soaked >= SOAK || is_exempt("canary"), || {
                format!("{cluster} gets {to} after {soaked}s in the canary")
            });
            world.check(
                self.approved.contains(to) || is_exempt("production"),
                || format!("{cluster} gets {to} without approval"),
            );
            if from.as_ref().is_some_and(|from| number(from) < number(to))
                && wanted.contains(to)
                && world.members[cluster].ready
            {
                self.updating.insert(cluster.clone());
            }
        }
        world.check(self.updating.len() <= CONCURRENCY, || {
            format!("{:?} are being updated at once", self.updating)
        });
        let status = world.status();
        world.check(!status.is_running() || !status.message.is_empty(), || {
            "the rollout does not say what it waits for".to_owned()
        });
        if world.is_up() {
            let template = &world.templates[WEB];
            let binding = &template.binding.as_ref().unwrap().spec;
            world.check(
                template.object["spec"]["replicas"] == binding.replicas,
                || "scaling waits".to_owned(),
            );
            for target in &binding.clusters {
                let work = template.works.get(&target.name);
                let is_served = work.is_some_and(|work| {
                    work.metadata.deletion_timestamp.is_some()
                        || evenkeel_render::work::replicas(work) >= Some(target.replicas.into())
                });
                world.check(is_served, || format!("{} lacks its replicas", target.name));
            }
        }
    }
}

fn run(seed: u64) -> String {
    let mut rng = SmallRng::seed_from_u64(seed);
    let strategy = json!({"progressDeadline": "90s", "onFailure": if rng.random_ratio(1, 4) { "Pause" } else { "Rollback" }, "stages": [
        {"name": "canary", "labelSelector": {"matchLabels": {"ring": "canary"}}, "soak": format!("{SOAK}s")},
        {"name": "production", "labelSelector": {}, "maxConcurrency": CONCURRENCY, "requireApproval": true}]});
    let divided =
        json!({"replicaSchedulingType": "Divided", "replicaDivisionPreference": "Weighted"});
    let placement = match rng.random_range(0..3) {
        0 => json!({}),
        1 => json!({"replicaScheduling": divided}),
        _ => {
            json!({"spreadConstraints": [{"spreadByField": "cluster", "minGroups": 5, "maxGroups": 5}]})
        }
    };
    let mut world = World::new(&RINGS, strategy, &json!({"placement": placement}));
    world.note(format!("EVENKEEL_SCHEDULE={seed}, {placement}"));
    let mut observer = Observer {
        world,
        soaked: BTreeMap::new(),
        approved: BTreeSet::new(),
        exempt: BTreeSet::new(),
        updating: BTreeSet::new(),
        rolled_back: BTreeSet::new(),
        seen_revision: 1,
    };
    for change in 2..rng.random_range(8..24) {
        let world = &mut observer.world;
        let version = |rng: &mut SmallRng, good: &str| {
            format!(
                "{}{}",
                if rng.random_ratio(1, 4) { "bad" } else { good },
                change
            )
        };
        match rng.random_range(0..10) {
            0 | 1 => world.set_image(&version(&mut rng, "v")),
            2 => world.set_config(&version(&mut rng, "c")),
            3 => world.edit(WEB, "/spec/replicas", rng.random_range(7..30)),
            4 => {
                let (name, until) = (
                    format!("m{}", rng.random_range(0..RINGS.len())),
                    world.now + rng.random_range(5..300),
                );
                world.note(format!("{name} is dead until {until}"));
                world.member(&name).dead_until = until;
            }
            5 | 6 => world.dies_after = Some(rng.random_range(0..12)),
            _ => observer.approve(),
        }
        let longest = [3, 30, 120][rng.random_range(0..3)];
        observer.run(rng.random_range(0..longest));
    }
    observer.world.dies_after = None;
    for _ in 0..20 {
        observer.run(40);
        observer.approve();
    }
    let (latest, world) = (observer.latest(), &observer.world);
    if world
        .status()
        .message
        .starts_with("Waiting for the workload to return")
    {
        let mut placed = world.templates[WEB]
            .binding
            .iter()
            .flat_map(|binding| &binding.spec.clusters);
        world.check(
            placed.all(|target| world.members[&target.name].ring != world.status().stage),
            || "it has returned".to_owned(),
        );
        return "Paused".to_owned();
    }
    let is_bad = (observer.in_rollout().iter()).any(|version| version.starts_with("bad"));
    world.check(
        if is_bad || world.phase() == "RolledBack" {
            world.status().has_failed() && latest.iter().any(|version| version.starts_with("bad"))
        } else {
            world.phase() == "Succeeded"
        },
        || format!("{latest:?} ends as {}", world.phase()),
    );
    let is_expected = |(running, latest): (&&str, &String)| {
        running == latest || (observer.rolled_back.contains(latest) && !running.starts_with("bad"))
    };
    for target in world.templates[WEB]
        .binding
        .iter()
        .flat_map(|binding| &binding.spec.clusters)
        .filter(|_| world.phase() != "Paused")
    {
        let running = world.running_in(&target.name);
        world.check(
            running.is_some_and(|running| is_bad || running.iter().zip(&latest).all(is_expected)),
            || format!("{} ends with {running:?}", target.name),
        );
    }
    let kept = if is_bad { 2 * RINGS.len() } else { 2 };
    // What was rolled back is remembered, so that it stays out of later revisions.
    let template = &world.templates[WEB];
    let rollout = json!(template.rollout);
    let rejected = rollout["metadata"]["annotations"][ROLLED_BACK]
        .as_str()
        .unwrap_or_default();
    let others = template.snapshots.iter().filter(|(name, snapshot)| {
        let is_listed = rejected.split(',').any(|listed| listed == *name);
        !(is_listed
            && observer
                .rolled_back
                .contains(version(&snapshot.spec.object)))
    });
    world.check(others.count() <= kept, || "snapshots are left".to_owned());
    world.phase().to_owned()
}

#[test]
fn no_schedule_breaks_the_order_of_stages_or_the_concurrency() {
    let variable = |name: &str| {
        std::env::var(name)
            .ok()
            .map(|text| text.parse::<u64>().unwrap())
    };
    if let Some(seed) = variable("EVENKEEL_SCHEDULE") {
        run(seed);
        return;
    }
    let phases: BTreeSet<_> = (0..variable("EVENKEEL_SCHEDULES").unwrap_or(SCHEDULES))
        .map(run)
        .collect();
    assert_eq!(
        Vec::from_iter(phases),
        ["Paused", "RolledBack", "Succeeded"]
    );
}
