//! The endpoints behind the administrative commands. They take a POST of JSON, and only from `system:masters`, whatever RBAC says.

use std::sync::Arc;

use bytes::Bytes;
use evenkeel_api::{
    auth::{MASTERS, UserInfo},
    server::NonResourceHandler,
    status::StatusError,
};
use futures::future::BoxFuture;
use http::{Method, Response, StatusCode, header, request::Parts};
use serde::de::DeserializeOwned;
use serde_json::Value;

const MAX_ERROR_CHARS: usize = 1000;

/// An administrative operation.
pub trait Operation: Send + Sync + 'static {
    type Request: DeserializeOwned + Send;
    const PATH: &'static str;
    /// What the operation does, to follow "only system:masters may".
    const ACTION: &'static str;

    fn run(
        &self,
        user: &UserInfo,
        request: Self::Request,
    ) -> impl Future<Output = Result<Value, StatusError>> + Send;
}

/// Serves an [`Operation`].
pub struct AdminRoute<O>(pub O);

impl<O: Operation> AdminRoute<O> {
    async fn run(
        &self,
        user: &UserInfo,
        request: &Parts,
        body: &Bytes,
    ) -> Result<Value, StatusError> {
        require_masters(user, O::ACTION)?;
        if request.method != Method::POST {
            return Err(StatusError::new(
                StatusCode::METHOD_NOT_ALLOWED,
                "MethodNotAllowed",
                format!("{} takes a POST of JSON", O::PATH),
            ));
        }
        let request = serde_json::from_slice(body).map_err(|error| {
            StatusError::bad_request(format!("invalid request to {}: {error}", O::PATH))
        })?;
        self.0.run(user, request).await
    }
}

impl<O: Operation> NonResourceHandler for AdminRoute<O> {
    fn answer(
        &self,
        user: Arc<UserInfo>,
        request: Parts,
        body: Bytes,
    ) -> BoxFuture<'_, Response<Bytes>> {
        Box::pin(async move { json_response(self.run(&user, &request, &body).await) })
    }
}

/// Rejects a user who is not in `system:masters`. `action` follows "only system:masters may".
pub fn require_masters(user: &UserInfo, action: &str) -> Result<(), StatusError> {
    if user.is_in(MASTERS) {
        return Ok(());
    }
    Err(StatusError::new(
        StatusCode::FORBIDDEN,
        "Forbidden",
        format!("only {MASTERS} may {action}"),
    ))
}

/// Returns the response with a JSON value, or with the Status of an error.
pub fn json_response(outcome: Result<Value, StatusError>) -> Response<Bytes> {
    let (code, value) = outcome.map_or_else(
        |mut error| {
            // A decoder's message quotes its input.
            error.message = format!("{:.MAX_ERROR_CHARS$}", error.message);
            (error.code, error.body())
        },
        |value| (StatusCode::OK, value),
    );
    let mut response = Response::new(Bytes::from(value.to_string()));
    *response.status_mut() = code;
    response.headers_mut().insert(
        header::CONTENT_TYPE,
        header::HeaderValue::from_static("application/json"),
    );
    response
}

/// Converts a failure of an operation to a 500.
#[expect(clippy::needless_pass_by_value, reason = "for `map_err`")]
pub fn internal(error: impl ToString) -> StatusError {
    StatusError::internal(error.to_string())
}
