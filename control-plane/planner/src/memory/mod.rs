//! What the planner remembers between reconciles.
//!
//! A binding, a Work and a StagedRollout each have one versioned record, in [`ANNOTATION`]. It is part of the object so that a decision and
//! its memory are one write, and a crash cannot part them. The passes see the object as [`Tracked`], without that annotation:
//! `observe::decode` takes it out, and `deliver::encode` puts it back.

pub mod binding;
pub mod moves;
pub mod rollout;
pub mod work;

use std::{
    collections::BTreeMap,
    fmt::Debug,
    ops::{Deref, DerefMut},
};

use evenkeel_shared::{binding::ResourceBinding, rollout::StagedRollout, work::Work};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::{Serialize, de::DeserializeOwned};

use self::{binding::BindingMemory, rollout::RolloutMemory, work::WorkMemory};

/// The annotation with an object's record as JSON. An object with an empty record has none.
pub const ANNOTATION: &str = "placement.evenkeel.io/memory";
/// A change of a record's layout raises this, and brings a conversion in the crate `migrate`.
pub const VERSION: u32 = 2;

pub type ByCluster<T> = BTreeMap<String, T>;
pub type TrackedBinding = Tracked<ResourceBinding>;
pub type TrackedWork = Tracked<Work>;
pub type TrackedRollout = Tracked<StagedRollout>;

/// A kind of object on which the planner keeps a record.
pub trait HasMemory {
    type Memory: Clone + Debug + Default + PartialEq + Serialize + DeserializeOwned;

    fn metadata_mut(&mut self) -> &mut ObjectMeta;

    /// Shows or hides the suspension that the record says is a hold's.
    fn set_held(&mut self, _memory: &Self::Memory, _is_shown: bool) {}
}

impl HasMemory for ResourceBinding {
    type Memory = BindingMemory;

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

impl HasMemory for Work {
    type Memory = WorkMemory;

    fn set_held(&mut self, memory: &WorkMemory, is_shown: bool) {
        if memory.held.is_some() {
            self.spec.suspend_dispatching = is_shown;
        }
    }

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

impl HasMemory for StagedRollout {
    type Memory = RolloutMemory;

    fn metadata_mut(&mut self) -> &mut ObjectMeta {
        &mut self.metadata
    }
}

/// An API object with its decoded record.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Tracked<T: HasMemory> {
    pub object: T,
    pub memory: T::Memory,
    /// The text of a record that could not be decoded. Taking that for an empty one would forget a backoff, a finished Job or a
    /// rejected revision, so its template is left as it is.
    pub unreadable: Option<String>,
}

impl<T: HasMemory> Deref for Tracked<T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.object
    }
}

impl<T: HasMemory> DerefMut for Tracked<T> {
    fn deref_mut(&mut self) -> &mut T {
        &mut self.object
    }
}

impl TrackedWork {
    /// Returns a copy for an update. The status is the agent's.
    #[must_use]
    pub fn without_status(&self) -> Self {
        let mut work = self.clone();
        work.status = None;
        work
    }

    /// Returns whether an update from one Work to the other would change nothing.
    pub fn is_same_as(&self, other: &Self) -> bool {
        self.spec == other.spec && self.metadata == other.metadata && self.memory == other.memory
    }
}

impl TrackedBinding {
    /// Returns whether an update from one binding to the other would change nothing.
    pub fn is_same_as(&self, other: &Self) -> bool {
        self.spec == other.spec && self.metadata == other.metadata && self.memory == other.memory
    }
}
