//! Draws the events of one schedule, and judges the status after each reconcile and at the end.

use std::{collections::BTreeSet, sync::Arc, time::Duration};

use evenkeel_hosted::{
    provider::{Class, Cloud, Progress},
    reconcile::{Context, last_revision, reconcile},
};
use evenkeel_shared::hosted::{Provider, intent::CONFIRM, safety};
use futures::FutureExt as _;
use jiff::Timestamp;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::{
    cloud::{CLUSTER, Credential, Handle, World, error},
    edits::{Edit, Edits, Leaf, leaves, pool_names},
};
use crate::model::world::Random;

const EVENTS: usize = 40;
/// How far a restore advances the store's revision.
const GAP: u64 = 1_000_000;

pub struct Schedule {
    world: Arc<Mutex<World>>,
    provider: Provider,
    random: Random,
    now: Timestamp,
    /// The source of values and names that have not been used.
    counter: i64,
    edits: Edits,
    /// The last edit of the spec and of the cloud, with the value before it.
    undo: [Option<(Leaf, Option<i64>)>; 2],
    backup: Option<[Value; 2]>,
    confirms_deletion: bool,
}

fn synced(object: &Value) -> &Value {
    let mut conditions = object["status"]["conditions"]
        .as_array()
        .into_iter()
        .flatten();
    (conditions.find(|one| one["type"] == "Synced")).unwrap_or(&Value::Null)
}

impl Schedule {
    pub fn run(seed: u64) -> World {
        let mut schedule = Self::new(Random::new(seed));
        if schedule.random.below(3) > 0 {
            schedule.settle();
        }
        for _ in 0..EVENTS {
            schedule.event();
        }
        schedule.settle();
        let mut world = Arc::into_inner(schedule.world).unwrap().into_inner();
        let (object, provider) = (&world.objects[0], world.provider);
        let is_managed = object["metadata"]["deletionTimestamp"].is_null()
            && object["status"][provider.status_field()]["syncedSpec"].is_object();
        let upstream = world.upstream.as_ref().filter(|_| is_managed);
        if let Some(lost) = upstream.and_then(|all| schedule.edits.lost(provider, object, all)) {
            world.violate("No edit is lost", lost);
        }
        world
    }

    fn new(mut random: Random) -> Self {
        let provider = [Provider::Eks, Provider::Gke][random.below(2)];
        let mut config = json!({provider.name_field(): "c", "region": "r", "imported": false, provider.pools_field(): []});
        for leaf in [Leaf::Scalar, Leaf::Key("a")] {
            leaf.set(provider, &mut config, Some(0));
        }
        for name in ["p", "q"] {
            Leaf::Pool(name.into()).set(provider, &mut config, Some(50));
        }
        let mut world = World {
            provider,
            objects: Default::default(),
            revision: 0,
            upstream: None,
            made_by: String::new(),
            failed_pools: BTreeSet::new(),
            operations: Vec::new(),
            is_busy: false,
            credential: Credential::Good,
            errors: Vec::new(),
            steps: None,
            asked: BTreeSet::new(),
            confirmed: BTreeSet::new(),
            log: vec![provider.name().to_owned()],
            violation: None,
        };
        let object = json!({"metadata": {"uid": "0"}, "spec": {provider.config_field(): config}});
        world.store(0, object);
        Self {
            world: Arc::new(Mutex::new(world)),
            provider,
            confirms_deletion: random.below(2) == 0,
            random,
            now: "2030-01-01T00:00:00Z".parse().unwrap(),
            counter: 0,
            edits: Edits::default(),
            undo: [None, None],
            backup: None,
        }
    }

    fn note(&self, line: impl Into<String>) {
        self.world.lock().log.push(line.into());
    }

    /// Changes a HostedCluster as a user does, if it exists.
    fn update(&self, index: usize, what: &str, change: impl FnOnce(&mut Value)) {
        let mut world = self.world.lock();
        let mut object = world.objects[index].clone();
        if !object.is_null() {
            change(&mut object);
            world.log.push(format!("a user {what}"));
            world.store(index, object);
        }
    }

    fn event(&mut self) {
        match self.random.below(60) {
            0..=8 => self.edit(true),
            9..=13 => self.edit(false),
            14..=31 => self.reconcile(0, None),
            32..=35 => {
                let steps = self.random.below(12);
                self.reconcile(0, Some(steps));
            }
            36..=44 => self.world.lock().finish(true),
            45 | 46 => self.world.lock().finish(false),
            47 | 48 => {
                let class = [Class::Quota, Class::Invalid, Class::Busy, Class::Unanswered];
                let class = class[self.random.below(class.len())].clone();
                self.world.lock().errors = vec![class; 1 + self.random.below(3)];
            }
            49 => {
                let mut world = self.world.lock();
                world.is_busy |= world.upstream.is_some();
                world.log.push("the cloud is busy".into());
            }
            50 => {
                let mut world = self.world.lock();
                let before = world.credential;
                world.credential =
                    [Credential::Refused, Credential::OtherAccount][self.random.below(2)];
                drop(world);
                self.reconcile(0, None);
                self.world.lock().credential = before;
            }
            51 | 52 => self.second_object(),
            53..=55 => self.back_up_or_restore(),
            56 | 57 => self.confirm(),
            58 => self.update(0, "replaces the object", |object| {
                // The API server keeps the adoption token.
                if let Some(annotations) = object["metadata"]["annotations"].as_object_mut() {
                    annotations.retain(|name, _| name == safety::ADOPTION);
                }
            }),
            _ => self.delete(),
        }
    }

    /// Returns the config of the first object or of the cloud, if it can be edited now.
    fn editable(&self, is_in_spec: bool) -> Option<Value> {
        let world = self.world.lock();
        if is_in_spec {
            let config = &world.objects[0]["spec"][self.provider.config_field()];
            config.is_object().then(|| config.clone())
        } else {
            world.upstream.clone().filter(|_| world.is_idle())
        }
    }

    fn edit(&mut self, is_in_spec: bool) {
        let Some(config) = self.editable(is_in_spec) else {
            return;
        };
        let pools = pool_names(self.provider, &config);
        let pool = pools.get(self.random.below(pools.len().max(1))).cloned();
        let key = Leaf::Key(["a", "b"][self.random.below(2)]);
        self.counter += 1;
        let (novel, new_pool) = (self.counter, Leaf::Pool(format!("n{}", self.counter)));
        let changes = match (self.random.below(10), pool) {
            (0, _) => vec![(Leaf::Scalar, Some(novel), true)],
            (1, _) => vec![(key, Some(novel), true)],
            (2, _) => vec![(key, None, false)],
            (3, _) => vec![(new_pool, Some(50), true)],
            (4, Some(pool)) if pools.len() > 1 => vec![(Leaf::Pool(pool), None, false)],
            (5, Some(pool)) if is_in_spec => {
                vec![(new_pool, Some(50), true), (Leaf::Pool(pool), None, false)]
            }
            (6, Some(pool)) => {
                let size = [1000 + novel, 1000 - novel][self.random.below(2)];
                vec![(Leaf::Size(pool), Some(size), true)]
            }
            _ => Vec::from_iter(
                (self.undo[usize::from(is_in_spec)].take()).map(|(leaf, to)| (leaf, to, false)),
            ),
        };
        for (leaf, value, is_novel) in changes {
            let edit = Edit {
                is_in_spec,
                value,
                is_novel,
            };
            self.apply(leaf, edit);
        }
    }

    fn apply(&mut self, leaf: Leaf, edit: Edit) {
        let (provider, mut config) = (self.provider, self.editable(edit.is_in_spec).unwrap());
        let before = leaf.get(provider, &config);
        if before == edit.value || (before.is_none() && matches!(leaf, Leaf::Size(_))) {
            return;
        }
        leaf.set(provider, &mut config, edit.value);
        // Deleting a pool whose creation has failed asks for another attempt.
        let is_retry = !edit.is_in_spec
            && matches!(&leaf, Leaf::Pool(name) if self.world.lock().failed_pools.contains(name));
        let what = format!("sets {leaf:?} to {:?}", edit.value);
        if edit.is_in_spec {
            let mut world = self.world.lock();
            world.asked.insert(leaf.path(provider));
            // A pool that is put back has its first size.
            if let Leaf::Pool(name) = &leaf {
                world.asked.insert(Leaf::Size(name.clone()).path(provider));
            }
            drop(world);
            self.update(0, &what, |object| {
                object["spec"][provider.config_field()] = config;
            });
        } else {
            self.note(format!("the console {what}"));
            let (mut world, pools) = (self.world.lock(), pool_names(provider, &config));
            world.failed_pools.retain(|name| pools.contains(name));
            world.upstream = Some(config);
        }
        self.undo[usize::from(edit.is_in_spec)] = Some((leaf.clone(), before));
        if is_retry {
            return self.edits.retried.push(leaf);
        }
        // Taking a cluster over pushes the safe differences, as an import does.
        if edit.is_in_spec || self.world.lock().is_managed() {
            self.edits.record(leaf, before, edit);
        } else {
            self.edits.all.remove(&leaf);
        }
    }

    /// Imports the cluster a second time, with another scalar, or reconciles that object.
    fn second_object(&mut self) {
        let (provider, mut world) = (self.provider, self.world.lock());
        if world.objects[1].is_null() {
            let mut config = json!({provider.name_field(): "c", "region": "r", "imported": true, provider.pools_field(): []});
            Leaf::Scalar.set(provider, &mut config, Some(-1));
            let spec = json!({provider.config_field(): config});
            world.store(1, json!({"metadata": {"uid": "1"}, "spec": spec}));
        }
        drop(world);
        self.reconcile(1, None);
    }

    fn back_up_or_restore(&mut self) {
        let mut world = self.world.lock();
        let Some(backup) = self.backup.take() else {
            world.log.push("a backup is taken".into());
            self.backup = Some(world.objects.clone());
            return;
        };
        world.log.push("the backup is restored".into());
        (world.objects, world.revision) = (backup, world.revision + GAP);
        world.asked.clear();
        world.confirmed.clear();
        self.edits = Edits {
            is_incomplete: true,
            ..Edits::default()
        };
    }

    fn confirm(&self) {
        let mut world = self.world.lock();
        let mut held = (world.objects[0]["status"]["heldOperations"].as_array())
            .cloned()
            .unwrap_or_default();
        held.retain(|one| one["risk"] != "Safe");
        let paths = held
            .iter()
            .map(|one| one["path"].as_str().unwrap().to_owned());
        world.asked.extend(paths.clone());
        world.confirmed.extend(paths);
        drop(world);
        let ids: Vec<_> = held.iter().filter_map(|one| one["id"].as_str()).collect();
        self.update(0, &format!("confirms {ids:?}"), |object| {
            object["metadata"]["annotations"][CONFIRM] = ids.join(",").into();
        });
    }

    /// Deletes the object, or saves the cluster of one that is being deleted.
    fn delete(&self) {
        let mut world = self.world.lock();
        let is_deleting = world.objects[0]["metadata"]["deletionTimestamp"].is_string();
        if !is_deleting && !self.confirms_deletion {
            world.asked.insert(CLUSTER.to_owned());
        }
        drop(world);
        if self.counter % 3 == 0 {
            self.world.lock().asked.remove(CLUSTER);
            self.update(0, "deletes the object with --cascade=orphan", |object| {
                object["metadata"]["deletionTimestamp"] = self.now.to_string().into();
                object["metadata"]["finalizers"] = json!(["orphan"]);
            });
        } else if is_deleting {
            self.update(0, "retains the cluster", |object| {
                object["spec"]["deletionPolicy"] = "Retain".into();
            });
        } else {
            self.update(0, "deletes the object", |object| {
                object["metadata"]["deletionTimestamp"] = self.now.to_string().into();
            });
        }
    }

    /// Reconciles an object, and crashes after `steps`.
    fn reconcile(&mut self, index: usize, steps: Option<usize>) {
        let mut world = self.world.lock();
        let (object, revision, credential) = (
            world.objects[index].clone(),
            world.revision,
            world.credential,
        );
        if object.is_null() {
            return;
        }
        if index == 0 && credential == Credential::Good {
            self.edits.unread.clear();
        }
        (world.steps, self.counter) = (steps, self.counter + 1);
        drop(world);
        self.now += Duration::from_secs([1, 40, 400][self.random.below(3)]);
        let (handle, token) = (
            Handle(Arc::clone(&self.world), index),
            format!("t{}", self.counter),
        );
        let cloud: Box<dyn Cloud> = Box::new(handle.clone());
        let cloud = (credential != Credential::Refused).then_some(cloud);
        let context = Context {
            revision: Some(revision),
            is_restored: revision - last_revision(&object) >= GAP,
            confirms_deletion: self.confirms_deletion,
            fleet: &handle,
            ..Context::new(&token, self.now)
        };
        let (cloud, mut writer) = (cloud.ok_or(error(Class::Credentials)), handle.clone());
        let has_ended = reconcile(object, cloud, &mut writer, context)
            .now_or_never()
            .is_some();
        let mut world = self.world.lock();
        let reason = synced(&world.objects[index])["reason"].clone();
        world.log.push(format!(
            "{index} is reconciled with {credential:?} until {steps:?}: {reason}"
        ));
        if has_ended {
            judge_status(&mut world, index);
        }
    }

    /// Ends all faults, and reconciles until no operation follows.
    fn settle(&mut self) {
        self.note("the faults end");
        self.world.lock().errors.clear();
        let mut quiet = 0;
        for _ in 0..40 {
            self.world.lock().finish(true);
            self.now += Duration::from_hours(2);
            self.reconcile(0, None);
            quiet = if self.world.lock().is_idle() {
                quiet + 1
            } else {
                0
            };
            if quiet == 2 {
                return;
            }
        }
        (self.world.lock()).violate("Operations end", "the sync does not settle".into());
    }
}

fn judge_status(world: &mut World, index: usize) {
    let (provider, object) = (world.provider, &world.objects[index]);
    let recorded = &object["status"]["operation"];
    let real = world
        .operations
        .iter()
        .find(|(token, ..)| recorded["token"] == **token);
    let is_false = real.is_some_and(|(.., progress)| match progress {
        Progress::Succeeded => recorded["outcome"] == "Failed",
        Progress::Failed(_) => recorded["outcome"] == "Succeeded",
        Progress::Running(_) => recorded["outcome"]
            .as_str()
            .is_some_and(|one| !one.is_empty()),
    });
    if is_false {
        return world.violate("An operation's outcome is true", recorded.to_string());
    }
    if synced(object)["status"] != "True" {
        return;
    }
    if index == 1 && world.objects[0]["status"]["created"].is_string() {
        return world.violate("One manager", "the second object is Synced".into());
    }
    let (config, upstream) = (
        &object["spec"][provider.config_field()],
        world.upstream.clone().unwrap_or_default(),
    );
    let managed = match index {
        0 => [leaves(provider, config), leaves(provider, &upstream)].concat(),
        _ => vec![Leaf::Scalar],
    };
    let differing = managed
        .iter()
        .find(|leaf| leaf.get(provider, config) != leaf.get(provider, &upstream));
    if world.credential != Credential::Good {
        world.violate(
            "Synced needs a credential",
            format!("it is {:?}", world.credential),
        );
    } else if differing.is_some() || object["metadata"]["deletionTimestamp"].is_string() {
        world.violate("Synced is true", format!("{differing:?} differs"));
    }
}
