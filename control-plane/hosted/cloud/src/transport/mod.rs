//! The HTTP transport for all cloud APIs: timeouts, proxy, trusted CAs, response size limits, retries, rate limiting and
//! redaction of secrets. It has no provider-specific code.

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

/// The timeout for opening a TCP connection.
const CONNECT: Duration = Duration::from_secs(10);
/// An idle connection is closed after this long.
const IDLE: Duration = Duration::from_mins(1);
/// The maximum number of idle connections per host.
const IDLE_CONNECTIONS: usize = 2;

/// The limits of one request attempt.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// The timeout of the attempt, until the last byte of the response.
    pub attempt: Duration,
    /// The maximum size of the response body, in bytes.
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

/// An HTTP client for one credential, with its own connection pool.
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

/// An HTTP response with its complete body.
#[derive(Clone, Debug)]
pub struct Answer {
    /// The status code.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
}

impl Answer {
    /// Returns a header's value, or an empty string if it is missing or not ASCII.
    pub fn header(&self, name: &str) -> &str {
        let value = self.headers.get(name).and_then(|value| value.to_str().ok());
        value.unwrap_or_default()
    }

    /// Returns the `Retry-After` delay, capped at one day. Ignores the date format, which none of the clouds sends.
    pub fn retry_after(&self) -> Option<Duration> {
        let seconds = self.header("retry-after").trim().parse::<u64>().ok()?;
        Some(Duration::from_secs(seconds.min(24 * 60 * 60)))
    }
}

/// The reason why a request produced no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Failure {
    /// The connection could not be opened, so the request was not sent.
    #[error("failed to connect: {0}")]
    Unreached(String),
    /// The request timed out.
    #[error("no response within {0:?}")]
    Late(Duration),
    /// The connection failed after it had been opened.
    #[error("the connection failed during the request: {0}")]
    Broken(String),
    /// The response body exceeds the size limit.
    #[error("the response is larger than {0} bytes")]
    TooLarge(usize),
}

impl Failure {
    /// Converts this error to a [`CloudError`]. A write that was sent may have been applied, so its outcome is unknown.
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
    /// Creates a client with its own connection pool.
    pub fn new(trust: &Trust, proxy: Option<&Proxy>, limits: Limits) -> Self {
        let client = Client::builder(TokioExecutor::new())
            .pool_idle_timeout(IDLE)
            .pool_timer(TokioTimer::new())
            .pool_max_idle_per_host(IDLE_CONNECTIONS)
            .build(connector(trust, proxy, CONNECT));
        Self { client, limits }
    }

    /// Sends one request and reads the response within the limits. Does not follow redirects.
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

/// Formats an error and its chain of sources as one line.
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
