//! Interprets the response of an API server's health endpoint.

use crate::well_known::{
    REASON_CLUSTER_NOT_REACHABLE, REASON_CLUSTER_NOT_READY, REASON_CLUSTER_READY,
};

/// The maximum number of bytes to read from the body of a failed probe.
pub const MAX_BODY_BYTES: usize = 64 * 1024;
/// The path of the API server's readiness endpoint.
pub const READYZ_PATH: &str = "/readyz";
/// The path to probe on older API servers that have no `/readyz`.
pub const HEALTHZ_PATH: &str = "/healthz";
/// The maximum number of failing checks that a message lists.
const MAX_REPORTED_CHECKS: usize = 5;

/// The raw result of a probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ProbeResponse {
    /// An HTTP response.
    Status {
        /// The status code.
        code: u16,
        /// The start of the body. It is empty if the code is 200.
        body: String,
    },
    /// No response, with the transport error.
    Nothing(String),
}

/// The health of a member according to one probe.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Observation {
    /// The API server reports that it is healthy.
    Healthy,
    /// The API server responds and reports that it is unhealthy.
    Unhealthy(String),
    /// The API server does not respond.
    Unreachable(String),
    /// The credentials are missing, or the API server rejects them.
    CredentialsInvalid(String),
}

impl Observation {
    /// Returns whether the member is healthy.
    pub fn is_healthy(&self) -> bool {
        *self == Self::Healthy
    }

    /// Returns the reason for the Ready condition.
    pub(crate) fn reason(&self) -> &'static str {
        match self {
            Self::Healthy => REASON_CLUSTER_READY,
            Self::Unhealthy(_) => REASON_CLUSTER_NOT_READY,
            Self::CredentialsInvalid(_) => crate::delivery::CREDENTIALS_INVALID,
            Self::Unreachable(_) => REASON_CLUSTER_NOT_REACHABLE,
        }
    }

    /// Returns the message for the Ready condition.
    pub fn message(&self) -> String {
        match self {
            Self::Healthy => "cluster is healthy and ready to accept workloads".to_owned(),
            Self::Unhealthy(why) => {
                format!("cluster is reachable but health endpoint responded without ok: {why}")
            }
            Self::CredentialsInvalid(why) => format!(
                "the cluster's health is not known, so it gets no new work and nothing is evicted: {why}"
            ),
            Self::Unreachable(why) => format!("cluster is not reachable: {why}"),
        }
    }

    /// Returns the error, unless the member is healthy.
    pub fn trouble(&self) -> Option<&str> {
        match self {
            Self::Healthy => None,
            Self::Unhealthy(why) | Self::Unreachable(why) | Self::CredentialsInvalid(why) => {
                Some(why)
            }
        }
    }
}

/// Returns whether the probe must be repeated on `/healthz`.
pub fn needs_fallback(response: &ProbeResponse) -> bool {
    matches!(response, ProbeResponse::Status { code: 404, .. })
}

/// Classifies a probe response. 200 is healthy. No response is unreachable, and 401 and 403 reject the credentials. Every other status code is
/// unhealthy.
pub fn classify_response(response: &ProbeResponse) -> Observation {
    match response {
        ProbeResponse::Nothing(why) => Observation::Unreachable(why.clone()),
        ProbeResponse::Status { code: 200, .. } => Observation::Healthy,
        ProbeResponse::Status { code: 401, .. } => Observation::CredentialsInvalid(
            "the member's API server rejected the credentials (401)".to_owned(),
        ),
        ProbeResponse::Status { code: 403, .. } => Observation::CredentialsInvalid(
            "the credentials may not read the member's health endpoint (403)".to_owned(),
        ),
        ProbeResponse::Status { code, body } => {
            Observation::Unhealthy(describe_failure(*code, body))
        }
    }
}

/// Describes a failed probe with its failing checks, which the body lists as `[-]etcd failed: reason withheld`.
fn describe_failure(code: u16, body: &str) -> String {
    let failing: Vec<_> = body
        .lines()
        .filter_map(|line| line.trim().strip_prefix("[-]"))
        .filter_map(|line| line.split_whitespace().next())
        .collect();
    if failing.is_empty() {
        return format!("status {code}");
    }
    let more = failing.len().saturating_sub(MAX_REPORTED_CHECKS);
    let named = failing[..failing.len() - more].join(", ");
    if more > 0 {
        format!("status {code}, failing checks: {named} and {more} more")
    } else {
        format!("status {code}, failing checks: {named}")
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn responses_are_classified() {
        let status = |code, body: &str| ProbeResponse::Status {
            code,
            body: body.to_owned(),
        };
        let table = [
            ("healthy", status(200, "ok"), "ClusterReady", ""),
            (
                "a 2xx that is not 200",
                status(204, ""),
                "ClusterNotReady",
                "status 204",
            ),
            (
                "says what fails",
                status(
                    500,
                    "[+]ping ok\n[-]etcd failed: reason withheld\n[-]poststarthook/x failed\nreadyz check failed",
                ),
                "ClusterNotReady",
                "status 500, failing checks: etcd, poststarthook/x",
            ),
            (
                "unavailable",
                status(503, "apiserver shutting down"),
                "ClusterNotReady",
                "status 503",
            ),
            ("too busy", status(429, ""), "ClusterNotReady", "status 429"),
            (
                "no health endpoint at all",
                status(404, ""),
                "ClusterNotReady",
                "status 404",
            ),
            (
                "credentials",
                status(401, ""),
                "CredentialsInvalid",
                "credentials",
            ),
            ("not allowed", status(403, ""), "CredentialsInvalid", "403"),
            (
                "refused",
                ProbeResponse::Nothing("connection refused".into()),
                "ClusterNotReachable",
                "connection refused",
            ),
        ];
        for (name, response, reason, message) in table {
            let observation = classify_response(&response);
            assert_eq!(observation.reason(), reason, "{name}");
            assert!(
                observation.message().contains(message),
                "{name}: {observation:?}"
            );
        }
        let many = "[-]check failed\n".repeat(9);
        assert!(
            classify_response(&status(500, &many))
                .message()
                .ends_with("and 4 more")
        );
    }

    #[test]
    fn only_a_missing_endpoint_falls_back() {
        for (code, expected) in [(200, false), (404, true), (403, false), (500, false)] {
            let body = String::new();
            assert_eq!(
                needs_fallback(&ProbeResponse::Status { code, body }),
                expected
            );
        }
        assert!(!needs_fallback(&ProbeResponse::Nothing(String::new())));
    }
}
