//! Merges maps key by key, and keyed lists item by item.

use std::collections::BTreeSet;

use evenkeel_shared::hosted::table::{Field, Form, Use};
use serde_json::{Map, Value};

use super::{
    Merge, Place, Resolution, Verdict, difference, is_disputed,
    leaf::{BOTH, HERE, THERE},
    verdict,
};
use crate::{
    change::Path,
    equality::{given, is_left, same},
};

/// A keyed list that is being merged.
pub(super) struct List {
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
enum Missing {
    /// The cloud does not report the leaf, so it counts as unchanged.
    Unsaid,
    /// The leaf was set later, so it counts as a change.
    Differs,
}

type Pair = (Option<Value>, Option<Value>);

impl Merge<'_> {
    /// Merges a map. Each key is a leaf, and the absence of a key counts as a value.
    pub(super) fn map(
        &mut self,
        field: &'static Field,
        path: &Path,
        desired: &Map<String, Value>,
        upstream: Option<&Value>,
        synced: Option<&Value>,
        added: bool,
    ) -> Pair {
        let none = Map::new();
        let known = synced.and_then(Value::as_object);
        let theirs = upstream
            .and_then(Value::as_object)
            .or(known)
            .unwrap_or(&none);
        let (mut config, mut base) = (desired.clone(), Map::new());
        let keys = [Some(desired), Some(theirs), known];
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
            let d = given(desired.get(key));
            let u = given(theirs.get(key));
            let b = match known {
                Some(known) => given(known.get(key)),
                None if added => None,
                // Without a base, keys that only the cloud has are adopted, and other keys are pushed if they differ.
                None if d.is_none() => None,
                None => u,
            };
            self.outcome.managed.push(path.to_string());
            let shown = |reason| difference(&path, d, u, b, reason);
            let (next, agreed) = match verdict(d == b, u == b, d == u) {
                Verdict::InStep => (d, b),
                Verdict::Agree => (d, self.agreed(d, b)),
                Verdict::Adopt => {
                    if self.adopts(shown(THERE)) {
                        (u, u)
                    } else {
                        (d, b)
                    }
                }
                Verdict::Push => {
                    if field.usage == Use::Fixed {
                        self.push(field, &path, d.cloned(), shown(HERE));
                    } else {
                        self.outcome.drift.push(shown(HERE));
                        self.send(field, &path, d.cloned());
                    }
                    (d, b)
                }
                Verdict::Conflict => match self.resolve(shown(BOTH), field.usage != Use::Fixed) {
                    Resolution::Adopt => (u, u),
                    Resolution::Hold => (d, b),
                    Resolution::Push => {
                        self.send(field, &path, d.cloned());
                        (d, b)
                    }
                },
            };
            put(&mut config, key, next);
            put(&mut base, key, agreed);
        }
        (Some(config.into()), Some(base.into()))
    }

    /// Merges a keyed list.
    pub(super) fn list(
        &mut self,
        list: &List,
        desired: &[Value],
        upstream: Option<&Value>,
        synced: Option<&Value>,
    ) -> Pair {
        let known = synced.and_then(Value::as_array).map(Vec::as_slice);
        let theirs = upstream
            .and_then(Value::as_array)
            .map(Vec::as_slice)
            .or(known)
            .unwrap_or_default();
        if desired.is_empty() {
            self.outcome.managed.push(list.path.to_string());
        }
        let (mut config, mut base) = (Vec::new(), Vec::new());
        let mut seen = BTreeSet::new();
        for item in desired
            .iter()
            .chain(theirs)
            .chain(known.unwrap_or_default())
        {
            let Some(name) = item[list.key].as_str() else {
                continue;
            };
            if !seen.insert(name) {
                continue;
            }
            let d = named(desired, list.key, name);
            let u = named(theirs, list.key, name);
            let b = named(known.unwrap_or_default(), list.key, name);
            let (next, agreed) = self.item(list, name, [d, u, b], known.is_some());
            config.extend(next);
            base.extend(agreed);
        }
        (Some(config.into()), Some(base.into()))
    }

    /// Merges one list item, which may be present or absent in each of desired, upstream and base.
    fn item(
        &mut self,
        list: &List,
        name: &str,
        [d, u, b]: [Option<&Value>; 3],
        has_base: bool,
    ) -> Pair {
        let path = list.path.key(name);
        let shown = |reason| difference(&path, d, u, b, reason);
        let empty = Map::new();
        // In an imported cluster, a pool that is not in the base was unmanaged until now.
        let may_be_unmanaged = list.pools && self.input.desired["imported"] == true;
        match (d, u, b) {
            (Some(d), Some(u), b) => {
                let place = Place {
                    path: path.clone(),
                    upstream: u,
                    added: list.added || (has_base && b.is_none() && !may_be_unmanaged),
                };
                self.outcome.managed.push(path.to_string());
                let members = d.as_object().unwrap_or(&empty);
                let known = b.and_then(Value::as_object);
                let (config, mut base) = self.fields(list.fields, &place, members, known);
                base.insert(list.key.to_owned(), name.into());
                let base = Value::from(base);
                let base = if place.added {
                    self.agreed(Some(&base), None).cloned()
                } else {
                    Some(base)
                };
                (Some(config.into()), base)
            }
            (Some(d), None, None) => {
                self.outcome.managed.push(path.to_string());
                self.outcome.drift.push(shown(HERE));
                self.present(list, name, Some(d));
                (Some(d.clone()), None)
            }
            (Some(d), None, Some(b)) if self.agrees(list.fields, [d, b, b], Missing::Differs) => {
                if self.adopts(shown(THERE)) {
                    (None, None)
                } else {
                    (Some(d.clone()), Some(b.clone()))
                }
            }
            (Some(d), None, Some(b)) => {
                self.outcome.managed.push(path.to_string());
                let reason = "changed in the spec and deleted in the cloud";
                match self.resolve(shown(reason), true) {
                    Resolution::Adopt => (None, None),
                    Resolution::Hold => (Some(d.clone()), Some(b.clone())),
                    Resolution::Push => {
                        self.present(list, name, Some(d));
                        (Some(d.clone()), Some(b.clone()))
                    }
                }
            }
            (None, Some(u), Some(b)) if self.agrees(list.fields, [b, u, u], Missing::Unsaid) => {
                self.outcome.drift.push(shown(HERE));
                self.present(list, name, None);
                (None, Some(b.clone()))
            }
            (None, Some(u), Some(b)) => {
                let reason = "removed from the spec and changed in the cloud";
                match self.resolve(shown(reason), true) {
                    Resolution::Adopt => (Some(u.clone()), Some(u.clone())),
                    Resolution::Hold => (None, Some(b.clone())),
                    Resolution::Push => {
                        self.present(list, name, None);
                        (None, Some(b.clone()))
                    }
                }
            }
            (None, Some(u), None) => {
                if may_be_unmanaged {
                    return (None, None);
                }
                if self.adopts(shown(THERE)) {
                    (Some(u.clone()), Some(u.clone()))
                } else {
                    (None, None)
                }
            }
            (None, None, b) => (None, b.and_then(|b| self.agreed(None, Some(b))).cloned()),
        }
    }

    /// Returns whether every leaf of `of` is equal in `with`. Fields that the cloud manages, according to the switches in
    /// `owned`, are ignored.
    fn agrees(
        &self,
        fields: &'static [Field],
        [of, with, owned]: [&Value; 3],
        missing: Missing,
    ) -> bool {
        let mut fields = fields.iter().filter(|field| field.is_merged());
        fields.all(|field| {
            let Some(value) = given(of.get(field.name)) else {
                // A disputed field that the other item still sets counts as a difference.
                let base = of.as_object().filter(|_| missing == Missing::Unsaid);
                return !base.is_some_and(|base| is_disputed(base, field.name))
                    || given(with.get(field.name)).is_none();
            };
            match (field.form, given(with.get(field.name))) {
                _ if is_left(field, value) || self.owner(field, owned).is_some() => true,
                (_, None) if missing == Missing::Unsaid || !field.reported => true,
                (Form::Struct(fields), other) => {
                    let other = other.unwrap_or(&Value::Null);
                    self.agrees(fields, [value, other, owned], missing)
                }
                (_, other) => same(field, Some(value), other),
            }
        })
    }

    /// Records that the item must be created in the cloud or, if `item` is `None`, deleted there.
    fn present(&mut self, list: &List, name: &str, item: Option<&Value>) {
        match item {
            _ if !list.pools => self.send(list.field, &list.path.key(name), item.cloned()),
            Some(item) => self.outcome.create.push((name.to_owned(), item.clone())),
            None => self.outcome.delete.push(name.to_owned()),
        }
    }
}

fn named<'a>(items: &'a [Value], key: &str, name: &str) -> Option<&'a Value> {
    items.iter().find(|item| item[key] == name)
}

fn put(map: &mut Map<String, Value>, key: &str, value: Option<&Value>) {
    match value {
        Some(value) => map.insert(key.to_owned(), value.clone()),
        None => map.remove(key),
    };
}
