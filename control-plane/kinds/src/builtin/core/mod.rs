//! The core group, `v1`.

mod binding;
mod component;
mod config;
mod endpoints;
mod eviction;
mod namespace;
mod node;
mod pod_connect;
mod pod_status;
mod pod_subresources;
mod pods;
mod quota;
mod resize;
mod secret;
mod service;
pub(crate) mod service_account;
mod volumes;

use std::sync::Arc;

use evenkeel_api::kind::{Cell, FieldMapping, Kind, KindScope, NameRule};

use crate::{
    builtin,
    column::{age, created_at, shown},
    json::text,
    status,
};

pub(crate) fn kinds() -> Vec<Kind> {
    let plain = |kind, plural, singular| Kind {
        unconditional_update: true,
        ..builtin("", "v1", kind, plural, singular)
    };
    vec![
        binding::kind(),
        component::kind(),
        Kind {
            short_names: &["cm"],
            columns: config::columns(),
            strategy: Arc::new(config::ConfigMap),
            rechecked: true,
            ..plain("ConfigMap", "configmaps", "configmap")
        },
        Kind {
            short_names: &["ep"],
            columns: endpoints::columns(),
            strategy: Arc::new(endpoints::Endpoints),
            deprecation: Some(
                "v1 Endpoints is deprecated in v1.33+; use discovery.k8s.io/v1 EndpointSlice"
                    .into(),
            ),
            create_on_update: true,
            rechecked: true,
            ..plain("Endpoints", "endpoints", "endpoints")
        },
        super::events::core(),
        Kind {
            short_names: &["limits"],
            columns: vec![created_at()],
            strategy: Arc::new(quota::LimitRange),
            create_on_update: true,
            ..plain("LimitRange", "limitranges", "limitrange")
        },
        Kind {
            short_names: &["ns"],
            scope: KindScope::Cluster,
            names: NameRule::DnsLabel,
            columns: vec![
                shown(
                    "Status",
                    "string",
                    "The status of the namespace",
                    |object, _| text(object, "/status/phase").into(),
                ),
                age(),
            ],
            subresources: vec![namespace::finalize(), status()],
            selectable_fields: &["status.phase"],
            strategy: Arc::new(namespace::Namespace),
            delete_answers_object: true,
            delete_collection: false,
            rechecked: true,
            ..plain("Namespace", "namespaces", "namespace")
        },
        Kind {
            short_names: &["no"],
            scope: KindScope::Cluster,
            columns: node::columns(),
            subresources: vec![pod_connect::node_proxy(), status()],
            selectable_fields: &["spec.unschedulable"],
            field_places: &[FieldMapping {
                field: "spec.unschedulable",
                path: "spec.unschedulable",
                absent: "false",
            }],
            strategy: Arc::new(node::Node),
            rechecked: true,
            ..plain("Node", "nodes", "node")
        },
        Kind {
            short_names: &["pvc"],
            columns: volumes::claim_columns(),
            subresources: vec![status()],
            strategy: Arc::new(volumes::Claim),
            delete_answers_object: true,
            rechecked: true,
            ..plain(
                "PersistentVolumeClaim",
                "persistentvolumeclaims",
                "persistentvolumeclaim",
            )
        },
        Kind {
            short_names: &["pv"],
            scope: KindScope::Cluster,
            columns: volumes::volume_columns(),
            subresources: vec![status()],
            strategy: Arc::new(volumes::Volume),
            delete_answers_object: true,
            rechecked: true,
            ..plain("PersistentVolume", "persistentvolumes", "persistentvolume")
        },
        Kind {
            short_names: &["po"],
            categories: &["all"],
            columns: pods::columns(),
            subresources: pod_connect::subresources()
                .into_iter()
                .chain(pod_subresources::subresources())
                .chain([binding::subresource(), eviction::subresource(), status()])
                .collect(),
            selectable_fields: pods::SELECTABLE,
            field_places: &[FieldMapping {
                field: "spec.hostNetwork",
                path: "spec.hostNetwork",
                absent: "false",
            }],
            strategy: Arc::new(pods::Pod),
            generation: true,
            delete_answers_object: true,
            rechecked: true,
            ..plain("Pod", "pods", "pod")
        },
        Kind {
            columns: pods::template_columns(),
            strategy: Arc::new(pods::PodTemplate),
            generation: true,
            delete_answers_object: true,
            ..plain("PodTemplate", "podtemplates", "podtemplate")
        },
        Kind {
            short_names: &["rc"],
            categories: &["all"],
            columns: pods::replication_columns(),
            subresources: vec![super::apps::scale(Some("/spec/selector")), status()],
            selectable_fields: &["status.replicas"],
            field_places: &[FieldMapping {
                field: "status.replicas",
                path: "status.replicas",
                absent: "0",
            }],
            strategy: Arc::new(pods::ReplicationController),
            generation: true,
            ..plain(
                "ReplicationController",
                "replicationcontrollers",
                "replicationcontroller",
            )
        },
        Kind {
            short_names: &["quota"],
            columns: quota::columns(),
            subresources: vec![status()],
            strategy: Arc::new(quota::ResourceQuota),
            delete_answers_object: true,
            ..plain("ResourceQuota", "resourcequotas", "resourcequota")
        },
        Kind {
            columns: secret::columns(),
            selectable_fields: &["type"],
            strategy: Arc::new(secret::Secret),
            confidential: true,
            rechecked: true,
            ..plain("Secret", "secrets", "secret")
        },
        service_account(),
        Kind {
            short_names: &["svc"],
            categories: &["all"],
            names: NameRule::DnsLabel,
            columns: service::columns(),
            subresources: vec![pod_connect::service_proxy(), status()],
            selectable_fields: &["spec.clusterIP", "spec.type"],
            strategy: Arc::new(service::Service),
            create_on_update: true,
            delete_answers_object: true,
            ..plain("Service", "services", "service")
        },
    ]
}

/// Returns the ServiceAccount kind without its `token` subresource.
pub(crate) fn service_account() -> Kind {
    Kind {
        short_names: &["sa"],
        delete_answers_object: true,
        unconditional_update: true,
        rechecked: true,
        strategy: Arc::new(service_account::ServiceAccount),
        ..builtin(
            "",
            "v1",
            "ServiceAccount",
            "serviceaccounts",
            "serviceaccount",
        )
    }
}

/// Returns a column that shows the value at a JSON pointer.
fn pointer_column(
    name: &'static str,
    type_: &'static str,
    description: &'static str,
    path: &'static str,
) -> evenkeel_api::kind::Column {
    crate::column::custom(name, type_, 0, description, Cell::Pointer(path))
}
