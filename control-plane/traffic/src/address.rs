//! The addresses that a member reports, which may be any text.

use std::{collections::BTreeSet, net::IpAddr};

use evenkeel_shared::validate::names::subdomain;

/// The most addresses that one cluster publishes.
const MAX_ADDRESSES: usize = 16;

/// Returns the valid IP addresses and host names among the texts of a member, in their canonical form.
pub fn normalized<'a>(reported: impl IntoIterator<Item = &'a str>) -> Vec<String> {
    let canonical = |text: &str| {
        if let Ok(ip) = text.parse::<IpAddr>() {
            let ip = ip.to_canonical();
            return (!ip.is_unspecified() && !ip.is_multicast()).then(|| ip.to_string());
        }
        let name = text.trim_end_matches('.').to_ascii_lowercase();
        is_host_name(&name).then_some(name)
    };
    let valid: BTreeSet<_> = reported.into_iter().filter_map(canonical).collect();
    valid.into_iter().take(MAX_ADDRESSES).collect()
}

/// Returns whether a text is a DNS name in lower case that cannot be taken for an IP address.
pub(crate) fn is_host_name(name: &str) -> bool {
    let last = name.rsplit('.').next().unwrap_or_default();
    subdomain(name).is_empty()
        && name.split('.').all(|label| label.len() <= 63)
        && !last.bytes().all(|one| one.is_ascii_digit())
}
