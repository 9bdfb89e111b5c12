//! The manifest that installs the agent, and what it leaves out so that applying it never widens the agent's permissions.

use std::collections::BTreeMap;

use evenkeel_shared::{
    identity::{AGENT_ROLES_ANNOTATION, DEFAULT_ROLES},
    proxy::{DISABLED, SUPPORT_ANNOTATION},
};
use serde_json::Value;

const TEMPLATE: &str = include_str!("agent.yaml");
const DELIVER_ROLE: &str = "evenkeel-agent-deliver";
const PROXY_ROLE: &str = "evenkeel-agent-proxy";
/// The ClusterRoles that an administrator may narrow. Each has a ClusterRoleBinding of the same name.
pub const NARROWABLE_ROLES: [&str; 2] = [DELIVER_ROLE, PROXY_ROLE];
/// All ClusterRoles of the manifest.
pub const CLUSTER_ROLES: [&str; 3] = ["evenkeel-agent-observe", DELIVER_ROLE, PROXY_ROLE];

/// How an agent differs from one with the default manifest.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Narrowing {
    /// Whether the agent's roles are narrowed, or may be, because it does not report on them.
    pub keeps_roles: bool,
    pub is_without_proxy: bool,
}

impl Narrowing {
    /// Reads what the agent of a Cluster has reported.
    pub fn of_cluster(cluster: &Value) -> Self {
        let has_joined = cluster["spec"]["syncMode"] == "Pull"
            && cluster["spec"]["id"]
                .as_str()
                .is_some_and(|id| !id.is_empty());
        let annotations = &cluster["metadata"]["annotations"];
        Self {
            keeps_roles: has_joined && annotations[AGENT_ROLES_ANNOTATION] != DEFAULT_ROLES,
            is_without_proxy: annotations[SUPPORT_ANNOTATION] == DISABLED,
        }
    }

    /// Returns the name of the ConfigMap in `karmada-cluster` that outlives a removed cluster with a narrowed agent.
    pub fn record_name(cluster: &str) -> String {
        format!("narrowed-agent-{cluster}")
    }

    /// Returns the data of that ConfigMap.
    pub fn record(self) -> BTreeMap<&'static str, String> {
        [
            ("keepRoles", self.keeps_roles.to_string()),
            ("withoutProxy", self.is_without_proxy.to_string()),
        ]
        .into()
    }

    /// Reads that ConfigMap.
    pub fn of_record(config_map: &Value) -> Self {
        Self {
            keeps_roles: config_map["data"]["keepRoles"] == "true",
            is_without_proxy: config_map["data"]["withoutProxy"] == "true",
        }
    }

    /// Returns the template of the manifest for such an agent.
    pub fn template(self) -> String {
        const LAST_ARGUMENT: &str = "            - --log-format=json\n";
        let is_left_out = |document: &str| {
            let is_of = |role: &str| document.contains(&format!("name: {role}\n"));
            (self.keeps_roles && NARROWABLE_ROLES.into_iter().any(is_of))
                || (self.is_without_proxy && is_of(PROXY_ROLE))
        };
        let documents: Vec<_> = TEMPLATE
            .split("\n---\n")
            .filter(|document| !is_left_out(document))
            .collect();
        let added = if self.is_without_proxy {
            "            - --cluster-proxy=false\n"
        } else {
            ""
        };
        documents
            .join("\n---\n")
            .replace(LAST_ARGUMENT, &format!("{LAST_ARGUMENT}{added}"))
    }
}
