//! Finds the zone of a name, and says which addresses its records can have.

use std::net::IpAddr;

use evenkeel_shared::{
    rollout::seconds,
    traffic::{DNSZone, DnsProvider},
};
use ipnet::IpNet;
use jiff::Timestamp;

/// The most addresses of one name. That is the default limit of BIND, and Route 53's for weighted records.
const MAX_RECORDS: usize = 100;
/// The seconds that Route 53 may take to reach all instances of its name servers. The control plane sees only the nearest one.
const EXTERNAL_DNS_DELAY: i64 = 60;
/// The TTL of Route 53's aliases of load balancers.
const ALIAS_TTL: i64 = 60;

/// Why a GlobalEndpoint has no records.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Refusal {
    NoZone,
    /// The DNSZone of this name does not list the namespace.
    NamespaceNotAllowed(String),
    /// The DNSZone of this name is being deleted.
    ZoneDeleted(String),
    HostnameTaken,
    /// Another namespace has given the name up, and may take it back until then.
    HostnameReserved(Timestamp),
}

/// Returns whether a name is a domain, or is below it.
pub fn is_within(name: &str, domain: &str) -> bool {
    name.strip_suffix(domain)
        .is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
}

/// Returns the zone with the longest name that contains a host name. One that is being deleted serves only where it is `current`.
pub fn find<'a>(
    zones: impl IntoIterator<Item = &'a DNSZone>,
    (namespace, hostname): (&str, &str),
    current: &str,
) -> Result<&'a DNSZone, Refusal> {
    let allows =
        |zone: &DNSZone| (zone.spec.namespaces.iter()).any(|one| one == "*" || one == namespace);
    let is_deleted = |zone: &DNSZone| zone.metadata.deletion_timestamp.is_some();
    let zone = (zones.into_iter())
        .filter(|zone| is_within(hostname, &zone.spec.zone))
        .max_by_key(|zone| {
            (
                zone.spec.zone.len(),
                allows(zone),
                !is_deleted(zone),
                zone.name() == current,
            )
        })
        .ok_or(Refusal::NoZone)?;
    if !allows(zone) {
        return Err(Refusal::NamespaceNotAllowed(zone.name().to_owned()));
    }
    if is_deleted(zone) && zone.name() != current {
        return Err(Refusal::ZoneDeleted(zone.name().to_owned()));
    }
    Ok(zone)
}

/// Returns the owner in the marks of a zone. external-dns has marks of its own.
pub fn owner<'a>(zone: &'a DNSZone, store_id: &'a str) -> &'a str {
    match &zone.spec.rfc2136 {
        Some(updates) if updates.owner_id.is_empty() => store_id,
        Some(updates) => &updates.owner_id,
        None => "",
    }
}

pub(crate) fn is_ip(address: &str) -> bool {
    address.parse::<IpAddr>().is_ok()
}

/// Why an address is not published.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unusable {
    NotAllowed,
    /// It is a host name, and the apex of a zone cannot have a CNAME record.
    AtApex,
    /// It is the name itself.
    Loop,
}

/// What the records of one name can express. Without a zone there are no records, and no limits.
#[derive(Clone, Copy, Debug)]
pub struct Output<'a> {
    pub zone: Option<&'a DNSZone>,
    pub hostname: &'a str,
}

impl Output<'_> {
    pub(crate) fn is_weighted(&self) -> bool {
        let external = self.zone.and_then(|zone| zone.spec.external_dns.as_ref());
        external.is_some_and(|one| one.provider == Some(DnsProvider::Aws))
    }

    pub fn is_apex(&self) -> bool {
        self.zone
            .is_some_and(|zone| zone.spec.zone == self.hostname)
    }

    /// Returns the seconds from a confirmation until all name servers have the change.
    pub(crate) fn delay(&self) -> i64 {
        let Some(DNSZone { spec, .. }) = self.zone else {
            return 0;
        };
        let default = if spec.external_dns.is_some() {
            EXTERNAL_DNS_DELAY
        } else {
            0
        };
        seconds(&spec.propagation_delay).unwrap_or(default)
    }

    /// Returns the seconds for which resolvers may keep an answer.
    pub(crate) fn ttl(&self, wanted: i64) -> i64 {
        if self.is_weighted() && self.is_apex() {
            wanted.max(ALIAS_TTL)
        } else {
            wanted
        }
    }

    pub(crate) fn check(&self, address: &str) -> Result<(), Unusable> {
        let ip = address.parse::<IpAddr>().ok();
        let allowed = self
            .zone
            .map_or(&[][..], |zone| &zone.spec.allowed_addresses);
        let has = |entry: &String| match ip {
            Some(ip) => entry
                .parse::<IpNet>()
                .is_ok_and(|range| range.contains(&ip)),
            None => is_within(address, entry),
        };
        match () {
            () if !allowed.is_empty() && !allowed.iter().any(has) => Err(Unusable::NotAllowed),
            () if ip.is_none() && self.is_apex() && !self.is_weighted() => Err(Unusable::AtApex),
            () if address == self.hostname => Err(Unusable::Loop),
            () => Ok(()),
        }
    }

    /// Returns those of a cluster's addresses that it publishes: its IP addresses, or else its first host name.
    pub(crate) fn usable(&self, addresses: &[String]) -> Vec<String> {
        let valid = addresses.iter().filter(|one| self.check(one).is_ok());
        let (ips, mut names): (Vec<_>, Vec<_>) = valid.cloned().partition(|one| is_ip(one));
        names.truncate(1);
        if ips.is_empty() { names } else { ips }
    }

    /// Returns whether the records can have a cluster's addresses beside those of others. A CNAME record stands alone, unless it has a
    /// weight or the clusters share it.
    pub(crate) fn can_combine(&self, present: &[&String], added: &[String]) -> bool {
        let Some((first, new)) = present
            .first()
            .zip(added.first())
            .filter(|_| self.zone.is_some())
        else {
            return true;
        };
        present.len() + added.len() <= MAX_RECORDS
            && is_ip(first) == is_ip(new)
            && (is_ip(new) || self.is_weighted() || *first == new)
    }
}
