//! Plays a history on a fleet of either driver, and feeds the checker.
//!
//! After its steps, a history is judged up to four times, each time once the fleet has settled: with its faults still in force,
//! after they have ended, after a restart of all programs, and after a last step that was simulated beforehand. It may then end with an accident.

mod accident;
mod surroundings;
mod upgrade;

use std::time::Duration;

use evenkeel_shared::upgrade::TAINTS_ANNOTATION;
use evenkeel_simulate::real::objects::ObjectError;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use crate::{
    checker::{Checker, Violation, world::CONFIRMED},
    fleet::{Fleet, Observation},
    history::{
        Action, Cluster, Crash, History, Program, Setting, Setup, Team, Time, accident::Accident,
        app::Edit, intent::Intent, manifests, upgrade::LAST_OPENING,
    },
    member_admin,
};

/// The bound within which a fleet has to settle, in quiet periods.
const PROGRESS_BOUND: Time = 12;
/// The bound on the start of a fleet, and on one step of a user while the control plane restarts.
const START_BOUND: Time = 180;

#[derive(Debug, Serialize, Deserialize)]
pub struct Outcome {
    pub violations: Vec<Violation>,
    /// The length of the history on the fleet's clock.
    pub seconds: Time,
    /// A hash of all observations and their times.
    pub digest: u64,
    /// The steps and the observed changes, in order.
    pub log: Vec<String>,
}

struct Player<'a> {
    setup: &'a Setup,
    fleet: Fleet,
    checker: Checker,
    intent: Intent,
    /// The objects that users have applied.
    applied: Vec<Value>,
    start: Instant,
    /// The time until which workloads try to return to a cluster that an upgrade has drained.
    returns_until: Time,
    /// Whether a user lets the workloads that wait for it leave their data.
    confirms: bool,
}

/// Returns an error if the history could not be played, which is a fault of the driver or the generator.
pub async fn play(history: &History, fleet: Fleet) -> Result<Outcome, String> {
    let setup = &history.setup;
    let mut player = Player {
        setup,
        fleet,
        checker: Checker::new(setup.clone()),
        intent: Intent::default(),
        applied: Vec::new(),
        start: Instant::now(),
        returns_until: 0,
        confirms: !setup.has(Setting::LateConfirmations),
    };
    player.prepare().await?;
    let mut backup = None;
    for (index, step) in history.steps.iter().enumerate() {
        player.wait(step.wait.into()).await;
        // A history that has been shrunk may lack the step.
        if let Some(
            accident @ (Accident::Restore(at)
            | Accident::Rewind(at)
            | Accident::MembersRestored(at)),
        ) = setup.accident
            && let Some(stores) = &player.fleet.stores
            && index == at.min(history.steps.len() - 1)
        {
            match accident {
                Accident::Restore(_) => stores.back_up(),
                Accident::Rewind(_) => stores.copy(),
                _ => {}
            }
            backup = Some(player.delivered().await);
        }
        player.take(&step.action).await?;
    }
    player.confirms = true;
    if setup.has(Setting::Windows) {
        player
            .wait(LAST_OPENING + setup.quiet_period() - player.now())
            .await;
    }
    player.settle().await?;
    let mut has_recovered = false;
    for action in player.intent.recovery() {
        has_recovered |= player.take(&action).await?;
    }
    if setup.has(Setting::Upgrades) {
        player.finish_upgrade().await?;
        has_recovered = true;
    }
    if has_recovered {
        player.settle().await?;
    }
    if setup.has(Setting::Upgrades) {
        player.checker.check_returns();
    }
    if setup.restart {
        player.restart_all().await?;
    }
    if let Some(action) = &setup.rehearsal {
        player.rehearse(action).await?;
    }
    if let Some(accident) = setup.accident.filter(|_| !history.steps.is_empty()) {
        // Whatever moves then is the accident's doing.
        player.confirms = false;
        player.play_accident(accident, backup.as_ref()).await?;
    }
    Ok(player.checker.finish())
}

impl Player<'_> {
    fn now(&self) -> Time {
        self.start.elapsed().as_secs().cast_signed()
    }

    fn observe(&mut self) {
        self.checker.advance(self.now());
        while let Ok(observation) = self.fleet.observations.try_recv() {
            self.follow_autoscaler(&observation);
            if self.setup.has(Setting::Upgrades) {
                self.follow_upgrade(&observation);
            }
            self.checker.observe(&observation);
        }
    }

    /// Takes a change of the replicas by a FederatedHPA as a step, because the promises treat it like a user's.
    fn follow_autoscaler(&mut self, observation: &Observation) {
        let object = &observation.object;
        let is_template = observation.cluster.is_none()
            && ["deployments", "statefulsets"].contains(&observation.resource)
            && !observation.is_deleted;
        let name = object["metadata"]["name"].as_str().unwrap_or_default();
        let written =
            (self.intent.apps.get(name)).filter(|one| is_template && one.app.is_fleet_autoscaled);
        let replicas = object["spec"]["replicas"]
            .as_u64()
            .and_then(|count| count.try_into().ok());
        if let Some((written, replicas)) = written.zip(replicas)
            && written.app.replicas != replicas
        {
            self.checker.check_scaling(name, replicas);
            let action = Action::Edit(name.to_owned(), Edit::Replicas(replicas));
            self.intent.apply(&action);
            self.checker
                .follow(&action, &self.intent, "its FederatedHPA");
        }
    }

    async fn wait(&mut self, seconds: Time) {
        for _ in 0..seconds {
            sleep(Duration::from_secs(1)).await;
            self.observe();
            self.checker.check_lasting();
            if self.confirms {
                self.confirm_moves().await;
            }
            for (cluster, member) in self.setup.clusters().zip(&self.fleet.members) {
                member_admin::run_controllers(member, self.checker.held(cluster)).await;
            }
        }
    }

    /// Confirms what waits for that. A write that fails is made again in the next second.
    async fn confirm_moves(&mut self) {
        for (app, path, clusters) in self.checker.held_by_data() {
            let entries: Vec<_> = clusters
                .iter()
                .map(|cluster| format!("Data/{cluster}"))
                .collect();
            let patch = json!({"metadata": {"annotations": {CONFIRMED: entries.join(",")}}});
            // A control plane that crashes may store the write and not answer.
            for cluster in clusters {
                self.checker.confirm(&app, cluster);
            }
            drop(self.fleet.control_plane.merge(&path, &patch).await);
        }
    }

    async fn prepare(&mut self) -> Result<(), String> {
        let crd = manifests::crd(true);
        self.request(async |fleet| {
            fleet
                .control_plane
                .apply(&manifests::path(&crd), &crd)
                .await
        })
        .await?;
        self.prepare_surroundings().await?;
        self.apply_manifests().await?;
        if self.setup.has(Setting::Upgrades) {
            self.prepare_upgrades().await?;
        }
        while !self.checker.is_fleet_ready() {
            if self.now() > START_BOUND {
                return Err("the clusters did not become Ready".to_owned());
            }
            self.wait(1).await;
        }
        Ok(())
    }

    /// Sends a request, and sends it again while the control plane is down or another writer is faster.
    async fn request<T>(
        &mut self,
        send: impl AsyncFn(&Fleet) -> Result<T, ObjectError>,
    ) -> Result<T, String> {
        let deadline = self.now() + START_BOUND;
        loop {
            match send(&self.fleet).await {
                Err(error) if error.is_transient() && self.now() < deadline => self.wait(1).await,
                result => return result.map_err(|error| error.to_string()),
            }
        }
    }

    async fn delete(&mut self, path: &str) -> Result<(), String> {
        self.request(
            async |fleet| match fleet.control_plane.delete(path, "Background").await {
                Err(error) if error.is_not_found() => Ok(()),
                result => result,
            },
        )
        .await
    }

    /// Applies the objects that have changed and deletes those that are gone, as a GitOps tool does.
    async fn apply_manifests(&mut self) -> Result<(), String> {
        let wanted = manifests::all(self.setup, &self.intent);
        let before = std::mem::take(&mut self.applied);
        for object in wanted.iter().filter(|object| !before.contains(object)) {
            let path = manifests::path(object);
            self.request(async |fleet| fleet.control_plane.apply(&path, object).await)
                .await?;
        }
        let kept: Vec<_> = wanted.iter().map(manifests::path).collect();
        for path in before.iter().rev().map(manifests::path) {
            if !kept.contains(&path) {
                self.delete(&path).await?;
            }
        }
        self.applied = wanted;
        Ok(())
    }

    /// Takes a step, and returns whether it was possible.
    async fn take(&mut self, action: &Action) -> Result<bool, String> {
        self.observe();
        if !self.intent.apply(action) {
            return Ok(false);
        }
        self.checker.step(action, &self.intent);
        match action {
            Action::Create(_)
            | Action::Edit(..)
            | Action::Delete(_)
            | Action::Bulk(_)
            | Action::RotateSecret(_)
            | Action::Suspend(..)
            | Action::ScheduleMinimum(..)
            | Action::Quota(..)
            | Action::Restrict(..) => {
                self.apply_manifests().await?;
            }
            Action::Recreate(name, _) => {
                let path = manifests::path(&manifests::workload(&self.intent.apps[name].app));
                self.delete(&path).await?;
                if self.setup.has(Setting::ManifestFinalizers) {
                    // The user does not wait for the members.
                    let patch = json!({"metadata": {"finalizers": null}});
                    self.request(async |fleet| {
                        match fleet.control_plane.merge(&path, &patch).await {
                            Err(error) if !error.is_not_found() => Err(error),
                            _ => Ok(()),
                        }
                    })
                    .await?;
                }
                self.applied
                    .retain(|object| manifests::path(object) != path);
                self.apply_manifests().await?;
            }
            Action::Load(name, pods) => {
                let app = self.intent.apps[name].app.clone();
                for index in 0..self.fleet.members.len() {
                    // A new CRD is not served at once.
                    let deadline = self.now() + START_BOUND;
                    while let Err(error) =
                        member_admin::report_load(&self.fleet.members[index].objects, &app, *pods)
                            .await
                    {
                        if self.now() > deadline {
                            return Err(error.to_string());
                        }
                        self.wait(1).await;
                    }
                }
            }
            Action::Upgrade(step) => self.take_upgrade_step(*step).await?,
            Action::Approve(name) => self.approve(name, false).await?,
            Action::Reject(name) => self.approve(name, true).await?,
            Action::Rebalance(name) => self.rebalance(name).await?,
            Action::Drain(cluster) | Action::Uncordon(cluster) | Action::OutOfService(cluster) => {
                self.update_taints(*cluster).await?;
            }
            Action::CutOff(cluster) | Action::Reconnect(cluster) => {
                let is_connected = !self.intent.cut_off.contains(cluster);
                if is_connected && self.setup.has(Setting::OutOfService) {
                    self.update_taints(*cluster).await?;
                }
                self.fleet.members[cluster.0]
                    .connected
                    .send_replace(is_connected);
            }
            Action::Crash(program, crash) => {
                let crashes = match program {
                    Program::ControlPlane => &self.fleet.crashes,
                    Program::Agent(cluster) => &self.fleet.members[cluster.0].agent_crashes,
                };
                crashes
                    .send(*crash)
                    .map_err(|_| format!("{program:?} has ended"))?;
            }
            Action::Begin(cluster, _)
            | Action::End(cluster, _)
            | Action::Autoscale(_, cluster, _)
            | Action::SetInMember(_, cluster, _)
            | Action::EditPort(_, cluster)
            | Action::DeleteInMember(_, cluster) => {
                let (intent, nodes) = (self.intent.clone(), self.setup.clusters[cluster.0]);
                self.request(async |fleet| {
                    member_admin::take(&fleet.members[cluster.0], nodes, &intent, action).await
                })
                .await?;
            }
        }
        self.checker.step_ended(self.now());
        Ok(true)
    }

    /// Approves or rejects an application's rollout. Its Service and its budget have their own, which are approved with it.
    async fn approve(&mut self, name: &str, reject: bool) -> Result<(), String> {
        let app = &self.intent.apps[name].app;
        let (workload, team) = (app.binding_name(), app.team());
        let others = [
            (app.has_service, "service"),
            (self.setup.has(Setting::Budgets), "poddisruptionbudget"),
            (self.setup.has(Setting::Ingresses), "ingress"),
            (self.setup.has(Setting::Routes), "httproute"),
        ];
        for (_, kind) in others.into_iter().filter(|(has, _)| *has && !reject) {
            self.approve_rollout(team, &format!("{name}-{kind}"), false)
                .await?;
        }
        self.approve_rollout(team, &workload, reject).await
    }

    async fn approve_rollout(
        &mut self,
        namespace: Team,
        rollout: &str,
        reject: bool,
    ) -> Result<(), String> {
        let base = format!("/apis/rollout.evenkeel.io/v1alpha1/namespaces/{namespace}");
        self.request(async |fleet| {
            let found = fleet.control_plane.get(&format!("{base}/stagedrollouts/{rollout}")).await?;
            let Some(found) = found.filter(|found| found["status"]["phase"] == "Progressing") else {
                return Ok(());
            };
            let approval = json!({
                "apiVersion": "rollout.evenkeel.io/v1alpha1", "kind": "RolloutApproval", "metadata": {"name": rollout},
                "spec": {"rolloutName": rollout, "revision": found["status"]["revision"], "stage": "production", "reject": reject},
            });
            // The control plane rejects the approval of a stage that needs none, or of a revision that was just superseded.
            match fleet.control_plane.create(&format!("{base}/rolloutapprovals"), &approval).await {
                Err(error) if error.is_transient() => Err(error),
                _ => Ok(()),
            }
        })
        .await
    }

    async fn rebalance(&mut self, name: &str) -> Result<(), String> {
        let app = &self.intent.apps[name].app;
        let workload = json!({"apiVersion": app.kind.api_version(), "kind": app.kind, "namespace": app.team().to_string(), "name": name});
        let rebalancer = json!({
            "apiVersion": "apps.karmada.io/v1alpha1", "kind": "WorkloadRebalancer",
            "metadata": {"name": format!("{name}-{}", self.now())}, "spec": {"workloads": [workload]},
        });
        let path = manifests::path(&rebalancer);
        self.request(async |fleet| {
            fleet
                .control_plane
                .apply(&path, &rebalancer)
                .await
                .map(drop)
        })
        .await
    }

    /// Sets or removes the taints that an administrator gives to a cluster.
    async fn update_taints(&mut self, cluster: Cluster) -> Result<(), String> {
        let (is_draining, force) = (
            self.intent.draining.contains(&cluster),
            self.setup.has(Setting::ForcedDrains).then_some("force"),
        );
        let own = [
            (
                is_draining,
                json!({"key": "cluster.karmada.io/unschedulable", "effect": "NoSchedule"}),
            ),
            (
                is_draining,
                json!({"key": "cluster.evenkeel.io/drain", "effect": "NoExecute", "value": force}),
            ),
            (
                self.intent.out_of_service.contains(&cluster),
                json!({"key": "cluster.evenkeel.io/out-of-service", "effect": "NoExecute"}),
            ),
        ];
        let path = format!("/apis/cluster.karmada.io/v1alpha1/clusters/{cluster}");
        self.request(async |fleet| {
            let object = fleet.control_plane.get(&path).await?.unwrap_or_default();
            let mut taints = object["spec"]["taints"].as_array().cloned().unwrap_or_default();
            let mut metadata = json!({"resourceVersion": object["metadata"]["resourceVersion"]});
            let mut own = own.as_slice();
            // An uncordon is refused while a FleetUpgrade keeps the cluster drained, so the drain is left for the upgrade to end.
            if !is_draining && object["metadata"]["annotations"][TAINTS_ANNOTATION].is_string() {
                metadata["annotations"] = json!({TAINTS_ANNOTATION: "cluster.karmada.io/unschedulable,cluster.evenkeel.io/drain"});
                own = &own[2..];
            }
            taints.retain(|taint| own.iter().all(|(_, own)| own["key"] != taint["key"]));
            taints.extend(own.iter().filter(|(is_set, _)| *is_set).map(|(_, taint)| taint.clone()));
            let patch = json!({"metadata": metadata, "spec": {"taints": taints}});
            fleet.control_plane.merge(&path, &patch).await.map(drop)
        })
        .await
    }

    async fn settle(&mut self) -> Result<(), String> {
        let deadline = self.now() + PROGRESS_BOUND * self.setup.quiet_period();
        while self.now() < deadline && !self.checker.can_be_judged() {
            self.wait(1).await;
        }
        self.checker.check_settled();
        let path = "/apis/placement.evenkeel.io/v1alpha1/placementexplanations";
        let explanations = self
            .request(async |fleet| fleet.control_plane.list(path).await)
            .await?;
        self.checker.check_explanations(&explanations);
        Ok(())
    }

    async fn restart_all(&mut self) -> Result<(), String> {
        // A rollout goes on when its workload gives up returning, with or without a restart.
        if self.returns_until > self.now() {
            self.wait(self.returns_until - self.now()).await;
            self.settle().await?;
        }
        self.checker.expect_no_change(true);
        let crash = Crash {
            after_writes: 0,
            downtime: 1,
        };
        for program in self
            .setup
            .clusters()
            .map(Program::Agent)
            .chain([Program::ControlPlane])
        {
            self.take(&Action::Crash(program, crash)).await?;
        }
        self.wait(60).await;
        self.checker.expect_no_change(false);
        if self.checker.last_change() > self.now() - 58 {
            self.settle().await?;
        }
        Ok(())
    }

    async fn rehearse(&mut self, action: &Action) -> Result<(), String> {
        let mut intent = self.intent.clone();
        let assumptions = match action {
            _ if !intent.apply(action) => return Ok(()),
            Action::CutOff(cluster) => json!({"without": {"clusters": [cluster.to_string()]}}),
            Action::Edit(name, _) => {
                let path = manifests::path(&manifests::workload(&intent.apps[name].app));
                let mut edited = manifests::all(self.setup, &intent);
                edited.retain(|object| manifests::path(object) == path);
                json!({"apply": edited})
            }
            _ => return Err(format!("this step cannot be simulated: {action}")),
        };
        let simulation = json!({
            "apiVersion": "placement.evenkeel.io/v1alpha1", "kind": "PlacementSimulation", "metadata": {"name": "rehearsal"},
            "spec": assumptions,
        });
        let path = "/apis/placement.evenkeel.io/v1alpha1/placementsimulations";
        let predicted = self
            .request(async |fleet| fleet.control_plane.create(path, &simulation).await)
            .await?;
        let predicted = self.checker.predict(&predicted);
        let deadline = self.now() + PROGRESS_BOUND * self.setup.quiet_period();
        // A simulation does not know what users will confirm.
        self.confirms = false;
        self.take(action).await?;
        while !self.checker.can_be_judged() && self.now() < deadline {
            self.wait(1).await;
        }
        self.checker.check_prediction(&predicted);
        self.confirms = true;
        self.wait(2).await;
        self.settle().await?;
        Ok(())
    }
}
