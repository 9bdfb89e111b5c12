//! Handles to stored objects, for those who keep many of them.

use std::{fmt, sync::Arc};

use crate::{Key, Object, Revision, cache::packed::Packed};

/// One state of a stored object, in the form in which the watch cache holds it.
///
/// The cache holds an object that resembles one of the same name in another namespace as the difference between them. Each
/// [`Object`] that is read from it is then a copy, whereas a handle shares the cache's memory.
#[derive(Clone)]
pub struct Handle(pub(crate) Form);

#[derive(Clone)]
pub(crate) enum Form {
    Whole(Arc<Object>),
    Packed(Arc<Packed>),
}

impl Handle {
    /// Returns the object, which takes a copy if it is packed.
    pub fn object(&self) -> Arc<Object> {
        match &self.0 {
            Form::Whole(object) => Arc::clone(object),
            Form::Packed(packed) => Arc::new(packed.unpack()),
        }
    }

    pub fn key(&self) -> &Key {
        match &self.0 {
            Form::Whole(object) => &object.key,
            Form::Packed(packed) => &packed.key,
        }
    }

    pub fn revision(&self) -> Revision {
        match &self.0 {
            Form::Whole(object) => object.revision,
            Form::Packed(packed) => packed.revision,
        }
    }

    /// Returns the revision that created the object.
    pub fn created(&self) -> Revision {
        match &self.0 {
            Form::Whole(object) => object.created,
            Form::Packed(packed) => packed.created,
        }
    }

    /// Returns the length of the object's JSON.
    pub fn json_len(&self) -> usize {
        match &self.0 {
            Form::Whole(object) => object.json.len(),
            Form::Packed(packed) => packed.json_len,
        }
    }

    /// Returns whether two handles of one object hold the same state. A volatile write changes the state but not the revision.
    pub fn is_same_state(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (Form::Whole(one), Form::Whole(other)) if Arc::ptr_eq(one, other) => true,
            (Form::Packed(one), Form::Packed(other)) if Arc::ptr_eq(one, other) => true,
            _ => self.revision() == other.revision() && self.object().json == other.object().json,
        }
    }
}

impl From<Arc<Object>> for Handle {
    fn from(object: Arc<Object>) -> Self {
        Self(Form::Whole(object))
    }
}

impl fmt::Debug for Handle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?}@{}", self.key(), self.revision())
    }
}
