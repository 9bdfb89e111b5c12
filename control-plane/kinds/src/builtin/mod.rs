//! Kubernetes' built-in kinds, with one module per API group. They have the fields of Kubernetes 1.37, and the defaults, validation
//! and columns of 1.36. A member judges the fields that are newer.

pub(crate) mod address;
pub(crate) mod admissionregistration;
pub(crate) mod apiregistration;
pub(crate) mod apps;
pub(crate) mod autoscaling;
pub(crate) mod batch;
pub(crate) mod certificates;
pub(crate) mod conditions;
pub(crate) mod coordination;
pub(crate) mod core;
pub(crate) mod events;
pub(crate) mod flowcontrol;
pub(crate) mod load_balancer;
pub(crate) mod networking;
pub(crate) mod node;
pub(crate) mod pod_spec;
pub(crate) mod policy;
pub(crate) mod rbac;
pub(crate) mod resource;
pub(crate) mod scheduling;
pub(crate) mod storage;
mod unchecked;
pub(crate) mod warnings;

use evenkeel_api::kind::Kind;

use crate::with_schema;

/// Returns the built-in kinds in order of API group priority. Access reviews are not included.
pub fn kubernetes() -> Vec<Kind> {
    [
        core::kinds(),
        apiregistration::kinds(),
        apps::kinds(),
        events::kinds(),
        autoscaling::kinds(),
        batch::kinds(),
        certificates::kinds(),
        networking::kinds(),
        policy::kinds(),
        rbac::kinds(),
        storage::kinds(),
        storage::csi::kinds(),
        admissionregistration::kinds(),
        vec![evenkeel_api::crd::kind(None)],
        scheduling::kinds(),
        coordination::kinds(),
        node::kinds(),
        flowcontrol::kinds(),
        resource::kinds(),
        unchecked::kinds(),
    ]
    .into_iter()
    .flatten()
    .map(with_schema)
    .collect()
}
