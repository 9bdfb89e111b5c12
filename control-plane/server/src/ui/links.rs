//! Decides who gets a sign-in link.

use std::time::Duration;

use evenkeel_api::{
    auth::{MASTERS, UserInfo},
    server::ClientCertificate,
    status::StatusError,
};
use evenkeel_control_plane_common::admin_route::require_masters;
use evenkeel_control_plane_identity::auth::{names::check_names, sessions::Sessions};
use http::{StatusCode, header, request::Parts};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

pub const PATH: &str = "/ui/api/links";
const MAX_LIFETIME: Duration = Duration::from_hours(1);

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct LinkOrder {
    /// The user of the session. The default is the caller.
    pub user: Option<String>,
    pub groups: Vec<String>,
    /// How long the link is valid.
    pub seconds: u64,
}

pub(super) async fn create(
    sessions: &Sessions,
    caller: &UserInfo,
    request: &Parts,
    order: LinkOrder,
) -> Result<Value, StatusError> {
    // A session ends with the certificate that asked for it. No other credential could be checked again later.
    let is_own = !request.headers.contains_key(header::AUTHORIZATION)
        && !request.headers.contains_key("impersonate-user");
    let is_person = !caller.name.starts_with("system:") || caller.is_in(MASTERS);
    let Some(ClientCertificate(certificate)) =
        request.extensions.get().filter(|_| is_own && is_person)
    else {
        return Err(StatusError::new(
            StatusCode::FORBIDDEN,
            "Forbidden",
            "a link can only be created with a person's client certificate; with single sign-on, open /ui on the control plane's address in a browser",
        ));
    };
    let (user, groups) = if let Some(user) = order.user {
        require_masters(caller, "create a link for another user")?;
        check_names(&user, &order.groups)?;
        (user, order.groups)
    } else {
        (caller.name.clone(), caller.groups.clone())
    };
    let lifetime = Duration::from_secs(order.seconds);
    if lifetime.is_zero() || lifetime > MAX_LIFETIME {
        return Err(StatusError::bad_request("--ttl: must be between 1s and 1h"));
    }
    tracing::info!(
        user,
        ?groups,
        ?lifetime,
        by = caller.name,
        "web UI link issued"
    );
    Ok(json!({"code": sessions.create_link(user, groups, lifetime, certificate).await?}))
}
