//! An in-memory index of the dependencies between templates.

use std::collections::{BTreeMap, BTreeSet};

use parking_lot::RwLock;

use super::index::TemplateKey;

type Sets = BTreeMap<TemplateKey, BTreeSet<TemplateKey>>;

/// Maps each template to its dependencies, and each dependency to its dependents.
#[derive(Default)]
pub(crate) struct DependencyIndex {
    maps: RwLock<(Sets, Sets)>,
}

impl DependencyIndex {
    /// Replaces the dependencies of a template. Returns those that were added or removed.
    pub(crate) fn set(
        &self,
        dependent: &TemplateKey,
        dependencies: &BTreeSet<TemplateKey>,
    ) -> BTreeSet<TemplateKey> {
        let same = |maps: &(Sets, Sets)| match maps.0.get(dependent) {
            Some(before) => before == dependencies,
            None => dependencies.is_empty(),
        };
        if same(&self.maps.read()) {
            return BTreeSet::new();
        }
        let mut maps = self.maps.write();
        let (by_dependent, by_dependency) = &mut *maps;
        let before = if dependencies.is_empty() {
            by_dependent.remove(dependent)
        } else {
            by_dependent.insert(dependent.clone(), dependencies.clone())
        };
        let before = before.unwrap_or_default();
        for gone in before.difference(dependencies) {
            if let Some(dependents) = by_dependency.get_mut(gone) {
                dependents.remove(dependent);
                if dependents.is_empty() {
                    by_dependency.remove(gone);
                }
            }
        }
        for new in dependencies.difference(&before) {
            by_dependency
                .entry(new.clone())
                .or_default()
                .insert(dependent.clone());
        }
        before.symmetric_difference(dependencies).cloned().collect()
    }

    /// Returns the dependencies of a template.
    pub(crate) fn dependencies_of(&self, dependent: &TemplateKey) -> BTreeSet<TemplateKey> {
        self.maps
            .read()
            .0
            .get(dependent)
            .cloned()
            .unwrap_or_default()
    }

    /// Returns the templates that depend on a template.
    pub(crate) fn dependents(&self, dependency: &TemplateKey) -> BTreeSet<TemplateKey> {
        self.maps
            .read()
            .1
            .get(dependency)
            .cloned()
            .unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use evenkeel_store::{Key, Resource};

    use super::*;

    #[test]
    fn set_returns_the_changes_and_updates_both_directions() {
        let key = |name: &str| Key::new(Resource::new("", "configmaps"), Some("shop"), name);
        let set = |names: &[&str]| names.iter().map(|name| key(name)).collect::<BTreeSet<_>>();
        let needs = DependencyIndex::default();
        assert_eq!(needs.set(&key("web"), &set(&["a", "b"])), set(&["a", "b"]));
        assert_eq!(needs.set(&key("web"), &set(&["a", "b"])), set(&[]));
        assert_eq!(needs.set(&key("job"), &set(&["b"])), set(&["b"]));
        assert_eq!(needs.dependents(&key("b")), set(&["job", "web"]));
        assert_eq!(needs.set(&key("web"), &set(&["a", "c"])), set(&["b", "c"]));
        assert_eq!(needs.dependents(&key("b")), set(&["job"]));
        assert_eq!(needs.set(&key("job"), &set(&[])), set(&["b"]));
        assert_eq!(needs.dependents(&key("b")), set(&[]));
        assert_eq!(needs.dependencies_of(&key("web")), set(&["a", "c"]));
    }
}
