//! The model of AKS, EKS and GKE: the versions of each cluster, and one operation at a time. It shows the checker every request.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use evenkeel_hosted::{
    operation::Operation,
    provider::{
        self, Activity, Class, CloudError, Clouds, ClusterAccess, OperationLookup, Progress,
        Started, Target, UpgradeReadiness,
    },
};
use evenkeel_shared::hosted::Provider;
use evenkeel_simulate::real::objects::Objects;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::{
    fleet::{Observation, Observer},
    history::{
        Cluster, Nodes,
        upgrade::{ConsoleEdit, FIRST_MINOR, POOLS, is_hosted, pool, tags_field},
    },
};

/// The resource of the observations of requests.
pub const REQUESTS: &str = "cloudrequests";
const DURATION: Duration = Duration::from_secs(12);

const THROTTLING: Duration = Duration::from_secs(70);
const RETRY_AFTER: Duration = Duration::from_secs(20);
/// By when the control plane knows of a rollback: from the agent's report, or from its silence.
const NOTICE: Duration = Duration::from_secs(75);

/// What a cluster has proven, in the minor versions of its oldest part.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Proof {
    /// What it runs, without a rollback of which the control plane may not know yet.
    pub runs: u64,
    /// The most that it has ever run.
    pub reached: u64,
}

/// An upgrade of a pool or, if the name is empty, of the control plane.
struct Raise {
    token: String,
    pool: String,
    minor: u64,
    ends: Instant,
    fails: bool,
    is_over: bool,
}

struct Hosted {
    /// The minor versions of the pools, and under the empty name that of the control plane.
    minors: BTreeMap<String, u64>,
    /// AKS shows the version of an operation at once, and keeps it after a failure.
    requested: BTreeMap<String, u64>,
    /// When a version last fell, and the most that the oldest part had run.
    fall: Option<(Instant, u64)>,
    throttled_until: Instant,
    is_aks: bool,
    console_tag: u32,
    fails_next: bool,
    raises: Vec<Raise>,
}

impl Hosted {
    fn is_busy(&self) -> bool {
        self.raises
            .last()
            .is_some_and(|last| last.ends > Instant::now())
    }

    fn lowest(&self) -> u64 {
        self.minors.values().copied().min().unwrap_or_default()
    }

    fn reached(&self) -> u64 {
        self.lowest().max(self.fall.map_or(0, |(_, before)| before))
    }

    fn roll_back(&mut self) {
        let (reached, highest) = (self.reached(), self.minors[""]);
        let last = self.minors.values_mut().rfind(|minor| **minor == highest);
        if let Some(minor) = last.filter(|_| highest > FIRST_MINOR && self.requested.is_empty()) {
            *minor -= 1;
            self.fall = Some((Instant::now(), reached));
        }
    }

    fn raise(&mut self, token: &str, pool: &str, minor: u64, fails: bool) {
        self.requested.insert(pool.to_owned(), minor);
        self.raises.push(Raise {
            token: token.to_owned(),
            pool: pool.to_owned(),
            minor,
            ends: Instant::now() + DURATION,
            fails,
            is_over: false,
        });
    }
}

#[derive(Clone)]
pub struct Cloud {
    clusters: Arc<Mutex<BTreeMap<Cluster, Hosted>>>,
    observer: Observer,
}

impl Cloud {
    pub fn new(observer: Observer) -> Self {
        Self {
            clusters: Arc::default(),
            observer,
        }
    }

    /// Runs a function on a cluster as it is now.
    fn with<T>(&self, cluster: Cluster, run: impl FnOnce(&mut Hosted) -> T) -> T {
        let mut clusters = self.clusters.lock();
        let hosted = clusters.entry(cluster).or_insert_with(|| Hosted {
            minors: (POOLS
                .iter()
                .filter(|_| is_hosted(cluster))
                .chain(&[""])
                .map(|name| ((*name).to_owned(), FIRST_MINOR)))
            .collect(),
            requested: BTreeMap::new(),
            fall: None,
            throttled_until: Instant::now(),
            is_aks: false,
            console_tag: 0,
            fails_next: false,
            raises: Vec::new(),
        });
        let ended =
            (hosted.raises.last_mut()).filter(|last| !last.is_over && last.ends <= Instant::now());
        if let Some(last) = ended {
            last.is_over = true;
            if let Some(minor) = hosted.minors.get_mut(&last.pool).filter(|_| !last.fails) {
                *minor = last.minor;
            }
            if !last.fails || !hosted.is_aks {
                hosted.requested.remove(&last.pool);
            }
        }
        run(hosted)
    }

    /// Returns the minor versions that the pools of a cluster run, and under the empty name that of its control plane.
    pub fn minors(&self, cluster: Cluster) -> BTreeMap<String, u64> {
        self.with(cluster, |hosted| hosted.minors.clone())
    }

    pub fn proof(&self, cluster: Cluster) -> Proof {
        self.with(cluster, |hosted| {
            let is_recent = hosted.fall.is_some_and(|(at, _)| at.elapsed() < NOTICE);
            Proof {
                runs: if is_recent {
                    hosted.reached()
                } else {
                    hosted.lowest()
                },
                reached: hosted.reached(),
            }
        })
    }

    pub fn edit(&self, cluster: Cluster, edit: ConsoleEdit) {
        self.with(cluster, |hosted| match edit {
            ConsoleEdit::Tag => hosted.console_tag += 1,
            ConsoleEdit::FailNextOperation => hosted.fails_next = true,
            ConsoleEdit::Throttle => hosted.throttled_until = Instant::now() + THROTTLING,
            _ if hosted.is_busy() => {}
            ConsoleEdit::RollBack => hosted.roll_back(),
            ConsoleEdit::Upgrade(most) if hosted.minors[""] < most => {
                hosted.raise("console", "", hosted.minors[""] + 1, false);
            }
            ConsoleEdit::Upgrade(_) => {}
            ConsoleEdit::DeletePool => {
                hosted.minors.remove(POOLS[1]);
                hosted.requested.remove(POOLS[1]);
            }
        });
    }
}

impl Clouds for Cloud {
    fn query_headers<'a>(
        &'a self,
        _: &'a Target,
        _: &'a str,
    ) -> BoxFuture<'a, Result<Vec<(String, String)>, CloudError>> {
        Box::pin(async { Ok(Vec::new()) })
    }

    fn connect(&self, target: &Target) -> Result<Box<dyn provider::Cloud>, CloudError> {
        let cluster = Cluster::named(target.provider.cluster_name(&target.config));
        let cluster = cluster.ok_or_else(|| error(Class::NotFound))?;
        self.with(cluster, |hosted| {
            hosted.is_aks = target.provider == Provider::Aks;
        });
        Ok(Box::new(Client(self.clone(), cluster, target.provider)))
    }
}

fn error(class: Class) -> CloudError {
    CloudError {
        code: format!("{class:?}"),
        class,
        message: "the model rejects the request".to_owned(),
        retry_after: None,
    }
}

/// Returns the pool and the minor version of an operation that changes nothing else.
fn raised(operation: &Operation) -> Option<(&str, u64)> {
    let (pool, version) = match (operation, operation.changes()) {
        (Operation::Upgrade { version }, _) => ("", version.as_str()),
        (Operation::UpdatePool { name, .. }, [change]) => {
            (name.as_str(), change.to.as_ref()?.as_str()?)
        }
        _ => return None,
    };
    Some((pool, version.strip_prefix("1.")?.parse().ok()?))
}

struct Client(Cloud, Cluster, Provider);

impl Client {
    fn answer<'a, T: Send + 'a>(
        &'a self,
        run: impl FnOnce(&mut Hosted) -> Result<T, CloudError> + Send + 'a,
    ) -> BoxFuture<'a, Result<T, CloudError>> {
        Box::pin(async move {
            let latency = || sleep(Duration::from_millis(rand::random_range(5..100)));
            latency().await;
            let answer = self.0.with(self.1, run);
            latency().await;
            answer
        })
    }
}

impl provider::Cloud for Client {
    fn observe(&self) -> BoxFuture<'_, Result<Option<provider::Observation>, CloudError>> {
        self.answer(|hosted| {
            let version = |name: &str| {
let requested = hosted.requested.get(name).filter(|_| hosted.is_aks);
format!("1.{}", requested.unwrap_or(&hosted.minors[name]))
};
let pools = hosted.minors.keys().filter(|name| !name.is_empty());
let pools: Vec<_> = pools.map(|name| pool(self.2, name, &version(name))).collect();
let tags = json!({"team": "a", "console": hosted.console_tag.to_string()});
let failed = hosted.requested.keys().filter(|name| !name.is_empty() && !hosted.is_busy());
Ok(Some(provider::Observation {
account: "model".to_owned(),
instance: self.1.to_string(),
upstream: json!({"kubernetesVersion": version(""), tags_field(self.2): tags, self.2.pools_field(): pools}),
activity: match hosted.requested.get("") {
_ if hosted.is_busy() => Activity::Busy("UPDATING".to_owned()),
Some(_) => Activity::Failed("the model has failed the upgrade".to_owned()),
None => Activity::Idle,
},
preconditions: json!(hosted.minors),
failed_pools: failed.cloned().collect(),
..provider::Observation::default()
}))
})
    }

    fn running_version(&self, seen: &provider::Observation, pool: &str) -> Option<String> {
        Some(format!("1.{}", seen.preconditions[pool].as_u64()?))
    }

    fn start<'a>(
        &'a self,
        operation: &'a Operation,
        _: Option<&'a provider::Observation>,
        token: &'a str,
    ) -> BoxFuture<'a, Result<Started, CloudError>> {
        let canary = self.0.proof(Cluster::CANARY);
        self.answer(move |hosted| {
            if hosted.raises.iter().any(|known| known.token == token) {
                return Ok(Started::Running(token.to_owned()));
            }
            if hosted.is_busy() {
                return Err(error(Class::Busy));
            }
            let raise = raised(operation);
            let object: Value = json!({"cluster": self.1, "title": operation.title(), "raise": raise, "minors": hosted.minors, "canary": canary});
            drop(self.0.observer.send(Observation { cluster: None, resource: REQUESTS, object, is_deleted: false }));
            let (pool, minor) = raise.ok_or_else(|| error(Class::Invalid))?;
            if !hosted.minors.contains_key(pool) {
                return Err(error(Class::NotFound));
            }
            if hosted.throttled_until > Instant::now() {
                return Err(CloudError { retry_after: Some(RETRY_AFTER), ..error(Class::Throttled) });
            }
            let fails = std::mem::take(&mut hosted.fails_next);
            hosted.raise(token, pool, minor, fails);
            Ok(Started::Running(token.to_owned()))
        })
    }

    fn poll<'a>(
        &'a self,
        _: &'a Operation,
        id: &'a str,
    ) -> BoxFuture<'a, Result<Progress, CloudError>> {
        self.answer(
            move |hosted| match hosted.raises.iter().find(|raise| raise.token == id) {
                None => Err(error(Class::NotFound)),
                Some(raise) if raise.ends > Instant::now() => Ok(Progress::Running(None)),
                Some(raise) if raise.fails => {
                    Ok(Progress::Failed("the model fails the operation".to_owned()))
                }
                Some(_) => Ok(Progress::Succeeded),
            },
        )
    }

    fn find<'a>(
        &'a self,
        _: &'a Operation,
        token: &'a str,
    ) -> BoxFuture<'a, Result<OperationLookup, CloudError>> {
        self.answer(move |hosted| {
            let is_known = hosted.raises.iter().any(|raise| raise.token == token);
            Ok(if is_known {
                OperationLookup::Running(token.to_owned())
            } else {
                OperationLookup::Nothing
            })
        })
    }

    fn upgrade_readiness(&self) -> BoxFuture<'_, Result<UpgradeReadiness, CloudError>> {
        self.answer(|_| {
            Ok(UpgradeReadiness {
                minors: (FIRST_MINOR..=FIRST_MINOR + 2).collect(),
                ..UpgradeReadiness::default()
            })
        })
    }

    fn account(&self) -> BoxFuture<'_, Result<String, CloudError>> {
        self.answer(|_| Ok("model".to_owned()))
    }

    fn access(&self) -> BoxFuture<'_, Result<ClusterAccess, CloudError>> {
        self.answer(|_| Err(error(Class::NotFound)))
    }
}

/// Gives the nodes of a member their pools and the versions that those run, from the first change on.
pub async fn replace_kubelets(cloud: Cloud, cluster: Cluster, member: Objects, nodes: Nodes) {
    let mut written = cloud.minors(cluster);
    loop {
        sleep(Duration::from_secs(2)).await;
        let minors = cloud.minors(cluster);
        if minors == written {
            continue;
        }
        let pools = minors.iter().skip(usize::from(is_hosted(cluster)));
        for (index, (pool, minor)) in (0..nodes.count).zip(pools.cycle()) {
            // The member may have lost the node.
            let path = format!("/api/v1/nodes/node-{index}");
            drop(
                member
                    .merge(
                        &path,
                        &json!({"metadata": {"labels": {"eks.amazonaws.com/nodegroup": pool}}}),
                    )
                    .await,
            );
            drop(member.merge(&format!("{path}/status"), &json!({"status": {"nodeInfo": {"kubeletVersion": format!("v1.{minor}.0")}}})).await);
        }
        written = minors;
    }
}

/// Serves `/version` of a member from its cluster in the cloud.
pub struct Version(pub Cloud, pub Cluster);

impl evenkeel_api::server::NonResourceHandler for Version {
    fn answer(
        &self,
        _: Arc<evenkeel_api::auth::UserInfo>,
        _: http::request::Parts,
        _: bytes::Bytes,
    ) -> BoxFuture<'_, http::Response<bytes::Bytes>> {
        let minor = self.0.minors(self.1)[""];
        let info = evenkeel_api::VersionInfo {
            git_version: format!("v1.{minor}.0"),
            ..evenkeel_api::VersionInfo::of("0.0.0")
        };
        Box::pin(std::future::ready(http::Response::new(
            json!(info).to_string().into(),
        )))
    }
}
