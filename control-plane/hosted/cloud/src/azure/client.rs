//! The Azure Resource Manager client: adds a token and a precondition to each request, and sends it with retries.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use evenkeel_hosted::provider::{Class, CloudError};
use http::{Request, StatusCode, header};
use serde_json::Value;

use super::{Credential, Identity, Place, credential::Way, error::error};
use crate::{
    Clock,
    transport::{self, Answer, Budget, Call, Http, Kind, Pace, Redactor, Secret},
    unmade,
};

/// The timeout of one request, including all retries.
const DEADLINE: Duration = Duration::from_mins(1);
/// The rate limit for one account: requests per second, and burst size.
const PER_SECOND: u32 = 8;
const BURST: u32 = 20;

/// The HTTP precondition of a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The request is unconditional.
    None,
    /// The resource must have this etag (`If-Match`).
    Match(String),
    /// The resource must not exist (`If-None-Match: *`).
    Absent,
}

/// A successful response from Azure Resource Manager.
#[derive(Clone, Debug)]
pub struct Reply {
    /// The HTTP status code.
    pub status: StatusCode,
    /// The JSON body, or null if the body is empty.
    pub document: Value,
    /// The path and query of the `Azure-AsyncOperation` header, which are polled verbatim to track the operation.
    pub operation: Option<String>,
    /// The delay before the next poll, from the `Retry-After` header.
    pub after: Option<Duration>,
}

/// The Azure Resource Manager client for one credential. Clones share the cached tokens and the rate limit.
#[derive(Clone, Debug)]
pub struct Azure {
    http: Http,
    place: Place,
    credential: Arc<Credential>,
    redactor: Redactor,
    budget: Budget,
    pace: Pace,
}

impl Azure {
    /// Creates a client for one credential in one Azure environment.
    pub fn new(http: Http, place: Place, identity: Identity, clock: Clock) -> Self {
        Self {
            http,
            place,
            credential: Arc::new(Credential::new(identity, clock)),
            redactor: Redactor::default(),
            budget: Budget::default(),
            pace: Pace::new(PER_SECOND, BURST),
        }
    }

    /// Returns the subscription id.
    pub fn subscription(&self) -> &str {
        self.credential.subscription()
    }

    /// Returns the client id and secret, for use as a cluster's service principal. Returns `None` if there is no client secret.
    pub fn application(&self) -> Option<(&str, &Secret)> {
        self.credential.application()
    }

    /// Returns an access token for `audience`, which need not be Resource Manager.
    pub async fn token(&self, audience: &str) -> Result<String, CloudError> {
        let way = Way {
            http: &self.http,
            budget: &self.budget,
            redactor: &self.redactor,
            place: &self.place,
        };
        self.credential.token(&way, audience).await
    }

    /// Redacts known secrets from a text that Azure returned, so that it is safe to display.
    pub fn clean(&self, text: &str) -> String {
        self.redactor.clean(text)
    }

    /// Registers a secret to be redacted from all later errors.
    pub fn learn(&self, secret: &str) {
        self.redactor.learn(secret);
    }

    /// Sends a request. If Azure rejects a cached token, retries once with a fresh one before it reports a credential error.
    pub async fn send(&self, call: &Call, condition: &Condition) -> Result<Reply, CloudError> {
        let is_kept = self.credential.has_token(&self.place.audience);
        match self.asked(call, condition).await {
            Err(error) if is_kept && error.class == Class::Credentials => {
                self.credential.forget_tokens();
                self.asked(call, condition).await
            }
            answer => answer,
        }
    }

    async fn asked(&self, call: &Call, condition: &Condition) -> Result<Reply, CloudError> {
        let token = self.token(&self.place.audience).await?;
        self.pace.wait().await;
        let body = call.body.as_ref().map(Value::to_string).unwrap_or_default();
        let mut value = header::HeaderValue::from_str(&format!("Bearer {token}"))
            .map_err(|_| crate::unusable("access token", "is not a valid HTTP header value"))?;
        value.set_sensitive(true);
        let mut request = Request::builder()
            .method(call.method.clone())
            .uri(format!("{}{}", self.place.manager, call.path))
            .header(header::AUTHORIZATION, value);
        if call.body.is_some() {
            request = request.header(header::CONTENT_TYPE, "application/json");
        }
        match condition {
            Condition::None => {}
            Condition::Match(etag) => request = request.header(header::IF_MATCH, etag),
            Condition::Absent => request = request.header(header::IF_NONE_MATCH, "*"),
        }
        let request = request
            .body(Bytes::from(body))
            .map_err(|error| unmade(&error))?;
        let (request, kind) = (&request, call.kind());
        let answer = transport::call(&self.budget, kind, DEADLINE, || {
            Box::pin(self.once(request, kind, call.action, condition))
        })
        .await?;
        let operation = self.place.path(answer.header("azure-asyncoperation"));
        Ok(Reply {
            status: answer.status,
            document: call.document(&answer)?,
            operation: operation.map(str::to_owned),
            after: answer.retry_after(),
        })
    }

    async fn once(
        &self,
        request: &Request<Bytes>,
        kind: Kind,
        permission: &str,
        condition: &Condition,
    ) -> Result<Answer, CloudError> {
        let answer = self.http.send(request.clone()).await;
        let answer = answer.map_err(|failure| failure.told(kind))?;
        if answer.status.is_success() {
            return Ok(answer);
        }
        Err(error(&answer, kind, permission, condition, &self.redactor))
    }
}
