//! Promise 16: with one member, a [`script`] of kubectl and Helm commands ends as it does in that cluster itself.
//!
//! Each command runs twice: in one namespace of a real member, and through the control plane into another. Their exit codes and the
//! [`snapshot`]s of both namespaces have to agree. A script ends at its first difference, because the later ones would follow from it.

mod manifests;
mod script;
mod snapshot;
mod volumes;

use std::{
    collections::{BTreeMap, BTreeSet},
    error::Error,
    path::PathBuf,
    process::{Output, Stdio},
    sync::Arc,
    time::Duration,
};

use evenkeel_simulate::{
    kubeconfig::client_of,
    member::population::Population,
    real::{Kubernetes, kubelet, objects::Objects},
    wait::eventually,
};
use futures::StreamExt as _;
use parking_lot::Mutex;
use serde_json::json;
use tokio::{
    process::Command,
    sync::{mpsc, watch},
    time::{Instant, sleep},
};

use self::snapshot::{Namespace, differences};
use super::{Driver, START_TIMEOUT};
use crate::{
    campaign::Campaign,
    checker::{Rule, Violation, world::text},
    fleet::{self, Observation},
    history::{Cluster, file, manifests::path},
    play::Outcome,
    source::Source,
};

/// The scripts that run at a time. They mostly wait.
const PARALLELISM: usize = 6;
/// Two namespaces agree once they are equal and have not changed for this long.
const QUIET: Duration = Duration::from_millis(1500);
/// They differ if they have not changed for this long, or do not agree within four times that.
const PATIENCE: Duration = Duration::from_secs(15);
/// The time that a pod takes to start. One that is ready at once races with the Deployment controller, which removes unready pods first,
/// so two runs in the same cluster would differ. It is shorter than [`QUIET`].
const POD_DELAY: Duration = Duration::from_millis(600);

/// It is an intended difference that only a member refuses to replace a Pod or a claim, whose fields it has filled in. These are its words.
const FILLED_IN: [&str; 2] = [
    "pod updates may not change fields",
    "spec is immutable after creation",
];

type Namespaces = Arc<Mutex<BTreeMap<String, Namespace>>>;

struct Comparison {
    /// The member and the control plane, each with its kubeconfig.
    sides: [(Objects, PathBuf); 2],
    namespaces: Namespaces,
    home: PathBuf,
}

/// Returns the commands of a seed or of a file, which has one in each line.
pub fn commands(source: &Source) -> Result<Vec<String>, String> {
    let script = match source {
        Source::Seed(seed) => script::generate(*seed).join("\n"),
        Source::File(path) => {
            std::fs::read_to_string(path).map_err(|error| format!("{source}: {error}"))?
        }
    };
    Ok(script.lines().map(str::to_owned).collect())
}

/// Runs scripts on a new control plane with one new member.
pub async fn compare(campaign: &mut Campaign, sources: Vec<Source>) -> Result<(), Box<dyn Error>> {
    let (observer, observations) = mpsc::unbounded_channel();
    let mut driver = Driver::new(observer);
    let (control_plane, _crashes) = driver.start_control_plane(&[]).await;
    let population = Population {
        nodes: 2,
        regions: Vec::new(),
        zones_per_region: 1,
        pods: 0,
    };
    let mut kubernetes = Kubernetes::start("m0", &population).await;
    kubernetes.stop_kubelet();
    let client = client_of(&kubernetes.kubeconfig).await;
    driver.tasks.spawn(kubelet::run(client.clone(), POD_DELAY));
    let member = Objects(client);
    let connected = watch::Sender::new(true);
    volumes::add_class(&member).await?;
    let _agent_crashes = driver
        .start_agent(Cluster(0), &kubernetes.kubeconfig, &connected)
        .await?;
    let collections: Vec<_> = fleet::HELD
        .into_iter()
        .filter(|one| !one.contains("example.com"))
        .collect();
    driver.observe(&member, Some(Cluster(0)), &collections);
    let namespaces = Namespaces::default();
    driver.tasks.spawn(follow(
        observations,
        member.clone(),
        Arc::clone(&namespaces),
    ));
    eventually("the member has joined", START_TIMEOUT, async || {
        let cluster = control_plane
            .get("/apis/cluster.karmada.io/v1alpha1/clusters/m0")
            .await;
        cluster
            .ok()
            .flatten()
            .filter(|one| one["status"]["nodeSummary"].is_object())
            .ok_or("it has reported no nodes")
    })
    .await;
    let comparison = Comparison {
        sides: [
            (member, kubernetes.kubeconfig.clone()),
            (control_plane, driver.data_dir.join("admin.kubeconfig")),
        ],
        namespaces,
        home: driver.folder.path().to_owned(),
    };
    let runs = futures::stream::iter(sources.iter().enumerate()).map(async |(index, source)| {
        let outcome = comparison.confirm(index, source).await;
        (source, outcome.map_err(|error| error.to_string()))
    });
    let mut runs = Box::pin(runs.buffer_unordered(PARALLELISM));
    while let Some((source, outcome)) = runs.next().await {
        if let Some(outcome) = outcome
            .as_ref()
            .ok()
            .filter(|outcome| campaign.has_news(outcome))
        {
            println!("\n{}", outcome.log.join("\n"));
        }
        campaign.record(source, outcome.as_ref());
    }
    driver.tasks.shutdown().await;
    Ok(())
}

async fn follow(
    mut observations: mpsc::UnboundedReceiver<Observation>,
    member: Objects,
    namespaces: Namespaces,
) {
    while let Some(observation) = observations.recv().await {
        if observation.resource == "persistentvolumeclaims" && !observation.is_deleted {
            volumes::provision(&member, &observation.object)
                .await
                .expect("the member creates a volume");
        }
        if let Some(namespace) = namespaces
            .lock()
            .get_mut(text(&observation.object["metadata"]["namespace"]))
        {
            namespace.observe(observation);
        }
    }
}

impl Comparison {
    /// Runs a script, and again if it shows a difference, because Kubernetes itself breaks some ties by chance.
    async fn confirm(&self, index: usize, source: &Source) -> Result<Outcome, Box<dyn Error>> {
        let first = self.run(2 * index, source).await?;
        let Some(difference) = first.violations.first() else {
            return Ok(first);
        };
        let second = self.run(2 * index + 1, source).await?;
        if second.violations.is_empty() {
            println!("{source} differs in only one of two runs: {difference}");
        }
        Ok(second)
    }

    async fn run(&self, index: usize, source: &Source) -> Result<Outcome, Box<dyn Error>> {
        let (names, start) = (
            [format!("direct-{index}"), format!("through-{index}")],
            Instant::now(),
        );
        self.create_namespaces(&names).await?;
        let (mut log, mut violations, mut earlier) = (Vec::new(), Vec::new(), BTreeSet::new());
        for command in commands(source)? {
            let Some(found) = self.take(&command, &names, &mut log).await? else {
                break;
            };
            // A known difference names words of its command, or with "after" those of any command so far.
            let words = command
                .split_whitespace()
                .filter(|word| !word.contains(['\'', '"']));
            let words: BTreeSet<_> = words.map(str::to_owned).collect();
            earlier.extend(words.iter().map(|word| format!("after {word}")));
            if !found.is_empty() {
                violations.push(Violation {
                    rule: Rule::DiffersFromPlainCluster,
                    at: start.elapsed().as_secs().cast_signed(),
                    subject: "the last command".to_owned(),
                    message: format!("ends differently: {}", found.join("; ")),
                    circumstances: &earlier | &words,
                });
                break;
            }
        }
        for (side, name) in [(0, &names[0]), (1, &names[1]), (0, &names[1])] {
            drop(
                self.sides[side]
                    .0
                    .delete(&format!("/api/v1/namespaces/{name}"), "Background")
                    .await,
            );
            self.namespaces.lock().remove(name);
        }
        Ok(Outcome {
            violations,
            seconds: start.elapsed().as_secs().cast_signed(),
            digest: 0,
            log,
        })
    }

    async fn create_namespaces(&self, names: &[String; 2]) -> Result<(), Box<dyn Error>> {
        for ((server, _), name) in self.sides.iter().zip(names) {
            self.namespaces
                .lock()
                .insert(name.clone(), Namespace::default());
            server
                .create("/api/v1/namespaces", &json!({"metadata": {"name": name}}))
                .await?;
        }
        let policy = json!({
            "apiVersion": "policy.karmada.io/v1alpha1", "kind": "PropagationPolicy", "metadata": {"name": "all", "namespace": names[1]},
            "spec": {"resourceSelectors": [{"apiVersion": "*", "kind": "*"}], "placement": {}},
        });
        self.sides[1].0.apply(&path(&policy), &policy).await?;
        let account = format!("/api/v1/namespaces/{}/serviceaccounts/default", names[0]);
        eventually("the namespace can have pods", START_TIMEOUT, async || {
            self.sides[0]
                .0
                .get(&account)
                .await
                .ok()
                .flatten()
                .ok_or("it has no service account")
        })
        .await;
        Ok(())
    }

    /// Runs a command on both sides, and returns the differences that last, or `None` after an intended one that ends the script.
    async fn take(
        &self,
        command: &str,
        names: &[String; 2],
        log: &mut Vec<String>,
    ) -> std::io::Result<Option<Vec<String>>> {
        for name in names {
            self.namespaces
                .lock()
                .entry(name.clone())
                .or_default()
                .begin_command(command);
        }
        let (direct, through) = tokio::try_join!(
            self.shell(0, &names[0], command),
            self.shell(1, &names[1], command)
        )?;
        log.push(format!("$ {command}"));
        let error = |output: &Output| {
            String::from_utf8_lossy(&output.stderr)
                .trim()
                .replace('\n', " ")
        };
        let is_replacement =
            command.contains("kubectl replace") || command.contains("helm upgrade");
        if is_replacement
            && through.status.success()
            && FILLED_IN.iter().any(|words| error(&direct).contains(words))
        {
            return Ok(None);
        }
        if direct.status != through.status {
            let [direct, through] = [direct, through].map(|output| {
                format!(
                    "{} ({})",
                    output.status.code().unwrap_or(-1),
                    error(&output)
                )
            });
            return Ok(Some(vec![format!(
                "the exit code is {direct} directly, and {through} through the control plane"
            )]));
        }
        if !direct.status.success() {
            log.push(format!("It fails on both sides: {}", error(&direct)));
        }
        let start = Instant::now();
        loop {
            sleep(Duration::from_millis(500)).await;
            let mut namespaces = self.namespaces.lock();
            let dropped = namespaces[&names[0]].dropped_in_rollout();
            if let Some(through) = namespaces.get_mut(&names[1]) {
                through.spare(&dropped);
            }
            let [direct, through] = [&names[0], &names[1]].map(|name| &namespaces[name]);
            let quiet = (direct.changed.into_iter().chain(through.changed))
                .fold(start, Instant::max)
                .elapsed();
            let found = differences("", &direct.snapshot(), &through.snapshot());
            if quiet >= if found.is_empty() { QUIET } else { PATIENCE }
                || start.elapsed() >= 4 * PATIENCE
            {
                return Ok(Some(found));
            }
        }
    }

    async fn shell(&self, side: usize, namespace: &str, command: &str) -> std::io::Result<Output> {
        Command::new("sh")
            .arg("-c")
            .arg(format!(
                "kubectl() {{ command kubectl --namespace \"$HELM_NAMESPACE\" \"$@\"; }}; {command}"
            ))
            .env("KUBECONFIG", &self.sides[side].1)
            .env("HELM_NAMESPACE", namespace)
            .env("CHART", file::stored("chart"))
            .env("HOME", &self.home)
            .stdin(Stdio::null())
            .kill_on_drop(true)
            .output()
            .await
    }
}
