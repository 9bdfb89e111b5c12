//! AWS Signature Version 4.

use std::{
    borrow::Cow,
    time::{Duration, SystemTime},
};

use aws_credential_types::Credentials;
use aws_sigv4::{
    http_request::{SignableBody, SignableRequest, SignatureLocation, SigningSettings, sign},
    sign::v4,
};
use bytes::Bytes;
use evenkeel_hosted::provider::CloudError;
use http::Request;
use jiff::Timestamp;

use super::Service;
use crate::{invalid_credential, transport::Secret};

/// The AWS access keys that sign a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AccessKeys {
    /// The access key id (`AKIA…`).
    pub id: String,
    /// The secret access key.
    pub secret: Secret,
    /// The session token of temporary keys.
    pub token: Option<Secret>,
    /// The expiry time, or `None` if the keys do not expire.
    pub expires: Option<Timestamp>,
}

/// Signs a request by adding the signature headers.
pub(super) fn sign_request(
    mut request: Request<Bytes>,
    keys: &AccessKeys,
    service: Service,
    region: &str,
    now: Timestamp,
) -> Result<Request<Bytes>, CloudError> {
    let mut settings = SigningSettings::default();
    settings.signature_location = SignatureLocation::Headers;
    let body = request.body().clone();
    let instructions = instructions(&request, &body, keys, service, region, now, settings)?;
    instructions.apply_to_request_http1x(&mut request);
    Ok(request)
}

/// Returns a presigned URL that expires after the given duration.
pub(super) fn presign_url(
    mut request: Request<Bytes>,
    keys: &AccessKeys,
    service: Service,
    region: &str,
    now: Timestamp,
    ttl: Duration,
) -> Result<String, CloudError> {
    let mut settings = SigningSettings::default();
    settings.signature_location = SignatureLocation::QueryParams;
    settings.expires_in = Some(ttl);
    let instructions = instructions(&request, b"", keys, service, region, now, settings)?;
    instructions.apply_to_request_http1x(&mut request);
    Ok(request.uri().to_string())
}

fn instructions(
    request: &Request<Bytes>,
    body: &[u8],
    keys: &AccessKeys,
    service: Service,
    region: &str,
    now: Timestamp,
    settings: SigningSettings,
) -> Result<aws_sigv4::http_request::SigningInstructions, CloudError> {
    let identity = Credentials::new(
        &keys.id,
        keys.secret.expose(),
        keys.token.as_ref().map(|token| token.expose().to_owned()),
        None,
        "evenkeel",
    )
    .into();
    let signing_error = |_| {
        invalid_credential(
            "signature",
            "failed to sign the request with this access key",
        )
    };
    let params = v4::SigningParams::builder()
        .identity(&identity)
        .region(region)
        .name(service.name())
        .time(SystemTime::from(now))
        .settings(settings)
        .build()
        .map_err(|_| {
            invalid_credential(
                "signature",
                "failed to sign the request with this access key",
            )
        })?
        .into();
    let headers = request.headers().iter().filter_map(|(name, value)| {
        let value = value.to_str().ok()?;
        Some((name.as_str(), value))
    });
    let signable = SignableRequest::new(
        request.method().as_str(),
        Cow::Owned(request.uri().to_string()),
        headers,
        SignableBody::Bytes(body),
    )
    .map_err(signing_error)?;
    let (instructions, _) = sign(signable, &params).map_err(signing_error)?.into_parts();
    Ok(instructions)
}
