//! The web UI at `/ui`. Its pages are ES modules that call the Kubernetes API with the user's bearer token, so every read and write
//! is authorized and audited like any other. The routes here only serve the files, sign users in, and render a join command.

mod assets;
mod join;
pub mod links;
pub(crate) mod views;

use std::sync::Arc;

use bytes::Bytes;
use evenkeel_api::{
    auth::{AUTHENTICATED, Attributes, Authorizer, UserInfo, chain},
    server::NonResourceHandler,
    status::StatusError,
};
use evenkeel_control_plane_common::admin_route::json_response;
use evenkeel_control_plane_identity::auth::{oidc::login::Login, sessions::Sessions};
use evenkeel_shared::names;
use evenkeel_store::{ListQuery, Resource, Scope, Store};
use futures::future::BoxFuture;
use http::{HeaderName, HeaderValue, Method, Response, StatusCode, header, request::Parts};
use serde::{Deserialize, de::DeserializeOwned};
use serde_json::{Value, json};

pub(crate) const PATH: &str = "/ui";

const HEADERS: [(&str, &str); 6] = [
    (
        "content-security-policy",
        "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; base-uri 'none'; \
         form-action 'none'; frame-ancestors 'none'; require-trusted-types-for 'script'; trusted-types 'none'",
    ),
    ("x-content-type-options", "nosniff"),
    ("referrer-policy", "no-referrer"),
    ("cross-origin-opener-policy", "same-origin"),
    ("cross-origin-resource-policy", "same-origin"),
    ("cache-control", "no-store"),
];

/// The routes below [`PATH`].
pub struct Ui {
    pub store: Store,
    pub authorizers: Arc<[Arc<dyn Authorizer>]>,
    pub sessions: Arc<Sessions>,
    pub login: Option<Login>,
    pub agent_image: String,
}

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Link {
    code: String,
}

/// Decodes a request's JSON. Another origin cannot send that media type without a preflight, which is never granted.
fn decode<T: DeserializeOwned>(request: &Parts, body: &[u8]) -> Result<T, StatusError> {
    let media_type = request.headers.get(header::CONTENT_TYPE);
    if !media_type.is_some_and(|value| value.as_bytes().starts_with(b"application/json")) {
        return Err(StatusError::new(
            StatusCode::UNSUPPORTED_MEDIA_TYPE,
            "UnsupportedMediaType",
            "Content-Type: must be application/json",
        ));
    }
    serde_json::from_slice(body).map_err(|error| {
        StatusError::bad_request(format!(
            "invalid request to {}: {error}",
            request.uri.path()
        ))
    })
}

impl Ui {
    async fn call(
        &self,
        route: &str,
        user: &UserInfo,
        request: &Parts,
        body: &[u8],
    ) -> Result<Value, StatusError> {
        match (request.method.as_str(), route, &self.login) {
            ("GET", "oidc", login) => {
                Ok(json!({"issuer": login.as_ref().map(Login::describe).transpose()?}))
            }
            ("POST", "oidc", Some(login)) => {
                Ok(json!({"token": login.exchange(&decode(request, body)?).await?}))
            }
            ("POST", "session", _) => {
                let Link { code } = decode(request, body)?;
                Ok(json!({"token": self.sessions.start(&code).await?}))
            }
            _ if !user.is_in(AUTHENTICATED) => Err(StatusError::unauthorized()),
            ("GET", "session", _) => Ok(self.describe(user)),
            ("DELETE", "session", _) => {
                let credentials = request
                    .headers
                    .get(header::AUTHORIZATION)
                    .and_then(|value| value.to_str().ok());
                self.sessions
                    .end(
                        credentials
                            .and_then(|text| text.rsplit(' ').next())
                            .unwrap_or_default(),
                    )
                    .await?;
                Ok(json!({}))
            }
            ("POST", "links", _) => {
                links::create(&self.sessions, user, request, decode(request, body)?).await
            }
            ("POST", "join", _) => {
                join::render(&self.store, &self.agent_image, &decode(request, body)?)
            }
            _ => Err(StatusError::unknown_path()),
        }
    }

    /// Returns the user's name, and the namespaces whose bindings they may list. A team usually may not list Namespaces.
    fn describe(&self, user: &UserInfo) -> Value {
        let may_list = |namespace: &str| {
            let attributes = Attributes {
                verb: "list".into(),
                group: "work.karmada.io".into(),
                resource: "resourcebindings".into(),
                namespace: namespace.into(),
                ..Attributes::default()
            };
            chain::authorize(&self.authorizers, user, &attributes).allowed
        };
        let execution_prefix = names::execution_namespace("");
        let listing = self.store.list(
            &Scope::all(Resource::new("", "namespaces")),
            &ListQuery::default(),
            &|namespace| !namespace.key.name().starts_with(&execution_prefix),
        );
        let all = listing.map_or_default(|listing| listing.objects);
        let namespaces: Vec<_> = all
            .iter()
            .map(|namespace| namespace.key.name())
            .filter(|name| may_list(name))
            .collect();
        json!({"name": user.name, "hasAllNamespaces": may_list(""), "namespaces": namespaces})
    }
}

impl NonResourceHandler for Ui {
    fn answer(
        &self,
        user: Arc<UserInfo>,
        request: Parts,
        body: Bytes,
    ) -> BoxFuture<'_, Response<Bytes>> {
        Box::pin(async move {
            let mut response = match request.uri.path().strip_prefix("/ui/") {
                None => assets::redirect(),
                Some(path) => match path.strip_prefix("api/") {
                    Some(route) => json_response(self.call(route, &user, &request, &body).await),
                    None => assets::serve(path)
                        .filter(|_| matches!(request.method, Method::GET | Method::HEAD))
                        .unwrap_or_else(|| json_response(Err(StatusError::unknown_path()))),
                },
            };
            for (name, value) in HEADERS {
                response.headers_mut().insert(
                    HeaderName::from_static(name),
                    HeaderValue::from_static(value),
                );
            }
            response
        })
    }
}
