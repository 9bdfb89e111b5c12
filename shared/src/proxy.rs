//! The protocol of the cluster proxy between the control plane and an agent.
//!
//! 1. A replica of the control plane that has a request for a member writes [`DIAL_ANNOTATION`] on the Cluster, which the agent
//!    watches anyway. An idle agent therefore holds nothing for the proxy.
//! 2. The agent opens a second connection, and upgrades it at [`tunnel_path`].
//! 3. In that tunnel the control plane is the HTTP/2 client and the agent the server. Each request is one stream, with its own
//!    flow control.

/// On a Cluster: [`ENABLED`] or [`DISABLED`]. An agent without the proxy does not write it.
pub const SUPPORT_ANNOTATION: &str = "agent.evenkeel.io/proxy";
/// The agent serves the proxy.
pub const ENABLED: &str = "enabled";
/// The agent was told not to serve the proxy.
pub const DISABLED: &str = "disabled";

/// On a Cluster: the replica that wants a tunnel, a dot and a number. The agent dials whenever the value changes.
pub const DIAL_ANNOTATION: &str = "proxy.evenkeel.io/dial";

/// The value of `Upgrade` that opens a tunnel.
pub const TUNNEL_PROTOCOL: &str = "evenkeel-tunnel.v1";

/// Stands for `Upgrade`, which HTTP/2 lacks. A response with this header stands for 101, and both bodies are then the bytes of the
/// upgraded connection.
pub const UPGRADE_HEADER: &str = "evenkeel-upgrade";

/// The streams that may be open to one member. Further requests get 429.
pub const MAX_STREAMS: u32 = 160;

/// The streams of a tunnel. It has more, so that a 429 gets through.
pub const MAX_TUNNEL_STREAMS: u32 = 2 * MAX_STREAMS;

/// The headers that concern one hop, and that a proxy does not pass on.
pub const HOP_HEADERS: [&str; 9] = [
    "connection",
    "keep-alive",
    "proxy-authenticate",
    "proxy-authorization",
    "proxy-connection",
    "te",
    "trailer",
    "transfer-encoding",
    "upgrade",
];

/// Returns the path at which an agent opens a tunnel to a replica.
pub fn tunnel_path(cluster: &str, replica: &str) -> String {
    format!("/apis/cluster.karmada.io/v1alpha1/clusters/{cluster}/tunnel?replica={replica}")
}
