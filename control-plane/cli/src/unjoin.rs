//! The `unjoin` command, which removes a cluster from the fleet, and the agent from the cluster.

use std::{error::Error, path::PathBuf, time::Duration};

use clap::Args;
use evenkeel_control_plane_identity::registration::agent_manifest::{CLUSTER_ROLES, Narrowing};
use evenkeel_control_plane_server::config::value::Span;
use evenkeel_shared::{names::AGENT_NAMESPACE, well_known};
use serde_json::Value;
use tokio::time::Instant;

use super::{
    cordon::ClusterFlags,
    remote::{AdminClient, CLUSTERS, condition, text},
    terminal::print,
};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Args)]
pub struct UnjoinFlags {
    #[command(flatten)]
    pub target: ClusterFlags,
    /// A kubeconfig of the member. With it, the agent's namespace and roles are deleted too
    #[arg(long, env = "EVENKEEL_UNJOIN_CLUSTER_KUBECONFIG", value_name = "FILE")]
    pub cluster_kubeconfig: Option<PathBuf>,
    /// The context in --cluster-kubeconfig [default: its current context]
    #[arg(
        long,
        env = "EVENKEEL_UNJOIN_CLUSTER_CONTEXT",
        value_name = "NAME",
        requires = "cluster_kubeconfig"
    )]
    pub cluster_context: Option<String>,
    /// Also delete the objects that are available in no other cluster, unless they are protected
    #[arg(long, env = "EVENKEEL_UNJOIN_PURGE")]
    pub purge: bool,
    /// How long to wait for the Cluster to be deleted
    #[arg(
        long,
        env = "EVENKEEL_UNJOIN_TIMEOUT",
        value_name = "DURATION",
        default_value = "5m"
    )]
    pub timeout: Span,
}

/// Connects to the member, after checking that it is the Cluster's.
async fn member(
    flags: &UnjoinFlags,
    cluster: &Value,
) -> Result<Option<AdminClient>, Box<dyn Error>> {
    let Some(path) = &flags.cluster_kubeconfig else {
        return Ok(None);
    };
    let member = AdminClient::from_kubeconfig(
        "--cluster-kubeconfig",
        path,
        flags.cluster_context.as_deref(),
    )?;
    if member.server().contains(CLUSTERS) {
        return Err("--cluster-kubeconfig: this context uses the cluster proxy, which ends with the agent; use one that reaches the member directly".into());
    }
    let system = member.get("/api/v1/namespaces/kube-system").await?;
    let (id, expected) = (text(&system, "/metadata/uid"), text(cluster, "/spec/id"));
    if id != expected {
        return Err(format!("--cluster-kubeconfig: {} has the ID {id}, but {} has {expected:?}; nothing was deleted", member.server(), flags.target.cluster).into());
    }
    Ok(Some(member))
}

/// Counts the Warning events of a Cluster. One is recorded when it stops being Ready, or when its removal times out.
async fn warnings(client: &AdminClient, cluster: &Value) -> Result<i64, Box<dyn Error>> {
    let events = client
        .get(&format!(
            "/api/v1/events?fieldSelector=type%3DWarning,involvedObject.uid%3D{}",
            text(cluster, "/metadata/uid")
        ))
        .await?;
    Ok(events["items"]
        .as_array()
        .into_iter()
        .flatten()
        .filter_map(|event| event["count"].as_i64())
        .sum())
}

pub(crate) async fn run(flags: &UnjoinFlags) -> Result<String, Box<dyn Error>> {
    let (client, name) = (flags.target.data.open().await?, &flags.target.cluster);
    let path = format!("{CLUSTERS}/{name}");
    let by_hand = format!(
        "To remove its agent, run in the member:\n  kubectl delete namespace {AGENT_NAMESPACE}\n  kubectl delete clusterrolebinding,clusterrole --ignore-not-found {}",
        CLUSTER_ROLES.join(" ")
    );
    let cluster = client.find(&path).await?.ok_or_else(|| {
        format!("no Cluster is named {name}; it may have been removed already. {by_hand}")
    })?;
    let warned_before = warnings(&client, &cluster).await?;
    let hosted = client
        .find(&format!(
            "/apis/hosted.evenkeel.io/v1alpha1/hostedclusters/{name}"
        ))
        .await?;
    if hosted.is_some_and(|hosted| hosted["spec"]["installAgent"] == true) {
        return Err(format!("the HostedCluster {name} would install its agent again: set its spec.installAgent to false first").into());
    }
    let member = member(flags, &cluster).await?;
    if flags.purge {
        let patch = serde_json::json!({"metadata": {"annotations": {evenkeel_shared::delivery::PURGE_ANNOTATION: "true"}}});
        super::pause::patch_all(&client, std::slice::from_ref(&path), &patch).await?;
    }
    client.delete(&path).await?;
    if condition(&cluster, well_known::READY)["status"] == "True" {
        let rest = if flags.purge {
            ""
        } else {
            ", except those that are available in no other cluster and the ones that they may need"
        };
        print(&format!(
            "cluster/{name} is terminating, and its delivered objects are being deleted{rest}"
        ));
    } else {
        print(&format!(
            "cluster/{name} is not Ready, so its delivered objects stay in the member; they have the label {}=true",
            well_known::MANAGED_LABEL
        ));
    }
    let deadline = Instant::now() + flags.timeout.0;
    while let Some(left) = client
        .find(&path)
        .await?
        .filter(|left| left["metadata"]["uid"] == cluster["metadata"]["uid"])
    {
        if Instant::now() >= deadline {
            return Err(format!("the Cluster {name} still has the finalizers {} after {}; `kubectl describe cluster {name}` shows its events", left["metadata"]["finalizers"], flags.timeout).into());
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    if warnings(&client, &cluster).await? > warned_before {
        print(&format!(
            "WARNING: the removal did not wait for the agent to finish, which was slow or away, so objects may be left in the member; they have the label {}=true",
            well_known::MANAGED_LABEL
        ));
    }
    let Some(member) = member else {
        return Ok(match text(&cluster, "/spec/syncMode") {
            "Pull" => format!("cluster/{name} unjoined. {by_hand}"),
            _ => format!("cluster/{name} unjoined"),
        });
    };
    member
        .delete(&format!("/api/v1/namespaces/{AGENT_NAMESPACE}"))
        .await?;
    for resource in ["clusterrolebindings", "clusterroles"] {
        for role in CLUSTER_ROLES {
            member
                .delete(&format!(
                    "/apis/rbac.authorization.k8s.io/v1/{resource}/{role}"
                ))
                .await?;
        }
    }
    // The member has no roles any more that a later manifest could widen.
    client
        .delete(&format!(
            "/api/v1/namespaces/{}/configmaps/{}",
            evenkeel_shared::names::CLUSTER_NAMESPACE,
            Narrowing::record_name(name)
        ))
        .await?;
    Ok(format!(
        "cluster/{name} unjoined, and its agent is being removed. Before you install another, run in the member: kubectl wait --for=delete namespace/{AGENT_NAMESPACE}"
    ))
}
