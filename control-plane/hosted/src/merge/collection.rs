//! Merges maps key by key, and keyed lists item by item.

use std::collections::BTreeSet;

use evenkeel_shared::hosted::table::{Field, Form, Use};
use serde_json::{Map, Value};

use super::{
    Merge, MergeAction, Resolution, Scope, classify, difference, is_disputed,
    leaf::{CHANGED_IN_CLOUD, CHANGED_IN_SPEC, CHANGED_ON_BOTH_SIDES},
};
use crate::{
    change::Path,
    equality::{defers_to_cloud, non_null, values_equal},
};

/// A keyed list that is being merged.
pub(super) struct KeyedList {
    pub field: &'static Field,
    /// The field that identifies an item.
    pub key: &'static str,
    pub fields: &'static [Field],
    pub path: Path,
    /// Whether this is the list of node pools, whose items are created and deleted by separate operations.
    pub pools: bool,
    /// Whether both sides added the enclosing item independently.
    pub added: bool,
}

/// How to treat a leaf that the other item lacks.
#[derive(Clone, Copy, PartialEq, Eq)]
enum MissingLeaf {
    /// The cloud does not report the leaf, so it counts as unchanged.
    Unreported,
    /// The leaf was set later, so it counts as a change.
    Differs,
}

type ConfigAndBase = (Option<Value>, Option<Value>);

impl Merge<'_> {
    /// Merges a map. Each key is a leaf, and the absence of a key counts as a value.
    pub(super) fn merge_map(
        &mut self,
        field: &'static Field,
        path: &Path,
        desired: &Map<String, Value>,
        upstream: Option<&Value>,
        synced: Option<&Value>,
        added: bool,
    ) -> ConfigAndBase {
        let none = Map::new();
        let old_base = synced.and_then(Value::as_object);
        let upstream_items = upstream
            .and_then(Value::as_object)
            .or(old_base)
            .unwrap_or(&none);
        let (mut config, mut base) = (desired.clone(), Map::new());
        let keys = [Some(desired), Some(upstream_items), old_base];
        let keys = keys
            .into_iter()
            .flatten()
            .flat_map(Map::keys)
            .collect::<BTreeSet<_>>();
        if keys.is_empty() {
            self.outcome.managed.push(path.to_string());
        }
        for key in keys {
            let path = path.key(key);
            let d = non_null(desired.get(key));
            let u = non_null(upstream_items.get(key));
            let b = match old_base {
                Some(old_base) => non_null(old_base.get(key)),
                None if added => None,
                // Without a base, keys that only the cloud has are adopted, and other keys are pushed if they differ.
                None if d.is_none() => None,
                None => u,
            };
            self.outcome.managed.push(path.to_string());
            let describe = |reason| difference(&path, d, u, b, reason);
            let (next, agreed) = match classify(d == b, u == b, d == u) {
                MergeAction::InStep => (d, b),
                MergeAction::Agree => (d, self.advance_base(d, b)),
                MergeAction::Adopt => {
                    if self.try_adopt(describe(CHANGED_IN_CLOUD)) {
                        (u, u)
                    } else {
                        (d, b)
                    }
                }
                MergeAction::Push => {
                    if field.usage == Use::Fixed {
                        self.push_with_drift(field, &path, d.cloned(), describe(CHANGED_IN_SPEC));
                    } else {
                        self.outcome.drift.push(describe(CHANGED_IN_SPEC));
                        self.queue_push(field, &path, d.cloned());
                    }
                    (d, b)
                }
                MergeAction::Conflict => match self
                    .resolve_conflict(describe(CHANGED_ON_BOTH_SIDES), field.usage != Use::Fixed)
                {
                    Resolution::Adopt => (u, u),
                    Resolution::Hold => (d, b),
                    Resolution::Push => {
                        self.queue_push(field, &path, d.cloned());
                        (d, b)
                    }
                },
            };
            set_or_remove(&mut config, key, next);
            set_or_remove(&mut base, key, agreed);
        }
        (Some(config.into()), Some(base.into()))
    }

    /// Merges a keyed list.
    pub(super) fn merge_list(
        &mut self,
        list: &KeyedList,
        desired: &[Value],
        upstream: Option<&Value>,
        synced: Option<&Value>,
    ) -> ConfigAndBase {
        let old_base = synced.and_then(Value::as_array).map(Vec::as_slice);
        let upstream_items = upstream
            .and_then(Value::as_array)
            .map(Vec::as_slice)
            .or(old_base)
            .unwrap_or_default();
        if desired.is_empty() {
            self.outcome.managed.push(list.path.to_string());
        }
        let (mut config, mut base) = (Vec::new(), Vec::new());
        let mut seen = BTreeSet::new();
        for item in desired
            .iter()
            .chain(upstream_items)
            .chain(old_base.unwrap_or_default())
        {
            let Some(name) = item[list.key].as_str() else {
                continue;
            };
            if !seen.insert(name) {
                continue;
            }
            let d = find_item(desired, list.key, name);
            let u = find_item(upstream_items, list.key, name);
            let b = find_item(old_base.unwrap_or_default(), list.key, name);
            let (next, agreed) = self.merge_item(list, name, [d, u, b], old_base.is_some());
            config.extend(next);
            base.extend(agreed);
        }
        (Some(config.into()), Some(base.into()))
    }

    /// Merges one list item, which may be present or absent in each of desired, upstream and base.
    fn merge_item(
        &mut self,
        list: &KeyedList,
        name: &str,
        [d, u, b]: [Option<&Value>; 3],
        has_base: bool,
    ) -> ConfigAndBase {
        let path = list.path.key(name);
        let describe = |reason| difference(&path, d, u, b, reason);
        let empty = Map::new();
        // In an imported cluster, a pool that is not in the base was unmanaged until now.
        let may_be_unmanaged = list.pools && self.input.desired["imported"] == true;
        if list.pools && u.is_some_and(is_auto_provisioned) {
            let reason = "the cloud provisions this pool itself, so it is only observed; remove it from the spec";
            // A pool that has a base was managed before the cloud took it over.
            if d.is_some() && b.is_some() {
                let is_removed = self.try_adopt(describe(reason));
                return (
                    d.filter(|_| !is_removed).cloned(),
                    b.filter(|_| !is_removed).cloned(),
                );
            }
            self.outcome.conflicts.extend(d.map(|_| describe(reason)));
            return (d.cloned(), None);
        }
        match (d, u, b) {
            (Some(d), Some(u), b) => {
                let scope = Scope {
                    path: path.clone(),
                    upstream: u,
                    added: list.added || (has_base && b.is_none() && !may_be_unmanaged),
                };
                self.outcome.managed.push(path.to_string());
                let members = d.as_object().unwrap_or(&empty);
                let old_base = b.and_then(Value::as_object);
                let (config, mut base) = self.merge_fields(list.fields, &scope, members, old_base);
                base.insert(list.key.to_owned(), name.into());
                let base = Value::from(base);
                let base = if scope.added {
                    self.advance_base(Some(&base), None).cloned()
                } else {
                    Some(base)
                };
                (Some(config.into()), base)
            }
            (Some(d), None, None) => {
                self.outcome.managed.push(path.to_string());
                self.outcome.drift.push(describe(CHANGED_IN_SPEC));
                self.push_presence(list, name, Some(d));
                (Some(d.clone()), None)
            }
            (Some(d), None, Some(b))
                if self.items_equal(list.fields, [d, b, b], MissingLeaf::Differs) =>
            {
                if self.try_adopt(describe(CHANGED_IN_CLOUD)) {
                    (None, None)
                } else {
                    (Some(d.clone()), Some(b.clone()))
                }
            }
            (Some(d), None, Some(b)) => {
                self.outcome.managed.push(path.to_string());
                let reason = "changed in the spec and deleted in the cloud";
                match self.resolve_conflict(describe(reason), true) {
                    Resolution::Adopt => (None, None),
                    Resolution::Hold => (Some(d.clone()), Some(b.clone())),
                    Resolution::Push => {
                        self.push_presence(list, name, Some(d));
                        (Some(d.clone()), Some(b.clone()))
                    }
                }
            }
            (None, Some(u), Some(b))
                if self.items_equal(list.fields, [b, u, u], MissingLeaf::Unreported) =>
            {
                self.outcome.drift.push(describe(CHANGED_IN_SPEC));
                self.push_presence(list, name, None);
                (None, Some(b.clone()))
            }
            (None, Some(u), Some(b)) => {
                let reason = "removed from the spec and changed in the cloud";
                match self.resolve_conflict(describe(reason), true) {
                    Resolution::Adopt => (Some(u.clone()), Some(u.clone())),
                    Resolution::Hold => (None, Some(b.clone())),
                    Resolution::Push => {
                        self.push_presence(list, name, None);
                        (None, Some(b.clone()))
                    }
                }
            }
            (None, Some(u), None) => {
                if may_be_unmanaged {
                    return (None, None);
                }
                if self.try_adopt(describe(CHANGED_IN_CLOUD)) {
                    (Some(u.clone()), Some(u.clone()))
                } else {
                    (None, None)
                }
            }
            (None, None, b) => (
                None,
                b.and_then(|b| self.advance_base(None, Some(b))).cloned(),
            ),
        }
    }

    /// Returns whether every leaf of `of` is equal in `with`. Fields that the cloud manages, according to the switches in
    /// `owned`, are ignored.
    fn items_equal(
        &self,
        fields: &'static [Field],
        [of, with, owned]: [&Value; 3],
        missing: MissingLeaf,
    ) -> bool {
        let mut fields = fields.iter().filter(|field| field.is_merged());
        fields.all(|field| {
            let Some(value) = non_null(of.get(field.name)) else {
                // A disputed field that the other item still sets counts as a difference.
                let base = of
                    .as_object()
                    .filter(|_| missing == MissingLeaf::Unreported);
                return !base.is_some_and(|base| is_disputed(base, field.name))
                    || non_null(with.get(field.name)).is_none();
            };
            match (field.form, non_null(with.get(field.name))) {
                _ if defers_to_cloud(field, value)
                    || self.owning_switch(field, owned).is_some() =>
                {
                    true
                }
                (_, None) if missing == MissingLeaf::Unreported || !field.reported => true,
                (Form::Struct(fields), other) => {
                    let other = other.unwrap_or(&Value::Null);
                    self.items_equal(fields, [value, other, owned], missing)
                }
                (_, other) => values_equal(field, Some(value), other),
            }
        })
    }

    /// Records that the item must be created in the cloud or, if `item` is `None`, deleted there.
    fn push_presence(&mut self, list: &KeyedList, name: &str, item: Option<&Value>) {
        match item {
            _ if !list.pools => self.queue_push(list.field, &list.path.key(name), item.cloned()),
            Some(item) => self.outcome.create.push((name.to_owned(), item.clone())),
            None => self.outcome.delete.push(name.to_owned()),
        }
    }
}

/// Returns whether the cloud creates and deletes a pool by itself.
pub fn is_auto_provisioned(pool: &Value) -> bool {
    pool["autoscaling"]["autoprovisioned"] == true || pool["mode"] == "ManagedSystem"
}

fn find_item<'a>(items: &'a [Value], key: &str, name: &str) -> Option<&'a Value> {
    items.iter().find(|item| item[key] == name)
}

fn set_or_remove(map: &mut Map<String, Value>, key: &str, value: Option<&Value>) {
    match value {
        Some(value) => map.insert(key.to_owned(), value.clone()),
        None => map.remove(key),
    };
}
