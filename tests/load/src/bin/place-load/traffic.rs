//! Many GlobalEndpoints in a real BIND: what they cost at rest, and how fast the loss of a region is published.

use std::time::Duration;

use evenkeel_shared::names::{execution_namespace, work_name};
use evenkeel_tests::{
    fleet::gauge::Gauge,
    harness::{
        ControlPlane,
        bind::{Bind, resolve},
        eventually,
    },
    real::objects::Objects,
    targets::record_figure,
};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::{
    LoadError, MissedTargets,
    objects::{self, NAMESPACE},
    scale,
};

const API: &str = "/apis/traffic.evenkeel.io/v1alpha1";
/// The policies, each of which has three clusters. The first of those is in the region that is lost.
const GROUPS: usize = 3;
const TARGET: Duration = Duration::from_secs(5);

#[derive(clap::Args)]
pub struct TrafficFlags {
    #[command(flatten)]
    fleet: scale::Flags,
    /// Number of GlobalEndpoints, each with a Deployment and a Service in three clusters.
    #[arg(long, default_value_t = 1000)]
    endpoints: usize,
}

/// Returns the collections and the objects of all applications, with their policies first.
fn applications(count: usize) -> Vec<(String, Value)> {
    let clusters = |group: usize| [0, 1, 2].map(|place| 10 * group + place);
    let mut all = Vec::new();
    for group in 0..GROUPS {
        let selects = json!({"apiVersion": "*", "kind": "*", "labelSelector": {"matchLabels": {"kind": group.to_string()}}});
        let placement =
            json!({"clusterAffinity": {"clusterNames": clusters(group).map(scale::name)}});
        all.push((
            objects::policies(),
            objects::policy(&format!("group-{group}"), &selects, &placement),
        ));
    }
    for number in 0..count {
        let name = format!("app-{number}");
        let deployment = objects::deployment(&name, &(number % GROUPS).to_string(), 2);
        let service = json!({"apiVersion": "v1", "kind": "Service", "metadata": deployment["metadata"], "spec": {"selector": {"app": name}, "ports": [{"port": 80}]}});
        let endpoint = json!({"apiVersion": "traffic.evenkeel.io/v1alpha1", "kind": "GlobalEndpoint", "metadata": {"name": name},
            "spec": {"hostname": format!("{name}.example.com"), "source": {"kind": "Service", "name": name}}});
        all.extend([
            (objects::deployments(), deployment),
            (format!("/api/v1/namespaces/{NAMESPACE}/services"), service),
            (
                format!("{API}/namespaces/{NAMESPACE}/globalendpoints"),
                endpoint,
            ),
        ]);
    }
    all
}

/// Answers the EndpointReports in place of the simulated agents, which have no member.
async fn report_endpoints(control_plane: &ControlPlane, count: usize) -> Result<(), LoadError> {
    let objects = Objects(control_plane.client().await);
    let collection = format!("{API}/endpointreports");
    let reports = eventually("each cluster is asked", scale::STAGE_TIMEOUT, async || {
        let reports = objects
            .list(&collection)
            .await
            .map_err(|error| error.to_string())?;
        if reports.len() == count {
            Ok(reports)
        } else {
            Err(format!("{} reports", reports.len()))
        }
    })
    .await;
    for report in reports {
        let [namespace, name] = ["namespace", "name"]
            .map(|field| report["metadata"][field].as_str().unwrap_or_default());
        let index = (0..10 * GROUPS)
            .position(|index| execution_namespace(&scale::name(index)) == namespace);
        let service = report["spec"]["name"].as_str().unwrap_or_default();
        let status = json!({
            "observedGeneration": 1, "addresses": [{"value": format!("192.0.2.{}", index.unwrap_or(0) + 1)}],
            "backends": [{"name": service, "workloads": [{"work": work_name("Deployment", service, NAMESPACE), "ready": 2}]}],
        });
        let path = format!("{API}/namespaces/{namespace}/endpointreports/{name}/status");
        objects.merge(&path, &json!({"status": status})).await?;
    }
    Ok(())
}

/// Waits until each name has a number of addresses.
async fn wait_for_records(bind: &Bind, names: usize, addresses: usize) {
    for number in 0..names {
        eventually(
            "the records are published",
            scale::STAGE_TIMEOUT,
            async || {
                let (found, _) =
                    resolve(bind.port, &format!("app-{number}.example.com"), "A").await?;
                (found.len() == addresses)
                    .then_some(())
                    .ok_or(format!("app-{number}: {found:?}"))
            },
        )
        .await;
    }
}

pub async fn run(flags: &TrafficFlags) -> Result<MissedTargets, LoadError> {
    let (bind, (mut control_plane, agents)) = (
        Bind::start("").await,
        scale::prepare(&flags.fleet, &[]).await?,
    );
    let mut admin = control_plane.admin_endpoint().connect().await?;
    let zone = serde_saphyr::from_multiple::<Value>(&bind.zone(NAMESPACE, ""))?;
    let collections = [
        format!("/api/v1/namespaces/{NAMESPACE}/secrets"),
        format!("{API}/dnszones"),
    ];
    for (path, object) in collections
        .into_iter()
        .zip(zone)
        .chain(applications(flags.endpoints))
    {
        objects::create(&mut admin, &path, &object).await?;
    }
    report_endpoints(&control_plane, 3 * flags.endpoints).await?;
    wait_for_records(&bind, flags.endpoints, 3).await;
    scale::wait_until_idle(&control_plane).await;

    let revisions = async || -> Result<Vec<Value>, LoadError> {
        let list = control_plane
            .object(&format!("{API}/globalendpoints"))
            .await?;
        let items = list["items"].as_array().into_iter().flatten();
        Ok(items
            .map(|one| one["metadata"]["resourceVersion"].clone())
            .collect())
    };
    let (before, serial) = (revisions().await?, bind.serial().await);
    sleep(flags.fleet.rest).await;
    let writes = revisions()
        .await?
        .iter()
        .zip(&before)
        .filter(|(now, before)| now != before)
        .count() as f64
        + f64::from(bind.serial().await - serial);
    let gauge = Gauge::start(control_plane.process().pid());
    sleep(flags.fleet.rest).await;
    let (cores, serial) = (gauge.read().cores, bind.serial().await);

    agents.stop_first_region();
    eventually("the region is lost", Duration::from_mins(2), async || {
        let list = control_plane
            .object("/apis/cluster.karmada.io/v1alpha1/clusters")
            .await?;
        let is_lost = |group| {
            (list["items"][10 * group]["status"]["conditions"]
                .as_array()
                .into_iter()
                .flatten())
            .any(|one| one["type"] == "Ready" && one["status"] == "Unknown")
        };
        (0..GROUPS).all(is_lost).then_some(()).ok_or(String::new())
    })
    .await;
    let lost = Instant::now();
    wait_for_records(&bind, flags.endpoints, 2).await;
    let (time, updates) = (lost.elapsed(), bind.serial().await - serial);
    for (name, value) in [
        ("rest_writes", writes),
        ("rest_cores", cores),
        ("withdrawal_seconds", time.as_secs_f64()),
        ("updates", updates.into()),
    ] {
        println!("{name} {value:.3}");
        record_figure(name, value);
    }
    let missed = [
        (writes > 0.0).then(|| format!("{writes} writes were made at rest")),
        (time > TARGET).then(|| format!("the withdrawal took {time:?}")),
    ];
    Ok(missed.into_iter().flatten().collect())
}
