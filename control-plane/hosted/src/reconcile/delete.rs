//! A HostedCluster that is going.

use evenkeel_shared::hosted::{Phase, Provider};

use super::{Part, Pass, WriteError};
use crate::{
    operation::Operation,
    provider::{Activity, Cloud, Observation},
};

impl Pass<'_> {
    /// Nothing is to be deleted in the cloud: it was there before, or it is to stay, or it was never asked for by this object.
    pub(super) fn is_only_forgotten(&self) -> bool {
        let spec = &self.state.object["spec"];
        let is_asked_for = self.state.is_ours() || !self.state.status.asked.is_empty();
        self.state.is_imported() || spec["deletionPolicy"] == "Retain" || !is_asked_for
    }

    /// Deletes what is there. In EKS a cluster goes only after its node groups, those made in the console included;
    /// elsewhere its pools go with it.
    pub(super) async fn end(
        &mut self,
        cloud: &dyn Cloud,
        seen: Option<Observation>,
    ) -> Result<(), WriteError> {
        let Some(seen) = seen else {
            return self.release().await;
        };
        self.state.observed(&seen);
        self.state.phase(Phase::Deleting);
        if let Activity::Busy(what) = &seen.activity {
            self.busy(what);
            return self.save(Part::Status).await;
        }
        let provider = self.state.provider;
        let pool = seen.upstream[provider.pools_field()]
            .as_array()
            .and_then(|pools| pools.first())
            .and_then(|pool| pool[provider.pool_name_field()].as_str())
            .filter(|_| provider == Provider::Eks);
        let operation = match pool {
            Some(name) => Operation::DeletePool { name: name.into() },
            None => Operation::DeleteCluster,
        };
        self.begin(cloud, operation, Some(&seen)).await
    }
}
