//! The crate's only access to the wall clock. All other logic takes `now` as an argument.

use jiff::Timestamp;

/// Returns the current time, for timestamps in objects.
pub(crate) fn now() -> Timestamp {
    #[expect(
        clippy::disallowed_methods,
        reason = "the one place of this crate where the wall clock is read"
    )]
    Timestamp::now()
}

/// Formats a time as in `metadata`: RFC 3339 in UTC, with whole seconds.
pub fn format_rfc3339(at: Timestamp) -> String {
    at.strftime("%Y-%m-%dT%H:%M:%SZ").to_string()
}
