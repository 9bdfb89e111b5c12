//! Three-way merge of the desired config (d), the upstream config (u) and the base (b), which they last agreed on.
//!
//! The merge is pure and works on leaves. A leaf is a scalar, a set, an atomic struct, an atomic group of fields, one map
//! key, or the presence of one item in a keyed list. A leaf is managed if the config has a value for it:
//!
//! - A leaf that is absent or null in the config is unmanaged: it is never compared or sent, and has no base.
//! - A leaf without a base takes the cloud's value as its base, so it is pushed if it differs.
//! - A managed map manages all its keys. Keys that only the cloud has are adopted, not removed from the cloud.
//! - A pool that only the cloud has is adopted if Evenkeel created the cluster, and stays unmanaged in an imported
//!   cluster. A pool that is in the base and was removed from the config is deleted in the cloud.
//! - A pool that the cloud provisions by itself is never adopted, changed or deleted.
//! - A value that the cloud does not report counts as unchanged.

mod collection;
pub(crate) mod creation;
mod leaf;
pub mod overlay;
pub mod settle;
mod three_way;

pub use collection::is_auto_provisioned;
use evenkeel_shared::hosted::{
    ConflictPolicy, Difference, Provider,
    intent::{ConflictChoice, Side},
    table::{Field, Form},
};
pub use leaf::is_switch_on;
pub(crate) use overlay::fill_from_upstream;
pub use overlay::overlay;
use serde_json::{Map, Value};
pub use settle::{apply_to_base, is_visible_upstream};
pub(crate) use three_way::{MergeAction, classify};

use crate::{
    capacity,
    change::{Change, Path},
    equality::non_null,
};

/// The inputs of a merge.
#[derive(Clone, Copy, Debug)]
pub struct MergeInput<'a> {
    /// The cloud provider.
    pub provider: Provider,
    /// The desired config (d), from the spec.
    pub desired: &'a Value,
    /// The upstream config (u), as the cloud reports it.
    pub upstream: &'a Value,
    /// The base (b): the values that both sides last agreed on. It is null before the first sync.
    pub synced: &'a Value,
    /// How conflicts are resolved.
    pub policy: &'a ConflictPolicy,
    /// Whether the last node pool may be deleted.
    pub allow_last_pool: bool,
    /// Whether `upstream` is known to be newer than the last edit of the spec. If not, equal values do not prove agreement,
    /// because the cloud may have changed between the read and the edit, so the base is not advanced.
    pub is_current: bool,
}

/// A change to push, with the cloud API call that applies it.
#[derive(Clone, Debug, PartialEq)]
pub struct Push {
    /// The leaf and its new value.
    pub change: Change,
    /// The name of the call in the field table.
    pub call: &'static str,
    /// Whether the leaf is a Kubernetes version.
    pub version: bool,
}

/// The result of a merge.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MergeOutcome {
    /// The config, including adopted values.
    pub config: Value,
    /// The new base.
    pub synced: Value,
    /// The leaves to push. For a leaf of an existing pool, the second path segment is the pool's name.
    pub pushes: Vec<Push>,
    /// The name and config of each pool to create.
    pub create: Vec<(String, Value)>,
    /// The names of the pools to delete.
    pub delete: Vec<String>,
    /// The leaves that were adopted from the cloud.
    pub adopted: Vec<Difference>,
    /// The conflicting leaves, which stay unchanged on both sides.
    pub conflicts: Vec<Difference>,
    /// The leaves to push, with their desired, upstream and base values.
    pub drift: Vec<Difference>,
    /// The paths of all managed leaves.
    pub managed: Vec<String>,
    /// Whether both sides appear to have made the same change, which a later refresh must confirm.
    pub is_open: bool,
}

/// Merges the desired and upstream configs against their base. `choices` override the policy for single conflicts.
///
/// `adoption_error` says why the spec cannot be updated. Leaves that would be adopted then become conflicts with that reason.
pub fn merge(
    input: &MergeInput<'_>,
    adoption_error: Option<&str>,
    choices: &[ConflictChoice],
    failed_pools: &[String],
) -> MergeOutcome {
    let mut merge = Merge {
        input: *input,
        adoption_error,
        choices,
        outcome: MergeOutcome::default(),
    };
    let empty = Map::new();
    let scope = Scope {
        path: Path::default(),
        upstream: input.upstream,
        added: false,
    };
    let (config, synced) = merge.merge_fields(
        input.provider.fields(),
        &scope,
        input.desired.as_object().unwrap_or(&empty),
        input.synced.as_object(),
    );
    merge.guard_last_pool(failed_pools);
    merge.outcome.config = config.into();
    merge.outcome.synced = synced.into();
    merge.outcome
}

struct Merge<'a> {
    input: MergeInput<'a>,
    /// The reason why adoption is impossible, if it is.
    adoption_error: Option<&'a str>,
    choices: &'a [ConflictChoice],
    outcome: MergeOutcome,
}

/// The position of the struct that is being merged.
struct Scope<'a> {
    path: Path,
    /// The upstream value of the struct.
    upstream: &'a Value,
    /// Whether both sides added the struct independently: its list is in the base, but the struct is not.
    added: bool,
}

impl Scope<'_> {
    /// Returns this scope with `added` set if any of the fields is disputed.
    fn if_disputed(&self, fields: &[&Field], synced: Option<&Map<String, Value>>) -> Option<Self> {
        let base = synced?;
        let mut fields = fields.iter();
        let is_any = fields.any(|field| is_disputed(base, field.name));
        is_any.then(|| Self {
            path: self.path.clone(),
            upstream: self.upstream,
            added: true,
        })
    }
}

/// A key in an item's base that lists the fields that both sides set differently when they added the item, until they agree.
const DISPUTED: &str = "disputed";

fn is_disputed(base: &Map<String, Value>, field: &str) -> bool {
    let names = base.get(DISPUTED).and_then(Value::as_array);
    let mut names = names.into_iter().flatten();
    non_null(base.get(field)).is_none() && names.any(|name| name == field)
}

fn mark_disputed(base: &mut Map<String, Value>, field: &str) {
    let names = base
        .entry(DISPUTED)
        .or_insert_with(|| Value::Array(Vec::new()));
    if let Some(names) = names.as_array_mut() {
        names.push(field.into());
    }
}

impl Merge<'_> {
    /// Merges one struct and returns its new config and its new base.
    fn merge_fields(
        &mut self,
        fields: &'static [Field],
        scope: &Scope<'_>,
        desired: &Map<String, Value>,
        synced: Option<&Map<String, Value>>,
    ) -> (Map<String, Value>, Map<String, Value>) {
        let mut config = desired.clone();
        let mut base = Map::new();
        for field in fields.iter().filter(|field| field.is_merged()) {
            if let Some(group) = field.group {
                let members = fields.iter().filter(|other| other.group == Some(group));
                let members = members.collect::<Vec<_>>();
                if members[0].name == field.name {
                    self.merge_group(&members, scope, desired, synced, &mut config, &mut base);
                }
                continue;
            }
            let Some(value) = non_null(desired.get(field.name)) else {
                continue;
            };
            let disputed = scope.if_disputed(&[field], synced);
            let scope = disputed.as_ref().unwrap_or(scope);
            let path = scope.path.field(field.name);
            let upstream = non_null(scope.upstream.get(field.name));
            let old_base = synced.and_then(|synced| non_null(synced.get(field.name)));
            let (value, synced) = match (field.form, value) {
                (Form::Struct(fields), Value::Object(members)) => {
                    let scope = Scope {
                        path,
                        upstream: upstream.unwrap_or(&Value::Null),
                        added: scope.added,
                    };
                    let old_base = old_base.and_then(Value::as_object);
                    let (config, base) = self.merge_fields(fields, &scope, members, old_base);
                    (Some(config.into()), Some(base.into()))
                }
                (Form::Map, Value::Object(members)) => {
                    self.merge_map(field, &path, members, upstream, old_base, scope.added)
                }
                (Form::Keyed(key, fields), Value::Array(items)) => {
                    let list = collection::KeyedList {
                        field,
                        key,
                        fields,
                        path,
                        pools: scope.path.0.is_empty()
                            && field.name == self.input.provider.pools_field(),
                        added: scope.added,
                    };
                    self.merge_list(&list, items, upstream, old_base)
                }
                _ => self.merge_leaf(field, &path, scope, value, upstream, old_base),
            };
            if let Some(value) = value {
                config.insert(field.name.to_owned(), value);
            }
            match synced {
                Some(synced) => drop(base.insert(field.name.to_owned(), synced)),
                None if scope.added && field.reported => mark_disputed(&mut base, field.name),
                None => {}
            }
        }
        (config, base)
    }

    /// Returns the new base of a leaf that both sides changed alike. The old base stays if the upstream read may be stale.
    fn advance_base<'v>(
        &mut self,
        value: Option<&'v Value>,
        old_base: Option<&'v Value>,
    ) -> Option<&'v Value> {
        if self.input.is_current {
            return value;
        }
        self.outcome.is_open = true;
        old_base
    }

    /// Records the adoption of an upstream value. If adoption is impossible, records a conflict and returns false.
    fn try_adopt(&mut self, difference: Difference) -> bool {
        let Some(why) = self.adoption_error else {
            self.outcome.adopted.push(difference);
            return true;
        };
        let reason = why.to_owned();
        self.outcome.conflicts.push(Difference {
            reason,
            ..difference
        });
        false
    }

    /// Applies the user's choice or the conflict policy to a leaf that both sides changed, and records the result. `may_push` says whether the
    /// cloud would accept the desired value.
    fn resolve_conflict(&mut self, difference: Difference, may_push: bool) -> Resolution {
        let choice = self
            .choices
            .iter()
            .find(|choice| choice.is_about(&difference));
        let policy = match choice.map(|choice| choice.keep) {
            Some(Side::Desired) => &ConflictPolicy::PreferDesired,
            Some(Side::Upstream) => &ConflictPolicy::PreferUpstream,
            None => self.input.policy,
        };
        match policy {
            ConflictPolicy::PreferUpstream => {
                if self.try_adopt(difference) {
                    Resolution::Adopt
                } else {
                    Resolution::Hold
                }
            }
            ConflictPolicy::PreferDesired if may_push => {
                self.outcome.drift.push(difference);
                Resolution::Push
            }
            _ => {
                self.outcome.conflicts.push(difference);
                Resolution::Hold
            }
        }
    }

    /// Turns the deletion of all pools that work into conflicts, unless the annotation allows it. If none works, all count.
    fn guard_last_pool(&mut self, failed_pools: &[String]) {
        let provider = self.input.provider;
        let (failed, working): (Vec<_>, Vec<_>) = capacity::pools(provider, self.input.upstream)
            .filter(|(_, pool)| !is_auto_provisioned(pool))
            .map(|(name, _)| name.to_owned())
            .partition(|name| failed_pools.contains(name));
        let last = if working.is_empty() { failed } else { working };
        let delete = &mut self.outcome.delete;
        if self.input.allow_last_pool || !last.iter().all(|name| delete.contains(name)) {
            return;
        }
        delete.retain(|name| !last.contains(name));
        for name in last {
            let path = Path::default().field(provider.pools_field()).key(&name);
            let path = path.to_string();
            self.outcome.drift.retain(|drift| drift.path != path);
            self.outcome.conflicts.push(Difference {
                path,
                reason: "the last pool is deleted only with the annotation \
                         hosted.evenkeel.io/allow-deleting-last-pool: \"true\""
                    .into(),
                ..Difference::default()
            });
        }
    }
}

/// The result of applying the conflict policy.
enum Resolution {
    Adopt,
    Push,
    Hold,
}

/// Builds the status entry for a leaf.
fn difference(
    path: &Path,
    desired: Option<&Value>,
    upstream: Option<&Value>,
    synced: Option<&Value>,
    reason: impl Into<String>,
) -> Difference {
    Difference {
        path: path.to_string(),
        desired: non_null(desired).cloned(),
        upstream: non_null(upstream).cloned(),
        synced: non_null(synced).cloned(),
        reason: reason.into(),
    }
}
