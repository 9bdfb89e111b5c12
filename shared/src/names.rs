//! The names of derived objects. They match Karmada's exactly, so that Karmada's agents and tools find the objects.

/// The prefix of a cluster's execution namespace, which holds its Works. The cluster's name follows it.
pub(crate) const EXECUTION_NAMESPACE_PREFIX: &str = "karmada-es-";
/// The namespace of the clusters' Leases and Secrets.
pub const CLUSTER_NAMESPACE: &str = "karmada-cluster";
/// Returns the path below which the control plane serves a cluster's API.
pub fn cluster_proxy_path(cluster: &str) -> String {
    format!("/apis/cluster.karmada.io/v1alpha1/clusters/{cluster}/proxy")
}

/// The namespace of Karmada's own components. It is never propagated.
pub const SYSTEM_NAMESPACE: &str = "karmada-system";

/// Returns the execution namespace of a cluster.
pub fn execution_namespace(cluster: &str) -> String {
    format!("{EXECUTION_NAMESPACE_PREFIX}{cluster}")
}

/// Returns the cluster that an execution namespace belongs to.
pub fn cluster_of_namespace(namespace: &str) -> Option<&str> {
    namespace
        .strip_prefix(EXECUTION_NAMESPACE_PREFIX)
        .filter(|cluster| !cluster.is_empty())
}

/// The namespace of the agent's identity and service account in a member.
pub const AGENT_NAMESPACE: &str = "evenkeel-system";

/// Returns whether a namespace is reserved, so that its objects are never propagated.
pub fn is_reserved_namespace(namespace: &str) -> bool {
    namespace == SYSTEM_NAMESPACE
        || namespace == CLUSTER_NAMESPACE
        || namespace.starts_with(EXECUTION_NAMESPACE_PREFIX)
}

/// Returns the name of a resource template's Works. `namespace` is empty for a cluster-scoped template.
pub fn work_name(kind: &str, name: &str, namespace: &str) -> String {
    let name = normalize_name(name);
    let key = if namespace.is_empty() {
        format!("{name}-{kind}")
    } else {
        format!("{namespace}-{name}-{kind}")
    };
    format!("{name}-{}", digest(&key.to_lowercase()))
}

/// Returns the name of a resource template's binding.
pub fn binding_name(kind: &str, name: &str) -> String {
    normalize_name(&format!("{name}-{kind}"))
}

/// Returns whether a derived name is a valid name for a binding, a Work or an Event.
pub fn is_valid(name: &str) -> bool {
    crate::validate::names::subdomain(name).is_empty()
}

/// Returns a valid name that is unique to one template. Its binding and Works get it where Karmada's name is invalid or
/// belongs to another template.
pub fn unique_name(group: &str, kind: &str, namespace: &str, name: &str) -> String {
    let identity = format!("{group}/{kind}/{namespace}/{name}");
    let stem = sanitized(&format!("{name}-{kind}"));
    format!("{stem}-{:016x}", fnv1a_64(identity.as_bytes()))
}

/// Reduces any text to the valid start of a name, short enough for a label value after a hash is appended.
pub fn sanitized(text: &str) -> String {
    const MAX_STEM_LEN: usize = 44;
    let words = text.split(|letter: char| !letter.is_ascii_alphanumeric());
    let words: Vec<&str> = words.filter(|word| !word.is_empty()).collect();
    let mut stem = words.join("-").to_ascii_lowercase();
    stem.truncate(MAX_STEM_LEN);
    match stem.trim_end_matches('-') {
        "" => "object".to_owned(),
        stem => stem.to_owned(),
    }
}

/// Returns the 64-bit FNV-1a hash.
pub fn fnv1a_64(bytes: &[u8]) -> u64 {
    bytes.iter().fold(0xcbf2_9ce4_8422_2325, |hash, byte| {
        (hash ^ u64::from(*byte)).wrapping_mul(0x0100_0000_01b3)
    })
}

/// Replaces colons and upper-case letters, which RBAC names may contain but most other names may not.
fn normalize_name(name: &str) -> String {
    name.replace(':', ".").to_lowercase()
}

/// Returns the 32-bit FNV-1a hash.
pub fn fnv1a_32(bytes: &[u8]) -> u32 {
    bytes.iter().fold(0x811c_9dc5, |hash, byte| {
        (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193)
    })
}

/// Returns the 32-bit FNV-1a hash in decimal, encoded like Kubernetes' `rand.SafeEncodeString`.
fn digest(key: &str) -> String {
    const ALPHABET: &[u8; 27] = b"bcdfghjklmnpqrstvwxz2456789";
    fnv1a_32(key.as_bytes())
        .to_string()
        .bytes()
        .map(|digit| char::from(ALPHABET[usize::from(digit) % ALPHABET.len()]))
        .collect()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn unique_names_are_valid_and_differ(name in "\\PC{1,300}", other in "[a-zA-Z:._]{1,4}") {
            let derived = unique_name("g", "Role", "n", &name);
            prop_assert!(is_valid(&derived) && derived.len() <= 63, "{derived}");
            prop_assert_ne!(&derived, &unique_name("g", "Role", "n", &format!("{name}{other}")));
            prop_assert_ne!(&derived, &unique_name("h", "Role", "n", &name));
        }
    }
}
