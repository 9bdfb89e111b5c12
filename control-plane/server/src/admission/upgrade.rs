//! A FleetUpgrade edits HostedClusters and drains Clusters with the control plane's rights, so its author needs those rights too. Its
//! clusters are fixed at its creation, and a dry run lists its plan.

use evenkeel_api::{
    auth::{Admission, Attributes, UserInfo},
    object::encode,
    status::StatusError,
};
use evenkeel_control_plane_clusters::upgrade::{Previews, is_hosted};
use evenkeel_control_plane_common::{
    cache::{fleet, upgrades},
    permission::{Authorizers, Permission},
};
use evenkeel_placement::selector::Requirements;
use evenkeel_shared::{
    field::FieldError,
    hosted::GROUP,
    upgrade::{FleetUpgrade, FleetUpgradeSpec, PLURAL, SELECTION_ANNOTATION, Selection},
};
use evenkeel_store::{Key, ListQuery, Resource, Scope, Store};
use evenkeel_upgrade::{blocks::can_be_confirmed, fleet::selection, plan::has_succeeded, summary};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use serde::Deserialize as _;
use serde_json::{Value, json};

/// The most clusters of one upgrade, whose status has to fit into one object.
const MAX_CLUSTERS: usize = 500;
/// The most clusters that a dry run lists.
pub(super) const MAX_LISTED: usize = 30;

pub(crate) struct UpgradeChecks {
    pub store: Store,
    pub authorizers: Authorizers,
    pub previews: Previews,
}

/// Decodes an upgrade that is written. Validation reports one that cannot be decoded.
fn decode(attributes: &Attributes, object: &Value) -> Option<FleetUpgrade> {
    let is_upgrade = attributes.group == GROUP
        && attributes.resource == PLURAL
        && attributes.subresource.is_empty();
    is_upgrade.then(|| FleetUpgrade::deserialize(object).ok())?
}

fn hosted_clusters() -> Resource {
    Resource::new(GROUP, "hostedclusters")
}

impl UpgradeChecks {
    /// Returns the names of the objects that an upgrade's selector matches.
    fn matching(&self, resource: Resource, spec: &FleetUpgradeSpec) -> Vec<String> {
        let Some(selector) = spec
            .cluster_selector
            .as_ref()
            .map(Requirements::of_selector)
        else {
            return Vec::new();
        };
        let listing = self
            .store
            .list(&Scope::all(resource), &ListQuery::default(), &|_| true);
        let all = (listing.iter().flat_map(|listing| &listing.objects))
            .filter_map(|object| encode::metadata::<ObjectMeta>(&object.json));
        let matching = all.filter(|one| {
            one.deletion_timestamp.is_none()
                && selector.matches(&one.labels.clone().unwrap_or_default())
        });
        matching.filter_map(|one| one.name).collect()
    }

    fn select(&self, upgrade: &FleetUpgrade) -> Result<Selection, StatusError> {
        let names = self.matching(fleet::resource(), &upgrade.spec);
        if names.len() > MAX_CLUSTERS {
            let why = format!(
                "selects {} clusters, and one FleetUpgrade takes at most {MAX_CLUSTERS}",
                names.len()
            );
            return Err(StatusError::invalid(
                GROUP,
                FleetUpgrade::KIND,
                upgrade.name(),
                &[FieldError::forbidden("spec.clusterSelector", &why)],
            ));
        }
        let (hosted, others) = names
            .into_iter()
            .partition(|name| is_hosted(&self.store, name));
        Ok(Selection { hosted, others })
    }

    fn require_rights(
        &self,
        user: &UserInfo,
        selected: &Selection,
        evacuates: bool,
    ) -> Result<(), String> {
        let require = |resource: &Resource, name: &str| {
            let permission = |verb| Permission {
                verb,
                group: resource.group(),
                resource: resource.plural(),
                namespace: "",
                name,
            };
            (permission("update").require(&self.authorizers, user))
                .or_else(|_| permission("patch").require(&self.authorizers, user))
        };
        (selected.hosted.iter()).try_for_each(|name| require(&hosted_clusters(), name))?;
        let mut drained = (selected.hosted.iter().filter(|_| evacuates)).chain(&selected.others);
        drained.try_for_each(|name| require(&fleet::resource(), name))
    }
}

impl Admission for UpgradeChecks {
    fn admit(
        &self,
        user: &UserInfo,
        attributes: &Attributes,
        old: Option<&Value>,
        new: Option<&mut Value>,
    ) -> Result<(), StatusError> {
        let Some((upgrade, new)) = new.and_then(|new| Some((decode(attributes, new)?, new))) else {
            return Ok(());
        };
        let old = old.and_then(|old| decode(attributes, old));
        let selected = old
            .as_ref()
            .map_or_else(|| self.select(&upgrade), |old| Ok(selection(old)))?;
        new["metadata"]["annotations"][SELECTION_ANNOTATION] = json!(selected).to_string().into();
        // Any user who may edit an upgrade may pause it.
        if old.is_some_and(|old| {
            upgrade.spec
                == FleetUpgradeSpec {
                    paused: old.spec.paused || upgrade.spec.paused,
                    ..old.spec
                }
        }) {
            return Ok(());
        }
        self.require_rights(user, &selected, upgrade.spec.evacuate).map_err(|why| {
            let why = format!("its author needs the right to edit the clusters of spec.clusterSelector, and {why}");
            StatusError::forbidden(GROUP, PLURAL, upgrade.name(), &why)
        })
    }

    fn warnings(&self, attributes: &Attributes, object: &Value) -> Vec<String> {
        let Some(upgrade) = decode(attributes, object) else {
            return Vec::new();
        };
        let (spec, selected, mut warnings) = (&upgrade.spec, selection(&upgrade), Vec::new());
        let is_selected =
            |name: &String| selected.hosted.contains(name) || selected.others.contains(name);
        if selected == Selection::default() {
            warnings.push("spec.clusterSelector: no Cluster matched it when the FleetUpgrade was created, so nothing is upgraded".to_owned());
        }
        let unjoined = (self.matching(hosted_clusters(), spec).into_iter()).filter(|name| {
            self.store
                .get(&Key::new(fleet::resource(), None, name))
                .is_none()
        });
        let left_out: Vec<_> = (self
            .matching(fleet::resource(), spec)
            .into_iter()
            .filter(|name| !is_selected(name)))
        .chain(unjoined)
        .collect();
        if let Some(first) = left_out.first() {
            let count = left_out.len();
            warnings.push(format!("spec.clusterSelector: {count} cluster(s), such as {first}, are left out, because they had not joined or did not match at the creation"));
        }
        if upgrades::strategy_of(&self.store, &upgrade).is_none() {
            warnings.push(format!("spec.rolloutStrategyName: RolloutStrategy {:?} does not exist, so nothing starts until it does", spec.rollout_strategy_name));
        }
        let stored = upgrades::get(&self.store, upgrade.name()).unwrap_or_default();
        let is_known = |id: &String| {
            let mut blocks = (stored.status.iter().flat_map(|status| &status.clusters))
                .flat_map(|cluster| &cluster.blocks);
            stored.status.is_none()
                || stored.spec.confirmed_blocks.contains(id)
                || blocks.any(|block| block.id == *id)
        };
        let unknown = spec
            .confirmed_blocks
            .iter()
            .filter(|id| !is_known(id))
            .take(MAX_LISTED);
        warnings.extend(unknown.map(|id| {
            format!("spec.confirmedBlocks: the status has no failed check with the ID {id:?}")
        }));
        let blocks = (stored.status.iter().flat_map(|status| &status.clusters))
            .flat_map(|cluster| &cluster.blocks);
        let futile = blocks
            .filter(|block| !can_be_confirmed(block) && spec.confirmed_blocks.contains(&block.id));
        warnings.extend(futile.take(MAX_LISTED).map(|block| {
            format!(
                "spec.confirmedBlocks: {} cannot be confirmed, and ends only with its cause",
                block.id
            )
        }));
        if has_succeeded(&stored) && stored.spec != *spec {
            warnings.push("spec: the upgrade has ended, so the change has no effect".to_owned());
        }
        warnings
    }

    fn deletion_warnings(&self, attributes: &Attributes, object: &Value) -> Vec<String> {
        let status = decode(attributes, object).and_then(|upgrade| upgrade.status);
        status.as_ref().map_or_default(summary::of_deletion)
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
        // GitOps tools send a dry run in every sync, so an upgrade that exists asks no cloud.
        let stored = upgrades::get(&self.store, upgrade.name()).and_then(|stored| stored.status);
        summary::of_plan(
            &stored.unwrap_or_else(|| self.previews.of(&upgrade)),
            MAX_LISTED,
        )
    }
}
