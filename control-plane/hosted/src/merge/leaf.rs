//! Merges leaves: single fields, and atomic groups of fields.

use evenkeel_shared::hosted::{
    Difference,
    table::{Field, Owner, Use},
};
use serde_json::{Map, Value};

use super::{Merge, Place, Push, Resolution, Verdict, difference, dispute, verdict};
use crate::{
    change::{Change, Path},
    equality::{given, is_left, is_older, same},
};

/// The reason reported for a conflict.
pub(super) const BOTH: &str = "changed in both the spec and the cloud";
/// The reason reported for a leaf that is pushed.
pub(super) const HERE: &str = "changed in the spec";
/// The reason reported for a leaf that is adopted.
pub(super) const THERE: &str = "changed in the cloud";

/// A field of an atomic group with its desired, upstream and base values.
type Member<'a> = (
    &'static Field,
    &'a Value,
    Option<&'a Value>,
    Option<&'a Value>,
);
/// The merged values of the config and of the base.
type Pair = (Option<Value>, Option<Value>);

impl Merge<'_> {
    /// Merges a field that is a single leaf.
    pub(super) fn leaf(
        &mut self,
        field: &'static Field,
        path: &Path,
        place: &Place<'_>,
        desired: &Value,
        upstream: Option<&Value>,
        synced: Option<&Value>,
    ) -> Pair {
        self.outcome.managed.push(path.to_string());
        if !field.reported {
            return (Some(desired.clone()), None);
        }
        if is_left(field, desired) {
            return (Some(desired.clone()), upstream.or(synced).cloned());
        }
        let equal = |a, b| same(field, a, b);
        let Some(upstream) = upstream else {
            // The cloud does not report the field. Assume the base value or, for a create-only field, the requested one.
            let known = synced.or((field.usage == Use::Fixed).then_some(desired));
            if known.is_none_or(|known| !equal(Some(desired), Some(known))) {
                let difference = difference(path, Some(desired), None, synced, HERE);
                self.push(field, path, Some(desired.clone()), difference);
            }
            return (Some(desired.clone()), known.cloned());
        };
        let is_as_agreed = synced.is_none_or(|synced| equal(Some(upstream), Some(synced)));
        let base = match (place.added, is_as_agreed) {
            (true, _) => None,
            // The cloud's value may be more precise (`1.34.2` for `1.34`), so edits are detected against it.
            (false, true) => Some(upstream),
            (false, false) => synced,
        };
        if !is_as_agreed && equal(Some(desired), base) && equal(Some(desired), Some(upstream)) {
            // The cloud changed within the range that the config allows, for example by a patch version.
            return (Some(desired.clone()), Some(upstream.clone()));
        }
        let case = Case {
            field,
            path,
            desired,
            upstream,
            base,
            owner: self.owner(field, place.upstream),
        };
        let verdict = verdict(
            equal(Some(desired), base),
            equal(Some(upstream), base),
            equal(Some(desired), Some(upstream)),
        );
        self.judged(&case, verdict)
    }

    fn judged(&mut self, case: &Case<'_>, verdict: Verdict) -> Pair {
        let Case {
            field,
            path,
            desired,
            upstream,
            base,
            owner,
        } = *case;
        let both = |value: &Value| (Some(value.clone()), Some(value.clone()));
        let shown = |reason: &str| difference(path, Some(desired), Some(upstream), base, reason);
        match verdict {
            Verdict::InStep => (Some(desired.clone()), base.cloned()),
            Verdict::Agree => (
                Some(desired.clone()),
                self.agreed(Some(desired), base).cloned(),
            ),
            Verdict::Adopt => {
                if self.adopts(shown(THERE)) {
                    both(upstream)
                } else {
                    (Some(desired.clone()), base.cloned())
                }
            }
            Verdict::Push | Verdict::Conflict => {
                let refusal = refusal(field, desired, upstream, owner);
                let resolution = match (verdict, &refusal) {
                    (Verdict::Push, None) => {
                        self.outcome.drift.push(shown(HERE));
                        Resolution::Push
                    }
                    (_, refusal) => {
                        let reason = refusal.as_deref().unwrap_or(BOTH);
                        self.resolve(shown(reason), refusal.is_none())
                    }
                };
                match resolution {
                    Resolution::Adopt => both(upstream),
                    Resolution::Hold => (Some(desired.clone()), base.cloned()),
                    Resolution::Push => {
                        self.send(field, path, Some(desired.clone()));
                        (Some(desired.clone()), base.cloned())
                    }
                }
            }
        }
    }

    /// Merges the fields of an atomic group as one value. Only fields that the config sets take part.
    pub(super) fn group(
        &mut self,
        members: &[&'static Field],
        place: &Place<'_>,
        desired: &Map<String, Value>,
        synced: Option<&Map<String, Value>>,
        config: &mut Map<String, Value>,
        base: &mut Map<String, Value>,
    ) {
        let members = members
            .iter()
            .filter(|field| given(desired.get(field.name)).is_some())
            .copied()
            .collect::<Vec<_>>();
        let disputed = place.disputed(&members, synced);
        let place = disputed.as_ref().unwrap_or(place);
        let first = match members[..] {
            [] => return,
            [only] => {
                let path = place.path.field(only.name);
                let of = |fields: &Map<String, Value>| given(fields.get(only.name)).cloned();
                let (upstream, known) = (given(place.upstream.get(only.name)), synced.and_then(of));
                let value = &desired[only.name];
                let (value, agreed) =
                    self.leaf(only, &path, place, value, upstream, known.as_ref());
                config.extend(value.map(|value| (only.name.to_owned(), value)));
                match agreed {
                    Some(agreed) => drop(base.insert(only.name.to_owned(), agreed)),
                    None if place.added => dispute(base, only.name),
                    None => {}
                }
                return;
            }
            [first, ..] => first,
        };
        let names = members.iter().map(|field| field.name).collect::<Vec<_>>();
        let path = place.path.field(&names.join("+"));
        self.outcome.managed.push(path.to_string());
        let values = members
            .iter()
            .filter_map(|field| {
                let d = given(desired.get(field.name))?;
                let b = synced.and_then(|synced| given(synced.get(field.name)));
                let u = given(place.upstream.get(field.name)).or(b);
                let b = if place.added { None } else { b.or(u) };
                Some((*field, d, u, b))
            })
            .collect::<Vec<_>>();
        let all = |equal: &dyn Fn(&Member<'_>) -> bool| values.iter().all(equal);
        // Clouds omit the autoscaling bounds while autoscaling is off.
        let d_is_u = all(&|(field, d, u, _)| u.is_none() || same(field, Some(d), *u));
        let verdict = verdict(
            all(&|(field, d, _, b)| same(field, Some(d), *b)),
            all(&|(field, _, u, b)| same(field, *u, *b)),
            d_is_u,
        );
        let verdict = match verdict {
            Verdict::Push if d_is_u => Verdict::Agree,
            verdict => verdict,
        };
        let object = |pick: &dyn Fn(&Member<'_>) -> Option<Value>| {
            Value::Object(
                values
                    .iter()
                    .filter_map(|value| Some((value.0.name.to_owned(), pick(value)?)))
                    .collect(),
            )
        };
        let known = object(&|(_, _, _, b)| b.cloned());
        let case = Case {
            field: first,
            path: &path,
            desired: &object(&|(_, d, _, _)| Some((*d).clone())),
            upstream: &object(&|(_, _, u, _)| u.cloned()),
            base: Some(&known),
            owner: None,
        };
        let (value, agreed) = self.judged(&case, verdict);
        for (into, from) in [(config, value), (&mut *base, agreed)] {
            if let Some(Value::Object(from)) = from {
                into.extend(from);
            }
        }
        for name in names.iter().filter(|_| place.added) {
            if !base.contains_key(*name) {
                dispute(base, name);
            }
        }
    }

    /// Queues a push and records the drift. A change to a create-only field becomes a conflict instead.
    pub(super) fn push(
        &mut self,
        field: &'static Field,
        path: &Path,
        to: Option<Value>,
        shown: Difference,
    ) {
        if let Use::Fixed = field.usage {
            let reason = "can only be set when the cluster or pool is created".into();
            self.outcome.conflicts.push(Difference { reason, ..shown });
            return;
        }
        self.outcome.drift.push(shown);
        self.send(field, path, to);
    }

    /// Queues a push without recording drift.
    pub(super) fn send(&mut self, field: &'static Field, path: &Path, to: Option<Value>) {
        if let Use::Call(call) = field.usage {
            self.outcome.pushes.push(Push {
                change: Change {
                    path: path.clone(),
                    to,
                },
                call,
                version: field.version,
            });
        }
    }

    /// Returns the enabled upstream switch, if any, that makes the cloud manage this field.
    pub(super) fn owner(&self, field: &'static Field, item: &Value) -> Option<&'static str> {
        field.owners.iter().find_map(|owner| {
            let (pointer, switch) = match owner {
                Owner::Item(pointer) => (*pointer, item.pointer(pointer)),
                Owner::Cluster(pointer) => (*pointer, self.input.upstream.pointer(pointer)),
            };
            is_on(switch?).then_some(&pointer[1..])
        })
    }
}

/// The inputs for merging one leaf.
struct Case<'a> {
    field: &'static Field,
    path: &'a Path,
    desired: &'a Value,
    upstream: &'a Value,
    base: Option<&'a Value>,
    owner: Option<&'static str>,
}

/// Returns why the cloud would reject the desired value, if it would.
fn refusal(
    field: &Field,
    desired: &Value,
    upstream: &Value,
    owner: Option<&'static str>,
) -> Option<String> {
    if let Use::Fixed = field.usage {
        return Some("can only be set when the cluster or pool is created".into());
    }
    if let Some(owner) = owner {
        let owner = owner.replace("~1", "/");
        return Some(format!("the cloud sets it while {owner} is on"));
    }
    let (desired, upstream) = (desired.as_str()?, upstream.as_str()?);
    (field.version && is_older(desired, upstream))
        .then(|| "the version cannot be downgraded".into())
}

/// Returns whether a switch is on: `true`, an upgrade channel that changes the version, or a tag value other than `false`.
pub fn is_on(switch: &Value) -> bool {
    match switch {
        Value::Bool(on) => *on,
        Value::String(channel) => {
            let off = ["", "none", "unspecified", "node-image", "false"];
            !off.contains(&channel.to_lowercase().as_str())
        }
        _ => false,
    }
}
