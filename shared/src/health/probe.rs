//! What the answer of an API server's health endpoint means.

use crate::well_known::{
    REASON_CLUSTER_NOT_REACHABLE, REASON_CLUSTER_NOT_READY, REASON_CLUSTER_READY,
};

/// Most of an unhappy answer that is worth reading, in bytes.
pub const LONGEST_ANSWER: usize = 64 * 1024;
/// Where an API server says how it is.
pub const HEALTH: &str = "/readyz";
/// Where an older one does, which has no [`HEALTH`].
pub const FALLBACK: &str = "/healthz";
/// Most failing checks that a message names.
const MOST_CHECKS: usize = 5;

/// What came of asking.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Answer {
    /// An HTTP answer.
    Status {
        /// Its status code.
        code: u16,
        /// The beginning of its body; empty when the code is 200.
        body: String,
    },
    /// None: why not.
    Nothing(String),
}

/// What a probe says of the member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Observation {
    /// It answers, and is well.
    Healthy,
    /// It answers, and says that it is not well.
    Unhealthy(String),
    /// It does not answer us.
    Unreachable(String),
}

impl Observation {
    /// Whether it is well.
    pub fn is_healthy(&self) -> bool {
        *self == Self::Healthy
    }

    /// The reason of the Ready condition.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Healthy => REASON_CLUSTER_READY,
            Self::Unhealthy(_) => REASON_CLUSTER_NOT_READY,
            Self::Unreachable(_) => REASON_CLUSTER_NOT_REACHABLE,
        }
    }

    /// The message of the Ready condition.
    pub fn message(&self) -> String {
        match self {
            Self::Healthy => "cluster is healthy and ready to accept workloads".to_owned(),
            Self::Unhealthy(why) => {
                format!("cluster is reachable but health endpoint responded without ok: {why}")
            }
            Self::Unreachable(why) => format!("cluster is not reachable: {why}"),
        }
    }

    /// What is wrong, if anything.
    pub fn trouble(&self) -> Option<&str> {
        match self {
            Self::Healthy => None,
            Self::Unhealthy(why) | Self::Unreachable(why) => Some(why),
        }
    }
}

/// Whether the older health endpoint is to be asked too.
pub fn wants_fallback(answer: &Answer) -> bool {
    matches!(answer, Answer::Status { code: 404, .. })
}

/// The table of the design: 200 is well; no answer to us, and an answer that does not let us in, is out of reach;
/// everything else is not well.
pub fn verdict(answer: &Answer) -> Observation {
    match answer {
        Answer::Nothing(why) => Observation::Unreachable(why.clone()),
        Answer::Status { code: 200, .. } => Observation::Healthy,
        Answer::Status { code: 401, .. } => {
            Observation::Unreachable("the member refuses the credentials (401)".to_owned())
        }
        Answer::Status { code: 403, .. } => Observation::Unreachable(
            "the member does not let us ask for its health (403)".to_owned(),
        ),
        Answer::Status { code, body } => Observation::Unhealthy(unhappy(*code, body)),
    }
}

/// `[-]etcd failed: reason withheld` is how the endpoint names a check that fails.
fn unhappy(code: u16, body: &str) -> String {
    let failing: Vec<_> = body
        .lines()
        .filter_map(|line| line.trim().strip_prefix("[-]"))
        .filter_map(|line| line.split_whitespace().next())
        .collect();
    if failing.is_empty() {
        return format!("status {code}");
    }
    let more = failing.len().saturating_sub(MOST_CHECKS);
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
    fn verdicts() {
        let status = |code, body: &str| Answer::Status {
            code,
            body: body.to_owned(),
        };
        let table = [
            ("well", status(200, "ok"), "ClusterReady", ""),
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
                "ClusterNotReachable",
                "credentials",
            ),
            ("not allowed", status(403, ""), "ClusterNotReachable", "403"),
            (
                "refused",
                Answer::Nothing("connection refused".into()),
                "ClusterNotReachable",
                "connection refused",
            ),
        ];
        for (name, answer, reason, message) in table {
            let observation = verdict(&answer);
            assert_eq!(observation.reason(), reason, "{name}");
            assert!(
                observation.message().contains(message),
                "{name}: {observation:?}"
            );
        }
        let many = "[-]check failed\n".repeat(9);
        assert!(
            verdict(&status(500, &many))
                .message()
                .ends_with("and 4 more")
        );
    }

    #[test]
    fn only_a_missing_endpoint_falls_back() {
        for (code, expected) in [(200, false), (404, true), (403, false), (500, false)] {
            let body = String::new();
            assert_eq!(wants_fallback(&Answer::Status { code, body }), expected);
        }
        assert!(!wants_fallback(&Answer::Nothing(String::new())));
    }
}
