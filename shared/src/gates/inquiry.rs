//! InquiryReport (`rollout.evenkeel.io/v1alpha1`): an agent posts its answers, and the response has the open questions.

use serde_json::Value;

use super::{checks::MemberService, preflight::Finding};
use crate::wire::{object, wire};

/// The path to which an agent posts its reports.
pub const PATH: &str = "/apis/rollout.evenkeel.io/v1alpha1/inquiryreports";
/// On a Cluster: there have been questions for it lately. The agents of other clusters post no reports.
pub const REQUEST_ANNOTATION: &str = "rollout.evenkeel.io/inquiries";
/// On a Cluster: its agent answers questions. Karmada's agent does not write it.
pub const SUPPORT_ANNOTATION: &str = "agent.evenkeel.io/inquiries";

object! {
    /// InquiryReport carries an agent's answers to the control plane's questions about its member. It is answered and not stored.
    InquiryReport, "inquiryreports" in "rollout.evenkeel.io" / "v1alpha1", ClusterResourceScope, Answers, Questions
}

wire! {
    /// What the agent has found out.
    pub struct Answers {
        /// The answers to the questions of the previous response.
        pub answers: Vec<Answer>,
        /// A question that a replica of the control plane passes on to the leader. The response has its answer in `answers`.
        pub passed_on: Option<Question>,
    }

    /// What the agent is to find out.
    pub struct Questions {
        /// The time until the next report, if there is no question.
        pub period_milliseconds: u64,
        /// The open questions.
        pub questions: Vec<Question>,
    }

    /// Asks for the value of a query if `service` is set, and else for a dry run.
    pub struct Question {
        /// The identifier that the answer repeats.
        pub id: String,
        /// The Prometheus-compatible API in the member.
        pub service: Option<MemberService>,
        /// The PromQL query.
        pub query: String,
        /// The objects of the dry run.
        pub manifests: Vec<Value>,
    }

    /// The answer to one question.
    pub struct Answer {
        /// The identifier of the question.
        pub id: String,
        /// Why there is no answer.
        pub error: String,
        /// The value of the query.
        pub value: String,
        /// The time that the provider gives for the value, in seconds since 1970.
        pub time: Option<i64>,
        /// The outcome for each manifest.
        pub findings: Vec<Finding>,
    }
}

impl Answer {
    /// Returns an answer that says why there is none.
    pub fn failed(why: &str) -> Self {
        Self {
            error: super::shortened(why),
            ..Self::default()
        }
    }
}
