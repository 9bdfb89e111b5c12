//! Only an approver can take an approval away.
//!
//! A policy is *gated* if its RolloutStrategy has a stage with `requireApproval`. A user who may not approve cannot change its strategy,
//! narrow it or delete it, write another policy for its objects, or relabel an object out of it.

use std::sync::Arc;

use evenkeel_api::{
    auth::{Admission, Attributes, UserInfo, chain},
    authorship::approval_of,
    status::StatusError,
};
use evenkeel_control_plane_common::{cache::rollouts, permission::Authorizers};
use evenkeel_planner::objects::policies::{Policy, best_match};
use evenkeel_render::template::{TemplateInfo, group_of};
use evenkeel_store::{Key, ListQuery, Object, Resource, Scope, Store};
use serde_json::Value;

use super::{
    gates::{is_policy, key_of},
    json::{items, text},
};

pub(crate) struct ApprovalGuard {
    pub store: Store,
    pub authorizers: Authorizers,
}

/// A gated policy.
struct Gated {
    stored: Arc<Object>,
    policy: Value,
}

fn strategy_of(policy: &Value) -> &str {
    text(&policy["spec"]["rolloutStrategyName"])
}

fn selectors_of(policy: &Value) -> impl Iterator<Item = &Value> {
    items(&policy["spec"]["resourceSelectors"]).map(|(_, selector)| selector)
}

/// Returns whether some object could match both selectors. Its author chooses its name and its labels.
fn may_overlap(first: &Value, second: &Value) -> bool {
    let agree =
        |first: &str, second: &str, any: &str| first == any || second == any || first == second;
    let agree_on = |field: &str, any: &str| agree(text(&first[field]), text(&second[field]), any);
    let has_same_group = agree_on("apiVersion", "*")
        || group_of(text(&first["apiVersion"])) == group_of(text(&second["apiVersion"]));
    // A selector with a name ignores the labels.
    let has_name = !text(&first["name"]).is_empty() || !text(&second["name"]).is_empty();
    let mut labels = first["labelSelector"]["matchLabels"]
        .as_object()
        .into_iter()
        .flatten();
    let has_contrary_labels = labels.any(|(key, value)| {
        second["labelSelector"]["matchLabels"]
            .get(key)
            .is_some_and(|other| other != value)
    });
    has_same_group
        && agree_on("kind", "*")
        && agree_on("namespace", "")
        && agree_on("name", "")
        && (has_name || !has_contrary_labels)
}

impl Gated {
    fn title(&self) -> String {
        format!("{} {}", text(&self.policy["kind"]), self.stored.key.name())
    }

    fn selects(&self, template: &Value) -> bool {
        Policy::decode(&self.stored.json, 0).is_ok_and(|policy| {
            best_match(&[Arc::new(policy)], &TemplateInfo::of(template)).is_some()
        })
    }

    /// Returns whether the policy at `key` may take objects from this one.
    fn competes_with(&self, key: &Key, policy: &Value) -> bool {
        let is_in_reach = |selector: &Value, namespace: Option<&str>| {
            namespace
                .is_none_or(|namespace| ["", namespace].contains(&text(&selector["namespace"])))
        };
        let mut own =
            selectors_of(&self.policy).filter(|selector| is_in_reach(selector, key.namespace()));
        let others: Vec<_> = selectors_of(policy)
            .filter(|selector| is_in_reach(selector, self.stored.key.namespace()))
            .collect();
        let overlaps = own.any(|own| others.iter().any(|other| may_overlap(own, other)));
        overlaps && self.stored.key != *key && strategy_of(&self.policy) != strategy_of(policy)
    }
}

impl ApprovalGuard {
    fn is_gated(&self, policy: &Value) -> bool {
        let strategy = rollouts::strategy(&self.store, strategy_of(policy))
            .ok()
            .flatten();
        strategy.is_some_and(|strategy| strategy.has_approval())
    }

    /// Returns the gated policies that apply in a namespace, or in any.
    fn gated_policies(&self, namespace: Option<&str>) -> Vec<Gated> {
        let [namespaced, cluster_wide] = ["propagationpolicies", "clusterpropagationpolicies"]
            .map(|plural| Resource::new("policy.karmada.io", plural));
        let own = match namespace {
            Some(namespace) => Scope::namespace(namespaced, namespace),
            None => Scope::all(namespaced),
        };
        let has_strategy =
            |stored: &Object| memchr::memmem::find(&stored.json, b"rolloutStrategyName").is_some();
        let mut found = Vec::new();
        for scope in [own, Scope::all(cluster_wide)] {
            let listing = self
                .store
                .list(&scope, &ListQuery::default(), &has_strategy);
            for stored in listing.map_or_default(|listing| listing.objects) {
                let policy = serde_json::from_slice(&stored.json).unwrap_or_default();
                if self.is_gated(&policy) {
                    found.push(Gated { stored, policy });
                }
            }
        }
        found
    }

    /// Returns how the write of a policy takes an approval away.
    fn loss_by_policy(
        &self,
        attributes: &Attributes,
        old: Option<&Value>,
        new: Option<&Value>,
    ) -> Option<String> {
        if let Some(old) = old.filter(|old| self.is_gated(old)) {
            let approval = format!(
                "the approval that RolloutStrategy {} requires",
                strategy_of(old)
            );
            let Some(new) = new else {
                return Some(format!("deleting the policy would remove {approval}"));
            };
            if strategy_of(new) != strategy_of(old) {
                return Some(format!(
                    "spec.rolloutStrategyName: changing it would remove {approval}"
                ));
            }
            if !selectors_of(old).all(|before| selectors_of(new).any(|after| after == before)) {
                return Some(format!(
                    "spec.resourceSelectors: changing or removing one would take objects from {approval}"
                ));
            }
        }
        let new = new?;
        let key = key_of(attributes, new);
        let rival = self
            .gated_policies(key.namespace())
            .into_iter()
            .find(|gated| gated.competes_with(&key, new))?;
        Some(format!(
            "spec.resourceSelectors: they overlap those of {}, which requires an approval, so spec.rolloutStrategyName has to be {}",
            rival.title(),
            strategy_of(&rival.policy)
        ))
    }

    /// Returns how new labels take the approval from an object.
    fn loss_by_labels(&self, namespace: Option<&str>, old: &Value, new: &Value) -> Option<String> {
        let gated = self.gated_policies(namespace);
        let before = gated.iter().find(|gated| gated.selects(old))?;
        let stays = gated.iter().any(|after| {
            strategy_of(&after.policy) == strategy_of(&before.policy) && after.selects(new)
        });
        (!stays).then(|| format!("metadata.labels: the change would take the object out of {}, which requires an approval", before.title()))
    }
}

impl Admission for ApprovalGuard {
    fn admit(
        &self,
        user: &UserInfo,
        attributes: &Attributes,
        old: Option<&Value>,
        new: Option<&mut Value>,
    ) -> Result<(), StatusError> {
        let new = new.as_deref();
        let namespace = Some(attributes.namespace.as_str()).filter(|name| !name.is_empty());
        let changes_policy =
            is_policy(attributes) && old.map(|old| &old["spec"]) != new.map(|new| &new["spec"]);
        let relabelled = old
            .zip(new)
            .filter(|(old, new)| old["metadata"]["labels"] != new["metadata"]["labels"]);
        if (!changes_policy && relabelled.is_none())
            || chain::authorize(&self.authorizers, user, &approval_of(namespace)).allowed
        {
            return Ok(());
        }
        let loss = match relabelled {
            Some((old, new)) if !is_policy(attributes) => self.loss_by_labels(namespace, old, new),
            _ if changes_policy => self.loss_by_policy(attributes, old, new),
            _ => None,
        };
        let Some(loss) = loss else { return Ok(()) };
        let why = format!(
            "{loss}. Only an approver may do otherwise, and user {:?} cannot create {}",
            user.name,
            approval_of(namespace).resource
        );
        Err(StatusError::forbidden(
            &attributes.group,
            &attributes.resource,
            &attributes.name,
            &why,
        ))
    }
}
