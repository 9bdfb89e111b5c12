//! The AWS API client: signs requests, sends them with retries, and decodes the responses.

use std::{sync::Arc, time::Duration};

use bytes::Bytes;
use evenkeel_hosted::provider::{Class, CloudError};
use http::{Request, header};
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};
use serde_json::Value;

use super::{AccessKeys, Credential, Endpoints, Service, error::error, sign, xml};
use crate::{
    Clock, invalid_request, invalid_response,
    transport::{
        self, ApiCall, HttpClient, HttpResponse, RateLimiter, Redactor, RequestKind, RetryBudget,
    },
};

/// The timeout of one request, including all retries.
const REQUEST_TIMEOUT: Duration = Duration::from_mins(1);
/// The rate limit for one account in one region: requests per second, and burst size. Both are well below the AWS limits.
const REQUESTS_PER_SECOND: u32 = 8;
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
pub struct AwsTransport {
    pub(super) http: HttpClient,
    pub(super) endpoints: Endpoints,
    pub(super) redactor: Redactor,
    pub(super) budget: RetryBudget,
    pub(super) clock: DebugClock,
}

/// A wrapper that implements `Debug` for a clock.
#[derive(Clone)]
pub(super) struct DebugClock(pub(super) Clock);

impl std::fmt::Debug for DebugClock {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Clock")
    }
}

impl AwsTransport {
    /// Creates the shared state for one credential in one region.
    pub fn new(http: HttpClient, endpoints: Endpoints, clock: Clock) -> Self {
        Self {
            http,
            endpoints,
            redactor: Redactor::default(),
            budget: RetryBudget::default(),
            clock: DebugClock(clock),
        }
    }

    /// Calls a Query API, which takes a form and returns XML. The request is unsigned if `keys` is `None`. Every action that is
    /// used here is safe to retry, because it reads, deletes or carries an idempotency token.
    pub(super) async fn query(
        &self,
        keys: Option<&AccessKeys>,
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
        let response = self
            .send(keys, service, action, RequestKind::Read, request)
            .await?;
        xml::read(&response.body).ok_or_else(|| invalid_response("the body is not valid XML"))
    }

    /// Signs and sends a request, and retries it until it succeeds or the retry policy gives up.
    pub(super) async fn send(
        &self,
        keys: Option<&AccessKeys>,
        service: Service,
        action: &'static str,
        kind: RequestKind,
        request: http::Result<Request<Bytes>>,
    ) -> Result<HttpResponse, CloudError> {
        let request = &request.map_err(|error| invalid_request(&error))?;
        transport::with_retries(&self.budget, kind, REQUEST_TIMEOUT, || {
            Box::pin(self.send_once(keys, service, action, kind, request))
        })
        .await
    }

    /// Makes one attempt. Each attempt is signed with the current time.
    async fn send_once(
        &self,
        keys: Option<&AccessKeys>,
        service: Service,
        action: &'static str,
        kind: RequestKind,
        request: &Request<Bytes>,
    ) -> Result<HttpResponse, CloudError> {
        let mut request = request.clone();
        if let Some(keys) = keys {
            let now = (self.clock.0)();
            request = sign::sign_request(request, keys, service, self.endpoints.region(), now)?;
        }
        let response = self.http.send_as(kind, request).await?;
        if response.status.is_success() {
            return Ok(response);
        }
        let action = format!("{}:{action}", service.name());
        Err(error(&response, kind, &action, &self.redactor))
    }
}

/// The AWS client for one credential in one region. Clones share the cached keys and the rate limit.
#[derive(Clone, Debug)]
pub struct Aws {
    shared: AwsTransport,
    credential: Arc<Credential>,
    rate_limiter: RateLimiter,
}

impl Aws {
    /// Creates a client that signs requests with the keys of `credential`.
    pub fn new(shared: AwsTransport, credential: Credential) -> Self {
        Self {
            shared,
            credential: Arc::new(credential),
            rate_limiter: RateLimiter::new(REQUESTS_PER_SECOND, BURST),
        }
    }

    /// Returns the service endpoints of the client's region.
    pub(crate) fn endpoints(&self) -> &Endpoints {
        &self.shared.endpoints
    }

    /// Calls the EKS API and returns the JSON response, or null if it is empty. If AWS rejects temporary keys, retries once with
    /// fresh keys before it reports a credential error.
    pub async fn eks(&self, call: &ApiCall) -> Result<Value, CloudError> {
        let keys = self.keys().await?;
        match self.call_eks_with_keys(call, &keys).await {
            Err(error)
                if error.class == Class::Credentials && self.credential.invalidate(&keys) =>
            {
                let keys = self.keys().await?;
                self.call_eks_with_keys(call, &keys).await
            }
            response => response,
        }
    }

    async fn call_eks_with_keys(
        &self,
        call: &ApiCall,
        keys: &AccessKeys,
    ) -> Result<Value, CloudError> {
        self.rate_limiter.wait().await;
        let url = self.shared.endpoints.url(Service::Eks)? + &call.path;
        let body = call.body.as_ref().map(Value::to_string);
        let body = Bytes::from(body.unwrap_or_default());
        let mut request = Request::builder().method(call.method.clone()).uri(&url);
        if call.body.is_some() {
            request = request.header(header::CONTENT_TYPE, "application/json");
        }
        let request = request.body(body);
        let response = self
            .shared
            .send(Some(keys), Service::Eks, call.action, call.kind(), request)
            .await?;
        call.document(&response)
    }

    /// Calls the EC2 API.
    pub(super) async fn ec2(
        &self,
        action: &'static str,
        parameters: &[(String, String)],
    ) -> Result<Value, CloudError> {
        let keys = self.keys().await?;
        self.rate_limiter.wait().await;
        self.shared
            .query(Some(&keys), Service::Ec2, action, parameters)
            .await
    }

    /// Returns the subnet id and availability zone of each of `subnets`.
    pub(crate) async fn zones(
        &self,
        subnets: &[String],
    ) -> Result<Vec<(String, String)>, CloudError> {
        let numbered = subnets.iter().enumerate();
        let parameters = numbered.map(|(i, id)| (format!("SubnetId.{}", i + 1), id.clone()));
        let parameters = parameters.collect::<Vec<_>>();
        let response = self.ec2("DescribeSubnets", &parameters).await?;
        let items = xml::list(response.pointer("/DescribeSubnetsResponse/subnetSet/item"));
        let zones = items.into_iter().filter_map(|item| {
            let text = |field: &str| item[field].as_str().map(str::to_owned);
            Some((text("subnetId")?, text("availabilityZone")?))
        });
        Ok(zones.collect())
    }

    /// Returns the id of the AWS account that the credential belongs to.
    pub(crate) async fn account(&self) -> Result<String, CloudError> {
        let keys = self.keys().await?;
        let response = self
            .shared
            .query(Some(&keys), Service::Sts, "GetCallerIdentity", &[])
            .await?;
        response
            .pointer("/GetCallerIdentityResponse/GetCallerIdentityResult/Account")
            .and_then(Value::as_str)
            .map(str::to_owned)
            .ok_or_else(|| invalid_response("GetCallerIdentity returned no account id"))
    }

    /// Returns a presigned STS `GetCallerIdentity` URL. The signature covers `header` and expires after the given duration.
    pub(crate) async fn identity_url(
        &self,
        header: (&'static str, &str),
        ttl: Duration,
    ) -> Result<String, CloudError> {
        let keys = self.keys().await?;
        let url = self.shared.endpoints.url(Service::Sts)?;
        let url = format!("{url}/?Action=GetCallerIdentity&Version=2011-06-15");
        let request = Request::get(url).header(header.0, header.1);
        let request = request.body(Bytes::new()).map_err(|_| {
            crate::invalid_config("displayName", "is not a valid HTTP header value")
        })?;
        let now = (self.shared.clock.0)();
        let region = self.shared.endpoints.region();
        sign::presign_url(request, &keys, Service::Sts, region, now, ttl)
    }

    /// Returns the headers that sign a request to Amazon Managed Service for Prometheus.
    pub(crate) async fn prometheus_headers(
        &self,
        request: Request<Bytes>,
    ) -> Result<Vec<(String, String)>, CloudError> {
        let keys = self.keys().await?;
        let now = (self.shared.clock.0)();
        let signed = sign::sign_request(
            request,
            &keys,
            Service::Aps,
            self.shared.endpoints.region(),
            now,
        )?;
        let headers = signed.headers().iter();
        Ok(headers
            .map(|(name, value)| {
                (
                    name.to_string(),
                    value.to_str().unwrap_or_default().to_owned(),
                )
            })
            .collect())
    }

    async fn keys(&self) -> Result<Arc<AccessKeys>, CloudError> {
        self.credential.keys(&self.shared).await
    }
}
