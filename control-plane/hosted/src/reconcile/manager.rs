//! Decides which of the HostedClusters that name one cloud cluster manages it.

use evenkeel_shared::hosted::{Phase, Provider};
use serde_json::Value;

use super::{
    BUSY_INTERVAL, ObjectPart, Reconciler, WriteError,
    conditions::PROGRESSING,
    confirmation::{self, Subject},
    state::State,
};
use crate::{intent, merge::creation, provider::Observation};

/// Returns a text that is equal for HostedClusters that name the same cluster, if their credentials are for one account.
pub fn identity(provider: Provider, config: &Value) -> String {
    let text = |field: &str| config[field].as_str().unwrap_or_default();
    let (location, name) = (provider.location(config), provider.cluster_name(config));
    match provider {
        Provider::Eks => format!("EKS/{location}/{name}"),
        Provider::Gke => format!("GKE/{}/{location}/{name}", text("projectID")),
        Provider::Aks => format!("AKS/{}/{name}", text("resourceGroup")).to_lowercase(),
    }
}

/// Returns the rank of a HostedCluster that has created or imported the observed cluster. The lowest rank manages it.
fn rank<'a>(object: &'a Value, observation: &Observation) -> Option<(bool, [Option<&'a str>; 2])> {
    let state = State::new(object.clone(), Provider::of(&object["spec"])?.0);
    let has_claim = state.owns_cluster() && (!state.is_imported() || state.upstream().is_some());
    let metadata = ["creationTimestamp", "uid"].map(|field| object["metadata"][field].as_str());
    (has_claim && state.is_in_account(&observation.account) && !state.knows_other(observation))
        .then_some((state.is_imported(), metadata))
}

/// Returns whether a HostedCluster has created or imported the observed cluster.
pub fn has_claim(object: &Value, observation: &Observation) -> bool {
    rank(object, observation).is_some()
}

/// Returns whether `own` has to leave the observed cluster to `other`, which has the same [`identity`]. The first one keeps it. If
/// both have managed it, its creator does, or else the older one.
pub fn yields_to(own: &Value, other: &Value, observation: &Observation) -> bool {
    rank(other, observation)
        .is_some_and(|other| rank(own, observation).is_none_or(|own| other < own))
}

impl Reconciler<'_> {
    pub(super) fn other_manager(&self, observation: &Observation) -> Option<String> {
        let state = &self.state;
        let takeover =
            confirmation::id(Subject::Takeover, &state.object, &state.status.restore_time);
        let claims = state.owns_cluster() || intent::is_confirmed(&state.object, &takeover);
        self.context.fleet.other_manager(observation, claims)
    }

    /// Reports that another HostedCluster manages the cluster. If that one goes, this one begins anew.
    pub(super) async fn report_other_manager(&mut self, other: &str) -> Result<(), WriteError> {
        let message = format!(
            "HostedCluster {other} manages this cluster already, so this object changes nothing; delete it"
        );
        // The other object may only be about to manage it.
        self.outcome.again = (!self.state.has_reported(&message)).then_some(BUSY_INTERVAL);
        self.state.forget_cluster();
        self.warn_unsynced("AlreadyManaged", &message);
        self.report_unmanaged().await
    }

    /// Takes over a cluster that an earlier HostedCluster has created and retained, once that is confirmed.
    pub(super) fn take_over(&mut self, observation: &Observation) {
        if !observation.made_by.is_empty() && self.confirm(Subject::Takeover) {
            self.state.status.created = Some(observation.made_by.clone());
            intent::IMPORT.clone_into(&mut self.state.status.unreviewed);
            self.state.status.operation = None;
            let (provider, config) = (self.state.provider, self.state.config());
            let base = creation::as_retained(provider, config, &observation.upstream);
            self.state.set_base(base);
            (self.state).set_synced(false, PROGRESSING, "the cluster is taken over", self.now);
        }
    }

    /// Reports that a cluster of this name exists but was not created for this object. Its state is not recorded.
    pub(super) async fn report_name_taken(&mut self) -> Result<(), WriteError> {
        let (provider, config) = (self.state.provider, self.state.config());
        let takeover = self.state.held().next().map(|held| {
            format!(
                ", or take it back into full management with the annotation {}",
                intent::confirmation(&held.id)
            )
        });
        let message = format!(
            "spec.{}.{}: cluster {} already exists in {}; set imported: true to adopt it{}",
            provider.config_field(),
            provider.name_field(),
            provider.cluster_name(config),
            provider.location(config),
            takeover.unwrap_or_default()
        );
        self.state.set_synced(false, "Exists", &message, self.now);
        self.report_unmanaged().await
    }

    /// Writes the status of an object that has no cluster to sync.
    pub(super) async fn report_unmanaged(&mut self) -> Result<(), WriteError> {
        self.state.set_phase(Phase::Failed);
        (self.state).set_updating(false, "no operation is running", self.now);
        self.state.report_held(self.now);
        self.save(ObjectPart::Status).await
    }
}
