//! Service, as a resource template. Each member cluster allocates its own cluster IPs and node ports.

mod addresses;
mod placeholder;
mod update;
mod validation;

use evenkeel_api::{
    kind::{Column, RequestContext, Strategy},
    status::StatusError,
};
use evenkeel_shared::field::FieldError;
use serde_json::{Value, json};

use crate::{
    builtin::{load_balancer, networking::load_balancer},
    column::{age, shown, wide},
    field_errors::{FieldErrors, FieldPath},
    json::{at, child, drop_empty, drop_field, each_mut, fill, items, number, text},
    print,
};

pub(super) fn columns() -> Vec<Column> {
    vec![
        shown(
            "Type",
            "string",
            "type determines how the Service is exposed. Defaults to ClusterIP. Valid options are ExternalName, ClusterIP, NodePort, and LoadBalancer. \"ClusterIP\" allocates a cluster-internal IP address for load-balancing to endpoints. Endpoints are determined by the selector or if that is not specified, by manual construction of an Endpoints object or EndpointSlice objects. If clusterIP is \"None\", no virtual IP is allocated and the endpoints are published as a set of endpoints rather than a virtual IP. \"NodePort\" builds on ClusterIP and allocates a port on every node which routes to the same endpoints as the clusterIP. \"LoadBalancer\" builds on NodePort and creates an external load-balancer (if supported in the current cloud) which routes to the same endpoints as the clusterIP. \"ExternalName\" aliases this service to the specified externalName. Several other fields do not apply to ExternalName services. More info: https://kubernetes.io/docs/concepts/services-networking/service/#publishing-services-service-types",
            |object, _| text(object, "/spec/type").into(),
        ),
        shown(
            "Cluster-IP",
            "string",
            "clusterIP is the IP address of the service and is usually assigned randomly. If an address is specified manually, is in-range (as per system configuration), and is not in use, it will be allocated to the service; otherwise creation of the service will fail. This field may not be changed through updates unless the type field is also being changed to ExternalName (which requires this field to be blank) or the type field is being changed from ExternalName (in which case this field may optionally be specified, as describe above).  Valid values are \"None\", empty string (\"\"), or a valid IP address. Setting this to \"None\" makes a \"headless service\" (no virtual IP), which is useful when direct endpoint connections are preferred and proxying is not required.  Only applies to types ClusterIP, NodePort, and LoadBalancer. If this field is specified when creating a Service of type ExternalName, creation will fail. This field will be wiped when updating a Service to type ExternalName. More info: https://kubernetes.io/docs/concepts/services-networking/service/#virtual-ips-and-service-proxies",
            |object, _| print::or(text(object, "/spec/clusterIP"), print::NONE).into(),
        ),
        shown(
            "External-IP",
            "string",
            "externalIPs is a list of IP addresses for which nodes in the cluster will also accept traffic for this service.  These IPs are not managed by Kubernetes.  The user is responsible for ensuring that traffic arrives at a node with this IP.  A common example is external load-balancers that are not part of the Kubernetes system.",
            |object, _| external(object).into(),
        ),
        shown(
            "Port(s)",
            "string",
            "The list of ports that are exposed by this service. More info: https://kubernetes.io/docs/concepts/services-networking/service/#virtual-ips-and-service-proxies",
            |object, _| ports(object).into(),
        ),
        age(),
        wide(
            "Selector",
            "string",
            "Route service traffic to pods with label keys and values matching this selector. If empty or not present, the service is assumed to have an external process managing its endpoints, which Kubernetes will not modify. Only applies to types ClusterIP, NodePort, and LoadBalancer. Ignored if type is ExternalName. More info: https://kubernetes.io/docs/concepts/services-networking/service/",
            |object, _| print::labels(object, "/spec/selector").into(),
        ),
    ]
}

fn external(object: &Value) -> String {
    let given = print::strings(items(object, "/spec/externalIPs")).join(",");
    match text(object, "/spec/type") {
        "ExternalName" => text(object, "/spec/externalName").to_owned(),
        "LoadBalancer" => {
            let assigned = load_balancer(object);
            let all = [assigned.as_str(), given.as_str()]
                .into_iter()
                .filter(|part| !part.is_empty())
                .collect::<Vec<_>>()
                .join(",");
            print::or(&all, "<pending>").to_owned()
        }
        _ => print::or(&given, print::NONE).to_owned(),
    }
}

fn ports(object: &Value) -> String {
    let ports = items(object, "/spec/ports")
        .iter()
        .map(|port| {
            let (number_, protocol) = (number(port, "/port"), text(port, "/protocol"));
            match number(port, "/nodePort") {
                0 => format!("{number_}/{protocol}"),
                node => format!("{number_}:{node}/{protocol}"),
            }
        })
        .collect::<Vec<_>>()
        .join(",");
    print::or(&ports, print::NONE).to_owned()
}

pub(super) struct Service;

impl Strategy for Service {
    fn default(&self, object: &mut Value) {
        drop_empty(object);
        let Some(spec) = child(object, "spec") else {
            return;
        };
        fill(spec, "sessionAffinity", "None");
        fill(spec, "type", "ClusterIP");
        if spec["sessionAffinity"] == "ClientIP" {
            if at(spec, "/sessionAffinityConfig/clientIP/timeoutSeconds").is_null() {
                let config = json!({"clientIP": {"timeoutSeconds": 10_800}});
                spec["sessionAffinityConfig"] = config;
            }
        } else if spec["sessionAffinity"] == "None" {
            drop_field(spec, "sessionAffinityConfig");
        }
        for port in each_mut(spec, "ports") {
            fill(port, "protocol", "TCP");
            if port["targetPort"].is_null() || port["targetPort"] == 0 || port["targetPort"] == "" {
                port["targetPort"] = port["port"].clone();
            }
        }
        let type_ = text(spec, "/type").to_owned();
        if update::is_exposed(spec) {
            fill(spec, "externalTrafficPolicy", "Cluster");
        }
        if ["ClusterIP", "NodePort", "LoadBalancer"].contains(&type_.as_str()) {
            fill(spec, "internalTrafficPolicy", "Cluster");
        }
        if type_ == "LoadBalancer" {
            fill(spec, "allocateLoadBalancerNodePorts", true);
            load_balancer::default_ip_mode(object);
        }
    }

    fn prepare_create(&self, _: &RequestContext, object: &mut Value) -> Result<(), StatusError> {
        if let Some(spec) = child(object, "spec") {
            addresses::default_ip_fields(spec);
        }
        placeholder::add(object);
        fill(object, "status", json!({"loadBalancer": {}}));
        Ok(())
    }

    fn prepare_update(
        &self,
        context: &RequestContext,
        new: &mut Value,
        old: &Value,
    ) -> Result<(), StatusError> {
        let had_placeholder = placeholder::remove(new);
        update::prepare(new, &placeholder::without(old));
        // A controller that only labels a stored Service must not change its spec.
        if had_placeholder
            || context.user.name != evenkeel_shared::well_known::CONTROL_PLANE_MANAGER
        {
            placeholder::add(new);
        }
        Ok(())
    }

    fn check(&self, new: &Value, old: Option<&Value>, errors: &mut Vec<FieldError>) {
        let (new, old) = (&placeholder::without(new), old.map(placeholder::without));
        let old = old.as_ref();
        let (spec, before) = (&new["spec"], old.map(|old| &old["spec"]));
        let mut faults = FieldErrors::default();
        addresses::validate_allocation(spec, before, &mut faults);
        if faults.count() > 0 {
            // An allocation error replaces all other errors, as in kube-apiserver.
            *errors = faults.into_vec();
            return;
        }
        if let Some(before) = before {
            update::check(spec, before, &mut faults);
            validation::class(spec, FieldPath::Root("spec"), &mut faults);
        }
        validation::service(new, old, &mut faults);
        errors.extend(faults.into_vec());
    }

    fn check_part(&self, _: &str, new: &Value, old: &Value, errors: &mut Vec<FieldError>) {
        let mut faults = FieldErrors::default();
        load_balancer::validate_service_status(new, old, &mut faults);
        errors.extend(faults.into_vec());
    }

    fn warnings(&self, new: &Value, _: Option<&Value>) -> Vec<String> {
        validation::warnings(new)
    }
}
