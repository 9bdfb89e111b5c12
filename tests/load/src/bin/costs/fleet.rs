//! A control plane with a fleet at rest, in which one row is measured at a time. The program reports in place of the agents.

use std::{process::Command, sync::Arc, time::Duration};

use bytes::Bytes;
use evenkeel_load::hosted::ServedCloud;
use evenkeel_tests::{
    clock,
    fleet::objects::{CLUSTERS, LEASES, lease, renewal},
    harness::{Agent, ControlPlane, Folder, Target, Timings, process::program},
    targets::LoadError,
    wire::{Connection, Endpoint, WireResponse},
};
use futures::{StreamExt as _, TryStreamExt as _, stream};
use http::Method;
use http_body_util::BodyExt as _;
use serde_json::{Value, json};
use tokio::{sync::Mutex, time::Instant};
use tokio_util::task::AbortOnDropHandle;

use crate::{
    meter::{Cost, Meter},
    objects::{self, CLUSTERS_PER_TEAM},
    rows::{MEMBER, Row, Step},
};

/// The grace period is so long that the leases can wait for most rows. No eviction starts before it has passed once.
const GRACE: Duration = Duration::from_mins(3);
const RENEWAL_INTERVAL: Duration = Duration::from_secs(30);
const LONGEST_SILENCE: Duration = Duration::from_mins(1);
/// A paced reconcile waits for up to 2.5 s.
const SETTLED_AFTER: Duration = Duration::from_secs(3);
const SHORT_REST: Duration = Duration::from_millis(100);
/// How long bulk work has run when a row begins beside it.
const HEAD_START: Duration = Duration::from_millis(100);
const AWAIT_INTERVAL: Duration = Duration::from_millis(5);
const WRITERS: usize = 8;

pub struct Fleet {
    /// It is dropped before the control plane.
    _renewals: AbortOnDropHandle<()>,
    /// The member behind the proxy, once a row has needed it.
    member: Option<(Agent, Target)>,
    control_plane: ControlPlane,
    endpoint: Endpoint,
    admin: Connection,
    meter: Meter,
    started: Instant,
    /// The cores that the control plane uses while it is only asked whether it is at rest.
    resting_cores: f64,
    /// A measurement holds it, so that no lease is renewed meanwhile.
    silence: Arc<Mutex<()>>,
    cloud: ServedCloud,
    files: Folder,
}

fn accepted(response: WireResponse) -> Result<WireResponse, LoadError> {
    if response.code.is_success() {
        Ok(response)
    } else {
        Err(response.text().into())
    }
}

async fn create_all(connection: &mut Connection, all: &[Value]) -> Result<(), LoadError> {
    for object in all {
        accepted(
            connection
                .post(&objects::collection(object), object)
                .await?,
        )?;
    }
    Ok(())
}

async fn join(connection: &mut Connection, cluster: &Value) -> Result<(), LoadError> {
    let name = cluster["metadata"]["name"].as_str().unwrap_or_default();
    accepted(connection.post(CLUSTERS, cluster).await?)?;
    accepted(connection.post(LEASES, &lease(name, clock::now())).await?)?;
    let status = format!("{CLUSTERS}/{name}/status");
    accepted(
        connection
            .patch(&status, &objects::cluster_status())
            .await?,
    )?;
    Ok(())
}

/// Reports all Works of a cluster as healthy. Returns how many were not.
async fn report(endpoint: &Endpoint, cluster: usize) -> Result<usize, LoadError> {
    let mut reported = 0;
    let mut connection = endpoint.connect().await?;
    let name = objects::cluster_name(cluster);
    let works = format!("/apis/work.karmada.io/v1alpha1/namespaces/karmada-es-{name}/works");
    let list = accepted(connection.get(&works).await?)?.json()?;
    for work in list["items"].as_array().into_iter().flatten() {
        if work["status"]["conditions"][0]["observedGeneration"] == work["metadata"]["generation"] {
            continue;
        }
        let name = work["metadata"]["name"].as_str().unwrap_or_default();
        let path = format!("{works}/{name}/status");
        accepted(connection.patch(&path, &objects::report(work)).await?)?;
        reported += 1;
    }
    Ok(reported)
}

async fn renew_leases(
    endpoint: Endpoint,
    clusters: usize,
    silence: Arc<Mutex<()>>,
) -> Result<(), LoadError> {
    loop {
        tokio::time::sleep(RENEWAL_INTERVAL).await;
        // A row that takes longer must not let the leases expire.
        let _silent = tokio::time::timeout(LONGEST_SILENCE, silence.lock()).await;
        let mut connection = endpoint.connect().await?;
        // One more cluster joins in a row. The lease of one that is not there is not found.
        for index in 0..=clusters {
            let path = format!("{LEASES}/{}", objects::cluster_name(index));
            connection.patch(&path, &renewal(clock::now())).await?;
        }
    }
}

impl Fleet {
    pub async fn start(teams: usize) -> Result<Self, LoadError> {
        let timings = Timings {
            monitor_grace: GRACE,
            startup_grace: GRACE,
            ..Timings::DEFAULT
        };
        let flags = [
            "--failover",
            "--failover-toleration=1s",
            "--failover-interval=1ms",
            "--hosted-refresh-interval=1h",
        ];
        let cloud = ServedCloud::start().await?;
        let mut control_plane =
            ControlPlane::start_with_env(cloud.variables.clone(), timings, &flags).await;
        let endpoint = Endpoint {
            deadline: Duration::from_mins(5),
            ..control_plane.admin_endpoint()
        };
        let silence = Arc::<Mutex<()>>::default();
        let renewals = renew_leases(
            endpoint.clone(),
            teams * CLUSTERS_PER_TEAM,
            Arc::clone(&silence),
        );
        let renewals = tokio::spawn(async move {
            if let Err(error) = renewals.await {
                eprintln!("costs: failed to renew the leases: {error}");
            }
        });
        let mut fleet = Self {
            member: None,
            admin: endpoint.connect().await?,
            endpoint,
            meter: Meter::new(control_plane.process().pid()),
            control_plane,
            started: Instant::now(),
            resting_cores: 0.0,
            silence,
            _renewals: AbortOnDropHandle::new(renewals),
            cloud,
            files: Folder::new(),
        };
        fleet.populate(teams).await?;
        fleet.calibrate().await?;
        Ok(fleet)
    }

    async fn populate(&mut self, teams: usize) -> Result<(), LoadError> {
        let clusters = teams * CLUSTERS_PER_TEAM;
        for index in 0..clusters {
            join(
                &mut self.admin,
                &objects::cluster(index, index / CLUSTERS_PER_TEAM),
            )
            .await?;
        }
        let mut all = vec![objects::add_ons()];
        all.extend((0..teams).map(objects::of_team));
        let endpoint = &self.endpoint;
        // A Deployment gets its Works only once its ConfigMap is reported.
        for wants_deployments in [false, true] {
            let creations = stream::iter(all.clone()).map(async |mut objects| {
                objects.retain(|object| (object["kind"] == "Deployment") == wants_deployments);
                create_all(&mut endpoint.connect().await?, &objects).await
            });
            creations
                .buffer_unordered(WRITERS)
                .try_collect::<()>()
                .await?;
            self.meter
                .wait_for_rest(&mut self.admin, SETTLED_AFTER)
                .await?;
            let reports = stream::iter(0..clusters).map(|cluster| report(endpoint, cluster));
            reports
                .buffer_unordered(WRITERS)
                .try_collect::<Vec<_>>()
                .await?;
        }
        self.meter
            .wait_for_rest(&mut self.admin, SETTLED_AFTER)
            .await?;
        let page = self
            .admin
            .get("/apis/work.karmada.io/v1alpha1/works?limit=1")
            .await?
            .json()?;
        let works = page["metadata"]["remainingItemCount"]
            .as_u64()
            .unwrap_or_default()
            + 1;
        eprintln!(
            "{teams} teams: {clusters} clusters and {works} Works after {:.0?}",
            self.started.elapsed()
        );
        Ok(())
    }

    async fn calibrate(&mut self) -> Result<(), LoadError> {
        let _silent = self.silence.lock().await;
        let began = Instant::now();
        let before = self.meter.used()?;
        self.meter
            .wait_for_rest(&mut self.admin, Timings::DEFAULT.monitor_period)
            .await?;
        let used = self.meter.used()?.saturating_sub(before);
        self.resting_cores = used.div_duration_f64(began.elapsed());
        Ok(())
    }

    pub async fn measure(&mut self, row: &Row) -> Result<Cost, LoadError> {
        for step in &row.preparation {
            self.take(step).await?;
        }
        let _silent = Arc::clone(&self.silence).lock_owned().await;
        if !row.preparation.is_empty() {
            self.meter
                .wait_for_rest(&mut self.admin, SETTLED_AFTER)
                .await?;
        }
        if let Some(step) = &row.bulk {
            self.take(step).await?;
            tokio::time::sleep(HEAD_START).await;
        }
        let memory = self.meter.reset_peak()?;
        let before = self.meter.used()?;
        let began = Instant::now();
        for step in &row.steps {
            self.take(step).await?;
        }
        let mut ended = Instant::now();
        let mut at_rest = Duration::ZERO;
        if let Some(quiet) = row.settles_after {
            let written = self.meter.wait_for_rest(&mut self.admin, quiet).await?;
            at_rest = ended.elapsed().mul_f64(self.resting_cores);
            ended = written.unwrap_or(ended);
        }
        let used = self.meter.used()?.saturating_sub(before + at_rest);
        let cost = Cost {
            processor_milliseconds: used.as_secs_f64() * 1e3,
            wait_milliseconds: (ended - began).as_secs_f64() * 1e3,
            megabytes: self.meter.peak()?.saturating_sub(memory) as f64 / 1e6,
        };
        // The next row must not pay for what this one has left running.
        self.meter
            .wait_for_rest(&mut self.admin, SHORT_REST)
            .await?;
        Ok(cost)
    }

    async fn take(&mut self, step: &Step) -> Result<(), LoadError> {
        let admin = &mut self.admin;
        match step {
            Step::Create(all) => create_all(admin, all).await?,
            Step::Join(cluster) => join(admin, cluster).await?,
            Step::Patch(path, patch) => drop(accepted(admin.patch(path, patch).await?)?),
            Step::Delete(path) => drop(accepted(
                admin.send(Method::DELETE, path, "", Bytes::new()).await?,
            )?),
            Step::Get(path) => drop(accepted(admin.get(path).await?)?),
            Step::Watch(path) => {
                let watch = admin
                    .open(Method::GET, &format!("{path}?watch=true"), "", Bytes::new())
                    .await?;
                let (head, mut events) = watch.into_parts();
                if !head.status.is_success() {
                    return Err(head.status.to_string().into());
                }
                events.frame().await.ok_or("the watch has ended")??;
            }
            Step::Command(words) => self.command(words)?,
            Step::Save(all) => {
                let list = json!({"apiVersion": "v1", "kind": "List", "items": all});
                self.files.write("manifest.json", &list.to_string());
            }
            Step::Import(numbers) => {
                for number in numbers.clone() {
                    create_all(admin, &[self.cloud.seed(number)?]).await?;
                }
            }
            Step::Await(path, text) => {
                while !accepted(admin.get(path).await?)?.text().contains(text) {
                    tokio::time::sleep(AWAIT_INTERVAL).await;
                }
            }
            Step::Restore => run(&mut self.program("restore --from backup --data-dir restored"))?,
            Step::ReportTeam => loop {
                self.meter.wait_for_rest(admin, SETTLED_AFTER).await?;
                let mut reported = 0;
                for cluster in 0..CLUSTERS_PER_TEAM {
                    reported += report(&self.endpoint, cluster).await?;
                }
                if reported == 0 {
                    break;
                }
            },
            Step::Settle => drop(self.meter.wait_for_rest(admin, SETTLED_AFTER).await?),
            Step::EndWarmUp => {
                tokio::time::sleep_until(
                    self.started + GRACE + 2 * Timings::DEFAULT.monitor_period,
                )
                .await;
            }
            Step::StartMember => {
                let target = Target::simulated(MEMBER, "region-0").await;
                let agent = Agent::join(&self.control_plane, &target);
                self.control_plane.wait_for_full_status(MEMBER, GRACE).await;
                self.member = Some((agent, target));
            }
        }
        Ok(())
    }

    fn program(&self, words: &str) -> Command {
        let mut command = Command::new(program("evenkeel-control-plane"));
        command
            .args(words.split(' '))
            .current_dir(self.files.path());
        command
    }

    fn command(&self, words: &str) -> Result<(), LoadError> {
        let mut command = self.program(words);
        run(command
            .arg("--kubeconfig")
            .arg(self.control_plane.admin_kubeconfig()))
    }
}

fn run(command: &mut Command) -> Result<(), LoadError> {
    let output = tokio::task::block_in_place(|| command.output())?;
    let errors = String::from_utf8_lossy(&output.stderr);
    // A command that has found something to attend to has worked all the same.
    let has_finding = output.status.code() == Some(3) || errors.contains("does not survive");
    if output.status.success() || has_finding {
        Ok(())
    } else {
        Err(errors.into_owned().into())
    }
}
