//! The rules of GlobalEndpoints and DNSZones.

use std::net::{IpAddr, SocketAddr};

use evenkeel_shared::{
    field::FieldError,
    rollout::seconds,
    traffic::{
        DnsProvider, DynamicUpdates, GlobalEndpointSpec, KeyAlgorithm, SourceKind, WeightingType,
        ZoneSpec,
    },
    validate::names::{dns_label, subdomain},
};
use ipnet::IpNet;
use serde_json::json;

use crate::address::is_host_name;

/// The longest name. It leaves room for the label of the record that marks its owner.
const MAX_HOSTNAME: usize = 230;
const MAX_SECONDS: i64 = 24 * 3600;
const MAX_ENTRIES: usize = 1000;
const MAX_NAME_SERVERS: usize = 16;
pub const DNS_PORT: u16 = 53;

/// Returns the host and the port of a name server.
pub fn server_address(server: &str) -> Option<(String, u16)> {
    let address = match (
        server.parse::<IpAddr>(),
        server.parse::<SocketAddr>(),
        server.rsplit_once(':'),
    ) {
        (Ok(ip), ..) => (ip.to_string(), DNS_PORT),
        (_, Ok(address), _) => (address.ip().to_string(), address.port()),
        (.., Some((host, port))) if is_host_name(host) => (host.to_owned(), port.parse().ok()?),
        _ => (is_host_name(server).then(|| server.to_owned())?, DNS_PORT),
    };
    Some(address).filter(|(_, port)| *port > 0)
}

#[derive(Default)]
struct Errors(Vec<FieldError>);

impl Errors {
    fn require(&mut self, path: &str, value: &str, is_valid: bool, rule: &str) {
        if value.is_empty() {
            self.0.push(FieldError::required(path, ""));
        } else if !is_valid {
            self.0.push(FieldError::invalid(path, &json!(value), rule));
        }
    }

    fn name(&mut self, path: &str, value: &str, rule: fn(&str) -> Vec<String>) {
        let broken = rule(value);
        self.require(path, value, broken.is_empty(), &broken.join("; "));
    }

    fn word(&mut self, path: &str, value: Option<&str>, known: &[&str]) {
        match value {
            None => self.0.push(FieldError::required(
                path,
                &format!("one of {}", known.join(", ")),
            )),
            Some(value) if !known.contains(&value) => {
                self.0
                    .push(FieldError::not_supported(path, &json!(value), known));
            }
            Some(_) => {}
        }
    }

    fn duration(&mut self, path: &str, value: &str, least: i64) {
        if !value.is_empty() {
            let is_valid = seconds(value).is_some_and(|one| (least..=MAX_SECONDS).contains(&one));
            self.require(
                path,
                value,
                is_valid,
                &format!("must be a duration from {least}s to 24h, such as 30s or 5m"),
            );
        }
    }

    fn list(
        &mut self,
        path: &str,
        values: &[String],
        mut check: impl FnMut(&mut Self, &str, &str),
    ) {
        if values.len() > MAX_ENTRIES {
            return self
                .0
                .push(FieldError::too_many(path, values.len(), MAX_ENTRIES));
        }
        for (index, value) in values.iter().enumerate() {
            let path = format!("{path}[{index}]");
            check(self, &path, value);
            self.0.extend(
                (values[..index].contains(value))
                    .then(|| FieldError::duplicate(path, &json!(value))),
            );
        }
    }

    fn server(&mut self, path: &str, server: &str) {
        let rule = "must be a host or an IP address, with or without a port";
        self.require(path, server, server_address(server).is_some(), rule);
    }

    fn updates(&mut self, updates: &DynamicUpdates) {
        let (at, key) = (
            |field: &str| format!("spec.rfc2136.{field}"),
            &updates.key_name,
        );
        self.server(&at("server"), &updates.server);
        let is_key = subdomain(
            &key.trim_end_matches('.')
                .to_ascii_lowercase()
                .replace('_', "a"),
        )
        .is_empty();
        self.require(&at("keyName"), key, is_key, "must be a DNS name");
        if let Some(algorithm) = &updates.algorithm {
            self.word(
                &at("algorithm"),
                Some(algorithm.as_str()),
                KeyAlgorithm::KNOWN,
            );
        }
        let secret = updates.secret_ref.clone().unwrap_or_default();
        self.name(&at("secretRef.namespace"), &secret.namespace, dns_label);
        self.name(&at("secretRef.name"), &secret.name, subdomain);
        if !updates.owner_id.is_empty() {
            self.name(&at("ownerID"), &updates.owner_id, dns_label);
        }
    }
}

pub fn endpoint(spec: &GlobalEndpointSpec) -> Vec<FieldError> {
    let (mut errors, name) = (Errors::default(), &spec.hostname);
    let parent = name.strip_prefix("*.").unwrap_or(name);
    let rule = format!(
        "must be a DNS name in lower case, without a final dot and of at most {MAX_HOSTNAME} characters, such as shop.example.com"
    );
    errors.require(
        "spec.hostname",
        name,
        is_host_name(parent) && name.contains('.') && name.len() <= MAX_HOSTNAME,
        &rule,
    );
    errors.duration("spec.ttl", &spec.ttl, 1);
    errors.word(
        "spec.source.kind",
        spec.source.kind.as_ref().map(SourceKind::as_str),
        SourceKind::KNOWN,
    );
    errors.name("spec.source.name", &spec.source.name, subdomain);
    if let Some(weighting) = &spec.weighting {
        let (path, type_) = ("spec.weighting.clusters", spec.weighting_type());
        errors.word(
            "spec.weighting.type",
            Some(type_.as_str()),
            WeightingType::KNOWN,
        );
        errors.list(path, &weighting.clusters, |errors, path, name| {
            errors.name(path, name, subdomain);
        });
        errors.0.extend(
            match (
                type_ == WeightingType::Ordered,
                weighting.clusters.is_empty(),
            ) {
                (true, true) => Some(FieldError::required(path, "the type is Ordered")),
                (false, false) => Some(FieldError::forbidden(
                    path,
                    "may only be set with the type Ordered",
                )),
                _ => None,
            },
        );
    }
    errors.0
}

pub fn zone(spec: &ZoneSpec) -> Vec<FieldError> {
    let mut errors = Errors::default();
    errors.require(
        "spec.zone",
        &spec.zone,
        is_host_name(&spec.zone),
        "must be a DNS name in lower case, without a final dot",
    );
    if spec.namespaces.is_empty() {
        errors.0.push(FieldError::required(
            "spec.namespaces",
            "list the namespaces that may use the zone, or \"*\"",
        ));
    }
    errors.list("spec.namespaces", &spec.namespaces, |errors, path, name| {
        if name != "*" {
            errors.name(path, name, dns_label);
        }
    });
    errors.list(
        "spec.allowedAddresses",
        &spec.allowed_addresses,
        |errors, path, entry| {
            let is_valid = entry.parse::<IpNet>().is_ok() || is_host_name(entry);
            errors.require(
                path,
                entry,
                is_valid,
                "must be a range, such as 203.0.113.0/24 or 203.0.113.7/32, or a domain",
            );
        },
    );
    if spec.name_servers.len() > MAX_NAME_SERVERS {
        let count = spec.name_servers.len();
        errors.0.push(FieldError::too_many(
            "spec.nameServers",
            count,
            MAX_NAME_SERVERS,
        ));
    } else {
        errors.list("spec.nameServers", &spec.name_servers, Errors::server);
    }
    errors.duration("spec.propagationDelay", &spec.propagation_delay, 0);
    match (&spec.rfc2136, &spec.external_dns) {
        (None, None) => errors.0.push(FieldError::required(
            "spec.rfc2136",
            "set rfc2136 or externalDNS",
        )),
        (Some(_), Some(_)) => errors.0.push(FieldError::forbidden(
            "spec.externalDNS",
            "may not be set together with spec.rfc2136",
        )),
        (Some(updates), None) => errors.updates(updates),
        (None, Some(external)) => {
            errors.word(
                "spec.externalDNS.provider",
                external.provider.as_ref().map(DnsProvider::as_str),
                DnsProvider::KNOWN,
            );
            errors.name("spec.externalDNS.namespace", &external.namespace, dns_label);
        }
    }
    errors.0
}
