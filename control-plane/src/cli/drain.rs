//! The `drain` command. It taints the cluster, and watches the control plane move the workloads.

use std::{
    collections::{BTreeMap, BTreeSet},
    error::Error,
    time::Duration,
};

use clap::Args;
use evenkeel_propagation::binding::{full_name, runs_pods};
use evenkeel_shared::{binding::ResourceBindingSpec, names, taint, well_known};
use k8s_openapi::api::core::v1::{Taint, Toleration};
use serde::Deserialize as _;
use serde_json::Value;
use tokio::time::Instant;

use super::{
    cordon::{CORDON, ClusterFlags, DRAIN, change_taints},
    remote::{AdminClient, AdminClientError, CLUSTERS, condition, text},
};
use crate::config::value::Span;

const WORK_API: &str = "/apis/work.karmada.io/v1alpha2";
const POLL_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Debug, Args)]
pub struct DrainFlags {
    #[command(flatten)]
    pub target: ClusterFlags,
    /// How long to wait for the workloads to leave. The drain goes on after that, until `uncordon`
    #[arg(
        long,
        env = "EVENKEEL_DRAIN_TIMEOUT",
        value_name = "DURATION",
        default_value = "15m"
    )]
    pub timeout: Span,
}

/// What a workload in the cluster is doing.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Progress {
    Stays(&'static str),
    /// The object runs no pods, and leaves after the workloads of its namespace.
    Follows,
    Leaving(String),
}

const TOLERATED: &str = "its policy tolerates the drain";
const NEEDED: &str = "a workload that stays may need it";

fn binding_path(work: &Value) -> Option<String> {
    let annotation = |key: &str| work["metadata"]["annotations"][key].as_str();
    match annotation(well_known::BINDING_NAMESPACE_ANNOTATION)
        .zip(annotation(well_known::BINDING_NAME_ANNOTATION))
    {
        Some((namespace, name)) => Some(format!(
            "{WORK_API}/namespaces/{namespace}/resourcebindings/{name}"
        )),
        None => Some(format!(
            "{WORK_API}/clusterresourcebindings/{}",
            annotation(well_known::CLUSTER_BINDING_NAME_ANNOTATION)?
        )),
    }
}

/// Returns the progress of a binding that has a Work in the cluster, or `None` for a dependency, which follows its workloads.
fn progress(binding: &Value, cluster: &str) -> Option<Progress> {
    let spec = &binding["spec"];
    spec["placement"].as_object()?;
    let entries = |field: &str| spec[field].as_array().into_iter().flatten();
    let targets: Vec<_> = entries("clusters")
        .map(|target| text(target, "/name"))
        .collect();
    let tolerations = Vec::<Toleration>::deserialize(&spec["placement"]["clusterTolerations"])
        .unwrap_or_default();
    let drain = Taint {
        key: DRAIN.0.to_owned(),
        effect: DRAIN.1.to_owned(),
        ..Taint::default()
    };
    let tolerated = tolerations
        .iter()
        .find(|toleration| taint::tolerates(toleration, &drain));
    let scheduled = text(condition(binding, well_known::SCHEDULED), "/message");
    let task = entries("gracefulEvictionTasks").find(|task| task["fromCluster"] == cluster);
    Some(
        match (
            task,
            tolerated.map(|toleration| toleration.toleration_seconds),
        ) {
            (Some(task), _) if task["suppressDeletion"] == true => Progress::Leaving(
                "waiting for you to set suppressDeletion: false in its binding".to_owned(),
            ),
            (Some(_), _) if !is_workload(binding) => Progress::Follows,
            (Some(_), _) => Progress::Leaving(format!(
                "waiting until it is healthy in {}",
                targets.join(", ")
            )),
            _ if !targets.contains(&cluster) => {
                Progress::Leaving("waiting for the agent to delete it".to_owned())
            }
            _ if scheduled.contains("has finished") => Progress::Stays("it has finished"),
            (None, Some(None)) => Progress::Stays(TOLERATED),
            _ if ["is on hold", "placement is kept"]
                .iter()
                .any(|cause| scheduled.contains(cause)) =>
            {
                Progress::Leaving(format!("cannot move: {scheduled}"))
            }
            (None, Some(Some(seconds))) => Progress::Leaving(format!("{TOLERATED} for {seconds}s")),
            (None, None) => Progress::Leaving("waiting for eviction".to_owned()),
        },
    )
}

fn is_workload(binding: &Value) -> bool {
    ResourceBindingSpec::deserialize(&binding["spec"]).is_ok_and(|spec| runs_pods(&spec))
}

/// Returns the progress of each object that is still in the cluster, by its description.
async fn workloads(
    client: &AdminClient,
    cluster: &str,
) -> Result<BTreeMap<String, Progress>, AdminClientError> {
    let works = format!(
        "/apis/work.karmada.io/v1alpha1/namespaces/{}/works",
        names::execution_namespace(cluster)
    );
    let (mut found, mut occupied) = (Vec::new(), BTreeSet::new());
    for path in client.list(&works, binding_path).await? {
        let binding = client.find(&path).await?.unwrap_or_default();
        let [kind, namespace, name] =
            ["/kind", "/namespace", "/name"].map(|field| text(&binding["spec"]["resource"], field));
        if let Some(progress) = progress(&binding, cluster) {
            if progress == Progress::Stays(TOLERATED) && is_workload(&binding) {
                occupied.extend([namespace.to_owned(), String::new()]);
            }
            found.push((
                format!("{kind} {}", full_name((namespace, name))),
                namespace.to_owned(),
                progress,
            ));
        }
    }
    let settle = |(description, namespace, progress)| match progress {
        Progress::Follows if occupied.contains(&namespace) => {
            (description, Progress::Stays(NEEDED))
        }
        progress => (description, progress),
    };
    Ok(found.into_iter().map(settle).collect())
}

/// Prints each change, and returns the last line.
pub async fn run(flags: &DrainFlags) -> Result<String, Box<dyn Error>> {
    let (client, cluster) = (flags.target.data.open().await?, &flags.target.cluster);
    change_taints(&client, cluster, &[CORDON, DRAIN], &[]).await?;
    println!("cluster/{cluster} cordoned");
    let (deadline, mut known) = (Instant::now() + flags.timeout.0, BTreeMap::new());
    loop {
        let started = Instant::now();
        let current = workloads(&client, cluster).await?;
        let left = current
            .values()
            .filter(|progress| !matches!(progress, Progress::Stays(_)))
            .count();
        for name in known.keys().filter(|name| !current.contains_key(*name)) {
            println!("{name}: evicted ({left} left)");
        }
        for (name, progress) in current
            .iter()
            .filter(|(name, progress)| known.get(*name) != Some(*progress))
        {
            match progress {
                Progress::Stays(why) => println!("{name}: stays, because {why}"),
                Progress::Follows => println!("{name}: waiting for the workloads that may need it"),
                Progress::Leaving(state) => println!("{name}: {state}"),
            }
        }
        known = current;
        if left == 0 {
            return Ok(format!("cluster/{cluster} drained"));
        }
        let object = client.get(&format!("{CLUSTERS}/{cluster}")).await?;
        if !object["spec"]["taints"]
            .as_array()
            .into_iter()
            .flatten()
            .any(|taint| taint["key"] == DRAIN.0)
        {
            return Err(
                format!("the cluster {cluster} was uncordoned before it was drained").into(),
            );
        }
        if Instant::now() >= deadline {
            let cause = if condition(&object, well_known::READY)["status"] == "True" {
                ""
            } else {
                ", which is not Ready and cannot delete them"
            };
            return Err(format!("{left} workload(s) are still in {cluster} after {}{cause}. The drain goes on; `uncordon {cluster}` ends it", flags.timeout).into());
        }
        // A cluster with many workloads is polled less often.
        tokio::time::sleep_until(
            deadline.min(Instant::now() + POLL_INTERVAL.max(started.elapsed() * 2)),
        )
        .await;
    }
}
