//! One way out to every cloud: deadlines, proxy, roots of trust, the size of answers, retries, pace and redaction. It
//! knows no cloud.

pub(crate) mod call;
mod dial;
mod proxy;
mod rate_limit;
mod redact;
mod retry;
mod trust;

use std::{fmt, time::Duration};

use bytes::Bytes;
use evenkeel_hosted::provider::{Class, CloudError};
use http::{HeaderMap, Request, StatusCode};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper_util::{
    client::legacy::Client,
    rt::{TokioExecutor, TokioTimer},
};
pub use rate_limit::Pace;

use self::dial::{Connector, connector};
pub use self::{
    call::Call,
    proxy::{Proxy, ProxyError},
    redact::{Redactor, Secret},
    retry::{Budget, Kind, call},
    trust::{Trust, TrustError},
};

/// How long a connection may take to be there.
const CONNECT: Duration = Duration::from_secs(10);
/// How long a connection may lie idle before it is closed.
const IDLE: Duration = Duration::from_mins(1);
/// Idle connections to one host that are kept.
const IDLE_CONNECTIONS: usize = 2;

/// Limits of one attempt.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// From the first byte of the request to the last of the answer.
    pub attempt: Duration,
    /// Bytes of an answer's body.
    pub body: usize,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            attempt: Duration::from_secs(30),
            body: 8 << 20,
        }
    }
}

/// An HTTP client for one credential. Its connections are its own.
#[derive(Clone)]
pub struct Http {
    client: Client<Connector, Full<Bytes>>,
    limits: Limits,
}

impl fmt::Debug for Http {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Http")
            .field("limits", &self.limits)
            .finish_non_exhaustive()
    }
}

/// An answer, read to its end.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The status.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
}

impl Answer {
    /// A header's value, empty when it is not there or is no text.
    pub fn header(&self, name: &str) -> &str {
        let value = self.headers.get(name).and_then(|value| value.to_str().ok());
        value.unwrap_or_default()
    }

    /// `Retry-After` in seconds, at most a day. A date is not understood and counts as absent: no cloud sends one.
    pub fn retry_after(&self) -> Option<Duration> {
        let seconds = self.header("retry-after").trim().parse::<u64>().ok()?;
        Some(Duration::from_secs(seconds.min(24 * 60 * 60)))
    }
}

/// Why there is no answer.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// No connection: the request was not sent.
    #[error("no connection: {0}")]
    Unreached(String),
    /// The deadline passed.
    #[error("no answer within {0:?}")]
    Late(Duration),
    /// The connection broke.
    #[error("the connection broke: {0}")]
    Broken(String),
    /// The answer is larger than allowed.
    #[error("the answer is larger than {0} bytes")]
    TooLarge(usize),
}

impl Failure {
    /// What the loop is told. A request that changes something and was sent may have been carried out.
    pub fn told(&self, kind: Kind) -> CloudError {
        let code = match self {
            Self::Unreached(_) => "connect",
            Self::Late(_) => "timeout",
            Self::Broken(_) => "broken",
            Self::TooLarge(_) => "too-large",
        };
        let class = match (self, kind) {
            (Self::Unreached(_), _) | (_, Kind::Read) => Class::Unavailable,
            (_, Kind::Write) => Class::Unanswered,
        };
        CloudError {
            class,
            code: code.into(),
            message: self.to_string(),
            retry_after: None,
        }
    }
}

impl Http {
    /// A client with connections of its own.
    pub fn new(trust: &Trust, proxy: Option<&Proxy>, limits: Limits) -> Self {
        let client = Client::builder(TokioExecutor::new())
            .pool_idle_timeout(IDLE)
            .pool_timer(TokioTimer::new())
            .pool_max_idle_per_host(IDLE_CONNECTIONS)
            .build(connector(trust, proxy, CONNECT));
        Self { client, limits }
    }

    /// One request, one answer, within the limits. Redirects are answers like any other.
    pub async fn send(&self, request: Request<Bytes>) -> Result<Answer, Failure> {
        let limits = self.limits;
        let exchange = async {
            let request = request.map(Full::new);
            let answer = self.client.request(request).await.map_err(|error| {
                if error.is_connect() {
                    Failure::Unreached(causes(&error))
                } else {
                    Failure::Broken(causes(&error))
                }
            })?;
            let (parts, body) = answer.into_parts();
            let body = Limited::new(body, limits.body)
                .collect()
                .await
                .map_err(|error| {
                    if error.is::<LengthLimitError>() {
                        Failure::TooLarge(limits.body)
                    } else {
                        Failure::Broken(causes(error.as_ref()))
                    }
                })?;
            Ok(Answer {
                status: parts.status,
                headers: parts.headers,
                body: body.to_bytes(),
            })
        };
        tokio::time::timeout(limits.attempt, exchange)
            .await
            .unwrap_or(Err(Failure::Late(limits.attempt)))
    }
}

/// An error with all its causes in one line.
fn causes(error: &(dyn std::error::Error + 'static)) -> String {
    let mut text = error.to_string();
    let mut next = error.source();
    while let Some(cause) = next {
        text = format!("{text}: {cause}");
        next = cause.source();
    }
    text
}

#[cfg(test)]
mod tests;
