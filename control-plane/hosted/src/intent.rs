//! Holds harmful changes that no edit asked for.
//!
//! The merge sees only that the spec differs from its base. That also happens when an outdated file is applied again, at an
//! import and after a restore. So the values that would come from those are recorded as stale. A harmful push of a stale value is
//! taken out of the merge's outcome until the user confirms it.

use std::{
    collections::{BTreeMap, BTreeSet},
    hash::{BuildHasher as _, BuildHasherDefault, DefaultHasher},
};

use evenkeel_shared::hosted::{
    HostedClusterStatus, Provider,
    intent::{CONFIRM, HeldOperation, StaleValue},
};
use evenkeel_shared::upgrade::{EDIT_ANNOTATION, SpecEdit};
use serde_json::Value;

use crate::{
    change::{Change, Path},
    merge::{self, MergeOutcome},
    operation::Operation,
    risk::{self, Effect, Risk},
    versions,
};

pub(crate) const CHANGED_IN_CLOUD: &str = "ChangedInCloud";
const APPLIED_FILE: &str = "AppliedFile";
pub(crate) const IMPORT: &str = "Import";
pub(crate) const RESTORE: &str = "Restore";
/// Why an operation is held after a restore.
pub(crate) const RESTORED: &str = "it comes from a restored backup";
const AUTOSCALED: &str = "Autoscaled";
/// The path of a held operation that concerns no field.
pub(crate) const WHOLE_CLUSTER: &str = "cluster";
/// The number of stale values of one leaf. An autoscaler adds one at every refresh.
const MAX_PER_LEAF: usize = 8;
/// The annotation in which a client-side apply keeps its file.
const LAST_APPLIED: &str = "kubectl.kubernetes.io/last-applied-configuration";

type Leaves = BTreeMap<String, Value>;

/// The inputs of one merge.
pub(crate) struct Situation<'a> {
    pub provider: Provider,
    /// The HostedCluster.
    pub object: &'a Value,
    pub upstream: &'a Value,
    /// The base, without the changes of `succeeded`.
    pub base: &'a Value,
    /// The operation that has succeeded since the last merge.
    pub succeeded: Option<Operation>,
    /// The cause for which no difference between the spec and the cloud counts as an edit. It is empty if there is none.
    pub unreviewed: &'a str,
}

/// Returns the leaves that `earlier` manages and has other values for than `later`, with its values.
fn differences<'a>(
    earlier: &'a Leaves,
    later: &'a Leaves,
) -> impl Iterator<Item = (&'a String, Option<&'a Value>)> {
    let changed = earlier
        .iter()
        .filter(|(path, value)| later.get(*path) != Some(value));
    // The absence of a pool or a key is a value if its list or map is managed.
    let is_absent = |path: &&String| {
        let parent = path
            .strip_suffix(']')
            .and_then(|path| path.rsplit_once('['));
        !earlier.contains_key(*path)
            && parent.is_some_and(|(parent, _)| earlier.contains_key(parent))
    };
    let added = later.keys().filter(is_absent).map(|path| (path, None));
    changed
        .map(|(path, value)| (path, Some(value)))
        .chain(added)
}

/// Returns the path of the pool that a leaf belongs to, if any.
fn pool_of(provider: Provider, path: &str) -> Option<&str> {
    path.starts_with(provider.pools_field())
        .then(|| path.split_inclusive(']').next())
        .flatten()
        .filter(|pool| pool.ends_with(']'))
}

/// Returns whether a cause concerns the spec's current value, and so ends when that changes.
fn is_about_spec(cause: &str) -> bool {
    [IMPORT, RESTORE, AUTOSCALED].contains(&cause)
}

fn record(status: &mut HostedClusterStatus, path: &str, value: Option<&Value>, cause: &str) {
    let values = &mut status.stale_values;
    let known: Vec<_> = (0..values.len())
        .filter(|i| values[*i].path == path)
        .collect();
    if let Some(i) = known.iter().find(|i| values[**i].value.as_ref() == value) {
        if is_about_spec(&values[*i].cause) && !is_about_spec(cause) {
            cause.clone_into(&mut values[*i].cause);
        }
        return;
    }
    if known.len() >= MAX_PER_LEAF {
        // The first value is the one that a user wrote.
        values.remove(known[1]);
    }
    values.push(StaleValue {
        path: path.to_owned(),
        value: value.cloned(),
        cause: cause.to_owned(),
    });
}

impl Situation<'_> {
    fn config(&self) -> &Value {
        &self.object["spec"][self.provider.config_field()]
    }

    fn annotation(&self, name: &str) -> &str {
        self.object["metadata"]["annotations"][name]
            .as_str()
            .unwrap_or_default()
    }

    /// Returns whether a change is the step of a FleetUpgrade, which has asked its own questions after a rollback or a restore.
    fn is_step(&self, change: &Change) -> bool {
        serde_json::from_str(self.annotation(EDIT_ANNOTATION)).is_ok_and(
            |SpecEdit { pool, version, .. }| {
                change.path == versions::path(self.provider, &pool)
                    && change.to == Some(version.into())
            },
        )
    }

    fn leaves(&self, config: &Value) -> Leaves {
        risk::leaves(self.provider, config)
    }

    fn settled_base(&self) -> Leaves {
        let settle =
            |operation| self.leaves(&merge::apply_to_base(self.provider, self.base, operation));
        self.succeeded
            .as_ref()
            .map_or_else(|| self.leaves(self.base), settle)
    }

    /// Updates the stale values with the outcome of a merge.
    pub(crate) fn remember(&self, status: &mut HostedClusterStatus, outcome: &MergeOutcome) {
        let file: Value = serde_json::from_str(self.annotation(LAST_APPLIED)).unwrap_or_default();
        let file = self.leaves(&file["spec"][self.provider.config_field()]);
        let (desired, upstream, base) = (
            self.leaves(self.config()),
            self.leaves(self.upstream),
            self.settled_base(),
        );
        let (old_base, adopted) = (self.leaves(self.base), self.leaves(&outcome.config));
        // After a creation, only the merge's own base knows what the request has carried.
        let next_base = self.leaves(&outcome.synced);
        // While a base has the pool, its removal is still pushed if the console creates it again.
        let is_gone = |stale: &&StaleValue| {
            let sides = [&desired, &upstream, &base, &next_base];
            stale.value.is_none() && !sides.iter().any(|side| side.contains_key(&stale.path))
        };
        let gone: BTreeSet<_> = status
            .stale_values
            .iter()
            .filter(is_gone)
            .map(|stale| stale.path.clone())
            .collect();
        status.stale_values.retain(|stale| {
            let (path, value) = (stale.path.as_str(), stale.value.as_ref());
            let is_in_spec = desired.get(path) == value;
            // A push supersedes the earlier values, unless the spec has gone back to one. Its own value stays stale if the cloud
            // has left that already.
            let is_superseded = if base.get(path) == value {
                upstream.get(path) == value
            } else {
                !is_in_spec
            };
            let is_pushed = old_base.get(path) != base.get(path) && is_superseded;
            let has_file_caught_up = file.get(path).is_some_and(|value| {
                [&desired, &upstream, &base]
                    .iter()
                    .all(|side| side.get(path) == Some(value))
            });
            let is_edited = is_about_spec(&stale.cause) && !is_in_spec;
            !(is_pushed
                || has_file_caught_up
                || is_edited
                || gone.contains(path)
                || pool_of(self.provider, path).is_some_and(|pool| gone.contains(pool)))
        });
        for (path, value) in differences(&desired, &adopted) {
            record(status, path, value, CHANGED_IN_CLOUD);
        }
        for (path, value) in differences(&file, &adopted) {
            record(status, path, value, APPLIED_FILE);
        }
        if self.config()["imported"] == true && self.base.is_null() {
            for (path, value) in desired
                .iter()
                .filter(|(path, value)| upstream.get(*path) != Some(value))
            {
                record(status, path, Some(value), IMPORT);
            }
        }
        if !self.unreviewed.is_empty() {
            // A change that the cloud already shows is pushed after all if the console takes it back before the base has it.
            let others = [&upstream, &base, &next_base];
            for (path, value) in others.iter().flat_map(|other| differences(&adopted, other)) {
                record(status, path, value, self.unreviewed);
            }
        }
    }

    /// Takes the held changes out of `outcome`, and lists them in `status`. A confirmed one whose path is `released` stays
    /// confirmed. `token` makes the IDs of new ones unique.
    pub(crate) fn hold(
        &self,
        status: &mut HostedClusterStatus,
        outcome: &mut MergeOutcome,
        released: &[String],
        token: &str,
    ) {
        let earlier = std::mem::take(&mut status.held_operations);
        let sides = [
            self.leaves(self.config()),
            self.leaves(self.upstream),
            self.settled_base(),
        ];
        let mut may_run = |change: Change, operation: Operation| {
            let effects = risk::effects(self.provider, self.upstream, &operation);
            let reasons: Vec<_> = effects
                .iter()
                .filter_map(|effect| hold_reason(status, effect, &sides))
                .collect();
            let Some(reason) = reasons.first() else {
                return true;
            };
            let (path, desired) = (change.path.to_string(), change.to);
            let known = earlier
                .iter()
                .find(|held| held.path == path && held.desired == desired);
            let id = known.map_or_else(|| new_id(&path, token), |held| held.id.clone());
            let confirmed = is_confirmed(self.object, &id)
                || (known.is_some_and(|held| held.confirmed) && released.contains(&path));
            let (risk, effect) = summarize(&effects);
            status.held_operations.push(HeldOperation {
                id,
                path,
                desired,
                risk: risk.to_string(),
                effect,
                reason: (*reason).to_owned(),
                confirmed,
            });
            confirmed
        };
        outcome.pushes.retain(|push| {
            let (call, changes) = (push.call.to_owned(), vec![push.change.clone()]);
            self.is_step(&push.change)
                || may_run(
                    push.change.clone(),
                    Operation::UpdateCluster { call, changes },
                )
        });
        outcome.delete.retain(|name| {
            let path = Path::default().field(self.provider.pools_field()).key(name);
            may_run(
                Change { path, to: None },
                Operation::DeletePool { name: name.clone() },
            )
        });
        // Half of a stale list of authorized networks could lock everyone out, so its removals wait for its additions.
        let is_network = |path: &str| path.starts_with("masterAuthorizedNetworks");
        if status
            .held_operations
            .iter()
            .any(|held| !held.confirmed && is_network(&held.path))
        {
            outcome.pushes.retain(|push| {
                let path = push.change.path.to_string();
                let is_stale = |stale: &StaleValue| stale.path == path && stale.value.is_none();
                !(is_network(&path)
                    && push.change.to.is_none()
                    && status.stale_values.iter().any(is_stale))
            });
        }
    }
}

/// Returns why an effect needs a confirmation, if it does.
fn hold_reason(
    status: &mut HostedClusterStatus,
    effect: &Effect,
    [desired, upstream, base]: &[Leaves; 3],
) -> Option<&'static str> {
    let (path, value) = (effect.path.as_str(), desired.get(&effect.path));
    // The fields of an atomic group are sent together, also those that nobody edited.
    if effect.risk != Risk::Safe && value.is_some() && value == base.get(path) {
        return Some("only a related field has changed in the spec");
    }
    if effect.is_autoscalable && effect.risk != Risk::Safe {
        let has_moved = |stale: &StaleValue| stale.path == path && stale.cause == CHANGED_IN_CLOUD;
        if base.get(path) != upstream.get(path) || status.stale_values.iter().any(has_moved) {
            record(status, path, value, AUTOSCALED);
        }
    }
    let mut known = status
        .stale_values
        .iter()
        .filter(|stale| stale.path == path)
        .enumerate();
    let (index, stale) = known.find(|(_, stale)| stale.value.as_ref() == value)?;
    // Adding nodes is held only where a file and an autoscaler would take turns.
    if effect.risk == Risk::Safe
        && stale.cause != APPLIED_FILE
        && (index > 0 || stale.cause != CHANGED_IN_CLOUD)
    {
        return None;
    }
    Some(match stale.cause.as_str() {
        IMPORT => "the cloud had another value at the import",
        RESTORE => RESTORED,
        AUTOSCALED => "an autoscaler may be sizing the pool",
        APPLIED_FILE => "the applied file lacks a later change",
        _ => "the spec went back to its state before a change in the cloud",
    })
}

/// Returns the highest risk of some effects, and one phrase for all of them.
pub(crate) fn summarize(effects: &[Effect]) -> (Risk, String) {
    let phrases: BTreeSet<_> = effects.iter().map(|effect| effect.what.as_str()).collect();
    let risk = effects
        .iter()
        .map(|effect| effect.risk)
        .max()
        .unwrap_or_default();
    (risk, Vec::from_iter(phrases).join(" and "))
}

/// Returns an ID that shows its path and is never used again, so that a confirmation left in a file releases nothing later.
pub(crate) fn new_id(path: &str, token: &str) -> String {
    let words: Vec<_> = path
        .split(|c: char| !c.is_ascii_alphanumeric())
        .filter(|word| !word.is_empty())
        .collect();
    let hash = BuildHasherDefault::<DefaultHasher>::default().hash_one((path, token));
    format!("{}-{:08x}", words.join("-").to_lowercase(), hash >> 32)
}

/// Returns whether the annotation of a HostedCluster confirms an ID.
pub(crate) fn is_confirmed(object: &Value, id: &str) -> bool {
    let named = object["metadata"]["annotations"][CONFIRM].as_str();
    (named.unwrap_or_default().split(',')).any(|named| named.trim() == id)
}

/// Returns the annotation that confirms an ID, as `KEY=VALUE`.
pub(crate) fn confirmation(id: &str) -> String {
    format!("{CONFIRM}={id}")
}

/// Describes a held change, and how to release it.
pub(crate) fn describe(held: &HeldOperation) -> String {
    let HeldOperation {
        id,
        path,
        effect,
        reason,
        ..
    } = held;
    let otherwise = if path == WHOLE_CLUSTER {
        ""
    } else {
        "correct the spec, or "
    };
    format!(
        "{path}: would {effect}, and awaits confirmation because {reason}; {otherwise}confirm with the annotation {CONFIRM}={id}"
    )
}
