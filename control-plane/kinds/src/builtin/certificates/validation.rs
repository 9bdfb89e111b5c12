//! Validates a CertificateSigningRequest, and updates through its `approval` and `status` subresources.

use std::collections::BTreeSet;

use base64::{Engine as _, prelude::BASE64_STANDARD};
use evenkeel_shared::field::FieldError;
use serde_json::Value;

use super::signer;
use crate::{
    field_errors::{Faults, Place, each},
    json::{items, list, text, word},
};

/// The condition types that record an approver's decision.
pub const VERDICTS: [&str; 2] = ["Approved", "Denied"];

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
pub fn request(object: &Value) -> Vec<FieldError> {
    let (spec, at, mut faults) = (&object["spec"], Place::Root("spec"), Faults::default());
    let request = &spec["request"];
    if !is_request(word(request)) {
        let why = "PEM block type must be CERTIFICATE REQUEST";
        faults.invalid(at.field("request"), request.clone(), why);
    }
    let usages = at.field("usages");
    if list(&spec["usages"]).is_empty() {
        faults.required(usages, "");
    }
    let mut seen = BTreeSet::new();
    each(&spec["usages"], usages, |usage, at| {
        faults.one_of(at, usage, &USAGES);
        if !seen.insert(word(usage)) {
            faults.duplicate(at, word(usage));
        }
    });
    signer::name(
        word(&spec["signerName"]),
        at.field("signerName"),
        &mut faults,
    );
    let lifetime = &spec["expirationSeconds"];
    if lifetime.as_i64().is_some_and(|seconds| seconds < 600) {
        let why = "may not specify a duration less than 600 seconds (10 minutes)";
        faults.invalid(at.field("expirationSeconds"), lifetime.clone(), why);
    }
    conditions(&object["status"]["conditions"], &mut faults);
    faults.found()
}

fn is_request(encoded: &str) -> bool {
    let text = BASE64_STANDARD.decode(encoded).unwrap_or_default();
    pem::parse(text).is_ok_and(|block| block.tag() == "CERTIFICATE REQUEST")
}

fn conditions(conditions: &Value, faults: &mut Faults) {
    let place = Place::Root("status.conditions");
    let mut seen = BTreeSet::new();
    each(conditions, place, |condition, at| {
        let (type_, status) = (word(&condition["type"]), &condition["status"]);
        if type_.is_empty() {
            faults.required(at.field("type"), "");
        }
        let is_final = type_ == "Failed" || VERDICTS.contains(&type_);
        let known: &[&str] = if is_final {
            &["True"]
        } else {
            &["False", "True", "Unknown"]
        };
        faults.word_of(at.field("status"), status, known);
        if VERDICTS.contains(&type_)
            && VERDICTS
                .iter()
                .any(|other| *other != type_ && seen.contains(other))
        {
            let why = "Approved and Denied conditions are mutually exclusive";
            faults.invalid(place, type_, why);
        }
        if !seen.insert(type_) {
            faults.duplicate(at.field("type"), type_);
        }
    });
}

/// Validates an update. Approved, Denied and Failed conditions cannot be removed. Adding a decision needs `may_approve`.
/// Setting the certificate needs `may_issue`, and is allowed only once.
pub fn change(new: &Value, old: &Value, judges: bool, answers: bool) -> Vec<FieldError> {
    let (mut faults, at) = (Faults::default(), Place::Root("status.conditions"));
    let of = |object: &Value, type_: &str| {
        let all = items(object, "/status/conditions").iter();
        let same = all.filter(|condition| condition["type"] == type_);
        same.cloned().collect::<Vec<_>>()
    };
    for type_ in ["Approved", "Denied", "Failed"] {
        let (now, before) = (of(new, type_), of(old, type_));
        let is_verdict = VERDICTS.contains(&type_);
        let done = if now.len() < before.len() {
            "remove"
        } else if now.len() > before.len() && is_verdict && !judges {
            "add"
        } else {
            continue;
        };
        let why = format!("updates may not {done} a condition of type \"{type_}\"");
        faults.forbidden(at, &why);
    }
    let certificate = "/status/certificate";
    let (now, before) = (text(new, certificate), text(old, certificate));
    if now != before {
        let why = match (answers, before) {
            (false, _) => "updates may not set certificate content",
            (true, "") => return faults.found(),
            (true, _) => "updates may not modify existing certificate content",
        };
        faults.forbidden(Place::Root("status.certificate"), why);
    }
    faults.found()
}
