//! The leaves that the model edits, and the random events of a schedule.

use serde_json::{Value, json};

use crate::model::{
    ours::ReconcilerModel,
    pool::{self, GroupChange, Pool},
    rancher::Baseline,
};

/// A leaf of an EKS config.
pub struct Leaf {
    pub path: &'static str,
    pub kind: Kind,
}

/// How a leaf's value is read and written.
pub enum Kind {
    /// A top-level scalar field.
    Top(&'static str),
    /// A top-level set.
    Set(&'static str),
    /// Two top-level fields that form an atomic group.
    Pair([&'static str; 2]),
    /// A key of the tags.
    Tag(&'static str),
    /// A field of a node group.
    Group(&'static str, &'static str),
    /// A label of a node group.
    Label(&'static str, &'static str),
}

/// Most shapes appear twice, so that damage to a neighbouring leaf is detected.
pub const LEAVES: &[Leaf] = &[
    Leaf {
        path: "supportType",
        kind: Kind::Top("supportType"),
    },
    Leaf {
        path: "loggingTypes",
        kind: Kind::Set("loggingTypes"),
    },
    Leaf {
        path: "publicAccess+privateAccess",
        kind: Kind::Pair(["publicAccess", "privateAccess"]),
    },
    Leaf {
        path: "tags[a]",
        kind: Kind::Tag("a"),
    },
    Leaf {
        path: "tags[b]",
        kind: Kind::Tag("b"),
    },
    Leaf {
        path: "nodeGroups[x].maxSize",
        kind: Kind::Group("x", "maxSize"),
    },
    Leaf {
        path: "nodeGroups[x].diskSize",
        kind: Kind::Group("x", "diskSize"),
    },
    Leaf {
        path: "nodeGroups[y].maxSize",
        kind: Kind::Group("y", "maxSize"),
    },
    Leaf {
        path: "nodeGroups[x].labels[l]",
        kind: Kind::Label("x", "l"),
    },
    Leaf {
        path: "nodeGroups[y].labels[l]",
        kind: Kind::Label("y", "l"),
    },
    Leaf {
        path: "nodeGroups[z].maxSize",
        kind: Kind::Group("z", "maxSize"),
    },
    Leaf {
        path: "nodeGroups[z].labels[l]",
        kind: Kind::Label("z", "l"),
    },
];

/// Returns the initial config of both sides.
pub fn initial_config() -> Value {
    json!({
        "imported": false, "displayName": "c", "region": "r",
        "supportType": "0", "loggingTypes": [], "publicAccess": 0, "privateAccess": 0, "tags": {"a": "0"},
        "nodeGroups": [
            {"nodegroupName": "x", "maxSize": 0, "diskSize": 0, "labels": {"l": "0"}},
            {"nodegroupName": "y", "maxSize": 0, "diskSize": 0, "labels": {}},
            pool::new(0),
        ],
    })
}

fn group<'a>(config: &'a mut Value, name: &str) -> Option<&'a mut Value> {
    let mut groups = config["nodeGroups"].as_array_mut()?.iter_mut();
    groups.find(|group| group["nodegroupName"] == name)
}

/// Returns the value of a leaf, or null if it is absent.
pub fn get(config: &Value, leaf: usize) -> Value {
    let group = |name: &str| {
        let mut list = config["nodeGroups"].as_array().into_iter().flatten();
        list.find(|group| group["nodegroupName"] == name)
            .unwrap_or(&Value::Null)
    };
    match LEAVES[leaf].kind {
        Kind::Top(field) | Kind::Set(field) => config[field].clone(),
        Kind::Pair([a, b]) => json!({a: config[a], b: config[b]}),
        Kind::Tag(key) => config["tags"][key].clone(),
        Kind::Group(name, field) => group(name)[field].clone(),
        Kind::Label(name, key) => group(name)["labels"][key].clone(),
    }
}

/// Sets a leaf. Null removes a map key. Does nothing if the leaf's node group does not exist.
pub fn set(config: &mut Value, leaf: usize, value: &Value) {
    let (holder, key) = match LEAVES[leaf].kind {
        Kind::Top(field) | Kind::Set(field) => (config, field),
        Kind::Pair(fields) => {
            for field in fields {
                config[field] = value[field].clone();
            }
            return;
        }
        Kind::Tag(key) => (&mut config["tags"], key),
        Kind::Group(name, field) => match group(config, name) {
            Some(group) => (group, field),
            None => return,
        },
        Kind::Label(name, key) => match group(config, name) {
            Some(group) => (&mut group["labels"], key),
            None => return,
        },
    };
    let fields = holder.as_object_mut().expect("an object");
    match value {
        Value::Null => fields.remove(key),
        value => fields.insert(key.to_owned(), value.clone()),
    };
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub enum Side {
    Spec,
    Cloud,
}

#[derive(Clone, Debug)]
pub struct Edit {
    pub side: Side,
    pub leaf: usize,
    pub value: Value,
}

/// A small random generator, so that a seed always yields the same schedule.
pub struct Random(u64);

impl Random {
    pub fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) ^ 0x5851_F42D_4C95_7F2D)
    }

    pub fn below(&mut self, bound: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        let bound = u64::try_from(bound).expect("small");
        usize::try_from((z ^ (z >> 31)) % bound).expect("small")
    }
}

/// Returns a value that no earlier edit used, or sometimes null to remove a map key. A key is only removed if it is and stays
/// in the base (`is_there`), because the removal would otherwise be no change.
fn value(
    random: &mut Random,
    leaf: usize,
    number: usize,
    current: &Value,
    is_there: bool,
) -> Value {
    match LEAVES[leaf].kind {
        Kind::Pair(fields) => {
            let mut value = get(current, leaf);
            value[fields[number % 2]] = number.into();
            value
        }
        Kind::Set(_) => json!([format!("10.0.{number}.0/24"), "10.1.0.0/16"]),
        Kind::Group(..) => number.into(),
        Kind::Tag(_) | Kind::Label(..)
            if random.below(4) == 0 && is_there && !pool::is_in(leaf) =>
        {
            Value::Null
        }
        Kind::Top(_) | Kind::Tag(_) | Kind::Label(..) => number.to_string().into(),
    }
}

/// All edits of a schedule: those of plain leaves, and those of the group that is added and deleted.
#[derive(Debug, Default)]
pub struct EditHistory {
    pub edits: Vec<Edit>,
    pub pool: Pool,
    /// The number of attempted edits. Each edit uses its number as its value.
    pub numbers: usize,
}

/// Runs one random event. Each edit is applied to both models or to neither.
pub fn event(
    random: &mut Random,
    ours: &mut ReconcilerModel,
    rancher: &mut Baseline,
    history: &mut EditHistory,
) {
    match random.below(13) {
        side @ 0..=5 => {
            let side = if side < 3 { Side::Spec } else { Side::Cloud };
            // Consoles reject edits while an operation is running.
            if side == Side::Spec || ours.cloud.running.is_none() {
                history.numbers += 1;
                match random.below(LEAVES.len() + 2) {
                    leaf if leaf < LEAVES.len() => edit(random, side, leaf, ours, rancher, history),
                    _ => toggle_group(side, ours, rancher, history),
                }
            }
        }
        6 | 7 => {
            ours.reconcile(random);
            rancher.refresh();
        }
        8 => {
            ours.reconcile(random);
            rancher.apply();
        }
        9 => ours.cloud.finish(true),
        10 => ours.cloud.finish(random.below(2) == 0),
        11 => ours.reconcile_stale(random),
        _ => ours.crash(random),
    }
    history
        .pool
        .mark_propagated(&ours.config, &ours.cloud.upstream);
}

fn edit(
    random: &mut Random,
    side: Side,
    leaf: usize,
    ours: &mut ReconcilerModel,
    rancher: &mut Baseline,
    history: &mut EditHistory,
) {
    let current = match side {
        Side::Spec => &ours.config,
        Side::Cloud => &ours.cloud.upstream,
    };
    if pool::is_in(leaf) && !pool::has(current) {
        return;
    }
    let value = value(random, leaf, history.numbers, current, ours.agrees_on(leaf));
    if get(current, leaf) == value {
        return;
    }
    match side {
        Side::Spec => {
            ours.edit(|config| set(config, leaf, &value));
            set(&mut rancher.config, leaf, &value);
        }
        Side::Cloud => {
            ours.cloud.edit(|upstream| set(upstream, leaf, &value));
            set(&mut rancher.cloud, leaf, &value);
        }
    }
    if pool::is_in(leaf) {
        history.pool.edit(side, GroupChange::Set(leaf, value));
    } else {
        history.edits.push(Edit { side, leaf, value });
    }
}

/// Adds the group on one side, or deletes it if it exists there.
fn toggle_group(
    side: Side,
    ours: &mut ReconcilerModel,
    rancher: &mut Baseline,
    history: &mut EditHistory,
) {
    let number = history.numbers;
    let delete = |config: &mut Value| pool::remove(config, pool::NAME);
    let add = |config: &mut Value| {
        pool::remove(config, pool::NAME);
        let groups = config["nodeGroups"].as_array_mut().expect("groups");
        groups.push(pool::new(number));
    };
    let (is_there, theirs) = match side {
        Side::Spec => (pool::has(&ours.config), &mut rancher.config),
        Side::Cloud => (pool::has(&ours.cloud.upstream), &mut rancher.cloud),
    };
    let change: &dyn Fn(&mut Value) = if is_there { &delete } else { &add };
    change(theirs);
    match side {
        Side::Spec => ours.edit(change),
        Side::Cloud => ours.cloud.edit(change),
    }
    if is_there {
        history.pool.edit(side, GroupChange::Deleted);
        return;
    }
    history.pool.edit(side, GroupChange::Added);
    for leaf in pool::leaves() {
        let value = get(&json!({"nodeGroups": [pool::new(number)]}), leaf);
        history.pool.edit(side, GroupChange::Set(leaf, value));
    }
}
