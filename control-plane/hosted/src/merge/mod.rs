//! What a config, its cloud, and what they last agreed on make of each other, leaf by leaf.
//!
//! Pure. The unit is the leaf: a scalar, a set, a struct that only makes sense as a whole, a group of such fields, one
//! key of a map, the presence of one item of a keyed list. A leaf is managed when the config has a value for it:
//!
//! - A leaf that is absent or null in the config is unmanaged: never compared, never sent, and it has no base.
//! - A leaf that has no base yet counts as having the cloud's value as its base: it is pushed when it differs.
//! - A managed map manages all of its keys: those that only the cloud has are adopted, and never removed there.
//! - A pool that only the cloud has is adopted where the cluster was created here; in an imported cluster it stays
//!   unmanaged. One that the config dropped after both agreed on it is deleted in the cloud.
//! - A value that the cloud does not say counts as what it was.

mod collection;
mod leaf;
pub mod overlay;
pub mod settle;
mod three_way;

use evenkeel_shared::hosted::{
    ConflictPolicy, Difference, Provider,
    table::{Field, Form},
};
pub use leaf::is_on;
pub use overlay::{fill, overlay};
use serde_json::{Map, Value};
pub use settle::{is_shown, settle};
pub use three_way::{Verdict, verdict};

use crate::{
    change::{Change, Path},
    equality::given,
};

/// What is merged.
#[derive(Clone, Copy, Debug)]
pub struct Input<'a> {
    /// The cloud.
    pub provider: Provider,
    /// d: the config.
    pub desired: &'a Value,
    /// u: the config as the cloud shows it.
    pub upstream: &'a Value,
    /// b: what they last agreed on; null when they never did.
    pub synced: &'a Value,
    /// What becomes of conflicts.
    pub policy: &'a ConflictPolicy,
    /// The last pool may be deleted.
    pub allow_last_pool: bool,
    /// The cloud was certainly read after the last edit here. Else that both sides are alike proves no agreement: the
    /// cloud may have been changed since, before that edit, and the base stays as it was.
    pub is_current: bool,
}

/// A leaf that the cloud is to have, with the call that carries it.
#[derive(Clone, Debug, PartialEq)]
pub struct Push {
    /// What is to change.
    pub change: Change,
    /// The call.
    pub call: &'static str,
    /// It is a version.
    pub version: bool,
}

/// What came of it.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Outcome {
    /// The config with what was adopted.
    pub config: Value,
    /// The new base.
    pub synced: Value,
    /// Leaves to push. Those of pools that exist have the pool's name as the second step.
    pub pushes: Vec<Push>,
    /// Pools to create: name and config.
    pub create: Vec<(String, Value)>,
    /// Pools to delete.
    pub delete: Vec<String>,
    /// Leaves that were taken over from the cloud.
    pub adopted: Vec<Difference>,
    /// Leaves that are left alone.
    pub conflicts: Vec<Difference>,
    /// Leaves that are to be pushed, with all their values.
    pub drift: Vec<Difference>,
    /// Paths of all managed leaves.
    pub managed: Vec<String>,
    /// Both sides seem to have made the same change: a later reading is to tell.
    pub is_open: bool,
}

/// Merges.
pub fn merge(input: &Input<'_>) -> Outcome {
    merged(input, None)
}

/// The same where the config cannot take over what the cloud has, for this reason: those leaves are left alone, and the others go
/// on.
pub fn merge_without_adopting(input: &Input<'_>, why: &str) -> Outcome {
    merged(input, Some(why))
}

fn merged(input: &Input<'_>, held: Option<&str>) -> Outcome {
    let mut merge = Merge {
        input: *input,
        held,
        outcome: Outcome::default(),
    };
    let empty = Map::new();
    let place = Place {
        path: Path::default(),
        upstream: input.upstream,
        added: false,
    };
    let (config, synced) = merge.fields(
        input.provider.fields(),
        &place,
        input.desired.as_object().unwrap_or(&empty),
        input.synced.as_object(),
    );
    merge.guard_last_pool();
    merge.outcome.config = config.into();
    merge.outcome.synced = synced.into();
    merge.outcome
}

struct Merge<'a> {
    input: Input<'a>,
    /// Why nothing can be adopted.
    held: Option<&'a str>,
    outcome: Outcome,
}

/// Where in the configs a struct is.
struct Place<'a> {
    path: Path,
    /// The struct upstream.
    upstream: &'a Value,
    /// It is not in the base although the list that holds it is: both sides added it.
    added: bool,
}

impl Place<'_> {
    /// The same for fields of which one is disputed.
    fn disputed(&self, fields: &[&Field], synced: Option<&Map<String, Value>>) -> Option<Self> {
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

/// A member of an item's base: the names of fields that both sides set when they added it, and never agreed on since.
const DISPUTED: &str = "disputed";

fn is_disputed(base: &Map<String, Value>, field: &str) -> bool {
    let names = base.get(DISPUTED).and_then(Value::as_array);
    let mut names = names.into_iter().flatten();
    given(base.get(field)).is_none() && names.any(|name| name == field)
}

fn dispute(base: &mut Map<String, Value>, field: &str) {
    let names = base
        .entry(DISPUTED)
        .or_insert_with(|| Value::Array(Vec::new()));
    if let Some(names) = names.as_array_mut() {
        names.push(field.into());
    }
}

impl Merge<'_> {
    /// One struct: its new config and its new base.
    fn fields(
        &mut self,
        fields: &'static [Field],
        place: &Place<'_>,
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
                    self.group(&members, place, desired, synced, &mut config, &mut base);
                }
                continue;
            }
            let Some(value) = given(desired.get(field.name)) else {
                continue;
            };
            let disputed = place.disputed(&[field], synced);
            let place = disputed.as_ref().unwrap_or(place);
            let path = place.path.field(field.name);
            let upstream = given(place.upstream.get(field.name));
            let known = synced.and_then(|synced| given(synced.get(field.name)));
            let (value, synced) = match (field.form, value) {
                (Form::Struct(fields), Value::Object(members)) => {
                    let place = Place {
                        path,
                        upstream: upstream.unwrap_or(&Value::Null),
                        added: place.added,
                    };
                    let known = known.and_then(Value::as_object);
                    let (config, base) = self.fields(fields, &place, members, known);
                    (Some(config.into()), Some(base.into()))
                }
                (Form::Map, Value::Object(members)) => {
                    self.map(field, &path, members, upstream, known, place.added)
                }
                (Form::Keyed(key, fields), Value::Array(items)) => {
                    let list = collection::List {
                        field,
                        key,
                        fields,
                        path,
                        pools: place.path.0.is_empty()
                            && field.name == self.input.provider.pools_field(),
                        added: place.added,
                    };
                    self.list(&list, items, upstream, known)
                }
                _ => self.leaf(field, &path, place, value, upstream, known),
            };
            if let Some(value) = value {
                config.insert(field.name.to_owned(), value);
            }
            match synced {
                Some(synced) => drop(base.insert(field.name.to_owned(), synced)),
                None if place.added && field.reported => dispute(&mut base, field.name),
                None => {}
            }
        }
        (config, base)
    }

    /// What the base becomes where both sides made the same change.
    fn agreed<'v>(
        &mut self,
        value: Option<&'v Value>,
        known: Option<&'v Value>,
    ) -> Option<&'v Value> {
        if self.input.is_current {
            return value;
        }
        self.outcome.is_open = true;
        known
    }

    /// A leaf of the cloud's becomes the config's; false: it cannot, and is left alone.
    fn adopts(&mut self, difference: Difference) -> bool {
        let Some(why) = self.held else {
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

    /// A leaf that both sides changed: the config's and the base's new value, and whether it is pushed, as the policy
    /// has it. `may_push`: the cloud would take it.
    fn resolve(&mut self, difference: Difference, may_push: bool) -> Resolution {
        match self.input.policy {
            ConflictPolicy::PreferUpstream => {
                if self.adopts(difference) {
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

    /// The last pool, or all of them, go only when that was said.
    fn guard_last_pool(&mut self) {
        let provider = self.input.provider;
        let there = self.input.upstream[provider.pools_field()]
            .as_array()
            .map_or(0, Vec::len);
        let delete = &self.outcome.delete;
        if self.input.allow_last_pool || delete.is_empty() || delete.len() < there {
            return;
        }
        for name in std::mem::take(&mut self.outcome.delete) {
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

/// What the policy makes of a conflict.
enum Resolution {
    Adopt,
    Push,
    Hold,
}

/// A leaf with its values.
fn difference(
    path: &Path,
    desired: Option<&Value>,
    upstream: Option<&Value>,
    synced: Option<&Value>,
    reason: impl Into<String>,
) -> Difference {
    Difference {
        path: path.to_string(),
        desired: given(desired).cloned(),
        upstream: given(upstream).cloned(),
        synced: given(synced).cloned(),
        reason: reason.into(),
    }
}
