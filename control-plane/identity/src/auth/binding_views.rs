//! Lets a user who may read a binding also read its virtual resources: placement explanations and PlacementDecisions.

use std::sync::Arc;

use evenkeel_api::auth::{Attributes, Authorizer, Decision, UserInfo};

const BINDINGS: (&str, &str) = ("work.karmada.io", "resourcebindings");
const CLUSTER_BINDINGS: (&str, &str) = ("work.karmada.io", "clusterresourcebindings");

/// Returns the group and plural of the bindings that a virtual resource is computed from.
fn source_resource(group: &str, resource: &str) -> Option<(&'static str, &'static str)> {
    Some(match (group, resource) {
        ("placement.evenkeel.io", "placementexplanations") => BINDINGS,
        ("placement.evenkeel.io", "clusterplacementexplanations") => CLUSTER_BINDINGS,
        ("multicluster.x-k8s.io" | "cluster.open-cluster-management.io", "placementdecisions") => {
            BINDINGS
        }
        _ => return None,
    })
}

/// Authorizes a read of a virtual resource by asking another authorizer about the underlying binding.
pub(crate) struct BindingViewAuthorizer {
    rules: Arc<dyn Authorizer>,
}

impl BindingViewAuthorizer {
    pub(crate) fn new(rules: Arc<dyn Authorizer>) -> Self {
        Self { rules }
    }

    fn source_attributes(attributes: &Attributes) -> Option<Attributes> {
        let (group, resource) = source_resource(&attributes.group, &attributes.resource)?;
        let reads = matches!(attributes.verb.as_str(), "get" | "list" | "watch");
        reads.then(|| Attributes {
            group: group.to_owned(),
            resource: resource.to_owned(),
            ..attributes.clone()
        })
    }
}

impl Authorizer for BindingViewAuthorizer {
    fn authorize(&self, user: &UserInfo, attributes: &Attributes) -> Decision {
        match Self::source_attributes(attributes) {
            Some(attributes) => self.rules.authorize(user, &attributes),
            None => Decision::NoOpinion,
        }
    }

    fn why_allowed(&self, user: &UserInfo, attributes: &Attributes) -> String {
        Self::source_attributes(attributes).map_or_else(String::new, |attributes| {
            self.rules.why_allowed(user, &attributes)
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Allows one resource in one namespace.
    struct Only(&'static str, &'static str);

    impl Authorizer for Only {
        fn authorize(&self, _: &UserInfo, attributes: &Attributes) -> Decision {
            if (attributes.resource.as_str(), attributes.namespace.as_str()) == (self.0, self.1) {
                Decision::Allow
            } else {
                Decision::NoOpinion
            }
        }
    }

    #[test]
    fn read_access_to_a_binding_extends_to_its_explanation() {
        let authorizer = BindingViewAuthorizer::new(Arc::new(Only("resourcebindings", "shop")));
        let group = "placement.evenkeel.io";
        for (verb, group, resource, namespace, allowed) in [
            ("get", group, "placementexplanations", "shop", true),
            ("list", group, "placementexplanations", "shop", true),
            ("list", group, "placementexplanations", "", false),
            ("get", group, "clusterplacementexplanations", "shop", false),
            ("create", group, "placementexplanations", "shop", false),
            ("get", "work.karmada.io", "resourcebindings", "shop", false),
        ] {
            let attributes = Attributes {
                verb: verb.into(),
                group: group.into(),
                resource: resource.into(),
                namespace: namespace.into(),
                ..Attributes::default()
            };
            let decision = authorizer.authorize(&UserInfo::default(), &attributes);
            let expected = if allowed {
                Decision::Allow
            } else {
                Decision::NoOpinion
            };
            assert_eq!(decision, expected, "{verb} {resource} {namespace}");
        }
    }
}
