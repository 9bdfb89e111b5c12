//! The DNS records of a GlobalEndpoint's targets, and their form for external-dns.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use evenkeel_shared::traffic::Target;
use serde_json::{Value, json};

use crate::zone::Output;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum RecordType {
    A,
    Aaaa,
    Cname,
}

impl RecordType {
    fn of(address: &str) -> Self {
        match address.parse() {
            Ok(IpAddr::V4(_)) => Self::A,
            Ok(IpAddr::V6(_)) => Self::Aaaa,
            Err(_) => Self::Cname,
        }
    }

    fn as_str(self) -> &'static str {
        match self {
            Self::A => "A",
            Self::Aaaa => "AAAA",
            Self::Cname => "CNAME",
        }
    }
}

/// The cluster of a weighted set, and its weight from 1 to 100.
type Weight = (String, i64);

/// The records of one name. The default stands for their removal.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Records {
    pub ttl: i64,
    pub sets: BTreeMap<(RecordType, Option<Weight>), BTreeSet<String>>,
}

impl Records {
    pub(crate) fn of(targets: &[Target], ttl: i64, is_weighted: bool) -> Self {
        let mut records = Self::default();
        for target in targets.iter().filter(|one| one.is_wanted()) {
            // Route 53 takes weights up to 255, and sends nothing to a set with 0.
            let weight = is_weighted.then(|| (target.cluster.clone(), target.share.max(1)));
            for address in &target.addresses {
                let set = records
                    .sets
                    .entry((RecordType::of(address), weight.clone()));
                set.or_default().insert(address.clone());
                records.ttl = ttl;
            }
        }
        records
    }

    pub fn is_empty(&self) -> bool {
        self.sets.is_empty()
    }

    /// Returns the spec of a DNSEndpoint. Only Route 53 knows set identifiers. external-dns would turn the name of one of its load
    /// balancers into an alias, whose TTL is not ours, so that is left to the apex, where nothing else is possible.
    pub fn to_dns_endpoint(&self, output: Output<'_>) -> Value {
        let endpoints = self.sets.iter().map(|((type_, weight), targets)| {
            let mut endpoint = json!({
                "dnsName": output.hostname, "recordType": type_.as_str(), "recordTTL": self.ttl, "targets": targets,
            });
            if let Some((cluster, weight)) = weight {
                let alias = (*type_ == RecordType::Cname).then(|| ("alias", output.is_apex().to_string()));
                let properties = alias.into_iter().chain([("aws/weight", weight.to_string())]);
                endpoint["setIdentifier"] = json!(cluster);
                endpoint["providerSpecific"] = properties.map(|(name, value)| json!({"name": name, "value": value})).collect();
            }
            endpoint
        });
        json!({"endpoints": endpoints.collect::<Value>()})
    }
}

/// Sets the percentages of the requests, so that they add up to 100. `has_weights` is false if the records drop the weights.
pub(crate) fn share_out(targets: &mut [Target], has_weights: bool) {
    let weight = |one: &Target| {
        if has_weights {
            one.weight
        } else {
            one.weight.min(1)
        }
    };
    let (mut weights, mut percent): (i64, i64) = (targets.iter().map(weight).sum(), 100);
    for target in targets {
        let own = weight(target);
        target.share = (percent * own + weights / 2)
            .checked_div(weights)
            .unwrap_or(0);
        (weights, percent) = (weights - own, percent - target.share);
    }
}
