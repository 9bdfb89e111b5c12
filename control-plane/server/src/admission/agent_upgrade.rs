//! An AgentUpgrade puts orders on Clusters with the control plane's rights, so its author needs those rights too. A dry run lists its plan.

use std::sync::Arc;

use evenkeel_api::{
    auth::{Admission, Attributes, UserInfo},
    status::StatusError,
};
use evenkeel_control_plane_clusters::upgrade::agents_of;
use evenkeel_control_plane_common::{
    cache::{
        fleet::{self, Fleet},
        upgrades,
    },
    clock,
    permission::{Authorizers, Permission},
};
use evenkeel_shared::{
    agent_upgrade::{AgentUpgrade, PLURAL},
    field::FieldError,
    rollout::GROUP,
};
use evenkeel_store::Store;
use evenkeel_upgrade::{
    agents::{self, Inputs},
    summary,
};
use serde::Deserialize as _;
use serde_json::Value;

/// The most clusters of one upgrade, whose status has to fit into one object.
const MAX_CLUSTERS: usize = 2000;

pub(crate) struct AgentUpgradeChecks {
    pub store: Store,
    pub fleet: Arc<Fleet>,
    pub authorizers: Authorizers,
}

/// Decodes an upgrade that is written. Validation reports one that cannot be decoded.
fn decode(attributes: &Attributes, object: &Value) -> Option<AgentUpgrade> {
    if attributes.group != GROUP
        || attributes.resource != PLURAL
        || !attributes.subresource.is_empty()
    {
        return None;
    }
    AgentUpgrade::deserialize(object).ok()
}

impl AgentUpgradeChecks {
    /// Requires the right for all Clusters, because the selection follows their labels.
    fn require_rights(&self, user: &UserInfo) -> Result<(), String> {
        let clusters = fleet::resource();
        let require = |verb| {
            let permission = Permission {
                verb,
                group: clusters.group(),
                resource: clusters.plural(),
                namespace: "",
                name: "",
            };
            permission.require(&self.authorizers, user)
        };
        require("update").or_else(|_| require("patch"))
    }
}

impl Admission for AgentUpgradeChecks {
    fn admit(
        &self,
        user: &UserInfo,
        attributes: &Attributes,
        old: Option<&Value>,
        new: Option<&mut Value>,
    ) -> Result<(), StatusError> {
        let Some(upgrade) = new.and_then(|new| decode(attributes, new)) else {
            return Ok(());
        };
        if let Some(old) = old.and_then(|old| decode(attributes, old)) {
            // Only `paused` can change, and any user who may edit an upgrade may pause it.
            if upgrade.spec.paused || !old.spec.paused {
                return Ok(());
            }
        } else {
            let count = agents::selected(&upgrade, &agents_of(&self.fleet)).len();
            if count > MAX_CLUSTERS {
                let why = format!(
                    "selects {count} clusters, and one AgentUpgrade takes at most {MAX_CLUSTERS}"
                );
                let error = FieldError::forbidden("spec.clusterSelector", &why);
                return Err(StatusError::invalid(
                    GROUP,
                    AgentUpgrade::KIND,
                    upgrade.name(),
                    &[error],
                ));
            }
        }
        self.require_rights(user).map_err(|why| {
            let why = format!("its author needs the right to edit all Clusters, and {why}");
            StatusError::forbidden(GROUP, PLURAL, upgrade.name(), &why)
        })
    }

    fn warnings(&self, attributes: &Attributes, object: &Value) -> Vec<String> {
        let Some(upgrade) = decode(attributes, object).filter(|upgrade| upgrade.status.is_none())
        else {
            return Vec::new();
        };
        let agents = agents_of(&self.fleet);
        let mut warnings = Vec::new();
        if agents::selected(&upgrade, &agents).is_empty() {
            warnings.push(
                "spec.clusterSelector: no Cluster in pull mode matches it, so nothing is upgraded"
                    .to_owned(),
            );
        }
        let strategy = &upgrade.spec.rollout_strategy_name;
        if upgrades::strategy_named(&self.store, strategy).is_none() {
            warnings.push(format!("spec.rolloutStrategyName: RolloutStrategy {strategy:?} does not exist, so nothing starts until it does"));
            return warnings;
        }
        for other in upgrades::of_agents(&self.store) {
            if other.name() != upgrade.name() && agents::compete(&other, &upgrade, &agents) {
                warnings.push(format!("AgentUpgrade {} selects some of the same clusters, so it ends for all of its own", other.name()));
            }
        }
        warnings
    }

    fn dry_run_warnings(
        &self,
        _: &UserInfo,
        attributes: &Attributes,
        object: &Value,
    ) -> Vec<String> {
        let Some(upgrade) = decode(attributes, object) else {
            return Vec::new();
        };
        let status = agents::plan(Inputs {
            upgrade: &upgrade,
            strategy: upgrades::strategy_named(&self.store, &upgrade.spec.rollout_strategy_name)
                .as_deref(),
            agents: &agents_of(&self.fleet),
            earlier: &[],
            later: &[],
            now: clock::now(),
        });
        summary::of_plan(&status, super::upgrade::MAX_LISTED)
    }
}
