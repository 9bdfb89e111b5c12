//! The namespaces whose objects are never propagated.

use std::sync::LazyLock;

use evenkeel_shared::names;
use regex::RegexSet;

/// Charts put objects here, so the default lets it pass. The control plane's own objects in it are no templates.
pub const KUBE_SYSTEM: &str = "kube-system";

static DEFAULT: LazyLock<SkippedNamespaces> = LazyLock::new(|| SkippedNamespaces {
    spares_kube_system: true,
    ..SkippedNamespaces::parse("kube-.*").expect("the default pattern is valid")
});

/// The fleet's own namespaces, the agent's, and those of `--skipped-propagating-namespaces`.
#[derive(Clone, Debug)]
pub struct SkippedNamespaces {
    patterns: std::sync::Arc<RegexSet>,
    spares_kube_system: bool,
}

impl Default for SkippedNamespaces {
    fn default() -> Self {
        DEFAULT.clone()
    }
}

impl PartialEq for SkippedNamespaces {
    fn eq(&self, other: &Self) -> bool {
        self.patterns.patterns() == other.patterns.patterns()
            && self.spares_kube_system == other.spares_kube_system
    }
}

impl SkippedNamespaces {
    /// Reads regular expressions that are separated by commas. Each has to match a whole name, as in Karmada.
    pub fn parse(patterns: &str) -> Result<Self, String> {
        let mut anchored = Vec::new();
        for pattern in patterns.split(',').map(str::trim) {
            regex::Regex::new(pattern)
                .map_err(|error| format!("{pattern:?} is not a regular expression: {error}"))?;
            if !pattern.is_empty() {
                anchored.push(format!("^(?:{pattern})$"));
            }
        }
        let set = RegexSet::new(anchored).map_err(|error| error.to_string())?;
        Ok(Self {
            patterns: set.into(),
            spares_kube_system: false,
        })
    }

    /// Returns whether a namespace is skipped. The empty namespace of cluster-scoped objects never is.
    pub fn contains(&self, namespace: &str) -> bool {
        if self.spares_kube_system && namespace == KUBE_SYSTEM {
            return false;
        }
        names::is_reserved_namespace(namespace)
            || namespace == names::AGENT_NAMESPACE
            || (!namespace.is_empty() && self.patterns.is_match(namespace))
    }
}

/// Explains to a user why nothing in a namespace is propagated.
pub fn explanation(namespace: &str) -> String {
    if names::is_reserved_namespace(namespace) || namespace == names::AGENT_NAMESPACE {
        format!(
            "the namespace {namespace:?} is reserved for the fleet itself, and nothing in it is propagated"
        )
    } else {
        format!(
            "the namespace {namespace:?} is reserved by --skipped-propagating-namespaces, and nothing in it is propagated"
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_flag_replaces_the_default_and_never_frees_the_fleets_namespaces() {
        let own = ["evenkeel-system", "karmada-es-m1", "karmada-cluster"];
        for (patterns, skipped, propagated) in [
            ("kube-.*", "kube-system", "my-kube-system"),
            ("kube-system, a|b", "b", "kube-monitoring"),
            ("", "karmada-system", "kube-system"),
            (".*", "shop", ""),
        ] {
            let namespaces = SkippedNamespaces::parse(patterns).unwrap();
            assert!(
                own.iter()
                    .chain([&skipped])
                    .all(|name| namespaces.contains(name)),
                "{patterns}"
            );
            assert!(!namespaces.contains(propagated), "{patterns}");
        }
        assert!(
            SkippedNamespaces::parse("a,(")
                .unwrap_err()
                .starts_with("\"(\" is not")
        );
    }
}
