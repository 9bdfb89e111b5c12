//! The user and group names of agents and bootstrap tokens.

/// The group of all agents, which is the organization in their client certificates.
pub const AGENTS_GROUP: &str = "system:karmada:agents";
/// The group of agents whose cluster was removed from the fleet after their certificate was issued. It has no permissions.
pub const REMOVED_AGENTS_GROUP: &str = "system:karmada:removed-agents";
/// The phrase in every error that such an agent receives. The agent matches on it to detect its removal.
pub const REMOVED: &str = "was removed from the fleet";
/// The prefix of an agent's user name (the certificate's common name). The cluster's name follows it.
pub(crate) const AGENT_USER_PREFIX: &str = "system:karmada:agent:";
/// The prefix of a bootstrap token's user name. The token ID follows it.
pub const BOOTSTRAP_USER_PREFIX: &str = "system:bootstrap:";
/// The group of all bootstrap tokens.
pub const BOOTSTRAP_GROUP: &str = "system:bootstrappers";
/// The group of the bootstrap tokens that agents register with.
pub const BOOTSTRAP_AGENTS_GROUP: &str = "system:bootstrappers:karmada:default-cluster-token";
/// The signer name in agents' CertificateSigningRequests.
pub const AGENT_SIGNER: &str = "kubernetes.io/kube-apiserver-client";

/// Returns the user name of a cluster's agent.
pub fn agent_user(cluster: &str) -> String {
    format!("{AGENT_USER_PREFIX}{cluster}")
}

/// Returns the cluster in an agent's user name. The caller must check the groups, for example with [`is_agent`].
pub fn cluster_of_user(user: &str) -> Option<&str> {
    user.strip_prefix(AGENT_USER_PREFIX)
        .filter(|cluster| !cluster.is_empty())
}

/// Returns the agent's cluster if this user and these groups identify an agent.
pub fn agent_cluster<'a>(user: &'a str, groups: &[String]) -> Option<&'a str> {
    groups
        .iter()
        .any(|group| group == AGENTS_GROUP)
        .then(|| cluster_of_user(user))
        .flatten()
}

/// Returns whether this user and these groups identify an agent.
pub fn is_agent(user: &str, groups: &[String]) -> bool {
    agent_cluster(user, groups).is_some()
}

/// The path at which the control plane serves its trusted CAs, as `{"certificates": PEM}`. The first one signs new
/// certificates. A client that sends the [`known_bundle_query`] of that PEM gets `{}`.
pub const CA_BUNDLE_PATH: &str = "/evenkeel/ca-bundle";

/// Returns the query with which an agent says that it has a CA bundle already.
pub fn known_bundle_query(pem: &str) -> String {
    format!("known={:016x}", crate::names::fnv1a_64(pem.as_bytes()))
}

/// On a Cluster: the fields of its spec that the agent is configured to set to other values, as a JSON object. They are the
/// administrator's after the first registration, so the agent's values are ignored.
pub const IGNORED_SPEC_ANNOTATION: &str = "agent.evenkeel.io/ignored-spec";

/// On a Cluster: the version of its agent. Karmada's agent does not write it.
pub const AGENT_VERSION_ANNOTATION: &str = "agent.evenkeel.io/version";

/// On a Cluster: whether its agent has the [`DEFAULT_ROLES`] in the member, or [`NARROWED_ROLES`].
pub const AGENT_ROLES_ANNOTATION: &str = "agent.evenkeel.io/roles";
/// The agent has all permissions of its manifest.
pub const DEFAULT_ROLES: &str = "default";
/// The agent lacks some permissions of its manifest.
pub const NARROWED_ROLES: &str = "narrowed";
