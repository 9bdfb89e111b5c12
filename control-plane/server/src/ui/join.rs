//! Renders a new bootstrap token and the commands that join a cluster with it. The token is worthless until the user creates its Secret.

use evenkeel_api::status::StatusError;
use evenkeel_control_plane_common::{admin_route::internal, clock};
use evenkeel_control_plane_identity::registration::{
    agent_manifest::Narrowing,
    cluster_info::ClusterInfo,
    token::{DEFAULT_TTL, JoinConfig, NewToken},
};
use evenkeel_store::{Key, Resource, Store};
use serde::Deserialize;
use serde_json::{Value, json};

use crate::config::advertise::is_loopback;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(super) struct JoinOrder {
    name: String,
    /// The ConfigMap of [`Narrowing::record_name`], if there is one. The browser reads it as the user.
    #[serde(default)]
    record: Value,
}

pub(super) fn render(store: &Store, image: &str, order: &JoinOrder) -> Result<Value, StatusError> {
    let token = NewToken {
        description: "Created in the web UI".to_owned(),
        ttl: Some(DEFAULT_TTL),
        cluster: Some(order.name.clone()),
        ..NewToken::default()
    };
    let token = token
        .issue(clock::now())
        .map_err(|error| StatusError::bad_request(error.to_string()))?;
    let info = store.get(&Key::new(
        Resource::new("", "configmaps"),
        Some("kube-public"),
        "cluster-info",
    ));
    let info = info
        .and_then(|info| serde_json::from_slice(&info.json).ok())
        .unwrap_or_default();
    let info = ClusterInfo::read(&info).map_err(|error| {
        internal(format!(
            "failed to read the ConfigMap kube-public/cluster-info: {error}"
        ))
    })?;
    let joining = JoinConfig {
        server: &info.server,
        token: &token,
        ca_pin: &info.pin,
        cluster: Some(&order.name),
        image,
    };
    let narrowing = Narrowing::of_record(&order.record);
    let mut warnings = Vec::new();
    if is_loopback(&info.server) {
        warnings.push(format!(
            "The agent will dial {}, which inside its pod is the pod itself. Start the control plane with --advertise NAME[:PORT], \
             or run the agent on the control plane's machine.", info.server));
    }
    if narrowing.keeps_roles {
        warnings.push("The manifest leaves out the roles evenkeel-agent-deliver and evenkeel-agent-proxy, because those of an earlier cluster \
            of this name were narrowed. `token create --manifest --reset-roles` includes them.".to_owned());
    }
    let proxy_flag = if narrowing.is_without_proxy {
        " --cluster-proxy=false"
    } else {
        ""
    };
    Ok(json!({
        "secret": serde_json::from_str::<Value>(token.secret()).map_err(internal)?,
        "manifest": joining.manifest(&narrowing.template()),
        "command": joining.command() + proxy_flag,
        "expiration": token.expiration,
        "warnings": warnings,
    }))
}
