//! The DNS records of a GlobalEndpoint's targets, and their form for external-dns.

use std::{
    collections::{BTreeMap, BTreeSet},
    net::IpAddr,
};

use evenkeel_shared::traffic::{Target, TargetState};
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

/// The identifier of a weighted set, and its weight from 0 to 100.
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
        for target in targets.iter().filter(|target| target.is_wanted()) {
            records.ttl = ttl;
            if is_weighted {
                records.add_weighted(target);
                continue;
            }
            for address in &target.addresses {
                let set = records.sets.entry((RecordType::of(address), None));
                set.or_default().insert(address.clone());
            }
        }
        if is_weighted {
            // Under `upsert-only`, external-dns would leave a deleted set as it is, so a withdrawn cluster keeps one with the weight 0.
            let was_published = |target: &&Target| {
                target.state == Some(TargetState::Withdrawing) || target.cached_until.is_some()
            };
            for target in targets.iter().filter(was_published) {
                records.add_weighted(target);
            }
        }
        records
    }

    /// Adds a set for each address of a cluster, because Route 53 takes one value in each.
    fn add_weighted(&mut self, target: &Target) {
        for type_ in [RecordType::A, RecordType::Aaaa, RecordType::Cname] {
            // If all sets of a type have the weight 0, Route 53 answers with all of them.
            if !target.is_wanted() && !self.sets.keys().any(|(known, _)| *known == type_) {
                continue;
            }
            let addresses = target
                .addresses
                .iter()
                .filter(|address| RecordType::of(address) == type_);
            let count = i64::try_from(addresses.clone().count()).unwrap_or(1);
            for (index, address) in addresses.enumerate() {
                let identifier = match index {
                    0 => target.cluster.clone(),
                    _ => format!("{}.{index}", target.cluster),
                };
                let weight = if target.is_wanted() {
                    (target.share / count).max(1)
                } else {
                    0
                };
                self.sets.insert(
                    (type_, Some((identifier, weight))),
                    [address.clone()].into(),
                );
            }
        }
    }

    /// Returns the addresses, without those of the sets below some weight.
    pub fn addresses(&self, least_weight: i64) -> BTreeSet<String> {
        let sets = self.sets.iter();
        sets.filter(|((_, weight), _)| {
            weight
                .as_ref()
                .is_none_or(|(_, weight)| *weight >= least_weight)
        })
        .flat_map(|(_, set)| set.iter().cloned())
        .collect()
    }

    pub fn is_weighted(&self) -> bool {
        self.sets.keys().any(|(_, weight)| weight.is_some())
    }

    pub fn has(&self, type_: RecordType) -> bool {
        self.sets.keys().any(|(known, _)| *known == type_)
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
            if let Some((identifier, weight)) = weight {
                let alias = (*type_ == RecordType::Cname).then(|| ("alias", output.is_apex().to_string()));
                let properties = alias.into_iter().chain([("aws/weight", weight.to_string())]);
                endpoint["setIdentifier"] = json!(identifier);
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
