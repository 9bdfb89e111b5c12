//! List queries and their results.

use std::sync::Arc;

use crate::{Handle, Object, Revision};

/// The page and the revision that a list request asks for.
#[derive(Clone, Debug, Default)]
pub struct ListQuery {
    /// Restricts the list to objects whose path sorts after this one.
    pub after: Option<String>,
    /// The maximum number of objects to return.
    pub limit: Option<usize>,
    /// The revision to list at. A future revision lists the current state; to wait for it, use
    /// [`Store::reached`](crate::Store::reached).
    pub at: Option<Revision>,
}

/// The result of a list, sorted by the bytes of the object paths.
#[derive(Clone, Debug)]
pub struct Listing {
    pub objects: Vec<Arc<Object>>,
    /// The revision of which this list is a consistent snapshot.
    pub revision: Revision,
    /// Whether the limit cut off objects that match the filter.
    pub more: bool,
    /// The number of remaining objects if `more` is set. It is exact only if the filter matches every object.
    pub remaining: Option<usize>,
}

/// A [`Listing`] of handles, whose size does not depend on that of the objects.
#[derive(Clone, Debug)]
pub struct HandleListing {
    pub handles: Vec<Handle>,
    pub revision: Revision,
    pub more: bool,
    pub remaining: Option<usize>,
}

impl HandleListing {
    /// Builds an unpaginated list.
    pub(crate) fn all(handles: Vec<Handle>, revision: Revision) -> Self {
        Self {
            handles,
            revision,
            more: false,
            remaining: None,
        }
    }
}

impl From<HandleListing> for Listing {
    fn from(listing: HandleListing) -> Self {
        Self {
            objects: listing.handles.iter().map(Handle::object).collect(),
            revision: listing.revision,
            more: listing.more,
            remaining: listing.remaining,
        }
    }
}

/// The requested revision is older than the retained history. The client must relist.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("revision {requested} is too old: the oldest available revision is {oldest}")]
pub struct Expired {
    pub requested: Revision,
    pub oldest: Revision,
}
