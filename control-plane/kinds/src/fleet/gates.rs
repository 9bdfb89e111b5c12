//! `rollout.evenkeel.io/v1alpha1`: MetricProvider, Preflight and InquiryReport, and the validation of a stage's checks.

use std::{collections::BTreeSet, sync::Arc};

use evenkeel_api::{
    kind::{ActionHandler, Kind, KindScope, Review, Storage},
    openapi::Packed,
};
use evenkeel_shared::{
    field::FieldError,
    gates::{
        checks::{MemberService, MetricCheck, MetricProvider, MetricProviderSpec},
        inquiry::InquiryReport,
        preflight,
        preflight::{Preflight, PreflightAnswer, PreflightSpec},
    },
    openapi::Shape,
    rollout::{self, GROUP},
    simulation::{self},
    validate::names::{dns_label, subdomain},
};
use evenkeel_stages::query;
use http::{HeaderName, HeaderValue, Uri};
use serde_json::json;

use super::{age_column, typed::Typed};
use crate::{column::shown, json::text};

/// The most checks of one stage. A status has a record of each for each soaking cluster.
const MAX_CHECKS: usize = 5;

const PROVIDER: Typed<MetricProviderSpec> = Typed {
    default: |_| {},
    validate: |spec, _| validate_provider(spec),
    warn: Some(|spec| {
        let is_exposed = spec.secret_ref.is_some() && spec.url.starts_with("http://");
        Vec::from_iter(
            is_exposed
                .then(|| "spec.url has no TLS, so the Secret is sent in the clear".to_owned()),
        )
    }),
    status: None,
};

const PREFLIGHT: Typed<PreflightSpec, PreflightAnswer> = Typed {
    default: |_| {},
    validate: |spec, _| match &spec.apply[..] {
        [] => vec![FieldError::required("spec.apply", "")],
        apply if apply.len() > preflight::MAX_OBJECTS => vec![FieldError::too_many(
            "spec.apply",
            apply.len(),
            preflight::MAX_OBJECTS,
        )],
        apply => simulation::validate_objects(apply),
    },
    warn: None,
    status: Some(std::marker::PhantomData),
};

/// Validates a required name by one of Kubernetes' rules.
pub(super) fn validate_name(
    path: String,
    name: &str,
    rule: fn(&str) -> Vec<String>,
) -> Vec<FieldError> {
    if name.is_empty() {
        return vec![FieldError::required(path, "")];
    }
    (rule(name).iter())
        .map(|why| FieldError::invalid(&path, &name.into(), why))
        .collect()
}

fn validate_service(service: &MemberService) -> Vec<FieldError> {
    let at = |field: &str| format!("spec.service.{field}");
    let mut errors = validate_name(at("namespace"), &service.namespace, dns_label);
    errors.extend(validate_name(at("name"), &service.name, dns_label));
    if !(1..=65535).contains(&service.port) {
        errors.push(FieldError::invalid(
            at("port"),
            &service.port.into(),
            "must be between 1 and 65535",
        ));
    }
    if !["", "http", "https"].contains(&service.scheme.as_str()) {
        errors.push(FieldError::not_supported(
            at("scheme"),
            &json!(service.scheme),
            &["http", "https"],
        ));
    }
    let is_plain = |one: char| one.is_ascii_alphanumeric() || "/-_.:".contains(one);
    let path = &service.path;
    if !(path.is_empty()
        || (path.starts_with('/') && path.chars().all(is_plain) && !path.contains("..")))
    {
        errors.push(FieldError::invalid(
            at("path"),
            &json!(path),
            "must be a plain path, such as /prometheus",
        ));
    }
    errors
}

fn validate_provider(spec: &MetricProviderSpec) -> Vec<FieldError> {
    if let Some(service) = &spec.service {
        let others = [
            ("url", !spec.url.is_empty()),
            ("secretRef", spec.secret_ref.is_some()),
            ("headers", !spec.headers.is_empty()),
        ];
        let others = others.into_iter().filter(|(_, is_set)| *is_set);
        return others
            .map(|(field, _)| {
                FieldError::forbidden(
                    format!("spec.{field}"),
                    "may not be set together with spec.service",
                )
            })
            .chain(validate_service(service))
            .collect();
    }
    if spec.url.is_empty() {
        return vec![FieldError::required("spec.url", "set url or service")];
    }
    let mut errors = Vec::new();
    let is_valid = spec.url.parse::<Uri>().is_ok_and(|url| {
        matches!(url.scheme_str(), Some("http" | "https"))
            && url.host().is_some_and(|host| !host.is_empty())
    });
    // The URL is not quoted, because it may have a password.
    if !is_valid || spec.url.contains(['@', '?', '#']) {
        let why = "must be an http or https URL without a user, a query or a fragment; credentials go into spec.secretRef";
        errors.push(FieldError::forbidden("spec.url", why));
    }
    if spec.url.trim_end_matches('/').ends_with("/api/v1/query") {
        errors.push(FieldError::forbidden(
            "spec.url",
            "must end before /api/v1/query, which is added to it",
        ));
    }
    if let Some(secret) = &spec.secret_ref {
        errors.extend(validate_name(
            "spec.secretRef.namespace".to_owned(),
            &secret.namespace,
            dns_label,
        ));
        errors.extend(validate_name(
            "spec.secretRef.name".to_owned(),
            &secret.name,
            subdomain,
        ));
    }
    for (name, value) in &spec.headers {
        let is_valid =
            HeaderName::try_from(name).is_ok_and(|name| name != http::header::AUTHORIZATION);
        if !is_valid || HeaderValue::from_bytes(value.as_bytes()).is_err() {
            let why = "must be an HTTP header other than Authorization; credentials go into spec.secretRef";
            errors.push(FieldError::forbidden(format!("spec.headers[{name}]"), why));
        }
    }
    errors
}

/// Validates the checks of the stage at `path`.
pub(super) fn validate_checks(checks: &[MetricCheck], path: &str) -> Vec<FieldError> {
    if checks.len() > MAX_CHECKS {
        return vec![FieldError::too_many(
            format!("{path}.checks"),
            checks.len(),
            MAX_CHECKS,
        )];
    }
    let (mut errors, mut names) = (Vec::new(), BTreeSet::new());
    for (index, check) in checks.iter().enumerate() {
        let at = |field: &str| format!("{path}.checks[{index}].{field}");
        errors.extend(validate_name(at("name"), &check.name, dns_label));
        if !names.insert(&check.name) && !check.name.is_empty() {
            errors.push(FieldError::duplicate(at("name"), &json!(check.name)));
        }
        errors.extend(validate_name(at("provider"), &check.provider, subdomain));
        errors.extend(match check.query.len() {
            0 => Some(FieldError::required(at("query"), "")),
            length if length > query::MAX_BYTES.0 => {
                Some(FieldError::too_long(at("query"), query::MAX_BYTES.0))
            }
            _ => (query::validate(&check.query).err())
                .map(|why| FieldError::invalid(at("query"), &json!(check.query), &why)),
        });
        errors.extend(match (check.min, check.max) {
            (None, None) => Some(FieldError::required(at("max"), "set min, max or both")),
            (Some(min), Some(max)) if min > max => Some(FieldError::invalid(
                at("min"),
                &json!(min),
                "must not be greater than max",
            )),
            _ => None,
        });
        if !check.interval.is_empty() && rollout::seconds(&check.interval) < Some(1) {
            errors.push(FieldError::invalid(
                at("interval"),
                &json!(check.interval),
                "must be a duration of at least 1s, such as 30s or 5m",
            ));
        }
        if check.failure_limit < 0 {
            errors.push(FieldError::invalid(
                at("failureLimit"),
                &check.failure_limit.into(),
                "must be greater than or equal to 0",
            ));
        }
    }
    errors
}

fn cluster_kind(kind: &'static str, plural: &'static str) -> Kind {
    Kind {
        scope: KindScope::Cluster,
        ..Kind::new(GROUP, "v1alpha1", kind, plural, &plural[..plural.len() - 1])
    }
}

pub(super) fn providers() -> Kind {
    let source = shown(
        "Source",
        "string",
        "The URL, or the Service in each member.",
        |object, _| {
            let service =
                ["namespace", "name"].map(|field| text(&object["spec"]["service"][field], ""));
            match text(object, "/spec/url") {
                "" => format!("Service {}", service.join("/")).into(),
                url => url.into(),
            }
        },
    );
    Kind {
        columns: vec![source, age_column()],
        strategy: Arc::new(PROVIDER),
        ..cluster_kind(MetricProvider::KIND, "metricproviders")
    }
}

/// Returns the kinds InquiryReport and Preflight, whose requests the handlers answer. Both may carry Secrets.
pub fn inquiries(reports: Arc<dyn Review>, preflights: Arc<dyn ActionHandler>) -> [Kind; 2] {
    [
        Kind {
            storage: Storage::Review(reports),
            openapi: Some(Packed::of_value(&InquiryReport::shape())),
            confidential: true,
            ..cluster_kind(InquiryReport::KIND, "inquiryreports")
        },
        Kind {
            storage: Storage::Deed(preflights),
            strategy: Arc::new(PREFLIGHT),
            max_body: Some(preflight::MAX_BYTES),
            openapi: Some(Packed::of_value(&Preflight::shape())),
            confidential: true,
            ..cluster_kind(Preflight::KIND, "preflights")
        },
    ]
}
