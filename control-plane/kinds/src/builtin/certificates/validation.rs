//! Validates a CertificateSigningRequest, and updates through its `approval` and `status` subresources.

use std::collections::BTreeSet;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use evenkeel_shared::field::FieldError;
use serde_json::Value;

use super::signer;
use crate::{
    field_errors::{FieldErrors, FieldPath, each},
    json::{as_str, items, list, text},
};

/// The condition types that record an approver's decision.
pub(crate) const DECISIONS: [&str; 2] = ["Approved", "Denied"];

const USAGES: [&str; 23] = [
    "any",
    "cert sign",
    "client auth",
    "code signing",
    "content commitment",
    "crl sign",
    "data encipherment",
    "decipher only",
    "digital signature",
    "email protection",
    "encipher only",
    "ipsec end system",
    "ipsec tunnel",
    "ipsec user",
    "key agreement",
    "key encipherment",
    "microsoft sgc",
    "netscape sgc",
    "ocsp signing",
    "s/mime",
    "server auth",
    "signing",
    "timestamping",
];

/// Validates the spec and the conditions.
pub(super) fn request(object: &Value) -> Vec<FieldError> {
    let (spec, at, mut errors) = (
        &object["spec"],
        FieldPath::Root("spec"),
        FieldErrors::default(),
    );
    let request = &spec["request"];
    if !is_request(as_str(request)) {
        let why = "PEM block type must be CERTIFICATE REQUEST";
        errors.invalid(at.field("request"), request.clone(), why);
    }
    let usages = at.field("usages");
    if list(&spec["usages"]).is_empty() {
        errors.required(usages, "");
    }
    let mut seen = BTreeSet::new();
    each(&spec["usages"], usages, |usage, at| {
        errors.one_of(at, usage, &USAGES);
        if !seen.insert(as_str(usage)) {
            errors.duplicate(at, as_str(usage));
        }
    });
    signer::name(
        as_str(&spec["signerName"]),
        at.field("signerName"),
        &mut errors,
    );
    let lifetime = &spec["expirationSeconds"];
    if lifetime.as_i64().is_some_and(|seconds| seconds < 600) {
        let why = "may not specify a duration less than 600 seconds (10 minutes)";
        errors.invalid(at.field("expirationSeconds"), lifetime.clone(), why);
    }
    conditions(&object["status"]["conditions"], &mut errors);
    errors.into_vec()
}

fn is_request(encoded: &str) -> bool {
    let text = BASE64_STANDARD.decode(encoded).unwrap_or_default();
    pem::parse(text).is_ok_and(|block| block.tag() == "CERTIFICATE REQUEST")
}

fn conditions(conditions: &Value, errors: &mut FieldErrors) {
    let field_path = FieldPath::Root("status.conditions");
    let mut seen = BTreeSet::new();
    each(conditions, field_path, |condition, at| {
        let (type_, status) = (as_str(&condition["type"]), &condition["status"]);
        if type_.is_empty() {
            errors.required(at.field("type"), "");
        }
        let is_final = type_ == "Failed" || DECISIONS.contains(&type_);
        let known: &[&str] = if is_final {
            &["True"]
        } else {
            &["False", "True", "Unknown"]
        };
        errors.required_one_of(at.field("status"), status, known);
        if DECISIONS.contains(&type_)
            && DECISIONS
                .iter()
                .any(|other| *other != type_ && seen.contains(other))
        {
            let why = "Approved and Denied conditions are mutually exclusive";
            errors.invalid(field_path, type_, why);
        }
        if !seen.insert(type_) {
            errors.duplicate(at.field("type"), type_);
        }
    });
}

/// Validates an update. Approved, Denied and Failed conditions cannot be removed. Adding a decision needs `may_approve`.
/// Setting the certificate needs `may_issue`, and is allowed only once.
pub(crate) fn validate_update(
    new: &Value,
    old: &Value,
    may_approve: bool,
    may_issue: bool,
) -> Vec<FieldError> {
    let (mut errors, at) = (FieldErrors::default(), FieldPath::Root("status.conditions"));
    let of = |object: &Value, type_: &str| {
        let all = items(object, "/status/conditions").iter();
        let same = all.filter(|condition| condition["type"] == type_);
        same.cloned().collect::<Vec<_>>()
    };
    for type_ in ["Approved", "Denied", "Failed"] {
        let (now, before) = (of(new, type_), of(old, type_));
        let is_decision = DECISIONS.contains(&type_);
        let verb = if now.len() < before.len() {
            "remove"
        } else if now.len() > before.len() && is_decision && !may_approve {
            "add"
        } else {
            continue;
        };
        let why = format!("updates may not {verb} a condition of type \"{type_}\"");
        errors.forbidden(at, &why);
    }
    let certificate = "/status/certificate";
    let (now, before) = (text(new, certificate), text(old, certificate));
    if now != before {
        let why = match (may_issue, before) {
            (false, _) => "updates may not set certificate content",
            (true, "") => return errors.into_vec(),
            (true, _) => "updates may not modify existing certificate content",
        };
        errors.forbidden(FieldPath::Root("status.certificate"), why);
    }
    errors.into_vec()
}
