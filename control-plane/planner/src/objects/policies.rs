//! Propagation policies, and which of them claims a template.

use std::sync::Arc;

use evenkeel_placement::claim::{CandidatePolicy, claim, is_wildcard, reclaim, selects_kind};
use evenkeel_render::{overrides, template::TemplateInfo, text};
use evenkeel_shared::{
    binding::ResourceBinding,
    policy::{ActivationPreference, PropagationPolicy, PropagationSpec, ResourceSelector},
    well_known,
};
use serde_json::Value;

use super::{
    add_on,
    binding::{self, Claim},
    lazy,
};

/// A PropagationPolicy or a ClusterPropagationPolicy.
#[derive(Clone, Debug, PartialEq)]
pub struct Policy {
    /// The policy's namespace; empty for a ClusterPropagationPolicy.
    pub namespace: String,
    pub name: String,
    /// The permanent ID from the label that admission sets, or else the UID.
    pub id: String,
    pub terminating: bool,
    /// Whether the policy could not be decoded. It then claims no new templates, and keeps those that it has.
    pub undecodable: bool,
    pub spec: PropagationSpec,
    /// The limit of the wildcards, if the policy's author may not write every kind.
    pub limit: Option<WildcardLimit>,
    /// The resourceVersion of a `Lazy` policy.
    pub lazy_since: Option<u64>,
}

/// The kinds to which the wildcards of a policy are limited.
#[derive(Clone, Debug, PartialEq)]
pub struct WildcardLimit {
    /// The value of [`overrides::KINDS_ANNOTATION`].
    kinds: String,
    /// The policy without its wildcards, which is what applies to other kinds.
    named_only: PropagationSpec,
}

impl Policy {
    /// Decodes a PropagationPolicy or a ClusterPropagationPolicy that is stored at `revision`. Both kinds have one shape.
    pub fn decode(json: &[u8], revision: u64) -> serde_json::Result<Self> {
        let policy: PropagationPolicy = serde_json::from_slice(json)?;
        let kinds = policy
            .metadata
            .annotations
            .as_ref()
            .and_then(|all| all.get(overrides::KINDS_ANNOTATION));
        let limit = kinds.map(|kinds| {
            let mut named_only = policy.spec.clone();
            named_only
                .resource_selectors
                .retain(|selector| !is_wildcard(selector));
            WildcardLimit {
                kinds: kinds.clone(),
                named_only,
            }
        });
        let label = if policy.namespace().is_empty() {
            well_known::CLUSTER_POLICY_ID_LABEL
        } else {
            well_known::POLICY_ID_LABEL
        };
        let id = policy
            .metadata
            .labels
            .as_ref()
            .and_then(|labels| labels.get(label))
            .or(policy.metadata.uid.as_ref())
            .cloned()
            .unwrap_or_default();
        Ok(Self {
            namespace: policy.namespace().to_owned(),
            name: policy.name().to_owned(),
            id,
            terminating: policy.metadata.deletion_timestamp.is_some(),
            undecodable: false,
            lazy_since: (policy.spec.activation_preference == Some(ActivationPreference::Lazy))
                .then_some(revision),
            spec: policy.spec,
            limit,
        })
    }

    /// Stands in for a policy that cannot be decoded.
    pub fn unreadable(namespace: &str, name: &str) -> Self {
        Self {
            namespace: namespace.to_owned(),
            name: name.to_owned(),
            id: String::new(),
            terminating: false,
            undecodable: true,
            spec: PropagationSpec::default(),
            limit: None,
            lazy_since: None,
        }
    }

    /// Returns whether the policy may claim Namespace objects.
    pub fn is_for_namespaces(&self) -> bool {
        let mut selectors = self.spec.resource_selectors.iter();
        self.namespace.is_empty() && selectors.any(|selector| selector.kind == "Namespace")
    }

    /// Returns whether the policy has add-ons, and a wildcard that includes the kind of a template.
    pub(crate) fn has_add_ons_like(&self, template: &TemplateInfo) -> bool {
        let group = evenkeel_render::template::group_of(&template.api_version);
        let includes_kind =
            |selector| is_wildcard(selector) && selects_kind(selector, group, &template.kind);
        !self.terminating
            && add_on::is_policy_for(&self.namespace, &self.spec.placement)
            && self
                .contender(template)
                .spec
                .resource_selectors
                .iter()
                .any(includes_kind)
    }

    /// Returns the policy with only some of its selectors.
    pub(super) fn with_selectors(&self, is_kept: impl Fn(&ResourceSelector) -> bool) -> Self {
        let mut policy = self.clone();
        let limited = policy.limit.as_mut().map(|limit| &mut limit.named_only);
        for spec in limited.into_iter().chain([&mut policy.spec]) {
            spec.resource_selectors.retain(&is_kept);
        }
        policy
    }

    fn is(&self, contender: &CandidatePolicy<'_>) -> bool {
        self.namespace == contender.namespace && self.name == contender.name
    }

    fn claim(&self) -> Claim {
        let mut spec = self.spec.clone();
        // The rest of `failover` is copied into bindings, which have Karmada's fields.
        let failover = spec
            .failover
            .as_mut()
            .and_then(|failover| failover.cluster.as_mut());
        let fencing = failover.and_then(|cluster| cluster.fencing.take());
        Claim {
            namespace: self.namespace.clone(),
            name: self.name.clone(),
            id: self.id.clone(),
            spec,
            fencing,
        }
    }

    fn contender(&self, template: &TemplateInfo) -> CandidatePolicy<'_> {
        let limit = self
            .limit
            .as_ref()
            .filter(|limit| !overrides::lists_kind(&limit.kinds, template.selectable()));
        CandidatePolicy {
            namespace: &self.namespace,
            name: &self.name,
            spec: limit.map_or(&self.spec, |limit| &limit.named_only),
            terminating: self.terminating,
        }
    }
}

/// The claim on a template.
#[derive(Clone, Debug, Default, PartialEq)]
pub enum ClaimState {
    /// A policy claims the template, with these effective settings.
    By(Box<Claim>),
    /// The policy of this name claims the template, but cannot be decoded.
    Undecodable(String),
    /// No policy claims the template.
    #[default]
    Unclaimed,
}

impl ClaimState {
    /// Returns the claiming policy, if it could be decoded.
    pub fn policy(&self) -> Option<&Claim> {
        match self {
            Self::By(claim) => Some(claim),
            Self::Undecodable(_) | Self::Unclaimed => None,
        }
    }
}

/// Returns the policy that would claim an object without a binding, whether or not it is `Lazy`.
pub fn best_match(policies: &[Arc<Policy>], template: &TemplateInfo) -> Option<Claim> {
    let chosen = claim(
        template.selectable(),
        policies.iter().map(|policy| policy.contender(template)),
    )?;
    policies
        .iter()
        .find(|policy| policy.is(&chosen))
        .map(|policy| policy.claim())
}

/// Returns the policy that a binding names, if it is `Lazy` and propagates dependencies, whether or not it still selects the template.
pub fn lazy_holder(
    policies: &[Arc<Policy>],
    object: Option<&Value>,
    template: &TemplateInfo,
    current: &ResourceBinding,
    key: &lazy::DigestKey,
) -> Option<Claim> {
    if !binding::is_bound_to(current, template) {
        return None;
    }
    let holder = binding::claiming_policy(current)?;
    let policy = policies
        .iter()
        .find(|policy| (policy.namespace.as_str(), policy.name.as_str()) == holder)?;
    if policy.lazy_since.is_none() || !policy.spec.propagate_deps || policy.terminating {
        return None;
    }
    let mut claim = policy.claim();
    lazy::defer(&mut claim, object, template, current, key);
    Some(claim)
}

/// Returns the policy that claims a template, with its effective settings. A `Lazy` policy that waits for the template's next
/// change has the settings of the current binding.
///
/// # Errors
/// The `Lazy` policy of the returned name waits for an edit of the template before it first places it.
pub fn activated(
    policies: &[Arc<Policy>],
    object: Option<&Value>,
    template: &TemplateInfo,
    current: Option<&ResourceBinding>,
    key: &lazy::DigestKey,
) -> Result<ClaimState, String> {
    let contenders = policies.iter().map(|policy| policy.contender(template));
    let current = current.filter(|binding| binding::is_bound_to(binding, template));
    let chosen = match current.and_then(binding::claiming_policy) {
        Some(holder) => {
            let is_holder =
                |policy: &Policy| (policy.namespace.as_str(), policy.name.as_str()) == holder;
            if policies
                .iter()
                .any(|policy| policy.undecodable && is_holder(policy))
            {
                return Ok(ClaimState::Undecodable(text::full_name(holder.0, holder.1)));
            }
            reclaim(template.selectable(), contenders, holder)
        }
        None => claim(template.selectable(), contenders),
    };
    let policy = chosen.and_then(|chosen| policies.iter().find(|policy| policy.is(&chosen)));
    let Some(policy) = policy else {
        return Ok(ClaimState::Unclaimed);
    };
    let mut claim = policy.claim();
    if let Some(since) = policy.lazy_since {
        match current.filter(|binding| binding.spec.placement.is_some()) {
            Some(current) => lazy::defer(&mut claim, object, template, current, key),
            None if template
                .resource_version
                .parse()
                .is_ok_and(|written: u64| written > since) => {}
            None => {
                return Err(text::full_name(&policy.namespace, &policy.name));
            }
        }
    }
    Ok(ClaimState::By(Box::new(claim)))
}
