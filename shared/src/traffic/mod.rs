//! GlobalEndpoint and DNSZone (`traffic.evenkeel.io/v1alpha1`), and how a move and its traffic wait for each other. Agents say what
//! answers in a [`report`].
//!
//! 1. When nothing but traffic keeps a template in a cluster, the propagation planner names that cluster in [`LEAVING_ANNOTATION`].
//! 2. The traffic planner withdraws the cluster, waits for the name servers and the TTL, and names the template in [`Target::may_leave`].
//! 3. The propagation planner deletes the Work.

pub mod report;

use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};

use crate::{
    cluster::LocalSecretReference,
    wire::{object, wire, words},
};

pub const GROUP: &str = "traffic.evenkeel.io";
/// On a binding: the clusters that its template is about to leave, separated by commas.
pub const LEAVING_ANNOTATION: &str = "traffic.evenkeel.io/leaving";
/// Keeps a GlobalEndpoint until it has given up its name, and a DNSZone while it has any.
pub const FINALIZER: &str = "traffic.evenkeel.io/records";
/// The condition of a GlobalEndpoint that says whether a cluster can take requests.
pub const AVAILABLE: &str = "Available";
/// The condition of a GlobalEndpoint that says whether the name servers have the wanted records.
pub const PUBLISHED: &str = "Published";

object! {
    /// GlobalEndpoint points a host name at the clusters in which a Service, an Ingress or an HTTPRoute has ready endpoints. A move
    /// deletes those pods only after resolvers have forgotten their cluster.
    GlobalEndpoint, "globalendpoints" in "traffic.evenkeel.io" / "v1alpha1", NamespaceResourceScope, GlobalEndpointSpec, GlobalEndpointStatus
}

object! {
    /// DNSZone names a DNS zone, how its records are written, and the namespaces whose GlobalEndpoints may use it.
    DNSZone, "dnszones" in "traffic.evenkeel.io" / "v1alpha1", ClusterResourceScope, ZoneSpec, ZoneStatus
}

words! {
    /// The kind of a GlobalEndpoint's source.
    pub enum SourceKind {
        Service = "Service",
        Ingress = "Ingress",
        HttpRoute = "HTTPRoute",
    }

    /// How the requests are shared.
    pub enum WeightingType {
        /// In proportion to the ready endpoints.
        Replicas = "Replicas",
        /// Each cluster gets as many.
        Equal = "Equal",
        /// One cluster gets all, and the others stand by.
        Ordered = "Ordered",
    }

    /// Whether a cluster is in the records.
    pub enum TargetState {
        /// It is to be, and the name servers have yet to confirm that.
        Publishing = "Publishing",
        Published = "Published",
        /// It is not to be, and the name servers have yet to confirm that.
        Withdrawing = "Withdrawing",
        Unpublished = "Unpublished",
    }

    /// Why a cluster is in the records, or is not.
    pub enum TargetReason {
        Available = "Available",
        /// No other cluster can take the requests.
        LastTarget = "LastTarget",
        /// A move takes the pods or the source out of the cluster.
        Leaving = "Leaving",
        /// A cluster that is earlier in the order is available.
        Standby = "Standby",
        /// DNS cannot give the cluster's address together with those that are published.
        CannotCombine = "CannotCombine",
        /// The cluster has failed, and has to stay available for a while.
        Recovering = "Recovering",
        /// Its load balancer has only just got a host name.
        WarmingUp = "WarmingUp",
        NotReady = "NotReady",
        /// Its agent has not reported on the source, so it stays as it was.
        NotReported = "NotReported",
        NoPods = "NoPods",
        NoAddress = "NoAddress",
        /// Its ingress controller or its Gateway cannot take requests.
        IngressDown = "IngressDown",
        /// The zone cannot or may not have any of the cluster's addresses.
        AddressRefused = "AddressRefused",
    }

    /// The DNS provider that external-dns writes to.
    pub enum DnsProvider {
        /// Route 53, which takes weights.
        Aws = "AWS",
        Azure = "Azure",
        Google = "Google",
        /// Any other provider.
        Generic = "Generic",
    }

    /// The algorithm of a TSIG key.
    pub enum KeyAlgorithm {
        Sha256 = "hmac-sha256",
        Sha384 = "hmac-sha384",
        Sha512 = "hmac-sha512",
    }
}

wire! {
    /// The name, and what it leads to.
    pub struct GlobalEndpointSpec {
        /// The DNS name, which may begin with `*.`. Required.
        pub hostname: String,
        /// How long resolvers may keep an answer, from `1s` to `24h`. A move waits that long. Defaults to `60s`.
        pub ttl: String,
        /// The template, in the same namespace, whose load balancers take the requests. Required.
        pub source: Source,
        /// How the clusters share the requests.
        pub weighting: Option<Weighting>,
    }

    /// A template that has an address in each member.
    pub struct Source {
        /// `Service`, `Ingress` or `HTTPRoute`. Required.
        pub kind: Option<SourceKind>,
        /// The name of the template. Required.
        pub name: String,
    }

    /// How the clusters share the requests.
    pub struct Weighting {
        /// `Replicas` (default), `Equal`, or `Ordered`, which is the default with `clusters`.
        #[serde(rename = "type")]
        pub type_: Option<WeightingType>,
        /// For `Ordered`: the first available cluster gets all requests. Clusters that are not listed come last.
        pub clusters: Vec<String>,
    }

    /// Where the requests go.
    pub struct GlobalEndpointStatus {
        /// The generation that the status describes.
        pub observed_generation: i64,
        /// The clusters that have the source or its pods, or that are still in the records.
        pub targets: Vec<Target>,
        /// `Available`, `Published`, and `Ready`, which sums them up.
        pub conditions: Vec<Condition>,
        /// The templates whose moves wait for the traffic, as `RESOURCE/NAME` or `RESOURCE/NAMESPACE/NAME`.
        pub templates: Vec<String>,
        /// The name that the GlobalEndpoint owns.
        pub hostname: String,
        /// The DNSZone that has its records.
        pub zone: String,
        /// The owner in the mark of those records.
        #[serde(rename = "ownerID")]
        pub owner_id: String,
        /// Whether those records carry the weights.
        pub weighted: bool,
        /// The TTL for which a move waits: the one that the name servers give out, unless that is below `spec.ttl`.
        pub ttl_seconds: Option<i64>,
        /// Until when resolvers may have answers with an earlier, longer TTL.
        pub earlier_ttl_until: Option<Time>,
    }

    /// One cluster.
    pub struct Target {
        /// The name of the cluster.
        pub cluster: String,
        /// Its IP addresses, or else the host name of its load balancer.
        pub addresses: Vec<String>,
        /// Its weight, which is 0 unless it is to be in the records.
        pub weight: i64,
        /// The percentage of the requests that it can expect. Records without weights share them equally.
        pub share: i64,
        /// Whether it is in the records.
        pub state: Option<TargetState>,
        /// Why.
        pub reason: Option<TargetReason>,
        /// The details.
        pub message: String,
        /// Since when that reason holds.
        pub since: Option<Time>,
        /// How often it has lately been withdrawn for a failure. Each time doubles the wait before it returns.
        pub failures: Option<i64>,
        /// Until when resolvers may have it, after it was withdrawn.
        pub cached_until: Option<Time>,
        /// The templates whose moves out of it wait for the traffic.
        pub waiting: Vec<String>,
        /// The templates that a move may now take out of it.
        pub may_leave: Vec<String>,
    }

    /// A zone and its output. Exactly one of `rfc2136` and `externalDNS` is set.
    pub struct ZoneSpec {
        /// The name of the zone, such as `example.com`. Required, and immutable.
        pub zone: String,
        /// The namespaces whose GlobalEndpoints may use the zone. `*` stands for all. Required.
        pub namespaces: Vec<String>,
        /// The ranges, such as `203.0.113.0/24`, and the domains, such as `elb.amazonaws.com`, that records may lead to. Unset, all.
        pub allowed_addresses: Vec<String>,
        /// The servers that have to confirm each change, each with its port if that is not 53. Defaults to those of the zone's NS records.
        pub name_servers: Vec<String>,
        /// The time that a change may take to reach further instances of the name servers, as with anycast. Moves wait that long besides the TTL.
        /// Defaults to `0s` for `rfc2136`, and to `1m` for `externalDNS`.
        pub propagation_delay: String,
        /// Dynamic updates, which the control plane sends to the zone's primary server.
        pub rfc2136: Option<DynamicUpdates>,
        /// DNSEndpoint objects, which the control plane writes for external-dns.
        #[serde(rename = "externalDNS")]
        pub external_dns: Option<ExternalDns>,
    }

    /// A name server that takes dynamic updates.
    pub struct DynamicUpdates {
        /// The host of the primary server, with its port if that is not 53. Required.
        pub server: String,
        /// The name of the TSIG key. Required.
        pub key_name: String,
        /// `hmac-sha256` (default), `hmac-sha384` or `hmac-sha512`.
        pub algorithm: Option<KeyAlgorithm>,
        /// The Secret whose key `secret` has the TSIG key in base64, as `tsig-keygen` prints it. Required.
        pub secret_ref: Option<LocalSecretReference>,
        /// Tells the records of control planes apart that share the zone. Defaults to the ID of the control plane's store.
        #[serde(rename = "ownerID")]
        pub owner_id: String,
    }

    /// Where external-dns finds its DNSEndpoints.
    pub struct ExternalDns {
        /// `AWS`, `Azure`, `Google` or `Generic`. Only `AWS` takes weights. Required.
        pub provider: Option<DnsProvider>,
        /// The namespace of the control plane in which the DNSEndpoints are written. A policy delivers them from there. Required, and
        /// immutable.
        pub namespace: String,
    }

    /// The effect on one GlobalEndpoint.
    pub struct TrafficEffect {
        /// The namespace of the GlobalEndpoint.
        pub namespace: String,
        /// Its name.
        pub name: String,
        /// Its DNS name.
        pub hostname: String,
        /// The shares now.
        pub before: Vec<Share>,
        /// The shares once the moves have ended.
        pub after: Vec<Share>,
        /// Why requests would be lost.
        pub message: String,
    }

    /// A cluster that gets requests.
    pub struct Share {
        /// The name of the cluster.
        pub cluster: String,
        /// Its percentage.
        pub share: i64,
    }

    /// The use of a zone.
    pub struct ZoneStatus {
        /// `Ready` says whether its servers have answered, and `LeftoversKnown` whether `leftovers` is complete.
        pub conditions: Vec<Condition>,
        /// The owner that this control plane writes into its marks.
        #[serde(rename = "ownerID")]
        pub owner_id: String,
        /// The first 100 names that have this control plane's mark, and that no GlobalEndpoint has.
        pub leftovers: Vec<Leftover>,
    }

    /// Records that no longer follow any pods.
    pub struct Leftover {
        /// The DNS name.
        pub hostname: String,
        /// The GlobalEndpoint that has written them, as `NAMESPACE/NAME`.
        pub endpoint: String,
    }
}

impl GlobalEndpointSpec {
    pub fn weighting_type(&self) -> WeightingType {
        let given = self.weighting.as_ref().and_then(|one| one.type_.clone());
        given.unwrap_or(WeightingType::Replicas)
    }
}

impl Target {
    /// Returns whether the cluster is to be in the records.
    pub fn is_wanted(&self) -> bool {
        matches!(
            self.state,
            Some(TargetState::Publishing | TargetState::Published)
        )
    }
}

/// Returns the resource, the namespace and the name of an entry of [`GlobalEndpointStatus::templates`].
pub fn parse_template<'a>(entry: &'a str, namespace: &'a str) -> Option<[&'a str; 3]> {
    let (resource, rest) = entry.split_once('/')?;
    let (namespace, name) = rest.split_once('/').unwrap_or((namespace, rest));
    Some([resource, namespace, name])
}
