//! The providers' rules for the names of clusters and node pools.

/// Returns whether a name has at most `length` characters, begins with one for which `first` holds, and has only `allowed` ones.
fn follows(name: &str, length: usize, first: fn(char) -> bool, allowed: fn(char) -> bool) -> bool {
    name.len() <= length && name.starts_with(first) && name.chars().all(allowed)
}

fn is_word(c: char) -> bool {
    c.is_ascii_alphanumeric() || "-_".contains(c)
}

/// Returns whether EKS takes a name. That of a cluster may have 100 characters, and that of a node group 63.
pub(super) fn is_eks_name(name: &str, length: usize) -> bool {
    follows(name, length, |c| c.is_ascii_alphanumeric(), is_word)
}

pub(super) fn is_gke_name(name: &str) -> bool {
    let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit() || c == '-';
    follows(name, 40, |c| c.is_ascii_lowercase(), allowed) && !name.ends_with('-')
}

pub(super) fn is_aks_cluster_name(name: &str) -> bool {
    follows(name, 63, |c| c.is_ascii_alphanumeric(), is_word) && !name.ends_with(['-', '_'])
}

pub(super) fn is_aks_pool_name(name: &str, is_windows: bool) -> bool {
    let allowed = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    follows(
        name,
        if is_windows { 6 } else { 12 },
        |c| c.is_ascii_lowercase(),
        allowed,
    )
}
