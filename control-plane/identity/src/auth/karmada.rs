//! Lets `karmadactl register` and karmada-agent work with less than the permissions that Karmada gives them.
//!
//! In Karmada the command first gets a certificate with which it can create any role, and grants the agent its permissions. Here
//! built-in rules authorize agents, so that certificate can do nothing: it is told that the roles exist already. The agent lists
//! all Clusters and Services, and is shown only its own Cluster.

use evenkeel_api::{
    auth::{Attributes, UserInfo},
    server::Intervention,
    status::StatusError,
};
use evenkeel_shared::identity::agent_cluster;
use http::StatusCode;

use crate::registration::csr::REGISTRARS_GROUP;

/// A name that no Service can have.
pub(crate) const NO_SERVICE: &str = "-";

/// Adapts the requests of both programs.
pub fn filter(user: &UserInfo, request: &Attributes) -> Option<Intervention> {
    let (verb, group, resource) = (
        request.verb.as_str(),
        request.group.as_str(),
        request.resource.as_str(),
    );
    if user.is_in(REGISTRARS_GROUP) {
        let why =
            "agents are authorized by built-in rules, so registering needs no further objects";
        return Some(Intervention::Reject(match (verb, resource) {
            (
                "create",
                "namespaces" | "roles" | "rolebindings" | "clusterroles" | "clusterrolebindings",
            ) => StatusError::new(StatusCode::CONFLICT, "AlreadyExists", why),
            // Whether the name is taken shows when the agent's own certificate is requested.
            ("get" | "delete", _) => StatusError::not_found(group, resource, &request.name),
            _ => StatusError::forbidden(group, resource, &request.name, why),
        }));
    }
    let is_collection = matches!(verb, "list" | "watch") && request.name.is_empty();
    let cluster = agent_cluster(&user.name, &user.groups).filter(|_| is_collection)?;
    match (group, resource) {
        ("cluster.karmada.io", "clusters") => Some(Intervention::LimitToName(cluster.to_owned())),
        ("", "services") => Some(Intervention::LimitToName(NO_SERVICE.to_owned())),
        _ => None,
    }
}
