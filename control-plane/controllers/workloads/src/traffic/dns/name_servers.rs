//! Finds the servers that resolvers ask about a zone: those that the DNSZone lists, or else those of its NS records.

use std::net::IpAddr;

use evenkeel_shared::traffic::{DNSZone, DynamicUpdates};
use evenkeel_traffic::validate::{DNS_PORT, server_address};
use futures::future::join_all;
use hickory_proto::{
    op::Query,
    rr::{Name, RData, RecordType},
};

use super::{
    Network, absolute,
    connection::{Connection, Question, within_timeout},
    plain,
};

const RESOLVER_SETTINGS: &str = "/etc/resolv.conf";

#[derive(Clone, Debug)]
pub(crate) struct NameServer {
    pub name: String,
    /// The hosts and ports at which it is tried, in their order.
    addresses: Vec<(String, u16)>,
    /// A private zone is known only to a resolver, which its DNSZone then lists.
    may_recurse: bool,
}

impl NameServer {
    pub(super) async fn connect<'a>(
        &self,
        network: &'a dyn Network,
    ) -> Result<Connection<'a>, String> {
        let mut first_error = None;
        for address in &self.addresses {
            match Connection::open(network, &self.name, address.clone()).await {
                Ok(mut connection) => {
                    connection.may_recurse = self.may_recurse;
                    return Ok(connection);
                }
                Err(error) => drop(first_error.get_or_insert(error)),
            }
        }
        Err(first_error.unwrap_or_else(|| format!("{} has no address", self.name)))
    }
}

/// Returns the IP addresses that the system finds for a host.
pub(super) async fn look_up(host: &str) -> Result<Vec<IpAddr>, String> {
    let found = within_timeout(tokio::net::lookup_host((host, 0))).await;
    let found = found.map_err(|error| format!("{host} cannot be resolved: {error}"))?;
    Ok(found.map(|address| address.ip()).collect())
}

pub(crate) async fn find(network: &dyn Network, zone: &DNSZone) -> Result<Vec<NameServer>, String> {
    if !zone.spec.name_servers.is_empty() {
        let listed = |server: &String| NameServer {
            name: server.clone(),
            addresses: Vec::from_iter(server_address(server)),
            may_recurse: true,
        };
        return Ok(zone.spec.name_servers.iter().map(listed).collect());
    }
    let apex = absolute(&zone.spec.zone)?;
    match &zone.spec.rfc2136 {
        Some(updates) => ask_primary(network, &apex, updates).await,
        None => ask_resolver(network, apex).await,
    }
}

/// Succeeds if each name server of a zone answers for it.
pub(crate) async fn probe(network: &dyn Network, zone: &DNSZone) -> Result<(), String> {
    let apex = absolute(&zone.spec.zone)?;
    let servers = find(network, zone).await?;
    let probes = servers.iter().map(async |server| {
        let mut connection = server.connect(network).await?;
        let answers = connection
            .query(&[Query::query(apex.clone(), RecordType::SOA)])
            .await?;
        answers
            .iter()
            .try_for_each(|answer| connection.check(answer, &apex))
    });
    // The first error in their order keeps the message steady.
    join_all(probes.collect::<Vec<_>>())
        .await
        .into_iter()
        .collect()
}

async fn hosts_of(connection: &mut Connection<'_>, zone: &Name) -> Result<Vec<Name>, String> {
    let mut hosts = Vec::new();
    for answer in connection
        .query(&[Query::query(zone.clone(), RecordType::NS)])
        .await?
    {
        connection.check(&answer, zone)?;
        for record in answer
            .answers
            .into_iter()
            .filter(|record| record.name == *zone)
        {
            if let RData::NS(host) = record.data {
                hosts.push(host.0);
            }
        }
    }
    hosts.sort();
    Ok(hosts)
}

/// IPv4 goes first, because many clusters have no other route.
fn on_standard_port(host: &Name, mut ips: Vec<IpAddr>) -> NameServer {
    ips.sort();
    ips.dedup();
    NameServer {
        name: plain(host),
        addresses: ips.iter().map(|ip| (ip.to_string(), DNS_PORT)).collect(),
        may_recurse: false,
    }
}

async fn ask_primary(
    network: &dyn Network,
    apex: &Name,
    updates: &DynamicUpdates,
) -> Result<Vec<NameServer>, String> {
    let primary = server_address(&updates.server).ok_or("its server is invalid")?;
    let primary_ips = look_up(&primary.0).await?;
    let mut connection = Connection::open(network, &updates.server, primary.clone()).await?;
    let mut servers = Vec::new();
    for host in hosts_of(&mut connection, apex).await? {
        let mut ips = Vec::new();
        // The control plane's resolver may not know the zone.
        if apex.zone_of(&host) {
            let served = connection.ask(&[Question::addresses(host.clone())]).await?;
            let addresses = served
                .into_iter()
                .flatten()
                .flat_map(|served| served.addresses);
            ips.extend(addresses.filter_map(|address| address.parse::<IpAddr>().ok()));
        }
        if ips.is_empty() {
            ips = look_up(&plain(&host)).await?;
        }
        let is_primary = ips.iter().any(|ip| primary_ips.contains(ip));
        let mut server = on_standard_port(&host, ips);
        if is_primary {
            server.addresses = vec![primary.clone()];
        }
        servers.push(server);
    }
    if servers.is_empty() {
        return Err(format!(
            "{} has no NS record for {}",
            updates.server,
            plain(apex)
        ));
    }
    Ok(servers)
}

async fn ask_resolver(network: &dyn Network, mut zone: Name) -> Result<Vec<NameServer>, String> {
    let text = tokio::fs::read(RESOLVER_SETTINGS).await;
    let text = text.map_err(|error| format!("{RESOLVER_SETTINGS} cannot be read: {error}"))?;
    let (settings, _) = resolv_conf::Config::parse_with_errors(&text);
    let resolvers = settings.get_nameservers_or_local();
    let resolver = NameServer {
        name: format!("the resolver of {RESOLVER_SETTINGS}"),
        addresses: resolvers
            .iter()
            .map(|ip| (IpAddr::from(ip).to_string(), DNS_PORT))
            .collect(),
        may_recurse: true,
    };
    let mut connection = resolver.connect(network).await?;
    let unknown = format!("{} finds no NS record for {}", resolver.name, plain(&zone));
    // A DNSZone may cover only a part of its provider's zone, though hardly of a top-level domain.
    let mut hosts = hosts_of(&mut connection, &zone).await?;
    while hosts.is_empty() {
        zone = zone.base_name();
        if zone.num_labels() < 2 {
            return Err(unknown);
        }
        hosts = hosts_of(&mut connection, &zone).await?;
    }
    let mut servers = Vec::new();
    for host in hosts {
        servers.push(on_standard_port(&host, look_up(&host.to_ascii()).await?));
    }
    Ok(servers)
}
