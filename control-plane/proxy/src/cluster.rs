//! `clusters/NAME/proxy`: passes a request to a member as the caller, so that the member's RBAC decides.

use std::sync::Arc;

use evenkeel_api::{
    Server,
    auth::{ANONYMOUS, AUTHENTICATED, UNAUTHENTICATED},
    server::relay::RelayRequest,
    status::StatusError,
};
use http::{HeaderValue, header};

use super::{Outcome, members::Members};

/// Returns a name as a header's value, unless it would arrive as another name.
fn exact(name: &str) -> Option<HeaderValue> {
    HeaderValue::from_bytes(name.as_bytes())
        .ok()
        .filter(|_| !name.is_empty() && name.trim() == name)
}

pub(super) async fn forward(
    server: &Arc<Server>,
    members: &Members,
    call: RelayRequest,
) -> Outcome {
    let RelayRequest {
        user,
        attributes,
        mut request,
        ..
    } = call;
    let cluster = &attributes.name;
    let prefix = evenkeel_shared::names::cluster_proxy_path(cluster);
    let rest = request
        .uri()
        .path_and_query()
        .and_then(|uri| uri.as_str().strip_prefix(&prefix));
    let rest = rest.ok_or_else(StatusError::unknown_path)?;
    let inner = format!("/{}", rest.strip_prefix('/').unwrap_or(rest));
    *request.uri_mut() = inner.parse().map_err(|_| StatusError::unknown_path())?;
    let name = exact(&user.name)
        .filter(|_| user.name != ANONYMOUS)
        .ok_or_else(|| {
            StatusError::forbidden(
                &attributes.group,
                "clusters",
                cluster,
                &format!("the user {:?} cannot be impersonated", user.name),
            )
        })?;
    request.headers_mut().insert("impersonate-user", name);
    let groups = user
        .groups
        .iter()
        .filter(|group| ![AUTHENTICATED, UNAUTHENTICATED].contains(&group.as_str()));
    for group in groups.filter_map(|group| exact(group)) {
        request.headers_mut().append("impersonate-group", group);
    }
    let mut response = members.send(server, cluster, request).await?;
    // A redirect must stay in its member, or a client would follow it with its credentials for the control plane.
    let location = response
        .extensions_mut()
        .remove::<super::members::Location>();
    let path = location
        .as_ref()
        .and_then(|location| location.0.to_str().ok());
    let path = path.filter(|path| {
        path.starts_with('/') && !path.contains("..") && !path.contains(['%', '\\', '\t'])
    });
    if let Some(Ok(inside)) = path.map(|path| HeaderValue::from_str(&format!("{prefix}{path}"))) {
        response.headers_mut().insert(header::LOCATION, inside);
    }
    Ok(response)
}
