//! The audit log: who asked for what, when, and how it ended, one line of JSON each, in the shape of
//! `audit.k8s.io/v1` Event.
//!
//! - [`event`](self): the line of one request
//! - [`record`](self): what is noted of a request while it is handled
//!
//! 1. A request has one line, at `ResponseComplete`; a watch has two, `ResponseStarted` too; one whose handler panicked
//!    has `Panic`.
//! 2. The level says how much: nothing, who and what, the request's body as well, and the answer of a write as well.
//!    Answers of reads are never in it: they can be large, and tell nothing that happened.
//! 3. Of resources that hold secrets there is never more than who and what, whatever the level, and of what went wrong
//!    with them no more than the reason: errors quote what they are about.
//! 4. Signs of life that went well have no line: a fleet of ten thousand sends thousands of them a second. One that was
//!    refused has.
//! 5. What a request did is never held up by its line: [`Sink::write`] does not wait.

mod event;
mod record;

use std::sync::Arc;

pub(crate) use self::{
    event::Request,
    record::{Ending, Record},
};
use crate::auth::{Attributes, UserInfo};

/// How much of a request is in its line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Nothing: there is no line.
    None,
    /// Who, what, when, and how it ended.
    Metadata,
    /// The body of the request as well.
    Request,
    /// The answer as well, of writes.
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

/// Takes lines.
pub trait Sink: Send + Sync {
    /// Takes a line, without a line feed at its end. Does not wait: when there is no room, the line is lost and counted.
    fn write(&self, line: Vec<u8>);
}

/// Whether a request is a sign of life.
pub type IsHeartbeat = Arc<dyn Fn(&UserInfo, &Attributes) -> bool + Send + Sync>;

/// What is put into the log, and where it goes.
#[derive(Clone)]
pub struct Audit {
    /// The most that any line has.
    pub level: Level,
    /// Resources of which there is never more than [`Level::Metadata`]: group and plural, with a subresource behind a
    /// slash where it is that alone (`("", "secrets")`, `("", "serviceaccounts/token")`).
    pub confidential: &'static [(&'static str, &'static str)],
    /// Paths, and what lies below them, that have no line.
    pub silent: &'static [&'static str],
    /// Which requests are signs of life.
    pub is_heartbeat: IsHeartbeat,
    /// Where lines go.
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

    /// The level of a request.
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

    struct Nowhere;
    impl Sink for Nowhere {
        fn write(&self, _: Vec<u8>) {}
    }

    #[test]
    fn levels() {
        let audit = |level| Audit {
            level,
            confidential: &[("", "secrets"), ("", "serviceaccounts/token")],
            silent: &["/healthz"],
            is_heartbeat: Arc::new(|_, _| false),
            sink: Arc::new(Nowhere),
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
