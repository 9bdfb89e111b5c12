//! The HTTP transport for all cloud APIs: timeouts, proxy, trusted CAs, response size limits, retries, rate limiting and
//! redaction of secrets. It has no provider-specific code.

pub(crate) mod call;
mod dial;
mod rate_limit;
mod redact;
mod retry;
mod trust;

use std::{fmt, time::Duration};

use bytes::Bytes;
use evenkeel_hosted::provider::{Class, CloudError};
use evenkeel_program::dial::Proxy;
use http::{HeaderMap, Request, StatusCode};
use http_body_util::{BodyExt, Full, LengthLimitError, Limited};
use hyper_util::{
    client::legacy::Client,
    rt::{TokioExecutor, TokioTimer},
};
pub use rate_limit::RateLimiter;

use self::dial::{Connector, connector};
pub(crate) use self::retry::with_retries;
pub use self::{
    call::ApiCall,
    redact::{Redactor, Secret},
    retry::{RequestKind, RetryBudget},
    trust::{TrustError, TrustStore},
};

/// The timeout for opening a TCP connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
/// An idle connection is closed after this long.
const IDLE_TIMEOUT: Duration = Duration::from_mins(1);
/// The maximum number of idle connections per host.
const MAX_IDLE_CONNECTIONS: usize = 2;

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
pub struct HttpClient {
    client: Client<Connector, Full<Bytes>>,
    limits: Limits,
}

impl fmt::Debug for HttpClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Http")
            .field("limits", &self.limits)
            .finish_non_exhaustive()
    }
}

/// An HTTP response with its complete body.
#[derive(Clone, Debug)]
pub struct HttpResponse {
    /// The status code.
    pub status: StatusCode,
    /// The headers.
    pub headers: HeaderMap,
    /// The body.
    pub body: Bytes,
}

impl HttpResponse {
    /// Returns a header's value, or an empty string if it is missing or not ASCII.
    pub fn header(&self, name: &str) -> &str {
        let value = self.headers.get(name).and_then(|value| value.to_str().ok());
        value.unwrap_or_default()
    }

    /// Returns the `Retry-After` delay, capped at one day. Ignores the date format, which none of the clouds sends.
    pub(crate) fn retry_after(&self) -> Option<Duration> {
        let seconds = self.header("retry-after").trim().parse::<u64>().ok()?;
        Some(Duration::from_secs(seconds.min(24 * 60 * 60)))
    }
}

/// The reason why a request produced no response.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TransportError {
    /// The connection could not be opened, so the request was not sent.
    #[error("failed to connect to the cloud endpoint: {0}")]
    Unreached(String),
    /// The request timed out.
    #[error("the cloud endpoint sent no response within {0:?}")]
    Late(Duration),
    /// The connection failed after it had been opened.
    #[error("the connection failed during the request: {0}")]
    Broken(String),
    /// The response body exceeds the size limit.
    #[error("the response exceeds the limit of {0} bytes")]
    TooLarge(usize),
}

impl TransportError {
    /// Converts this error to a [`CloudError`]. A write that was sent may have been applied, so its outcome is unknown.
    pub(crate) fn told(&self, kind: RequestKind) -> CloudError {
        let code = match self {
            Self::Unreached(_) => "connect",
            Self::Late(_) => "timeout",
            Self::Broken(_) => "broken",
            Self::TooLarge(_) => "too-large",
        };
        let class = match (self, kind) {
            (Self::Unreached(_), _) | (_, RequestKind::Read) => Class::Unavailable,
            (_, RequestKind::Write) => Class::Unanswered,
        };
        CloudError {
            class,
            code: code.into(),
            message: self.to_string(),
            retry_after: None,
        }
    }
}

impl HttpClient {
    /// Creates a client with its own connection pool.
    pub fn new(trust: &TrustStore, proxy: Option<&Proxy>, limits: Limits) -> Self {
        let client = Client::builder(TokioExecutor::new())
            .pool_idle_timeout(IDLE_TIMEOUT)
            .pool_timer(TokioTimer::new())
            .pool_max_idle_per_host(MAX_IDLE_CONNECTIONS)
            .build(connector(trust, proxy, CONNECT_TIMEOUT));
        Self { client, limits }
    }

    /// Sends one request and reads the response within the limits. Does not follow redirects.
    pub async fn send(&self, request: Request<Bytes>) -> Result<HttpResponse, TransportError> {
        let limits = self.limits;
        let exchange = async {
            let request = request.map(Full::new);
            let response = self.client.request(request).await.map_err(|error| {
                if error.is_connect() {
                    TransportError::Unreached(error_chain(&error))
                } else {
                    TransportError::Broken(error_chain(&error))
                }
            })?;
            let (parts, body) = response.into_parts();
            let body = Limited::new(body, limits.body)
                .collect()
                .await
                .map_err(|error| {
                    if error.is::<LengthLimitError>() {
                        TransportError::TooLarge(limits.body)
                    } else {
                        TransportError::Broken(error_chain(error.as_ref()))
                    }
                })?;
            Ok(HttpResponse {
                status: parts.status,
                headers: parts.headers,
                body: body.to_bytes(),
            })
        };
        tokio::time::timeout(limits.attempt, exchange)
            .await
            .unwrap_or(Err(TransportError::Late(limits.attempt)))
    }

    /// Like [`Self::send`], but fails with a [`CloudError`] that names the host.
    pub(crate) async fn send_as(
        &self,
        kind: RequestKind,
        request: Request<Bytes>,
    ) -> Result<HttpResponse, CloudError> {
        let host = request.uri().host().unwrap_or_default().to_owned();
        self.send(request).await.map_err(|failure| CloudError {
            message: format!("{host}: {failure}"),
            ..failure.told(kind)
        })
    }
}

/// Formats an error and its chain of sources as one line.
fn error_chain(error: &(dyn std::error::Error + 'static)) -> String {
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
