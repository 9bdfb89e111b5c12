//! Authentication, authorization and admission that the control plane adds to the generic API server.
//!
//! Agents and bootstrap token users are authorized by built-in rules that RBAC cannot extend. RBAC authorizes all other users.
//!
//! - [`setup`]: builds the chains and creates the default objects
//! - [`defaults`]: the default RBAC roles and bindings
//! - [`agent`]: the authorizer for agents
//! - [`bootstrap`]: the authorizer for bootstrap tokens
//! - [`certificates`]: client certificate authentication and revocation
//! - [`oidc`]: authentication by the ID tokens of OpenID Connect
//! - [`admission`]: restrictions on what agents and bootstrap token users write; `agent_cluster` has those for the Cluster
//! - [`karmada`]: adapts the requests of `karmadactl register` and karmada-agent
//! - [`redaction`]: hides Secrets in Works
//! - [`rollouts`]: keeps clients from writing the state of staged rollouts
//! - [`binding_views`]: read access to the virtual resources of bindings
//! - [`signers`]: permission to approve and sign CertificateSigningRequests
//! - [`keys`]: the signing keys for service account tokens

pub mod admission;
pub mod agent;
mod agent_cluster;
pub(crate) mod binding_views;
pub mod bootstrap;
pub mod certificates;
mod controller_user;
pub mod defaults;
pub mod karmada;
pub mod keys;
pub mod names;
pub mod oidc;
pub mod redaction;
pub mod rollouts;
pub mod sessions;
pub mod setup;
pub(crate) mod signers;

use std::sync::Arc;

pub use controller_user::controller_user;
use evenkeel_api::{
    PriorityLevel,
    auth::{Attributes, UserInfo},
};
use evenkeel_shared::identity;
pub use setup::{AuthChains, ensure_default_objects, publish_cluster_info};

/// Returns the user who created the named CertificateSigningRequest, or `None` if it does not exist.
pub(crate) type CsrRequesterLookup = Arc<dyn Fn(&str) -> Option<String> + Send + Sync>;

/// Returns the priority level of a request. Lease renewals and health probes must never queue behind other traffic. Neither
/// must an agent's read or create of its Cluster, because an agent does not renew its Lease until it has registered.
pub fn priority_level(user: &UserInfo, attributes: &Attributes) -> PriorityLevel {
    if matches!(attributes.path.as_str(), "/healthz" | "/livez" | "/readyz") {
        return PriorityLevel::Heartbeats;
    }
    if !identity::is_agent(&user.name, &user.groups) {
        return PriorityLevel::Others;
    }
    match (attributes.group.as_str(), attributes.resource.as_str()) {
        ("coordination.k8s.io", "leases") => PriorityLevel::Heartbeats,
        ("cluster.karmada.io", "clusters")
            if attributes.verb == "get"
                || (attributes.verb == "create" && attributes.subresource.is_empty()) =>
        {
            PriorityLevel::Heartbeats
        }
        _ => PriorityLevel::Agents,
    }
}

/// Returns the bearer token, unless it is being reviewed for another audience than this server.
fn own_bearer<'a>(credentials: &evenkeel_api::auth::Credentials<'a>) -> Option<&'a str> {
    let audiences = credentials.audiences;
    let is_own = |audience: &String| audience == evenkeel_api::auth::ISSUER;
    credentials
        .bearer
        .filter(|_| audiences.is_empty() || audiences.iter().any(is_own))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heartbeats_and_probes_have_their_own_priority_level() {
        let user = |name: &str, group: &str| UserInfo {
            name: name.into(),
            groups: vec![group.into()],
            ..UserInfo::default()
        };
        let agent = user("system:karmada:agent:north", identity::AGENTS_GROUP);
        let admin = user("admin", "system:masters");
        let resource = |group: &str, resource: &str| Attributes {
            group: group.into(),
            resource: resource.into(),
            ..Attributes::default()
        };
        let leases = resource("coordination.k8s.io", "leases");
        let works = resource("work.karmada.io", "works");
        let [read, create, write] = ["get", "create", "patch"].map(|verb| Attributes {
            verb: verb.into(),
            ..resource("cluster.karmada.io", "clusters")
        });
        let probe = Attributes {
            path: "/readyz".into(),
            ..Attributes::default()
        };
        for (user, attributes, expected) in [
            (&agent, &leases, PriorityLevel::Heartbeats),
            (&agent, &read, PriorityLevel::Heartbeats),
            (&agent, &create, PriorityLevel::Heartbeats),
            (&agent, &write, PriorityLevel::Agents),
            (&agent, &works, PriorityLevel::Agents),
            (&admin, &leases, PriorityLevel::Others),
            (&admin, &works, PriorityLevel::Others),
            (&UserInfo::default(), &probe, PriorityLevel::Heartbeats),
        ] {
            assert_eq!(
                priority_level(user, attributes),
                expected,
                "{user:?} {attributes:?}"
            );
        }
    }
}
