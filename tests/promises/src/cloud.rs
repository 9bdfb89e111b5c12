//! The model of a cloud: the versions of each cluster, and one operation at a time. It shows the checker every request.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use evenkeel_hosted::{
    operation::Operation,
    provider::{
        self, Activity, Class, CloudError, Clouds, ClusterAccess, OperationLookup, Progress,
        Started, Target, UpgradeReadiness,
    },
};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::{
    fleet::{Observation, Observer},
    history::{
        Cluster,
        upgrade::{ConsoleEdit, FIRST_MINOR, POOLS},
    },
};

/// The resource of the observations of requests.
pub const REQUESTS: &str = "cloudrequests";
const DURATION: Duration = Duration::from_secs(12);

/// An upgrade of a pool or, if the name is empty, of the control plane.
struct Raise {
    token: String,
    pool: String,
    minor: u64,
    ends: Instant,
    fails: bool,
}

struct Hosted {
    /// The minor versions of the pools, and under the empty name that of the control plane.
    minors: BTreeMap<String, u64>,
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

    fn raise(&mut self, token: &str, pool: &str, minor: u64, fails: bool) {
        self.raises.push(Raise {
            token: token.to_owned(),
            pool: pool.to_owned(),
            minor,
            ends: Instant::now() + DURATION,
            fails,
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
                .chain(&[""])
                .map(|name| ((*name).to_owned(), FIRST_MINOR)))
            .collect(),
            console_tag: 0,
            fails_next: false,
            raises: Vec::new(),
        });
        let ended =
            (hosted.raises.last()).filter(|last| !last.fails && last.ends <= Instant::now());
        if let Some((last, minor)) =
            ended.and_then(|last| Some((last, hosted.minors.get_mut(&last.pool)?)))
        {
            *minor = last.minor;
        }
        run(hosted)
    }

    /// Returns the minor version of a cluster's control plane, and the lowest of all its parts.
    pub fn minors(&self, cluster: Cluster) -> (u64, u64) {
        self.with(cluster, |hosted| (hosted.minors[""], hosted.lowest()))
    }

    pub fn edit(&self, cluster: Cluster, edit: ConsoleEdit) {
        self.with(cluster, |hosted| match edit {
            ConsoleEdit::Tag => hosted.console_tag += 1,
            ConsoleEdit::FailNextOperation => hosted.fails_next = true,
            _ if hosted.is_busy() => {}
            ConsoleEdit::Upgrade(most) if hosted.minors[""] < most => {
                hosted.raise("console", "", hosted.minors[""] + 1, false);
            }
            ConsoleEdit::Upgrade(_) => {}
            ConsoleEdit::DeletePool => drop(hosted.minors.remove(POOLS[1])),
        });
    }
}

impl Clouds for Cloud {
    fn connect(&self, target: &Target) -> Result<Box<dyn provider::Cloud>, CloudError> {
        let cluster = Cluster::named(target.provider.cluster_name(&target.config));
        Ok(Box::new(Client(
            self.clone(),
            cluster.ok_or_else(|| error(Class::NotFound))?,
        )))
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

struct Client(Cloud, Cluster);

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
            let pools = hosted.minors.iter().filter(|(name, _)| !name.is_empty());
            let pools: Vec<_> = pools.map(|(name, minor)| json!({"nodegroupName": name, "version": format!("1.{minor}"), "minSize": 1, "maxSize": 2, "desiredSize": 1})).collect();
            let tags = json!({"team": "a", "console": hosted.console_tag.to_string()});
            Ok(Some(provider::Observation {
                account: "model".to_owned(),
                instance: self.1.to_string(),
                upstream: json!({"kubernetesVersion": format!("1.{}", hosted.minors[""]), "tags": tags, "nodeGroups": pools}),
                activity: if hosted.is_busy() { Activity::Busy("UPDATING".to_owned()) } else { Activity::Idle },
                ..provider::Observation::default()
            }))
        })
    }

    fn start<'a>(
        &'a self,
        operation: &'a Operation,
        _: Option<&'a provider::Observation>,
        token: &'a str,
    ) -> BoxFuture<'a, Result<Started, CloudError>> {
        let (_, canary) = self.0.minors(Cluster::CANARY);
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
                findings: Vec::new(),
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

/// Serves `/version` of a member from its cluster in the cloud.
pub struct Version(pub Cloud, pub Cluster);

impl evenkeel_api::server::NonResourceHandler for Version {
    fn answer(
        &self,
        _: Arc<evenkeel_api::auth::UserInfo>,
        _: http::request::Parts,
        _: bytes::Bytes,
    ) -> BoxFuture<'_, http::Response<bytes::Bytes>> {
        let (minor, _) = self.0.minors(self.1);
        let info = evenkeel_api::VersionInfo {
            git_version: format!("v1.{minor}.0"),
            ..evenkeel_api::VersionInfo::of("0.0.0")
        };
        Box::pin(std::future::ready(http::Response::new(
            json!(info).to_string().into(),
        )))
    }
}
