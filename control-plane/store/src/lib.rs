//! The storage layer of the API server: objects, revisions and the watch cache.
//!
//! All of Evenkeel's state is stored as objects, each under a [`Key`]. Conditional transactions write them in one total order of
//! [`Revision`]s. Reads and watches are served from memory, which holds each object once, as the JSON that clients receive
//! or as its difference from a similar object. This crate has no knowledge of HTTP or of specific kinds.
//!
//! - [`key`]: object keys, and the scopes of lists and watches
//! - [`object`]: encoded objects and the insertion of `resourceVersion`
//! - [`handle`]: objects in the form in which memory holds them
//! - [`write`](mod@write): conditional transactions and their errors
//! - [`list`], [`watch`]: list queries and watch events
//! - [`store`]: the [`Store`] handle, which is the entry point
//! - [`engine`]: the storage backends (redb, etcd, memory) behind one trait
//! - [`encryption`]: encryption at rest
//! - [`timeline`]: the epochs by which a store notices that it has gone back
//! - [`snapshot`]: the whole content; [`repair`]: the record of repaired damage
//! - [`backup`]: the backup file; [`restore`](mod@restore): restore from one; [`migrate`](mod@migrate): copy one store into another

#![warn(unreachable_pub)]

pub mod backup;
mod batches;
mod cache;
mod delta;
pub mod encryption;
pub mod engine;
pub mod handle;
pub mod key;
pub mod list;
pub mod memory;
pub mod migrate;
pub mod object;
pub mod open;
pub mod options;
pub mod repair;
pub mod restore;
pub mod snapshot;
pub mod statistics;
pub mod store;
pub mod timeline;
pub mod watch;
pub mod write;

pub use encryption::Keyring;
pub use engine::leadership::{Fence, Leadership};
pub use handle::Handle;
pub use key::{Key, Resource, Scope};
pub use list::{Expired, HandleListing, ListQuery, Listing};
pub use migrate::{ContentSummary, MigrateError, migrate, migrate_into};
pub use object::{Attributes, Body, Object, Revision};
pub use open::OpenError;
pub use options::{AttributeExtractor, StoreOptions};
pub use restore::{RestoreSummary, restore};
pub use snapshot::Snapshot;
pub use statistics::Statistics;
pub use store::Store;
pub use timeline::Timeline;
pub use watch::{Event, EventKind, Lagged, Watch};
pub use write::{Change, CommitError, Precondition, Write};

/// The version of what is stored, in every engine: the layout, and the objects in it. A program refuses a store of a higher one.
pub const FORMAT: u32 = 5;
