//! The verbs of resource requests, independent of HTTP. A verb takes a [`ResourceRequest`] and returns an [`ObjectResponse`], so
//! network clients and in-process controllers share one code path.
//!
//! - [`mod@read`]: get, and waiting for a revision
//! - [`list`]: list and its paging
//! - [`select`]: label and field selectors over stored objects
//! - [`watch`](mod@watch): watch streams
//! - [`create`], [`update`], [`patch`], [`delete`]: writes; [`write`](mod@write) has their common steps
//! - [`fast_path`]: the fast path for server-side apply and merge patch
//! - [`virtual_read`], [`virtual_watch`]: reads and watches of virtual resources
//! - [`managed`]: field management
//! - [`scale`]: the scale subresource

mod admission;
pub(crate) mod create;
pub(crate) mod delete;
mod fast_path;
pub(crate) mod list;
pub(crate) mod managed;
pub(crate) mod patch;
pub(crate) mod read;
pub(crate) mod scale;
pub(crate) mod select;
pub(crate) mod update;
pub(crate) mod virtual_read;
mod virtual_watch;
pub(crate) mod watch;
mod watch_events;
pub(crate) mod write;

use std::sync::Arc;

use evenkeel_store::{Fence, Key, Resource};
use jiff::Timestamp;

pub(crate) use crate::render::response::{ObjectResponse, Payload};
use crate::{
    audit::Annotations,
    auth::{Attributes, UserInfo},
    kind::{Kind, KindScope, RequestContext},
    status::StatusError,
};

/// A parsed and authorized resource request.
#[derive(Clone)]
pub(crate) struct ResourceRequest {
    pub user: Arc<UserInfo>,
    pub kind: Arc<Kind>,
    pub attributes: Attributes,
    pub namespace: Option<String>,
    /// The object's name, which is empty for a collection.
    pub name: String,
    pub subresource: Option<String>,
    /// The field manager to use if the options name none.
    pub manager: String,
    pub now: Timestamp,
    /// Whether the request is from an external client, whose implied actions need authorization. False for loopback clients.
    pub is_external: bool,
    /// The leadership term that fences the write, if it is made by the leader's controllers.
    pub leader: Option<Fence>,
    /// Where admission leaves annotations, if the request is audited.
    pub audit_annotations: Option<Annotations>,
}

impl ResourceRequest {
    pub(crate) fn resource(&self) -> Resource {
        self.kind.resource()
    }

    pub(crate) fn key(&self, name: &str) -> Key {
        Key::new(self.resource(), self.namespace.as_deref(), name)
    }

    pub(crate) fn context(&self, dry_run: bool) -> RequestContext {
        RequestContext {
            user: Arc::clone(&self.user),
            namespace: self.namespace.clone(),
            name: Some(self.name.clone()).filter(|name| !name.is_empty()),
            subresource: self.subresource.clone(),
            now: self.now,
            dry_run,
            labelled: false,
        }
    }

    pub(crate) fn is_namespaced(&self) -> bool {
        self.kind.scope == KindScope::Namespaced
    }

    pub(crate) fn not_found(&self, name: &str) -> StatusError {
        StatusError::not_found(self.kind.group, self.kind.plural, name)
    }

    pub(crate) fn conflict_error(&self, name: &str) -> StatusError {
        StatusError::conflict(
            self.kind.group,
            self.kind.plural,
            name,
            "the object has been modified; please apply your changes to the latest version and try again",
        )
    }
}
