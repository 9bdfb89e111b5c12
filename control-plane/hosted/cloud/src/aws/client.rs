//! Requests to AWS: signed, sent, tried again, and what was answered.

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

/// How long a request may take with all its attempts.
const DEADLINE: Duration = Duration::from_mins(1);
/// Requests of one account in one region in a second, and at once: well below AWS' own limits.
const PER_SECOND: u32 = 8;
const BURST: u32 = 20;
/// What RFC 3986 lets stand.
const ENCODED: &AsciiSet = &NON_ALPHANUMERIC
    .remove(b'-')
    .remove(b'.')
    .remove(b'_')
    .remove(b'~');

/// A part of a path or query as it may stand there.
pub fn encode(part: &str) -> String {
    utf8_percent_encode(part, ENCODED).to_string()
}

/// What requests with one credential have in common. Clones share it all.
#[derive(Clone, Debug)]
pub struct Shared {
    pub(super) http: Http,
    pub(super) endpoints: Endpoints,
    pub(super) redactor: Redactor,
    pub(super) budget: Budget,
    pub(super) clock: ClockOf,
}

/// A clock that can be shown.
#[derive(Clone)]
pub(super) struct ClockOf(pub(super) Clock);

impl std::fmt::Debug for ClockOf {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Clock")
    }
}

impl Shared {
    /// For one credential in one region.
    pub fn new(http: Http, endpoints: Endpoints, clock: Clock) -> Self {
        Self {
            http,
            endpoints,
            redactor: Redactor::default(),
            budget: Budget::default(),
            clock: ClockOf(clock),
        }
    }

    /// A request of a query API: a form there, XML back. Without keys it is not signed. All that are sent may be repeated:
    /// they read, take away, or carry a token.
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
        xml::read(&answer.body).ok_or_else(|| unreadable("no XML"))
    }

    /// Makes, signs and sends a request until it is answered well or not worth another attempt.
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

    /// One attempt: its signature has the time of its own.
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

/// An account in a region, as one credential sees it. Clones share it.
#[derive(Clone, Debug)]
pub struct Aws {
    shared: Shared,
    credential: Arc<Credential>,
    pace: Pace,
}

impl Aws {
    /// Signs with what the credential gives.
    pub fn new(shared: Shared, credential: Credential) -> Self {
        Self {
            shared,
            credential: Arc::new(credential),
            pace: Pace::new(PER_SECOND, BURST),
        }
    }

    /// Its end points.
    pub fn endpoints(&self) -> &Endpoints {
        &self.shared.endpoints
    }

    /// A request to EKS; the answer's document, null when it has none. Where temporary keys are refused, new ones tell whether the
    /// credential is.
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

    /// A request to EC2.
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

    /// The zones of subnets, by the subnets' ids.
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

    /// The account's number.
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
            .ok_or_else(|| unreadable("no account"))
    }

    /// A URL by which whoever has it learns who we are: with this header, for so long.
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
            .map_err(|_| crate::invalid("displayName", "cannot be a header"))?;
        let now = (self.shared.clock.0)();
        let region = self.shared.endpoints.region();
        sign::presigned(request, &keys, Service::Sts, region, now, lasts)
    }

    async fn keys(&self) -> Result<Arc<Keys>, CloudError> {
        self.credential.keys(&self.shared).await
    }
}
