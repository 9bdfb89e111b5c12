//! An in-memory index of the dependencies between templates.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::RwLock;

use super::index::TemplateKey;

type Sets = BTreeMap<TemplateKey, BTreeSet<TemplateKey>>;

/// Maps each template to its dependencies, and each dependency to its dependents.
#[derive(Default)]
pub struct Needs {
    known: RwLock<(Sets, Sets)>,
}

impl Needs {
    /// Replaces the dependencies of a template. Returns those that were added or removed.
    pub fn set(
        &self,
        dependent: &TemplateKey,
        needs: &BTreeSet<TemplateKey>,
    ) -> BTreeSet<TemplateKey> {
        let same = |known: &(Sets, Sets)| match known.0.get(dependent) {
            Some(before) => before == needs,
            None => needs.is_empty(),
        };
        if same(&self.known.read()) {
            return BTreeSet::new();
        }
        let mut known = self.known.write();
        let (needed, needing) = &mut *known;
        let before = if needs.is_empty() {
            needed.remove(dependent)
        } else {
            needed.insert(dependent.clone(), needs.clone())
        };
        let before = before.unwrap_or_default();
        for gone in before.difference(needs) {
            if let Some(dependents) = needing.get_mut(gone) {
                dependents.remove(dependent);
                if dependents.is_empty() {
                    needing.remove(gone);
                }
            }
        }
        for new in needs.difference(&before) {
            needing
                .entry(new.clone())
                .or_default()
                .insert(dependent.clone());
        }
        before.symmetric_difference(needs).cloned().collect()
    }

    /// Returns the dependencies of a template.
    pub fn of(&self, dependent: &TemplateKey) -> BTreeSet<TemplateKey> {
        self.known
            .read()
            .0
            .get(dependent)
            .cloned()
            .unwrap_or_default()
    }

    /// Returns the templates that depend on a template.
    pub fn dependents(&self, needed: &TemplateKey) -> BTreeSet<TemplateKey> {
        self.known.read().1.get(needed).cloned().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_store::{Key, Resource};

    use super::*;

    #[test]
    fn changes_are_told_and_both_directions_agree() {
        let key = |name: &str| Key::new(Resource::new("", "configmaps"), Some("shop"), name);
        let set = |names: &[&str]| names.iter().map(|name| key(name)).collect::<BTreeSet<_>>();
        let needs = Needs::default();
        assert_eq!(needs.set(&key("web"), &set(&["a", "b"])), set(&["a", "b"]));
        assert_eq!(needs.set(&key("web"), &set(&["a", "b"])), set(&[]));
        assert_eq!(needs.set(&key("job"), &set(&["b"])), set(&["b"]));
        assert_eq!(needs.dependents(&key("b")), set(&["job", "web"]));
        assert_eq!(needs.set(&key("web"), &set(&["a", "c"])), set(&["b", "c"]));
        assert_eq!(needs.dependents(&key("b")), set(&["job"]));
        assert_eq!(needs.set(&key("job"), &set(&[])), set(&["b"]));
        assert_eq!(needs.dependents(&key("b")), set(&[]));
        assert_eq!(needs.of(&key("web")), set(&["a", "c"]));
    }
}
