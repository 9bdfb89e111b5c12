//! The AWS API client: signs requests, sends them with retries, and decodes the responses.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use evenkeel_hosted::provider::{Class, CloudError};
use http::{Request, header};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use super::{Credential, Endpoints, Keys, Service, error::error, sign, xml};
use crate::{
    Clock,
    transport::{self, Answer, Budget, Call, Http, Kind, Pace, Redactor},
    unmade, unreadable,
};

/// The timeout of one request, including all retries.
const DEADLINE: Duration = Duration::from_mins(1);
/// The rate limit for one account in one region: requests per second, and burst size. Both are well below the AWS limits.
const PER_SECOND: u32 = 8;
const BURST: u32 = 20;
/// Every character except the unreserved ones of RFC 3986.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// Percent-encodes a path segment or a query component.
pub fn encode(part: &str) -> String {
    utf8_percent_encode(part, ENCODED).to_string()
}

/// The HTTP client, endpoints, redactor and retry budget of one credential. Clones share this state.
#[derive(Clone, Debug)]
pub struct Shared {
    pub(super) http: Http,
    pub(super) endpoints: Endpoints,
    pub(super) redactor: Redactor,
    pub(super) budget: Budget,
    pub(super) clock: ClockOf,
}

/// A wrapper that implements `Debug` for a clock.
#[derive(Clone)]
pub(super) struct ClockOf(pub(super) Clock);

impl std::fmt::Debug for ClockOf {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Clock")
    }
}

impl Shared {
    /// Creates the shared state for one credential in one region.
    pub fn new(http: Http, endpoints: Endpoints, clock: Clock) -> Self {
        Self {
            http,
            endpoints,
            redactor: Redactor::default(),
            budget: Budget::default(),
            clock: ClockOf(clock),
        }
    }

    /// Calls a Query API, which takes a form and returns XML. The request is unsigned if `keys` is `None`. Every action that is
    /// used here is safe to retry, because it reads, deletes or carries an idempotency token.
    pub(super) async fn query(
        &self,
        keys: Option<&Keys>,
        service: Service,
        action: &'static str,
        parameters: &[(String, String)],
    ) -> Result<Value, CloudError> {
        let url = self.endpoints.url(service)? + "/";
        let mut form = format!("Action={action}&Version={}", service.version());
        for (name, value) in parameters {
            form.extend(["&", &encode(name), "=", &encode(value)]);
        }
        let request = Request::post(&url)
            .header(header::CONTENT_TYPE, "application/x-www-form-urlencoded")
            .body(Bytes::from(form));
        let answer = self
            .send(keys, service, action, Kind::Read, request)
            .await?;
        xml::read(&answer.body).ok_or_else(|| unreadable("the body is not valid XML"))
    }

    /// Signs and sends a request, and retries it until it succeeds or the retry policy gives up.
    pub(super) async fn send(
        &self,
        keys: Option<&Keys>,
        service: Service,
        action: &'static str,
        kind: Kind,
        request: http::Result<Request<Bytes>>,
    ) -> Result<Answer, CloudError> {
        let request = &request.map_err(|error| unmade(&error))?;
        transport::call(&self.budget, kind, DEADLINE, || {
            Box::pin(self.once(keys, service, action, kind, request))
        })
        .await
    }

    /// Makes one attempt. Each attempt is signed with the current time.
    async fn once(
        &self,
        keys: Option<&Keys>,
        service: Service,
        action: &'static str,
        kind: Kind,
        request: &Request<Bytes>,
    ) -> Result<Answer, CloudError> {
        let mut request = request.clone();
        if let Some(keys) = keys {
            let now = (self.clock.0)();
            request = sign::signed(request, keys, service, self.endpoints.region(), now)?;
        }
        let answer = self.http.send(request).await;
        let answer = answer.map_err(|failure| failure.told(kind))?;
        if answer.status.is_success() {
            return Ok(answer);
        }
        let action = format!("{}:{action}", service.name());
        Err(error(&answer, kind, &action, &self.redactor))
    }
}

/// The AWS client for one credential in one region. Clones share the cached keys and the rate limit.
#[derive(Clone, Debug)]
pub struct Aws {
    shared: Shared,
    credential: Arc<Credential>,
    pace: Pace,
}

impl Aws {
    /// Creates a client that signs requests with the keys of `credential`.
    pub fn new(shared: Shared, credential: Credential) -> Self {
        Self {
            shared,
            credential: Arc::new(credential),
            pace: Pace::new(PER_SECOND, BURST),
        }
    }

    /// Returns the service endpoints of the client's region.
    pub fn endpoints(&self) -> &Endpoints {
        &self.shared.endpoints
    }

    /// Calls the EKS API and returns the JSON response, or null if it is empty. If AWS rejects temporary keys, retries once with
    /// fresh keys before it reports a credential error.
    pub async fn eks(&self, call: &Call) -> Result<Value, CloudError> {
        let keys = self.keys().await?;
        match self.signed(call, &keys).await {
            Err(error) if error.class == Class::Credentials && self.credential.forget(&keys) => {
                let keys = self.keys().await?;
                self.signed(call, &keys).await
            }
            answer => answer,
        }
    }

    async fn signed(&self, call: &Call, keys: &Keys) -> Result<Value, CloudError> {
        self.pace.wait().await;
        let url = self.shared.endpoints.url(Service::Eks)? + &call.path;
        let body = call.body.as_ref().map(Value::to_string);
        let body = Bytes::from(body.unwrap_or_default());
        let mut request = Request::builder().method(call.method.clone()).uri(&url);
        if call.body.is_some() {
            request = request.header(header::CONTENT_TYPE, "application/json");
        }
        let request = request.body(body);
        let answer = self
            .shared
            .send(Some(keys), Service::Eks, call.action, call.kind(), request)
            .await?;
        call.document(&answer)
    }

    /// Calls the EC2 API.
    pub(super) async fn ec2(
        &self,
        action: &'static str,
        parameters: &[(String, String)],
    ) -> Result<Value, CloudError> {
        let keys = self.keys().await?;
        self.pace.wait().await;
        self.shared
            .query(Some(&keys), Service::Ec2, action, parameters)
            .await
    }

    /// Returns the subnet id and availability zone of each of `subnets`.
    pub async fn zones(&self, subnets: &[String]) -> Result<Vec<(String, String)>, CloudError> {
        let numbered = subnets.iter().enumerate();
        let parameters = numbered.map(|(i, id)| (format!("SubnetId.{}", i + 1), id.clone()));
        let parameters = parameters.collect::<Vec<_>>();
        let answer = self.ec2("DescribeSubnets", &parameters).await?;
        let items = xml::list(answer.pointer("/DescribeSubnetsResponse/subnetSet/item"));
        let zones = items.into_iter().filter_map(|item| {
            let text = |field: &str| item[field].as_str().map(str::to_owned);
            Some((text("subnetId")?, text("availabilityZone")?))
        });
        Ok(zones.collect())
    }

    /// Returns the id of the AWS account that the credential belongs to.
    pub async fn account(&self) -> Result<String, CloudError> {
        let keys = self.keys().await?;
        let answer = self
            .shared
            .query(Some(&keys), Service::Sts, "GetCallerIdentity", &[])
            .await?;
        answer
            .pointer("/GetCallerIdentityResponse/GetCallerIdentityResult/Account")
            .and_then(Value::as_str)
            .map(str::to_owned)
            .ok_or_else(|| unreadable("GetCallerIdentity returned no account id"))
    }

    /// Returns a presigned STS `GetCallerIdentity` URL. The signature covers `header` and expires after the given duration.
    pub async fn identity_url(
        &self,
        header: (&'static str, &str),
        lasts: Duration,
    ) -> Result<String, CloudError> {
        let keys = self.keys().await?;
        let url = self.shared.endpoints.url(Service::Sts)?;
        let url = format!("{url}/?Action=GetCallerIdentity&Version=2011-06-15");
        let request = Request::get(url).header(header.0, header.1);
        let request = request
            .body(Bytes::new())
            .map_err(|_| crate::invalid("displayName", "is not a valid HTTP header value"))?;
        let now = (self.shared.clock.0)();
        let region = self.shared.endpoints.region();
        sign::presigned(request, &keys, Service::Sts, region, now, lasts)
    }

    async fn keys(&self) -> Result<Arc<Keys>, CloudError> {
        self.credential.keys(&self.shared).await
    }
}
