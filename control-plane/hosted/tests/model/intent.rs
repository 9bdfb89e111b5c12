//! Runs the real reconciler while a file is applied again and again, an autoscaler runs, and pools are added in the console.
//! No disruptive or exposing operation may be sent unless an edit or a confirmation asks for it.

use std::time::Duration;

use evenkeel_hosted::operation::Operation;
use serde_json::{Value, json};

use super::{seeds, world::Random};
use crate::reconcile::world::Fixture;

const SIZE: &str = "nodeGroups[main].desiredSize";
const DISK: &str = "nodeGroups[main].diskSize";
const EBS: &str = "ebsCSIDriver";
const PUBLIC: &str = "publicAccess";
/// The fields that are edited, with their JSON pointers.
const FIELDS: [(&str, &str); 4] = [
    (SIZE, "/nodeGroups/0/desiredSize"),
    (DISK, "/nodeGroups/0/diskSize"),
    (EBS, "/ebsCSIDriver"),
    (PUBLIC, "/publicAccess"),
];

struct Schedule {
    world: Fixture,
    file: Value,
    is_client_side: bool,
    /// The values that an edit or a confirmation has asked for, by path. Null stands for the removal of a pool.
    asked: Vec<(String, Value)>,
    /// The number of accepted operations that have been checked.
    checked: usize,
}

fn groups(config: &mut Value) -> &mut Vec<Value> {
    config["nodeGroups"].as_array_mut().unwrap()
}

fn group_path(name: &Value) -> String {
    format!("nodeGroups[{}]", name.as_str().unwrap())
}

impl Schedule {
    fn new(random: &mut Random) -> Self {
        let main = json!({"nodegroupName": "main", "minSize": 0, "maxSize": 999, "desiredSize": 50, "diskSize": 20});
        let mut file = json!({
            "displayName": "c", "region": "r", "imported": false, EBS: false, PUBLIC: true,
            "nodeGroups": [main, {"nodegroupName": "a"}, {"nodegroupName": "b"}],
        });
        let mut upstream = file.clone();
        if random.below(3) == 0 {
            (file["imported"], upstream[EBS], upstream[PUBLIC]) =
                (true.into(), true.into(), false.into());
            (
                upstream["nodeGroups"][0]["desiredSize"],
                upstream["nodeGroups"][0]["diskSize"],
            ) = (70.into(), 30.into());
        }
        let world = Fixture::new(&file, Some(upstream));
        world.0.lock().object["spec"]["conflictPolicy"] =
            ["Hold", "PreferDesired", "PreferUpstream"][random.below(3)].into();
        let schedule = Self {
            world,
            file,
            is_client_side: random.below(2) == 0,
            asked: Vec::new(),
            checked: 0,
        };
        schedule.apply();
        schedule.world.reconcile_once();
        schedule
    }

    /// Applies the file: client-side, which replaces the list of groups, or server-side with force, which merges it.
    fn apply(&self) {
        let (mut file, mut current) = (
            self.file.clone(),
            json!({"nodeGroups": self.world.config("nodeGroups")}),
        );
        if self.is_client_side {
            let applied = json!({"spec": {"eksConfig": file}}).to_string();
            self.world.0.lock().object["metadata"]["annotations"]["kubectl.kubernetes.io/last-applied-configuration"] =
                applied.into();
        } else {
            let is_from_console = |group: &Value| {
                group["nodegroupName"]
                    .as_str()
                    .unwrap()
                    .starts_with("console")
            };
            groups(&mut file).extend(groups(&mut current).drain(..).filter(is_from_console));
        }
        for (field, value) in file.as_object().unwrap() {
            self.world.edit(field, value.clone());
        }
    }

    fn step(&mut self, random: &mut Random, number: usize) {
        let (path, pointer) = FIELDS[random.below(FIELDS.len())];
        let change = |config: &mut Value, size: usize| {
            let leaf = config.pointer_mut(pointer).unwrap();
            *leaf = leaf.as_bool().map_or(
                if path == SIZE { size } else { 100 + number }.into(),
                |is_on| (!is_on).into(),
            );
            leaf.clone()
        };
        match random.below(14) {
            0..=2 => self.apply(),
            3 => {
                self.asked
                    .push((path.to_owned(), change(&mut self.file, random.below(100))));
                self.apply();
            }
            4 if groups(&mut self.file).len() > 1 => {
                let removed = groups(&mut self.file).pop().unwrap();
                self.asked
                    .push((group_path(&removed["nodegroupName"]), Value::Null));
                self.apply();
            }
            5 | 6 => drop(change(
                self.world.0.lock().upstream.as_mut().unwrap(),
                random.below(100),
            )),
            7 => groups(self.world.0.lock().upstream.as_mut().unwrap())
                .push(json!({"nodegroupName": format!("console{number}")})),
            8 => {
                let held = self.world.status("/heldOperations/0");
                if let Some(path) = held["path"].as_str() {
                    self.asked.push((path.to_owned(), held["desired"].clone()));
                    self.world.0.lock().object["metadata"]["annotations"]["hosted.evenkeel.io/confirm"] =
                        held["id"].clone();
                }
            }
            event => {
                let mut world = self.world.0.lock();
                world.steps = (event == 9).then(|| random.below(8));
                world.now += Duration::from_secs(40);
                drop(world);
                self.world.reconcile_once();
            }
        }
    }

    /// Checks the operations that were sent since the last call, and returns how many of them were harmful.
    fn check(&mut self, seed: u64) -> usize {
        let world = self.world.0.lock();
        let (upstream, mut harmful) = (world.upstream.as_ref().unwrap(), Vec::new());
        for (_, operation, _) in &world.accepted[self.checked..] {
            if let Operation::DeletePool { name } = operation {
                harmful.push((group_path(&name.as_str().into()), Value::Null));
            }
            let changes = operation
                .changes()
                .iter()
                .map(|change| (change.path.to_string(), change.to.clone().unwrap()));
            harmful.extend(changes.filter(|(path, to)| match path.as_str() {
                SIZE => to.as_i64() < upstream["nodeGroups"][0]["desiredSize"].as_i64(),
                EBS => *to == false,
                PUBLIC => *to == true,
                _ => true,
            }));
        }
        self.checked = world.accepted.len();
        for step in &harmful {
            assert!(
                self.asked.contains(step),
                "seed {seed}: nobody asked for {step:?}\n{:#}",
                world.object
            );
        }
        // A request is used up once the spec, the cloud and their base have its value, and no operation on it is open.
        let (status, spec) = (&world.object["status"], &world.object["spec"]["eksConfig"]);
        let is_idle = status["operation"].is_null() || status["operation"]["settled"] == true;
        for (path, pointer) in FIELDS {
            let sides = [&status["eksStatus"]["syncedSpec"], upstream, spec];
            let is_in_force = |value: &Value| {
                sides
                    .iter()
                    .all(|side| side.pointer(pointer) == Some(value))
            };
            self.asked
                .retain(|(asked, value)| !(is_idle && asked == path && is_in_force(value)));
        }
        harmful.len()
    }
}

/// In the first, a held import value is adopted over. In the others, a crash comes before the base is written, and the console then
/// undoes its edit.
#[test]
fn a_stale_value_outlives_an_adoption_and_a_crash() {
    for seed in [53, 1524, 2338, 2777] {
        run(seed);
    }
}

/// Runs one schedule. Returns the number of harmful operations that were sent, and whether one is held at the end.
fn run(seed: u64) -> (usize, bool) {
    let mut random = Random::new(seed);
    let (mut schedule, mut harmful) = (Schedule::new(&mut random), 0);
    for number in 0..50 {
        harmful += schedule.check(seed);
        schedule.step(&mut random, number);
    }
    (harmful, !schedule.world.status("/heldOperations").is_null())
}

#[test]
fn nothing_harmful_is_sent_without_an_edit_or_a_confirmation() {
    let (seeds, mut harmful, mut held) = (seeds(200), 0, 0);
    for (sent, is_held) in seeds.clone().map(run) {
        (harmful, held) = (harmful + sent, held + usize::from(is_held));
    }
    println!(
        "{harmful} harmful operations were asked for and sent, and {held} schedules ended with a held one"
    );
    assert!(seeds.count() == 1 || (harmful > 0 && held > 0));
}
