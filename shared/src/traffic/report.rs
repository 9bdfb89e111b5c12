//! EndpointReport (`traffic.evenkeel.io/v1alpha1`): the path of a GlobalEndpoint's requests in one member, as its agent sees it.

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Time;

use super::SourceKind;
use crate::wire::{object, wire, words};

/// On a Cluster: it has EndpointReports. The agents of other clusters do not watch for any.
pub const REQUEST_ANNOTATION: &str = "traffic.evenkeel.io/report-endpoints";

object! {
    /// EndpointReport says whether the source of a GlobalEndpoint can answer requests in one cluster. The control plane creates it in the
    /// cluster's namespace, and the agent writes its status.
    EndpointReport, "endpointreports" in "traffic.evenkeel.io" / "v1alpha1", NamespaceResourceScope, EndpointReportSpec, EndpointReportStatus
}

words! {
    /// What keeps requests from an address, or why there is none.
    pub enum ObstacleReason {
        /// The object is not in the member.
        NotFound = "NotFound",
        /// The Service is no LoadBalancer, and has no externalIPs.
        NoLoadBalancer = "NoLoadBalancer",
        /// The object's status has no such address.
        Unassigned = "Unassigned",
        /// No Gateway has accepted the object.
        NotAccepted = "NotAccepted",
        NotProgrammed = "NotProgrammed",
        /// The Service that holds the address has no ready endpoint.
        NoEndpoints = "NoEndpoints",
        /// The Service that held the address has given it up.
        Released = "Released",
        /// The address is a new host name.
        WarmingUp = "WarmingUp",
    }
}

wire! {
    /// The source that the agent is to follow.
    pub struct EndpointReportSpec {
        /// The GlobalEndpoint, as `NAMESPACE/NAME`.
        pub global_endpoint: String,
        /// Its DNS name, which selects the rules of an Ingress.
        pub hostname: String,
        /// The kind of the source.
        pub kind: Option<SourceKind>,
        /// The namespace of the source in the member.
        pub namespace: String,
        /// Its name there.
        pub name: String,
    }

    /// What the agent has found.
    pub struct EndpointReportStatus {
        /// The generation that the status describes.
        pub observed_generation: i64,
        /// Why the agent cannot read the path. The other fields are then out of date.
        pub error: String,
        /// The addresses at which requests enter the cluster.
        pub addresses: Vec<ReportedAddress>,
        /// Why there is no address.
        pub obstacle: Option<Obstacle>,
        /// The Works of the Gateways and ListenerSets on the path.
        pub gateway_works: Vec<String>,
        /// The Services of an ingress controller or a Gateway that hold the addresses. A workload with ready endpoints counts as one.
        pub holders: Vec<ReportedService>,
        /// The Services that get the requests.
        pub backends: Vec<ReportedService>,
        /// Whether requests also go where no endpoints can be, such as to an ExternalName Service or a redirect.
        pub has_other_backends: bool,
        /// Whether the source is an Ingress with neither a rule for the name nor a default backend.
        pub lacks_rule: bool,
    }

    /// One address.
    pub struct ReportedAddress {
        /// An IP address, or the host name of a load balancer.
        pub value: String,
        /// The Service that holds or has held it, as `NAMESPACE/NAME`.
        pub holder: String,
        /// The Gateway that has or has had it, as `NAMESPACE/NAME`.
        pub gateway: String,
        /// Since when a host name has been there.
        pub since: Option<Time>,
        /// Why it takes no requests.
        pub obstacle: Option<Obstacle>,
    }

    /// An object at which requests would end.
    pub struct Obstacle {
        /// What is wrong with it.
        pub reason: Option<ObstacleReason>,
        /// Its kind and its name, such as `Gateway infra/edge`.
        pub object: String,
    }

    /// The endpoints of one Service.
    pub struct ReportedService {
        /// Its name, or `NAMESPACE/NAME` outside the source's namespace.
        pub name: String,
        /// The Work that has delivered it, if any.
        pub work: String,
        /// The workloads that own its endpoints.
        pub workloads: Vec<ReportedWorkload>,
    }

    /// The endpoints that one workload has in a Service.
    pub struct ReportedWorkload {
        /// The Work that has delivered the workload. All endpoints without one are counted together.
        pub work: String,
        /// The number of its ready endpoints.
        pub ready: i64,
    }
}

impl Obstacle {
    pub fn new(reason: ObstacleReason, object: &str) -> Self {
        Self {
            reason: Some(reason),
            object: object.to_owned(),
        }
    }
}

impl ReportedAddress {
    /// Returns whether an obstacle of this kind is in the way.
    pub fn is(&self, reason: &ObstacleReason) -> bool {
        self.obstacle
            .as_ref()
            .is_some_and(|obstacle| obstacle.reason.as_ref() == Some(reason))
    }
}
