//! Who may what in the control plane, beyond the generic rules of the API server.
//!
//! Agents and bearers of bootstrap tokens are judged by fixed rules that no RBAC object widens; everybody else by RBAC.
//!
//! - [`setup`]: everything, for whoever puts the server together
//! - [`defaults`]: roles and bindings that are there from the start
//! - [`agent`]: what an agent may ask for
//! - [`bootstrap`]: what the bearer of a bootstrap token may ask for
//! - [`certificates`]: whose a client certificate is, and whether it still counts
//! - [`admission`]: what either may write
//! - [`binding_views`]: who may read what is made of bindings
//! - [`signers`]: who approves and signs certificate requests
//! - [`keys`]: the keys of service accounts' tokens

pub mod admission;
pub mod agent;
pub mod binding_views;
pub mod bootstrap;
pub mod certificates;
pub mod defaults;
pub mod keys;
pub mod setup;
pub mod signers;

use std::sync::Arc;

use evenkeel_api::{
    Lane,
    auth::{Attributes, UserInfo},
};
use evenkeel_shared::identity;
pub use setup::{Access, prepare};

/// Tells who made a CertificateSigningRequest. `None`: there is no such request.
pub type RequesterOf = Arc<dyn Fn(&str) -> Option<String> + Send + Sync>;

/// Whose traffic a request is: agents' renewals keep the fleet alive, and probes keep this process so; neither waits for
/// anything else. Nor does an agent that was restarted and reads its Cluster: it renews nothing before.
pub fn lane(user: &UserInfo, attributes: &Attributes) -> Lane {
    if matches!(attributes.path.as_str(), "/healthz" | "/livez" | "/readyz") {
        return Lane::Heartbeats;
    }
    if !identity::is_agent(&user.name, &user.groups) {
        return Lane::Others;
    }
    match (attributes.group.as_str(), attributes.resource.as_str()) {
        ("coordination.k8s.io", "leases") => Lane::Heartbeats,
        ("cluster.karmada.io", "clusters") if attributes.verb == "get" => Lane::Heartbeats,
        _ => Lane::Agents,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn heartbeats_and_probes_have_places_of_their_own() {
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
        let [read, write] = ["get", "patch"].map(|verb| Attributes {
            verb: verb.into(),
            ..resource("cluster.karmada.io", "clusters")
        });
        let probe = Attributes {
            path: "/readyz".into(),
            ..Attributes::default()
        };
        for (user, attributes, expected) in [
            (&agent, &leases, Lane::Heartbeats),
            (&agent, &read, Lane::Heartbeats),
            (&agent, &write, Lane::Agents),
            (&agent, &works, Lane::Agents),
            (&admin, &leases, Lane::Others),
            (&admin, &works, Lane::Others),
            (&UserInfo::default(), &probe, Lane::Heartbeats),
        ] {
            assert_eq!(lane(user, attributes), expected, "{user:?} {attributes:?}");
        }
    }
}
