//! The audit log: one line of JSON for each event, in the format of `audit.k8s.io/v1` Event.
//!
//! 1. A request is logged once, at stage `ResponseComplete`, or at `Panic` if its handler panicked. A watch is also logged at
//!    `ResponseStarted`.
//! 2. The [`Level`] selects what is logged: nothing, metadata, also the request body, or also the response to a write.
//!    Responses to reads are never logged: they can be large, and they record no change.
//! 3. Resources that hold secrets are logged at `Metadata` at most. Of their errors only the reason is logged, because error
//!    messages quote the object.
//! 4. Successful heartbeats are not logged: a fleet of ten thousand clusters sends thousands a second. Rejected heartbeats
//!    are logged.
//! 5. Logging never delays a request: [`Sink::write`] does not block.

mod event;
mod record;

use std::sync::Arc;

pub(crate) use self::{
    event::AuditedRequest,
    record::{Annotations, AuditContext, WatchAuditGuard},
};
use crate::auth::{Attributes, UserInfo};

/// The audit level: how much of a request is logged.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// The request is not logged.
    None,
    /// The user, verb, resource, timestamps and response status.
    Metadata,
    /// Metadata and the request body.
    Request,
    /// Metadata, the request body and, for writes, the response body.
    RequestResponse,
}

impl Level {
    fn as_str(self) -> &'static str {
        match self {
            Self::None => "None",
            Self::Metadata => "Metadata",
            Self::Request => "Request",
            Self::RequestResponse => "RequestResponse",
        }
    }
}

/// The audit backend, which receives serialized events.
pub trait Sink: Send + Sync {
    /// Writes one line, which has no trailing newline. Must not block: if its buffer is full, the sink drops and counts the line.
    fn write(&self, line: Vec<u8>);
}

/// A predicate that returns whether a request is a heartbeat.
pub type IsHeartbeat = Arc<dyn Fn(&UserInfo, &Attributes) -> bool + Send + Sync>;

/// The audit policy and backend.
#[derive(Clone)]
pub struct Audit {
    /// The highest level at which any request is logged.
    pub level: Level,
    /// Resources that are logged at [`Level::Metadata`] at most, as group and plural. `plural/subresource` matches only that
    /// subresource: `("", "secrets")`, `("", "serviceaccounts/token")`.
    pub confidential: &'static [(&'static str, &'static str)],
    /// Non-resource paths that are not logged, including the paths below them.
    pub silent: &'static [&'static str],
    /// Identifies heartbeats, which are logged only if they fail.
    pub is_heartbeat: IsHeartbeat,
    /// The backend that receives the events.
    pub sink: Arc<dyn Sink>,
}

impl Audit {
    pub(crate) fn is_confidential(&self, attributes: &Attributes) -> bool {
        self.confidential.iter().any(|(group, name)| {
            let (resource, subresource) = name.split_once('/').unwrap_or((name, ""));
            *group == attributes.group
                && resource == attributes.resource
                && (subresource.is_empty() || subresource == attributes.subresource)
        })
    }

    /// Returns the level at which a request is logged.
    pub(crate) fn level_of(&self, attributes: &Attributes) -> Level {
        if attributes.resource.is_empty() {
            let is_silent = self.silent.iter().any(|silent| {
                let rest = attributes.path.strip_prefix(silent);
                rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
            });
            return if is_silent { Level::None } else { self.level };
        }
        if self.is_confidential(attributes) {
            self.level.min(Level::Metadata)
        } else {
            self.level
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    struct NullSink;
    impl Sink for NullSink {
        fn write(&self, _: Vec<u8>) {}
    }

    #[test]
    fn level_depends_on_resource_and_path() {
        let audit = |level| Audit {
            level,
            confidential: &[("", "secrets"), ("", "serviceaccounts/token")],
            silent: &["/healthz"],
            is_heartbeat: Arc::new(|_, _| false),
            sink: Arc::new(NullSink),
        };
        let resource = |group: &str, resource: &str, subresource: &str| Attributes {
            group: group.into(),
            resource: resource.into(),
            subresource: subresource.into(),
            ..Attributes::default()
        };
        let path = |path: &str| Attributes {
            path: path.into(),
            ..Attributes::default()
        };
        for (attributes, expected) in [
            (resource("", "pods", ""), Level::Request),
            (resource("", "secrets", ""), Level::Metadata),
            (resource("", "secrets", "status"), Level::Metadata),
            (resource("example.io", "secrets", ""), Level::Request),
            (resource("", "serviceaccounts", ""), Level::Request),
            (resource("", "serviceaccounts", "token"), Level::Metadata),
            (path("/healthz"), Level::None),
            (path("/healthz/store"), Level::None),
            (path("/healthzz"), Level::Request),
        ] {
            assert_eq!(
                audit(Level::Request).level_of(&attributes),
                expected,
                "{attributes:?}"
            );
        }
        assert_eq!(
            audit(Level::None).level_of(&resource("", "secrets", "")),
            Level::None
        );
    }
}
