//! Fetches AWS access keys from STS, a container credentials endpoint or the instance metadata service.

use std::path::Path;

use bytes::Bytes;
use evenkeel_hosted::provider::{Class, CloudError};
use futures::future::BoxFuture;
use http::Request;
use serde_json::Value;

use super::source::{Authorization, Source};
use crate::{
    aws::{AccessKeys, Service, client::AwsTransport},
    invalid_credential, invalid_response, transport,
    transport::{RequestKind, Secret},
};

/// The maximum number of bytes that are read from a token file.
const MAX_TOKEN_BYTES: u64 = 64 << 10;
/// The timeout of a request to the instance metadata service or a container credentials endpoint, including retries.
const METADATA_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(15);

/// Fetches keys from `source`.
pub(super) fn keys<'a>(
    source: &'a Source,
    shared: &'a AwsTransport,
) -> BoxFuture<'a, Result<AccessKeys, CloudError>> {
    Box::pin(async move {
        match source {
            Source::Static { id, secret, token } => Ok(AccessKeys {
                id: id.clone(),
                secret: secret.clone(),
                token: token.clone(),
                expires: None,
            }),
            Source::WebIdentity {
                role,
                file,
                session,
            } => {
                let token = read(file, "AWS_WEB_IDENTITY_TOKEN_FILE").await?;
                shared.redactor.learn(&token);
                let parameters = [
                    ("RoleArn".to_owned(), role.clone()),
                    ("RoleSessionName".to_owned(), session.clone()),
                    ("WebIdentityToken".to_owned(), token),
                ];
                let action = "AssumeRoleWithWebIdentity";
                let response = shared
                    .query(None, Service::Sts, action, &parameters)
                    .await?;
                let pointer = "/AssumeRoleWithWebIdentityResponse/AssumeRoleWithWebIdentityResult/Credentials";
                parse_keys(response.pointer(pointer), "SecretAccessKey", "SessionToken")
            }
            Source::Role {
                by,
                role,
                external,
                session,
            } => {
                let by = keys(by, shared).await?;
                shared.redactor.learn(by.secret.expose());
                if let Some(token) = &by.token {
                    shared.redactor.learn(token.expose());
                }
                let mut parameters = vec![
                    ("RoleArn".to_owned(), role.clone()),
                    ("RoleSessionName".to_owned(), session.clone()),
                ];
                if let Some(external) = external {
                    parameters.push(("ExternalId".into(), external.clone()));
                }
                let response = shared
                    .query(Some(&by), Service::Sts, "AssumeRole", &parameters)
                    .await?;
                let pointer = "/AssumeRoleResponse/AssumeRoleResult/Credentials";
                parse_keys(response.pointer(pointer), "SecretAccessKey", "SessionToken")
            }
            Source::Container { url, authorization } => {
                let token = match authorization {
                    Some(Authorization::File(file)) => {
                        Some(read(file, "AWS_CONTAINER_AUTHORIZATION_TOKEN_FILE").await?)
                    }
                    Some(Authorization::Text(text)) => Some(text.expose().to_owned()),
                    None => None,
                };
                let mut request = Request::get(url);
                if let Some(token) = &token {
                    shared.redactor.learn(token);
                    request = request.header("authorization", token);
                }
                let response = call_metadata_endpoint(shared, request).await?;
                let document = serde_json::from_slice::<Value>(&response).ok();
                parse_keys(document.as_ref(), "SecretAccessKey", "Token")
            }
            Source::Machine { url } => fetch_from_imds(url, shared).await,
        }
    })
}

/// Fetches the instance role's keys through IMDSv2: first a session token, then the role name, then the keys.
async fn fetch_from_imds(url: &str, shared: &AwsTransport) -> Result<AccessKeys, CloudError> {
    let session = Request::put(format!("{url}/latest/api/token"))
        .header("x-aws-ec2-metadata-token-ttl-seconds", "300");
    let session = text(&call_metadata_endpoint(shared, session).await?)?;
    let list = format!("{url}/latest/meta-data/iam/security-credentials/");
    let header = "x-aws-ec2-metadata-token";
    let roles =
        text(&call_metadata_endpoint(shared, Request::get(&list).header(header, &session)).await?)?;
    let role = roles.lines().next().unwrap_or_default().trim();
    if role.is_empty() {
        return Err(invalid_credential("the EC2 instance", "has no IAM role"));
    }
    let one = format!("{list}{}", crate::aws::client::encode(role));
    let response =
        call_metadata_endpoint(shared, Request::get(one).header(header, &session)).await?;
    let document = serde_json::from_slice::<Value>(&response).ok();
    parse_keys(document.as_ref(), "SecretAccessKey", "Token")
}

/// Sends a request to the instance metadata service or a container credentials endpoint, with retries.
async fn call_metadata_endpoint(
    shared: &AwsTransport,
    request: http::request::Builder,
) -> Result<Bytes, CloudError> {
    let request = request.body(Bytes::new()).map_err(|_| {
        invalid_credential(
            "ambient credentials",
            "the endpoint URL or token is invalid",
        )
    })?;
    let request = &request;
    transport::with_retries(&shared.budget, RequestKind::Read, METADATA_TIMEOUT, || {
        Box::pin(send_once(shared, request))
    })
    .await
}

async fn send_once(shared: &AwsTransport, request: &Request<Bytes>) -> Result<Bytes, CloudError> {
    let response = shared
        .http
        .send_as(RequestKind::Read, request.clone())
        .await?;
    let status = response.status;
    if status.is_success() {
        return Ok(response.body);
    }
    let class = match status.as_u16() {
        429 => Class::Throttled,
        500..=599 => Class::Unavailable,
        _ => Class::Credentials,
    };
    Err(CloudError {
        class,
        code: format!("http-{}", status.as_u16()),
        message: format!(
            "failed to get ambient credentials from the metadata or container endpoint: {status}"
        ),
        retry_after: response.retry_after(),
    })
}

fn text(bytes: &[u8]) -> Result<String, CloudError> {
    String::from_utf8(bytes.to_vec()).map_err(|_| invalid_response("the body is not valid UTF-8"))
}

/// Reads a token from a file, up to the size limit. `name` is the environment variable that errors refer to.
async fn read(file: &Path, name: &str) -> Result<String, CloudError> {
    use tokio::io::AsyncReadExt;
    let read_error =
        |error: std::io::Error| invalid_credential(name, &format!("cannot be read: {error}"));
    let open = tokio::fs::File::open(file).await.map_err(read_error)?;
    let mut content = String::new();
    let read = open
        .take(MAX_TOKEN_BYTES)
        .read_to_string(&mut content)
        .await;
    read.map_err(read_error)?;
    let content = content.trim();
    if content.is_empty() {
        return Err(invalid_credential(name, "is empty"));
    }
    Ok(content.to_owned())
}

/// Extracts keys from a response. `secret` and `token` name the fields with the secret key and the session token.
fn parse_keys(
    document: Option<&Value>,
    secret: &str,
    token: &str,
) -> Result<AccessKeys, CloudError> {
    let text = |field: &str| {
        document?
            .get(field)?
            .as_str()
            .filter(|text| !text.is_empty())
    };
    let (Some(id), Some(key), Some(session)) = (text("AccessKeyId"), text(secret), text(token))
    else {
        return Err(invalid_response(
            "the access key id, secret key or session token is missing",
        ));
    };
    let expires = text("Expiration").map(str::parse).transpose();
    Ok(AccessKeys {
        id: id.to_owned(),
        secret: Secret::new(key),
        token: Some(Secret::new(session)),
        expires: expires
            .map_err(|_| invalid_response("the Expiration of the keys is not a valid timestamp"))?,
    })
}
