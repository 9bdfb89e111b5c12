//! Answers PlacementSimulations, and previews the placements of dry runs. Neither writes anything, or holds a lock of the real
//! scheduler for longer than it takes to copy its reservations.
//!
//! `assumptions` overlays the stored state, `run` schedules the affected templates,
//! `preview` answers dry runs, `outage` FleetUpgrades, and `manifests` Preflights.

mod assumptions;
mod crds;
mod gaps;
mod manifests;
mod outage;
mod preview;
mod races;
mod run;
mod unharmed;

use std::{
    collections::HashMap,
    sync::{Arc, Weak},
    time::Duration,
};

use evenkeel_api::{
    auth::UserInfo,
    kind::{ActionHandler, Kind, KindScope, RequestContext},
    loopback::Client,
    status::StatusError,
};
use evenkeel_control_plane_common::{
    cache::fleet,
    permission::{Authorizers, Permission},
};
use evenkeel_explain::simulation::{losses, survival};
use evenkeel_runtime::off_worker_thread;
use evenkeel_shared::{
    field::FieldError,
    simulation::{
        GROUP, PlacementSimulation, PlacementSimulationSpec, PlacementSimulationStatus,
        SimulatedCluster, SimulatedWorkload,
    },
    traffic::TrafficEffect,
};
use evenkeel_store::{Key, Resource};
use futures::future::BoxFuture;
use http::StatusCode;
use parking_lot::{Mutex, RwLock};
use serde::Deserialize as _;
use serde_json::Value;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use self::{
    assumptions::Assumptions,
    run::{Failure, Limits},
};
use super::{Scheduler, decode, encode, inputs::index::TemplateKey};

const SIMULATION: Limits = Limits {
    templates: 20_000,
    time: Duration::from_secs(30),
};
/// The simulations that may run or wait, for one user and for all.
const MAX_PER_USER: usize = 2;
const MAX_PENDING: usize = 16;
/// How long a simulation waits for a permit.
const MAX_WAIT: Duration = Duration::from_secs(20);

/// Says what would become of the requests, given the losses and the effects on templates. The traffic controller depends on this module.
pub type TrafficForecast =
    fn(&Scheduler, &[SimulatedCluster], &[(Key, SimulatedWorkload)]) -> Vec<(Key, TrafficEffect)>;

/// Serves simulations with the scheduler of the present term, or of the standby.
#[derive(Clone)]
pub struct Simulations(Arc<Shared>);

struct Shared {
    forecast_traffic: TrafficForecast,
    authorizers: Authorizers,
    scheduler: RwLock<Weak<Scheduler>>,
    /// One permit for each simulation that may run. They get half of the processors.
    running: Arc<Semaphore>,
    /// One permit for each preview that may run.
    previews: Semaphore,
    /// The simulations that run or wait, by user.
    pending: Mutex<HashMap<String, usize>>,
}

/// Counts a simulation against the limits until it is dropped.
struct Ticket(Simulations, String);

impl Drop for Ticket {
    fn drop(&mut self) {
        self.0.0.pending.lock().retain(|user, count| {
            *count -= usize::from(*user == self.1);
            *count > 0
        });
    }
}

impl Simulations {
    pub fn new(authorizers: Authorizers, forecast_traffic: TrafficForecast) -> Self {
        let processors = std::thread::available_parallelism().map_or(1, usize::from);
        Self(Arc::new(Shared {
            forecast_traffic,
            authorizers,
            scheduler: RwLock::default(),
            running: Arc::new(Semaphore::new((processors / 2).max(1))),
            previews: Semaphore::new(processors),
            pending: Mutex::default(),
        }))
    }

    /// Sets the scheduler whose caches simulations read.
    pub fn use_scheduler(&self, scheduler: &Arc<Scheduler>) {
        *self.0.scheduler.write() = Arc::downgrade(scheduler);
    }

    pub fn scheduler(&self) -> Option<Arc<Scheduler>> {
        self.0
            .scheduler
            .read()
            .upgrade()
            .filter(|scheduler| scheduler.is_synced())
    }

    fn admit_user(&self, user: &UserInfo) -> Result<Ticket, StatusError> {
        let mut pending = self.0.pending.lock();
        if pending
            .get(&user.name)
            .is_some_and(|count| *count >= MAX_PER_USER)
        {
            return Err(StatusError::busy(&format!(
                "a user may have {MAX_PER_USER} simulations at once; try again later"
            )));
        }
        if pending.values().sum::<usize>() >= MAX_PENDING {
            return Err(StatusError::busy(&format!(
                "{MAX_PENDING} simulations are running or waiting; try again later"
            )));
        }
        *pending.entry(user.name.clone()).or_default() += 1;
        Ok(Ticket(self.clone(), user.name.clone()))
    }

    /// Returns whether a user may get an object or, if the name is empty, all objects of a resource.
    fn may_get(
        &self,
        user: &UserInfo,
        resource: &Resource,
        namespace: Option<&str>,
        name: &str,
    ) -> bool {
        get(resource, namespace, name).is_granted(&self.0.authorizers, user)
    }

    /// Returns the effects on those templates that the user may read, with their bindings.
    fn visible(
        &self,
        scheduler: &Scheduler,
        user: &UserInfo,
        effects: Vec<(TemplateKey, SimulatedWorkload)>,
    ) -> Vec<SimulatedWorkload> {
        let is_visible = |key: &TemplateKey| {
            let bindings = if key.namespace().is_some() {
                &scheduler.inputs.kinds.bindings
            } else {
                &scheduler.inputs.kinds.cluster_bindings
            };
            self.may_get(user, &key.resource, key.namespace(), key.name())
                && self.may_get(user, &bindings.resource(), key.namespace(), "")
        };
        effects
            .into_iter()
            .filter(|(key, _)| is_visible(key))
            .map(|(_, effect)| effect)
            .collect()
    }

    /// Returns whether a user may not read some cluster, some binding, or a workload that falls short (`hidden`).
    fn is_partial(&self, scheduler: &Scheduler, user: &UserInfo, hidden: bool) -> bool {
        hidden
            || [
                fleet::resource(),
                scheduler.inputs.kinds.bindings.resource(),
            ]
            .iter()
            .any(|resource| !self.may_get(user, resource, None, ""))
    }

    /// Returns an object of `spec.apply` as the server would store it, with its kind.
    async fn complete(
        &self,
        client: &Client,
        user: &UserInfo,
        path: &str,
        mut object: Value,
    ) -> Result<(Arc<Kind>, Value), StatusError> {
        let text = |pointer: &str| {
            object
                .pointer(pointer)
                .and_then(Value::as_str)
                .unwrap_or_default()
                .to_owned()
        };
        let api_version = text("/apiVersion");
        let kind = text("/kind");
        let namespace = text("/metadata/namespace");
        let name = text("/metadata/name");
        let invalid = |why: &str| {
            invalid(&[FieldError::invalid(
                format!("{path}.kind"),
                &kind.as_str().into(),
                why,
            )])
        };
        let table = client.server().registry().table();
        let served = table
            .kinds
            .iter()
            .find(|served| served.kind == kind && served.api_version() == api_version);
        let served = served.ok_or_else(|| invalid(&format!("is not served in {api_version}")))?;
        if !assumptions::is_supported(served) {
            return Err(invalid(
                "cannot be assumed; only resource templates, propagation and override policies, and Clusters can",
            ));
        }
        let namespace =
            (served.scope == KindScope::Namespaced).then_some(if namespace.is_empty() {
                "default"
            } else {
                &namespace
            });
        let at_path = |mut failure: StatusError| {
            failure.message = format!("{path}: {}", failure.message);
            // kubectl would print the causes alone, whose paths are those within the object.
            failure.with_details(Value::Null)
        };
        let key = Key::new(served.resource(), namespace, &name);
        let permitted = get(&key.resource, namespace, &name).require(&self.0.authorizers, user);
        permitted.map_err(|why| {
            at_path(StatusError::forbidden(
                served.group,
                served.plural,
                &name,
                &why,
            ))
        })?;
        let stored = client
            .server()
            .store()
            .get(&key)
            .map(|stored| decode::<Value>(&stored.json))
            .transpose()?
            .unwrap_or_default();
        object["metadata"]["resourceVersion"] = stored["metadata"]["resourceVersion"].clone();
        // A manifest leaves the replicas out if an autoscaler sets them.
        if let Some((spec, replicas)) = object
            .get_mut("spec")
            .and_then(Value::as_object_mut)
            .zip(stored["spec"].get("replicas"))
        {
            spec.entry("replicas").or_insert_with(|| replicas.clone());
        }
        assumptions::keep_job_selector(&mut object, &stored);
        Ok((
            Arc::clone(served),
            client
                .dry_run(served, namespace, object)
                .await
                .map_err(at_path)?,
        ))
    }

    /// Like [`Self::complete`], and tries again if a controller writes the object's status between the read and the dry run.
    async fn complete_anew(
        &self,
        client: &Client,
        user: &UserInfo,
        path: &str,
        object: Value,
    ) -> Result<(Arc<Kind>, Value), StatusError> {
        let mut attempts = 0;
        loop {
            match self.complete(client, user, path, object.clone()).await {
                Err(failure) if failure.code == StatusCode::CONFLICT && attempts < 5 => {
                    attempts += 1;
                }
                completed => return completed,
            }
        }
    }

    /// Waits until a simulation may run.
    async fn start_running(&self) -> Result<(OwnedSemaphorePermit, Arc<Scheduler>), StatusError> {
        let permit =
            tokio::time::timeout(MAX_WAIT, Arc::clone(&self.0.running).acquire_owned()).await;
        let permit = permit
            .ok()
            .and_then(Result::ok)
            .ok_or_else(|| StatusError::busy("other simulations are running; try again later"))?;
        let scheduler = self
            .scheduler()
            .ok_or_else(|| StatusError::busy("the scheduler is starting; try again later"))?;
        // The first poll of a request holds a slot that other users wait for. All polls count against the user's CPU budget.
        tokio::task::yield_now().await;
        Ok((permit, scheduler))
    }

    async fn answer(
        self,
        client: Client,
        user: Arc<UserInfo>,
        mut body: Value,
    ) -> Result<Value, StatusError> {
        let table = client.server().registry().table();
        let errors = table
            .find_kind(GROUP, PlacementSimulation::KIND)
            .map_or_default(|kind| kind.strategy.validate(&body));
        if !errors.is_empty() {
            return Err(invalid(&errors));
        }
        let spec = PlacementSimulationSpec::deserialize(&body["spec"])
            .map_err(|error| StatusError::bad_request(error.to_string()))?;
        let ticket = self.admit_user(&user)?;
        let mut objects = Vec::new();
        for (i, object) in spec.apply.into_iter().enumerate() {
            objects.push(
                self.complete_anew(&client, &user, &format!("spec.apply[{i}]"), object)
                    .await?,
            );
        }
        let (permit, scheduler) = self.start_running().await?;
        body["status"] = off_worker_thread(move || {
            let _held = (ticket, permit);
            let mut assumed = Assumptions::new(&scheduler);
            for (kind, object) in objects {
                assumed.assume(&scheduler, &kind, object)?;
            }
            let unknown = losses::unknown(&assumed.fleet, &spec.without);
            // The error would tell which clusters and labels exist.
            if !unknown.is_empty() && self.may_get(&user, &fleet::resource(), None, "") {
                return Err(invalid(&unknown));
            }
            assumed.lose(&scheduler, &spec.without);
            assumed.include_waiting(&scheduler);
            if spec.omit_unharmed {
                assumed.omit_unharmed(&scheduler.inputs);
            }
            self.status(&scheduler, &user, assumed)
        })?;
        Ok(body)
    }

    fn status(
        &self,
        scheduler: &Scheduler,
        user: &UserInfo,
        mut assumed: Assumptions,
    ) -> Result<Value, StatusError> {
        let effects = run::simulate(scheduler, &mut assumed, SIMULATION)?;
        let mut traffic = Vec::new();
        let mut hides_lost_requests = false;
        for (key, effect) in (self.0.forecast_traffic)(scheduler, &assumed.losses, &effects) {
            if self.may_get(user, &key.resource, key.namespace(), key.name()) {
                traffic.push(effect);
            } else {
                hides_lost_requests |= !effect.message.is_empty();
            }
        }
        let short = |effect: &SimulatedWorkload| effect.unplaced_replicas > 0;
        let all_short = effects.iter().filter(|(_, effect)| short(effect)).count();
        let workloads = self.visible(scheduler, user, effects);
        assumed
            .losses
            .retain(|cluster| self.may_get(user, &fleet::resource(), None, &cluster.name));
        let mut status = PlacementSimulationStatus {
            partial: self.is_partial(
                scheduler,
                user,
                hides_lost_requests
                    || workloads.iter().filter(|effect| short(effect)).count() < all_short,
            ),
            workloads,
            clusters: assumed.losses,
            traffic,
            ..PlacementSimulationStatus::default()
        };
        survival::judge(&mut status);
        encode(&status)
    }
}

fn get<'a>(resource: &'a Resource, namespace: Option<&'a str>, name: &'a str) -> Permission<'a> {
    Permission {
        verb: "get",
        group: resource.group(),
        resource: resource.plural(),
        namespace: namespace.unwrap_or_default(),
        name,
    }
}

impl From<Failure> for StatusError {
    fn from(failure: Failure) -> Self {
        match failure {
            Failure::TooLarge(why) => invalid(&[FieldError::forbidden(
                "spec",
                &format!("the simulation is too large: {why}"),
            )]),
            Failure::Error(error) => error,
        }
    }
}

fn invalid(errors: &[FieldError]) -> StatusError {
    StatusError::invalid(GROUP, PlacementSimulation::KIND, "", errors)
}

impl ActionHandler for Simulations {
    fn perform(
        &self,
        client: Client,
        context: RequestContext,
        body: Value,
    ) -> BoxFuture<'static, Result<Value, StatusError>> {
        Box::pin(self.clone().answer(client, context.user, body))
    }
}
