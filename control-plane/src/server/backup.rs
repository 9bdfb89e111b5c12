//! The endpoint that writes a backup of the running server.

use std::{path::PathBuf, sync::Arc};

use bytes::Bytes;
use evenkeel_api::{
    auth::{MASTERS, UserInfo},
    server::NonResourceHandler,
    status::StatusError,
};
use evenkeel_store::Store;
use futures::future::BoxFuture;
use http::{Method, Response, StatusCode, header, request::Parts};
use serde::Deserialize;
use serde_json::{Value, json};

/// The path of the endpoint.
pub const PATH: &str = "/evenkeel/backup";

/// Handles a POST of `{"to": "/absolute/file"}` by writing a backup to that file on the server's machine. Only
/// `system:masters` may use it, regardless of RBAC.
pub struct BackupRoute {
    store: Store,
}

impl BackupRoute {
    pub fn new(store: Store) -> Arc<Self> {
        Arc::new(Self { store })
    }

    async fn backup(
        &self,
        user: &UserInfo,
        request: &Parts,
        body: &Bytes,
    ) -> Result<Value, StatusError> {
        #[derive(Deserialize)]
        #[serde(deny_unknown_fields)]
        struct Order {
            to: PathBuf,
        }
        if !user.groups.iter().any(|group| group == MASTERS) {
            return Err(StatusError::new(
                StatusCode::FORBIDDEN,
                "Forbidden",
                "only system:masters may create a backup, because it holds every Secret",
            ));
        }
        if request.method != Method::POST {
            return Err(StatusError::new(
                StatusCode::METHOD_NOT_ALLOWED,
                "MethodNotAllowed",
                "POST {\"to\": \"/absolute/file\"}",
            ));
        }
        let order: Order = serde_json::from_slice(body).map_err(|error| {
            StatusError::bad_request(format!("invalid backup request: {error}"))
        })?;
        if !order.to.is_absolute() {
            return Err(StatusError::bad_request("\"to\" is not an absolute path"));
        }
        if order.to.exists() {
            return Err(StatusError::bad_request(format!(
                "{} already exists",
                order.to.display()
            )));
        }
        let revision = self.store.backup(&order.to).await.map_err(|error| {
            StatusError::internal(format!("failed to write {}: {error}", order.to.display()))
        })?;
        tracing::info!(to = %order.to.display(), %revision, user = user.name, "backup written");
        Ok(json!({"to": order.to, "revision": revision.0}))
    }
}

impl NonResourceHandler for BackupRoute {
    fn answer(
        &self,
        user: Arc<UserInfo>,
        request: Parts,
        body: Bytes,
    ) -> BoxFuture<'_, Response<Bytes>> {
        Box::pin(async move {
            let (code, value) = match self.backup(&user, &request, &body).await {
                Ok(value) => (StatusCode::OK, value),
                Err(error) => (error.code, error.body()),
            };
            let mut response = Response::new(Bytes::from(value.to_string()));
            *response.status_mut() = code;
            response.headers_mut().insert(
                header::CONTENT_TYPE,
                header::HeaderValue::from_static("application/json"),
            );
            response
        })
    }
}
