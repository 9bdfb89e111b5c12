//! Tracks a node group that both sides add, edit and delete, and checks which of those edits must survive.

use serde_json::{Value, json};

use crate::model::world::{LEAVES, Side, get};

pub const NAME: &str = "z";
/// The path of the group, which is the prefix of its leaves' paths.
pub const PATH: &str = "nodeGroups[z]";

#[derive(Clone, Debug, PartialEq)]
pub enum GroupChange {
    Added,
    Deleted,
    /// An edit of one of the group's [`LEAVES`].
    Set(usize, Value),
}

#[derive(Debug)]
struct Edit {
    side: Side,
    change: GroupChange,
    /// Whether the edit has reached the other side.
    propagated: bool,
    /// Whether a later edit knowingly undid this one.
    superseded: bool,
}

#[derive(Debug, Default)]
pub struct Pool(Vec<Edit>);

pub fn has(config: &Value) -> bool {
    let mut groups = config["nodeGroups"].as_array().into_iter().flatten();
    groups.any(|group| group["nodegroupName"] == NAME)
}

pub fn new(number: usize) -> Value {
    json!({"nodegroupName": NAME, "maxSize": number, "labels": {"l": number.to_string()}})
}

pub fn remove(config: &mut Value, name: &str) {
    let groups = config["nodeGroups"].as_array_mut().expect("groups");
    groups.retain(|group| group["nodegroupName"] != name);
}

/// Returns the indexes of the group's leaves in [`LEAVES`].
pub fn leaves() -> impl Iterator<Item = usize> {
    (0..LEAVES.len()).filter(|leaf| is_in(*leaf))
}

pub fn is_in(leaf: usize) -> bool {
    LEAVES[leaf].path.starts_with(PATH)
}

fn is_applied(change: &GroupChange, config: &Value) -> bool {
    match change {
        GroupChange::Added => has(config),
        GroupChange::Deleted => !has(config),
        GroupChange::Set(leaf, value) => get(config, *leaf) == *value,
    }
}

impl Pool {
    pub fn edit(&mut self, side: Side, change: GroupChange) {
        let superseded = change == GroupChange::Deleted && self.is_unknown(side);
        for edit in &mut self.0 {
            let is_undone = match (&edit.change, &change) {
                (GroupChange::Set(before, _), GroupChange::Set(now, _)) => before == now,
                (GroupChange::Set(..), GroupChange::Added) | (_, GroupChange::Set(..)) => false,
                _ => true,
            };
            edit.superseded |= is_undone && (edit.side == side || edit.propagated);
        }
        self.0.push(Edit {
            side,
            change,
            propagated: false,
            superseded,
        });
    }

    /// Returns whether this side added the group and none of its edits reached the other side, so deleting it changes nothing.
    fn is_unknown(&self, side: Side) -> bool {
        for edit in self.0.iter().rev().filter(|edit| edit.side == side) {
            match edit.change {
                GroupChange::Added => return true,
                GroupChange::Set(..) if !edit.propagated => {}
                _ => return false,
            }
        }
        false
    }

    /// Marks the edits that have reached the other side.
    pub fn mark_propagated(&mut self, here: &Value, there: &Value) {
        for edit in &mut self.0 {
            let other = match edit.side {
                Side::Spec => there,
                Side::Cloud => here,
            };
            edit.propagated |= is_applied(&edit.change, other);
        }
    }

    /// Returns the edits that were not knowingly undone, yet are neither applied on both sides nor reported as a conflict.
    pub fn lost(&self, here: &Value, there: &Value, conflicts: &[String]) -> Vec<String> {
        let is_reported = |change: &GroupChange| {
            let leaf = match change {
                GroupChange::Set(leaf, _) => LEAVES[*leaf].path,
                _ => PATH,
            };
            conflicts.iter().any(|path| path == PATH || path == leaf)
        };
        let live = self.0.iter().filter(|edit| !edit.superseded);
        let lost = live.filter(|edit| {
            let (own, other) = match edit.side {
                Side::Spec => (here, there),
                Side::Cloud => (there, here),
            };
            let is_there = is_applied(&edit.change, own);
            !is_there || !(is_applied(&edit.change, other) || is_reported(&edit.change))
        });
        lost.map(|edit| format!("{edit:?}")).collect()
    }
}
