//! The PlacementRestrictions that apply to a namespace.
//!
//! A cluster that they forbid is hidden from the scheduler, so a workload leaves it like any cluster that its placement drops.
//! Independently of the scheduler, no Work is created or updated in such a cluster.

use std::{borrow::Cow, collections::BTreeMap, sync::Arc};

use evenkeel_placement::{affinity, fleet::ClusterView, selector};
use evenkeel_shared::{
    binding::ResourceBindingSpec,
    restriction::{
        BASELINE, CONFINED_ANNOTATION, POD_SECURITY_LABEL, PRIVILEGED, PlacementRestriction,
        PlacementRestrictionSpec, strictness,
    },
    taint, well_known,
    work::Work,
};
use k8s_openapi::api::core::v1::{Taint, Toleration};
use serde_json::Value;

/// One PlacementRestriction.
#[derive(Clone, Debug, PartialEq)]
pub struct Restriction {
    pub name: String,
    /// `None` if the object cannot be decoded. It then applies to every namespace and allows no cluster.
    pub spec: Option<PlacementRestrictionSpec>,
}

/// Returns whether a taint only says that a cluster is not Ready. Any policy may decide how long it tolerates that.
fn is_health_taint(key: &str) -> bool {
    [well_known::TAINT_NOT_READY, well_known::TAINT_UNREACHABLE].contains(&key)
}

fn text(field: Option<&String>) -> &str {
    field.map_or("", String::as_str)
}

impl Restriction {
    /// Returns the PriorityClasses that the restriction allows, if it limits them.
    pub fn allowed_priority_classes(&self) -> Option<&[String]> {
        match &self.spec {
            Some(spec) => spec.allowed_priority_classes.as_deref(),
            None => Some(&[]),
        }
    }

    pub fn decode(name: &str, json: &[u8]) -> Self {
        let decoded = serde_json::from_slice::<PlacementRestriction>(json);
        Self {
            name: name.to_owned(),
            spec: decoded.ok().map(|restriction| restriction.spec),
        }
    }

    /// Returns whether the restriction applies to a namespace with these labels.
    pub fn selects(&self, labels: &BTreeMap<String, String>) -> bool {
        let namespaces = self
            .spec
            .as_ref()
            .and_then(|spec| spec.namespace_selector.as_ref());
        namespaces.is_none_or(|namespaces| selector::matches(namespaces, labels))
    }

    /// Returns whether a cluster is allowed to a policy with these tolerations. A taint that the policy does not tolerate is left
    /// to the scheduler, so that a new `NoSchedule` taint moves nothing.
    pub fn allows_cluster(&self, cluster: &ClusterView, tolerations: &[Toleration]) -> bool {
        let Some(spec) = &self.spec else {
            return false;
        };
        let is_allowed = |taint: &Taint| {
            let is_tolerated_by =
                |list| taint::first_untolerated(std::slice::from_ref(taint), list).is_none();
            is_health_taint(&taint.key)
                || !is_tolerated_by(tolerations)
                || is_tolerated_by(&spec.allowed_tolerations)
        };
        let clusters = spec.cluster_affinity.as_ref();
        clusters.is_none_or(|clusters| affinity::matches(clusters, cluster))
            && cluster.taints.iter().all(is_allowed)
    }

    /// Returns whether every taint that a toleration matches is allowed.
    pub fn allows_toleration(&self, requested: &Toleration) -> bool {
        let is_any_value = |toleration: &Toleration| text(toleration.operator.as_ref()) == "Exists";
        let includes = |allowed: &Toleration| {
            let covers = |allowed: &Option<String>, requested: &Option<String>| {
                ["", text(requested.as_ref())].contains(&text(allowed.as_ref()))
            };
            let is_same_value = !is_any_value(requested)
                && text(allowed.value.as_ref()) == text(requested.value.as_ref());
            covers(&allowed.key, &requested.key)
                && covers(&allowed.effect, &requested.effect)
                && (is_any_value(allowed) || is_same_value)
        };
        let mut allowed = self.spec.iter().flat_map(|spec| &spec.allowed_tolerations);
        is_health_taint(text(requested.key.as_ref())) || allowed.any(includes)
    }

    pub fn allows_overwrite(&self) -> bool {
        self.spec.as_ref().is_some_and(|spec| spec.allow_overwrite)
    }
}

/// Returns why a cluster gets no change while a restriction forbids it.
pub(crate) fn forbidden_message(restriction: &str) -> String {
    format!("PlacementRestriction {restriction} does not allow this cluster")
}

/// The restrictions of one namespace. All of them apply.
#[derive(Clone, Debug, Default)]
pub struct Restrictions(pub Vec<Arc<Restriction>>);

impl Restrictions {
    /// Allows the tolerations that an add-on has without asking. A drain would otherwise make its cluster a forbidden one.
    pub(crate) fn allow_add_on(&mut self) {
        for restriction in &mut self.0 {
            if let Some(spec) = &mut Arc::make_mut(restriction).spec {
                super::add_on::tolerate(&mut spec.allowed_tolerations);
            }
        }
    }

    /// Returns the strictest `podSecurity`, unless all restrictions leave the level to the members.
    pub fn pod_security(&self) -> Option<&str> {
        let levels = self.0.iter().map(|restriction| match &restriction.spec {
            Some(spec) if !spec.pod_security.is_empty() => spec.pod_security.as_str(),
            _ => BASELINE,
        });
        let strictest = levels.max_by_key(|level| strictness(level))?;
        if strictest == PRIVILEGED {
            return None;
        }
        Some(strictest)
    }

    /// Gives a Namespace the Pod Security level of its restrictions, unless an administrator has labelled it, and asks the agents to
    /// insist on the level that it then has.
    pub fn confine(&self, namespace: &mut Value) {
        let Some(level) = self.pod_security() else {
            return;
        };
        let metadata = &mut namespace["metadata"];
        if metadata["labels"][POD_SECURITY_LABEL].is_null() {
            metadata["labels"][POD_SECURITY_LABEL] = level.into();
        }
        metadata["annotations"][CONFINED_ANNOTATION] = "true".into();
    }

    /// Returns the name of the first restriction that keeps a binding out of a cluster.
    pub(crate) fn forbidding(
        &self,
        cluster: &ClusterView,
        binding: &ResourceBindingSpec,
    ) -> Option<&str> {
        let placement = binding.placement.as_ref();
        let tolerations = placement.map_or(&[][..], |placement| &placement.cluster_tolerations);
        let forbidding = self
            .0
            .iter()
            .find(|restriction| !restriction.allows_cluster(cluster, tolerations));
        forbidding.map(|restriction| restriction.name.as_str())
    }

    /// Returns the clusters of a fleet that a binding is allowed.
    pub(crate) fn allowed<'a>(
        &self,
        fleet: Cow<'a, [Arc<ClusterView>]>,
        binding: &ResourceBindingSpec,
    ) -> Cow<'a, [Arc<ClusterView>]> {
        if self.0.is_empty() {
            return fleet;
        }
        let allowed = fleet
            .iter()
            .filter(|cluster| self.forbidding(cluster, binding).is_none());
        allowed.cloned().collect()
    }

    /// Returns the clusters that a binding is kept out of, by the name of the restriction.
    pub fn forbidden<'a>(
        &'a self,
        fleet: &'a [Arc<ClusterView>],
        binding: &ResourceBindingSpec,
    ) -> BTreeMap<&'a str, Vec<&'a str>> {
        let mut forbidden = BTreeMap::<_, Vec<_>>::new();
        if !self.0.is_empty() {
            for cluster in fleet {
                if let Some(restriction) = self.forbidding(cluster, binding) {
                    forbidden
                        .entry(restriction)
                        .or_default()
                        .push(cluster.name.as_str());
                }
            }
        }
        forbidden
    }

    /// Describes [`forbidden`](Self::forbidden) in one sentence for each restriction. Each starts with a space.
    pub fn describe(&self, fleet: &[Arc<ClusterView>], binding: &ResourceBindingSpec) -> String {
        let sentence = |(name, clusters): (&str, Vec<&str>)| {
            format!(
                " PlacementRestriction {name} does not allow {} cluster(s).",
                clusters.len()
            )
        };
        self.forbidden(fleet, binding)
            .into_iter()
            .map(sentence)
            .collect()
    }

    /// Turns off `Overwrite` in a rendered Work unless it is allowed. The policy, the template or an override may have set it.
    pub(crate) fn limit_conflict_resolution(&self, work: &mut Work) {
        if self
            .0
            .iter()
            .all(|restriction| restriction.allows_overwrite())
        {
            return;
        }
        let key = well_known::CONFLICT_RESOLUTION_ANNOTATION;
        let abort = well_known::CONFLICT_ABORT;
        work.metadata
            .annotations
            .get_or_insert_default()
            .insert(key.to_owned(), abort.to_owned());
        for manifest in &mut work.spec.workload.manifests {
            manifest["metadata"]["annotations"][key] = abort.into();
        }
    }
}
