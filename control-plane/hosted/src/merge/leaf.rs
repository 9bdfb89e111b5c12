//! Merges leaves: single fields, and atomic groups of fields.

use evenkeel_shared::hosted::{
    Difference,
    table::{Field, Owner, Use},
};
use serde_json::{Map, Value};

use super::{Merge, MergeAction, Push, Resolution, Scope, classify, difference, mark_disputed};
use crate::{
    change::{Change, Path},
    equality::{defers_to_cloud, is_older, non_null, values_equal},
    versions,
};

/// The reason reported for a conflict.
pub(super) const CHANGED_ON_BOTH_SIDES: &str = "changed in both the spec and the cloud";
/// The reason reported for a leaf that is pushed.
pub(super) const CHANGED_IN_SPEC: &str = "changed in the spec";
/// The reason reported for a leaf that is adopted.
pub(super) const CHANGED_IN_CLOUD: &str = "changed in the cloud";

/// A field of an atomic group with its desired, upstream and base values.
type GroupMember<'a> = (
    &'static Field,
    &'a Value,
    Option<&'a Value>,
    Option<&'a Value>,
);
/// The merged values of the config and of the base.
type ConfigAndBase = (Option<Value>, Option<Value>);

impl Merge<'_> {
    /// Merges a field that is a single leaf.
    pub(super) fn merge_leaf(
        &mut self,
        field: &'static Field,
        path: &Path,
        scope: &Scope<'_>,
        desired: &Value,
        upstream: Option<&Value>,
        synced: Option<&Value>,
    ) -> ConfigAndBase {
        self.outcome.managed.push(path.to_string());
        if !field.reported {
            return (Some(desired.clone()), None);
        }
        if defers_to_cloud(field, desired) {
            return (Some(desired.clone()), upstream.or(synced).cloned());
        }
        let equal = |a, b| values_equal(field, a, b);
        let Some(upstream) = upstream else {
            // The cloud does not report the field. Assume the base value or, for a create-only field, the requested one.
            let old_base = synced.or((field.usage == Use::Fixed).then_some(desired));
            if old_base.is_none_or(|old_base| !equal(Some(desired), Some(old_base))) {
                let difference = difference(path, Some(desired), None, synced, CHANGED_IN_SPEC);
                self.push_with_drift(field, path, Some(desired.clone()), difference);
            }
            return (Some(desired.clone()), old_base.cloned());
        };
        let upstream_unchanged = synced.is_none_or(|synced| equal(Some(upstream), Some(synced)));
        let base = match (scope.added, upstream_unchanged) {
            (true, _) => None,
            // The cloud's value may be more precise (`1.34.2` for `1.34`), so edits are detected against it.
            (false, true) => Some(upstream),
            (false, false) => synced,
        };
        if !upstream_unchanged && equal(Some(desired), base) && equal(Some(desired), Some(upstream))
        {
            // The cloud changed within the range that the config allows, for example by a patch version.
            return (Some(desired.clone()), Some(upstream.clone()));
        }
        let case = LeafValues {
            field,
            path,
            desired,
            upstream,
            base,
            owner: self.owning_switch(field, scope.upstream),
        };
        let action = classify(
            equal(Some(desired), base),
            equal(Some(upstream), base),
            equal(Some(desired), Some(upstream)),
        );
        self.apply_action(&case, action)
    }

    fn apply_action(&mut self, case: &LeafValues<'_>, action: MergeAction) -> ConfigAndBase {
        let LeafValues {
            field,
            path,
            desired,
            upstream,
            base,
            owner,
        } = *case;
        let both = |value: &Value| (Some(value.clone()), Some(value.clone()));
        let shown = |reason: &str| difference(path, Some(desired), Some(upstream), base, reason);
        match action {
            MergeAction::InStep => (Some(desired.clone()), base.cloned()),
            MergeAction::Agree => (
                Some(desired.clone()),
                self.advance_base(Some(desired), base).cloned(),
            ),
            MergeAction::Adopt => {
                if self.try_adopt(shown(CHANGED_IN_CLOUD)) {
                    both(upstream)
                } else {
                    (Some(desired.clone()), base.cloned())
                }
            }
            MergeAction::Push | MergeAction::Conflict => {
                // Automatic upgrades only raise a version, so a higher one in the spec does not conflict with them.
                let is_upgraded = field.version && owner.is_some();
                let action = if is_upgraded {
                    MergeAction::Push
                } else {
                    action
                };
                let rollback = versions::rollback(self.input.provider, path.0.len() > 1);
                let rejection = rejection_reason(
                    field,
                    (desired, upstream),
                    owner.filter(|_| !is_upgraded),
                    rollback,
                );
                let resolution = match (action, &rejection) {
                    (MergeAction::Push, None) => {
                        self.outcome.drift.push(shown(CHANGED_IN_SPEC));
                        Resolution::Push
                    }
                    (_, rejection) => {
                        let reason = rejection.as_deref().unwrap_or(CHANGED_ON_BOTH_SIDES);
                        self.resolve_conflict(shown(reason), rejection.is_none())
                    }
                };
                match resolution {
                    Resolution::Adopt => both(upstream),
                    Resolution::Hold => (Some(desired.clone()), base.cloned()),
                    Resolution::Push => {
                        self.queue_push(field, path, Some(desired.clone()));
                        (Some(desired.clone()), base.cloned())
                    }
                }
            }
        }
    }

    /// Merges the fields of an atomic group as one value. Only fields that the config sets take part.
    pub(super) fn merge_group(
        &mut self,
        members: &[&'static Field],
        scope: &Scope<'_>,
        desired: &Map<String, Value>,
        synced: Option<&Map<String, Value>>,
        config: &mut Map<String, Value>,
        base: &mut Map<String, Value>,
    ) {
        let members = members
            .iter()
            .filter(|field| non_null(desired.get(field.name)).is_some())
            .copied()
            .collect::<Vec<_>>();
        let disputed = scope.if_disputed(&members, synced);
        let scope = disputed.as_ref().unwrap_or(scope);
        let first = match members[..] {
            [] => return,
            [only] => {
                let path = scope.path.field(only.name);
                let of = |fields: &Map<String, Value>| non_null(fields.get(only.name)).cloned();
                let (upstream, old_base) =
                    (non_null(scope.upstream.get(only.name)), synced.and_then(of));
                let value = &desired[only.name];
                let (value, agreed) =
                    self.merge_leaf(only, &path, scope, value, upstream, old_base.as_ref());
                config.extend(value.map(|value| (only.name.to_owned(), value)));
                match agreed {
                    Some(agreed) => drop(base.insert(only.name.to_owned(), agreed)),
                    None if scope.added => mark_disputed(base, only.name),
                    None => {}
                }
                return;
            }
            [first, ..] => first,
        };
        let names = members.iter().map(|field| field.name).collect::<Vec<_>>();
        let path = scope.path.field(&names.join("+"));
        self.outcome.managed.push(path.to_string());
        let values = members
            .iter()
            .filter_map(|field| {
                let d = non_null(desired.get(field.name))?;
                let b = synced.and_then(|synced| non_null(synced.get(field.name)));
                let u = non_null(scope.upstream.get(field.name)).or(b);
                let b = if scope.added { None } else { b.or(u) };
                Some((*field, d, u, b))
            })
            .collect::<Vec<_>>();
        let all = |equal: &dyn Fn(&GroupMember<'_>) -> bool| values.iter().all(equal);
        // Clouds omit the autoscaling bounds while autoscaling is off.
        let d_is_u = all(&|(field, d, u, _)| u.is_none() || values_equal(field, Some(d), *u));
        let action = classify(
            all(&|(field, d, _, b)| values_equal(field, Some(d), *b)),
            all(&|(field, _, u, b)| values_equal(field, *u, *b)),
            d_is_u,
        );
        let action = match action {
            MergeAction::Push if d_is_u => MergeAction::Agree,
            action => action,
        };
        let object = |pick: &dyn Fn(&GroupMember<'_>) -> Option<Value>| {
            Value::Object(
                values
                    .iter()
                    .filter_map(|value| Some((value.0.name.to_owned(), pick(value)?)))
                    .collect(),
            )
        };
        let old_base = object(&|(_, _, _, b)| b.cloned());
        let case = LeafValues {
            field: first,
            path: &path,
            desired: &object(&|(_, d, _, _)| Some((*d).clone())),
            upstream: &object(&|(_, _, u, _)| u.cloned()),
            base: Some(&old_base),
            owner: None,
        };
        let (value, agreed) = self.apply_action(&case, action);
        for (into, from) in [(config, value), (&mut *base, agreed)] {
            if let Some(Value::Object(from)) = from {
                into.extend(from);
            }
        }
        for name in names.iter().filter(|_| scope.added) {
            if !base.contains_key(*name) {
                mark_disputed(base, name);
            }
        }
    }

    /// Queues a push and records the drift. A change to a create-only field becomes a conflict instead.
    pub(super) fn push_with_drift(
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
        self.queue_push(field, path, to);
    }

    /// Queues a push without recording drift.
    pub(super) fn queue_push(&mut self, field: &'static Field, path: &Path, to: Option<Value>) {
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
    pub(super) fn owning_switch(
        &self,
        field: &'static Field,
        item: &Value,
    ) -> Option<&'static str> {
        field.owners.iter().find_map(|owner| {
            let (pointer, switch) = match owner {
                Owner::Item(pointer) => (*pointer, item.pointer(pointer)),
                Owner::Cluster(pointer) => (*pointer, self.input.upstream.pointer(pointer)),
            };
            is_switch_on(switch?).then_some(&pointer[1..])
        })
    }
}

/// The inputs for merging one leaf.
struct LeafValues<'a> {
    field: &'static Field,
    path: &'a Path,
    desired: &'a Value,
    upstream: &'a Value,
    base: Option<&'a Value>,
    owner: Option<&'static str>,
}

/// Returns why the cloud would reject the desired value, if it would.
fn rejection_reason(
    field: &Field,
    (desired, upstream): (&Value, &Value),
    owner: Option<&'static str>,
    rollback: Option<&str>,
) -> Option<String> {
    if let Use::Fixed = field.usage {
        return Some("can only be set when the cluster or pool is created".into());
    }
    if let Some(owner) = owner {
        let owner = owner.replace("~1", "/");
        return Some(format!("the cloud sets it while {owner} is on"));
    }
    let (desired, upstream) = (desired.as_str()?, upstream.as_str()?);
    (field.version && is_older(desired, upstream)).then(|| match rollback {
        Some(how) => format!("the version cannot be downgraded through the spec: {how}"),
        None => "the version cannot be downgraded".into(),
    })
}

/// Returns whether a switch is on: `true`, an upgrade channel that changes the version, or a tag value other than `false`.
pub fn is_switch_on(switch: &Value) -> bool {
    match switch {
        Value::Bool(on) => *on,
        Value::String(channel) => {
            let off = ["", "none", "unspecified", "node-image", "false"];
            !off.contains(&channel.to_lowercase().as_str())
        }
        _ => false,
    }
}
