//! Node filters: `nodeSelector`, required node affinity, and taints.

use k8s_openapi::api::core::v1::{NodeSelectorRequirement, NodeSelectorTerm, PodSpec};

use super::{Labels, Node};
use crate::selector::Requirements;

/// A pod's `nodeSelector` and required node affinity. Preferred affinity is ignored.
#[derive(Clone, Debug, Default)]
pub struct NodeAffinity {
    selector: Requirements,
    /// The node selector terms, if set. At least one must match.
    terms: Option<Vec<Term>>,
}

#[derive(Clone, Debug)]
struct Term {
    labels: Requirements,
    fields: Requirements,
    /// Whether the term has neither expressions nor fields, in which case it matches nothing.
    empty: bool,
}

/// The only field that `matchFields` supports.
const NAME_FIELD: &str = "metadata.name";

impl Term {
    fn new(term: &NodeSelectorTerm) -> Self {
        let expressions = term.match_expressions.as_deref().unwrap_or_default();
        let fields = term.match_fields.as_deref().unwrap_or_default();
        Self {
            labels: requirements(expressions, |_| true),
            fields: requirements(fields, |field| {
                field.key == NAME_FIELD
                    && matches!(field.operator.as_str(), "In" | "NotIn")
                    && field
                        .values
                        .as_ref()
                        .is_some_and(|values| values.len() == 1)
            }),
            empty: expressions.is_empty() && fields.is_empty(),
        }
    }

    fn matches(&self, node: &Node) -> bool {
        let name = |key: &str| (key == NAME_FIELD).then_some(node.name.as_str());
        !self.empty && self.labels.matches(&node.labels) && self.fields.matches_by(name)
    }
}

/// Converts node selector requirements. One that is not `allowed` is malformed, like one with an unknown operator.
fn requirements(
    list: &[NodeSelectorRequirement],
    allowed: impl Fn(&NodeSelectorRequirement) -> bool,
) -> Requirements {
    let mut requirements = Requirements::default();
    for requirement in list {
        let operator = if allowed(requirement) {
            requirement.operator.as_str()
        } else {
            ""
        };
        let values = requirement.values.as_deref().unwrap_or_default();
        requirements.require(&requirement.key, operator, values);
    }
    requirements
}

impl NodeAffinity {
    /// Reads the node selector and required node affinity of a pod.
    pub fn new(spec: &PodSpec) -> Self {
        let required = spec
            .affinity
            .as_ref()
            .and_then(|affinity| affinity.node_affinity.as_ref())
            .and_then(|affinity| {
                affinity
                    .required_during_scheduling_ignored_during_execution
                    .as_ref()
            });
        Self {
            selector: Requirements::of_pairs(spec.node_selector.iter().flatten()),
            terms: required
                .map(|required| required.node_selector_terms.iter().map(Term::new).collect()),
        }
    }

    /// Returns whether the pod has no requirements, so that every node matches.
    pub(crate) fn is_empty(&self) -> bool {
        self.selector.is_empty() && self.terms.is_none()
    }

    /// Returns whether a node with these labels matches, ignoring `matchFields`.
    pub(crate) fn accepts(&self, labels: &Labels) -> bool {
        let fits = |term: &Term| !term.empty && term.labels.matches(labels);
        self.selector.matches(labels)
            && self
                .terms
                .as_ref()
                .is_none_or(|terms| terms.iter().any(fits))
    }

    /// Returns whether the node matches the node selector and the node affinity.
    pub fn matches(&self, node: &Node) -> bool {
        self.selector.matches(&node.labels)
            && self
                .terms
                .as_ref()
                .is_none_or(|terms| terms.iter().any(|term| term.matches(node)))
    }
}
