//! Plays the accident with which a history ends. The other rules do not apply to it, since users no longer get what they wrote.

use std::time::Duration;

use evenkeel_shared::well_known::AGENT_MANAGER;
use serde_json::{Value, json};
use tokio::time::sleep;

use super::Player;
use crate::{
    checker::accident::Delivered,
    fleet::HELD,
    history::{Crash, accident::Accident, app::Kind, manifests},
};

const CLUSTERS: &str = "/apis/cluster.karmada.io/v1alpha1/clusters";
const WORKS: &str = "/apis/work.karmada.io/v1alpha1/works";
/// The members are looked at this often, and this many times.
const PERIOD: Duration = Duration::from_secs(5);
const LOOKS: usize = 48;

fn is_workload(kind: &str) -> bool {
    Kind::ALL.iter().any(|known| format!("{known:?}") == kind)
}

impl Player<'_> {
    /// Returns the objects in the members that agents have delivered, or have released since.
    pub(super) async fn delivered(&self) -> Delivered {
        let mut all = Delivered::new();
        for (cluster, member) in self.setup.clusters().zip(&self.fleet.members) {
            for collection in HELD.iter().filter(|one| !one.ends_with("pods")) {
                for object in member.objects.list(collection).await.unwrap_or_default() {
                    let (metadata, text) = (&object["metadata"], |value: &Value| {
                        value.as_str().unwrap_or_default().to_owned()
                    });
                    if !metadata["annotations"]["work.evenkeel.io/placed-by"].is_null()
                        || !metadata["annotations"]["work.evenkeel.io/released-from"].is_null()
                    {
                        let name = format!(
                            "{collection} {}/{}",
                            text(&metadata["namespace"]),
                            text(&metadata["name"])
                        );
                        all.insert((cluster, name), object);
                    }
                }
            }
        }
        all
    }

    async fn delete_applied(
        &mut self,
        is_meant: impl Fn(&str) -> bool,
        propagation: &str,
    ) -> Result<(), String> {
        let meant =
            (self.applied.iter()).filter(|one| is_meant(one["kind"].as_str().unwrap_or_default()));
        for path in meant.map(manifests::path).collect::<Vec<_>>() {
            self.request(async |fleet| {
                match fleet.control_plane.delete(&path, propagation).await {
                    Err(error) if error.is_not_found() => Ok(()),
                    result => result,
                }
            })
            .await?;
        }
        Ok(())
    }

    async fn return_orphans(&mut self, seconds: u64) -> Result<(), String> {
        self.delete_applied(is_workload, "Orphan").await?;
        sleep(Duration::from_secs(seconds)).await;
        let hub = &self.fleet.control_plane;
        for object in self
            .applied
            .iter()
            .filter(|object| is_workload(object["kind"].as_str().unwrap_or_default()))
        {
            let path = manifests::path(object);
            // An apply to a template that is still terminating would be lost with it.
            for _ in 0..LOOKS {
                if hub
                    .get(&path)
                    .await
                    .map_err(|error| error.to_string())?
                    .is_none()
                {
                    break;
                }
                sleep(Duration::from_millis(200)).await;
            }
            hub.apply(&path, object)
                .await
                .map_err(|error| error.to_string())?;
        }
        Ok(())
    }

    /// Creates the workloads of a `backup` that the members lack `now`, as a restore of their objects does.
    async fn restore_members(&self, backup: &Delivered, now: &Delivered) -> Result<(), String> {
        for ((cluster, name), object) in backup.iter().filter(|(key, _)| !now.contains_key(key)) {
            if !object["spec"]["template"].is_object()
                || !object["metadata"]["deletionTimestamp"].is_null()
            {
                continue;
            }
            let (collection, _) = name.split_once(' ').ok_or("an object has no collection")?;
            let (root, plural) = collection
                .rsplit_once('/')
                .ok_or("a collection has no plural")?;
            let namespace = object["metadata"]["namespace"].as_str().unwrap_or_default();
            let mut object = object.clone();
            for field in ["uid", "resourceVersion"] {
                object["metadata"][field].take();
            }
            let member = &self.fleet.members[cluster.0].objects;
            // As in a backup, the agent is the manager of its fields.
            let path =
                format!("{root}/namespaces/{namespace}/{plural}?fieldManager={AGENT_MANAGER}");
            // A member refuses the generated selector of a Job.
            drop(member.create(&path, &object).await);
        }
        for member in &self.fleet.members {
            let restart = Crash {
                after_writes: 0,
                downtime: 1,
            };
            member
                .agent_crashes
                .send(restart)
                .map_err(|_| "an agent has ended")?;
        }
        Ok(())
    }

    pub(super) async fn play_accident(
        &mut self,
        accident: Accident,
        backup: Option<&Delivered>,
    ) -> Result<(), String> {
        let (before, stores) = (
            self.delivered().await,
            self.fleet
                .stores
                .clone()
                .ok_or("the driver has no backups")?,
        );
        let works_before = self
            .request(async |fleet| fleet.control_plane.list(WORKS).await)
            .await?;
        self.checker.begin_accident(accident);
        match accident {
            Accident::Restore(_) | Accident::Rewind(_) => stores.restore(&self.fleet.crashes).await,
            Accident::LostStore => {
                stores.lose(&self.fleet.crashes).await;
                // The rules of a Ready fleet do not hold, so the checker is not fed while a kind is not served yet.
                for object in [manifests::crd(true)].iter().chain(&self.applied) {
                    let path = manifests::path(object);
                    (self.fleet.control_plane.apply(&path, object).await)
                        .map_err(|error| error.to_string())?;
                    sleep(Duration::from_secs(1)).await;
                }
            }
            Accident::EmergencyStop => {
                let stop = json!({"metadata": {"annotations": {"delivery.evenkeel.io/paused": "a drill"}}});
                for cluster in self.setup.clusters() {
                    self.request(async |fleet| {
                        fleet
                            .control_plane
                            .merge(&format!("{CLUSTERS}/{cluster}"), &stop)
                            .await
                    })
                    .await?;
                }
                self.delete_applied(|kind| kind != "CustomResourceDefinition", "Background")
                    .await?;
            }
            Accident::PoliciesDeleted => {
                self.delete_applied(|kind| kind.ends_with("PropagationPolicy"), "Background")
                    .await?;
                self.delete_applied(|kind| kind.ends_with("OverridePolicy"), "Background")
                    .await?;
            }
            Accident::ClustersDeleted => {
                stores.certify_agents();
                for cluster in self.setup.clusters() {
                    self.delete(&format!("{CLUSTERS}/{cluster}")).await?;
                }
            }
            Accident::WorkloadsOrphaned => self.delete_applied(is_workload, "Orphan").await?,
            Accident::OrphansReturn(seconds) => self.return_orphans(seconds).await?,
            Accident::MembersRestored(_) => {
                self.restore_members(backup.ok_or("no backup was made")?, &before)
                    .await?;
            }
        }
        for _ in 0..LOOKS {
            sleep(PERIOD).await;
            self.checker.advance(self.now());
            let now = self.delivered().await;
            match accident {
                // A new template may replace the spec of its orphan.
                Accident::OrphansReturn(_) => self.checker.check_new_writers(None, &before, &now),
                Accident::MembersRestored(_) => self.checker.check_unchanged(None, &before, &now),
                _ => {
                    self.checker.check_unchanged(backup, &before, &now);
                    self.checker.check_new_writers(backup, &before, &now);
                }
            }
        }
        let (hub, now) = (&self.fleet.control_plane, self.delivered().await);
        let works = hub.list(WORKS).await.map_err(|error| error.to_string())?;
        let status = hub
            .get("/evenkeel/reports/status")
            .await
            .map_err(|error| error.to_string())?;
        match accident {
            Accident::EmergencyStop => self.checker.check_stopped_works(&works_before, &works),
            Accident::MembersRestored(_) => self.checker.check_restored_writers(&before, &now),
            _ => {}
        }
        self.checker
            .check_leftovers(&now, &works, &status.unwrap_or_default());
        Ok(())
    }
}
