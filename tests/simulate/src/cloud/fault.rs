//! Fault injection for the simulated cloud.

use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::call::{CloudRequest, CloudResponse};

/// The effect of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Kind {
    /// The request is rejected with the fault's status, and is not executed.
    Refused,
    /// The connection closes before the request is executed.
    Unheard,
    /// The request is executed, and the connection closes without a response.
    Lost,
    /// The request is delayed by the fault's `seconds`.
    Late,
    /// The request is accepted, but the operation that it starts fails.
    Fails,
}

/// A fault for the next matching requests.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Fault {
    /// The effect of the fault.
    pub kind: Kind,
    /// The HTTP method to match, such as `POST`. Empty matches any.
    #[serde(default)]
    pub method: String,
    /// A substring of the path, or the action of an AWS query API, to match. Empty matches any.
    #[serde(default)]
    pub path: String,
    /// The number of requests to affect.
    #[serde(default = "one")]
    pub times: u32,
    /// The HTTP status of a rejection.
    #[serde(default)]
    pub status: u16,
    /// The error code of a rejection or a failed operation, such as `ThrottlingException`.
    #[serde(default)]
    pub code: String,
    /// The error message of a rejection or a failed operation.
    #[serde(default)]
    pub message: String,
    /// The `Retry-After` of a rejection, or the delay of a late response.
    #[serde(default)]
    pub seconds: Option<u64>,
}

const fn one() -> u32 {
    1
}

impl Fault {
    pub(super) fn delay(&self) -> Duration {
        Duration::from_secs(self.seconds.unwrap_or_default())
    }

    /// Builds the rejection in the error format of the request's provider.
    pub(super) fn rejection(&self, call: &CloudRequest) -> CloudResponse {
        let mut response =
            CloudResponse::vendor_error(call.vendor(), self.status, &self.code, &self.message);
        if let Some(seconds) = self.seconds {
            response.headers.push(("retry-after", seconds.to_string()));
        }
        response
    }
}

/// The pending faults, in the order of their injection.
#[derive(Clone, Debug, Default)]
pub(super) struct Faults(Vec<Fault>);

impl Faults {
    pub fn add(&mut self, fault: Fault) {
        self.0.push(fault);
    }

    /// Returns the first fault that matches the request, and decrements its remaining count.
    pub fn take(&mut self, call: &CloudRequest) -> Option<Fault> {
        let is_match = |fault: &Fault| {
            (fault.method.is_empty() || call.method == *fault.method)
                && (call.path.contains(&fault.path) || call.action() == fault.path)
        };
        let at = self.0.iter().position(is_match)?;
        let fault = self.0[at].clone();
        self.0[at].times = fault.times.saturating_sub(1);
        if self.0[at].times == 0 {
            self.0.remove(at);
        }
        Some(fault)
    }
}
