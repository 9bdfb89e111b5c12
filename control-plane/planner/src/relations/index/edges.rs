//! The edges of one relation, which can be followed in both directions.

use std::collections::{BTreeMap, BTreeSet};

use evenkeel_shared::key::Key;
use parking_lot::RwLock;

#[derive(Default)]
struct Maps {
    targets: BTreeMap<Key, BTreeSet<Key>>,
    sources: BTreeMap<Key, BTreeSet<Key>>,
}

#[derive(Default)]
pub struct Edges(RwLock<Maps>);

impl Edges {
    /// Replaces the edges from an object. Returns the targets that were added or removed.
    pub fn set(&self, source: &Key, targets: &BTreeSet<Key>) -> BTreeSet<Key> {
        // Nearly every reconcile sets what is there already, and must not wait for the write lock.
        let is_unchanged = match self.0.read().targets.get(source) {
            Some(before) => before == targets,
            None => targets.is_empty(),
        };
        if is_unchanged {
            return BTreeSet::new();
        }
        let mut maps = self.0.write();
        let before = maps.targets.remove(source).unwrap_or_default();
        if !targets.is_empty() {
            maps.targets.insert(source.clone(), targets.clone());
        }
        for removed in before.difference(targets) {
            if let Some(sources) = maps.sources.get_mut(removed) {
                sources.remove(source);
                if sources.is_empty() {
                    maps.sources.remove(removed);
                }
            }
        }
        for added in targets.difference(&before) {
            let sources = maps.sources.entry(added.clone()).or_default();
            sources.insert(source.clone());
        }
        before.symmetric_difference(targets).cloned().collect()
    }

    pub fn targets_of(&self, source: &Key) -> BTreeSet<Key> {
        let maps = self.0.read();
        maps.targets.get(source).cloned().unwrap_or_default()
    }

    pub fn sources_of(&self, target: &Key) -> BTreeSet<Key> {
        let maps = self.0.read();
        maps.sources.get(target).cloned().unwrap_or_default()
    }

    /// Returns whether edges lead from one object to another, directly or through further ones.
    pub fn reaches(&self, source: &Key, target: &Key) -> bool {
        let mut seen = BTreeSet::new();
        let mut unread = vec![source.clone()];
        while let Some(next) = unread.pop() {
            for found in self.targets_of(&next) {
                if seen.insert(found.clone()) {
                    unread.push(found);
                }
            }
        }
        seen.contains(target)
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_shared::key::Resource;

    use super::*;

    #[test]
    fn set_returns_the_changes_and_updates_both_directions() {
        let key = |name: &str| Key::new(Resource::new("", "configmaps"), Some("shop"), name);
        let set = |names: &[&str]| names.iter().map(|name| key(name)).collect::<BTreeSet<_>>();
        let names = Edges::default();
        assert_eq!(names.set(&key("web"), &set(&["a", "b"])), set(&["a", "b"]));
        assert_eq!(names.set(&key("web"), &set(&["a", "b"])), set(&[]));
        assert_eq!(names.set(&key("job"), &set(&["b"])), set(&["b"]));
        assert_eq!(names.sources_of(&key("b")), set(&["job", "web"]));
        assert_eq!(names.set(&key("web"), &set(&["a", "c"])), set(&["b", "c"]));
        assert_eq!(names.sources_of(&key("b")), set(&["job"]));
        assert_eq!(names.set(&key("job"), &set(&[])), set(&["b"]));
        assert_eq!(names.sources_of(&key("b")), set(&[]));
        assert_eq!(names.targets_of(&key("web")), set(&["a", "c"]));
    }
}
