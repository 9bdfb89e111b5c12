//! Requests to Azure's Resource Manager: with a token and a precondition, sent, tried again, and what was answered.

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

/// How long a request may take with all its attempts.
const DEADLINE: Duration = Duration::from_mins(1);
/// Requests of one account in a second, and at once.
const PER_SECOND: u32 = 8;
const BURST: u32 = 20;

/// What must hold for a request to be carried out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Condition {
    /// Nothing.
    None,
    /// The thing has this etag.
    Match(String),
    /// There is no such thing.
    Absent,
}

/// An answer.
#[derive(Clone, Debug)]
pub struct Reply {
    /// The status.
    pub status: StatusCode,
    /// The document; null when there is none.
    pub document: Value,
    /// Path and query under which the operation that was started is followed. They are used as they are.
    pub operation: Option<String>,
    /// Not before this, when the cloud said so.
    pub after: Option<Duration>,
}

/// Azure's Resource Manager, as one credential sees it. Clones share it.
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
    /// For one credential in one of Azure's clouds.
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

    /// The subscription.
    pub fn subscription(&self) -> &str {
        self.credential.subscription()
    }

    /// The application and its secret, for clusters that act as it; `None`: the credential is no such thing.
    pub fn application(&self) -> Option<(&str, &Secret)> {
        self.credential.application()
    }

    /// A token for something else than the Resource Manager.
    pub async fn token(&self, audience: &str) -> Result<String, CloudError> {
        let way = Way {
            http: &self.http,
            budget: &self.budget,
            redactor: &self.redactor,
            place: &self.place,
        };
        self.credential.token(&way, audience).await
    }

    /// A text of the cloud's, as it may be shown.
    pub fn clean(&self, text: &str) -> String {
        self.redactor.clean(text)
    }

    /// From now on this is in no error.
    pub fn learn(&self, secret: &str) {
        self.redactor.learn(secret);
    }

    /// A request, and what it was answered. Where a token is refused that was kept, a new one tells whether the credential is.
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
            .map_err(|_| crate::unusable("the token", "is none of HTTP"))?;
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
