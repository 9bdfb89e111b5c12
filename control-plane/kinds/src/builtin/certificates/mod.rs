//! `certificates.k8s.io/v1`: CertificateSigningRequest. The spec is immutable, and the server fills in the requesting user.

pub(crate) mod signer;
mod validation;

use std::sync::Arc;

use evenkeel_api::{
    kind::{Column, Kind, KindScope, RequestContext, Strategy, Subresource, SubresourceKind},
    status::StatusError,
};
use evenkeel_shared::field::FieldError;
use jiff::Timestamp;
use serde_json::{Value, json};

use crate::{
    builtin,
    column::{age, shown},
    json::{at, child, drop_field, each_mut, fill, items, text},
    print, status,
};

pub(crate) fn kinds() -> Vec<Kind> {
    vec![Kind {
        short_names: &["csr"],
        scope: KindScope::Cluster,
        columns: columns(),
        subresources: vec![
            Subresource {
                name: "approval",
                kind: SubresourceKind::Part(approval),
            },
            status(),
        ],
        selectable_fields: &["spec.signerName"],
        strategy: Arc::new(SigningRequest),
        unconditional_update: true,
        ..builtin(
            "certificates.k8s.io",
            "v1",
            "CertificateSigningRequest",
            "certificatesigningrequests",
            "certificatesigningrequest",
        )
    }]
}

fn columns() -> Vec<Column> {
    vec![
        age(),
        shown(
            "SignerName",
            "string",
            "The requested signer.",
            |object, _| text(object, "/spec/signerName").into(),
        ),
        shown(
            "Requestor",
            "string",
            "The requesting user.",
            |object, _| text(object, "/spec/username").into(),
        ),
        shown(
            "RequestedDuration",
            "string",
            "The requested validity period of the certificate.",
            |object, _| match at(object, "/spec/expirationSeconds").as_i64() {
                Some(seconds) => print::duration(seconds).into(),
                None => print::NONE.into(),
            },
        ),
        shown(
            "Condition",
            "string",
            "The approval state, and whether a certificate was issued.",
            |object, _| condition(object).into(),
        ),
    ]
}

fn condition(object: &Value) -> String {
    let has = |type_: &str| {
        items(object, "/status/conditions")
            .iter()
            .any(|c| text(c, "/type") == type_)
    };
    let mut words = Vec::new();
    if has("Denied") {
        words.push("Denied");
    } else if has("Approved") {
        words.push("Approved");
    } else {
        words.push("Pending");
    }
    if has("Failed") {
        words.push("Failed");
    }
    if !text(object, "/status/certificate").is_empty() {
        words.push("Issued");
    }
    words.join(",")
}

/// Handles the `approval` subresource, which writes only the conditions.
fn approval(ctx: &RequestContext, body: &Value, stored: &Value) -> Result<Value, StatusError> {
    let mut object = stored.clone();
    let conditions = &body["status"]["conditions"];
    match child(&mut object, "status") {
        Some(status) if conditions.is_null() => drop_field(status, "conditions"),
        Some(status) => status["conditions"] = conditions.clone(),
        None => return Err(StatusError::bad_request("status must be an object")),
    }
    default_condition_times(&mut object, stored, ctx.now);
    Ok(object)
}

/// Defaults `lastUpdateTime` and `lastTransitionTime` of each condition.
fn default_condition_times(new: &mut Value, old: &Value, now: Timestamp) {
    let now = evenkeel_shared::condition::whole_second(now).to_string();
    for condition in each_mut(&mut new["status"], "conditions") {
        fill(condition, "lastUpdateTime", now.as_str());
        let mut known = items(old, "/status/conditions").iter();
        let known = known.find(|known| {
            known["type"] == condition["type"] && known["status"] == condition["status"]
        });
        let since = known.map(|known| known["lastTransitionTime"].clone());
        let since = since.filter(|since| !since.is_null());
        fill(
            condition,
            "lastTransitionTime",
            since.unwrap_or_else(|| now.as_str().into()),
        );
    }
}

struct SigningRequest;

impl Strategy for SigningRequest {
    fn prepare_create(&self, ctx: &RequestContext, object: &mut Value) -> Result<(), StatusError> {
        let Some(spec) = child(object, "spec") else {
            return Err(StatusError::bad_request("spec must be an object"));
        };
        for field in ["username", "uid", "groups", "extra"] {
            drop_field(spec, field);
        }
        spec["username"] = ctx.user.name.clone().into();
        if !ctx.user.uid.is_empty() {
            spec["uid"] = ctx.user.uid.clone().into();
        }
        if !ctx.user.groups.is_empty() {
            spec["groups"] = ctx.user.groups.clone().into();
        }
        if !ctx.user.extra.is_empty() {
            spec["extra"] = json!(ctx.user.extra);
        }
        object["status"] = json!({});
        Ok(())
    }

    fn prepare_update(
        &self,
        _: &RequestContext,
        new: &mut Value,
        old: &Value,
    ) -> Result<(), StatusError> {
        // The spec is immutable. Approval and status are written through their subresources.
        new["spec"] = old["spec"].clone();
        Ok(())
    }

    fn prepare_status(&self, ctx: &RequestContext, new: &mut Value, old: &Value) {
        default_condition_times(new, old, ctx.now);
    }

    fn validate(&self, object: &Value) -> Vec<FieldError> {
        validation::request(object)
    }

    fn check_part(&self, part: &str, new: &Value, old: &Value, errors: &mut Vec<FieldError>) {
        errors.extend(validation::request(new));
        errors.extend(validation::validate_update(
            new,
            old,
            part == "approval",
            part == "status",
        ));
    }
}

#[cfg(test)]
mod tests {
    use jiff::Timestamp;

    use super::*;

    fn context() -> RequestContext {
        RequestContext {
            user: Arc::default(),
            namespace: None,
            name: None,
            subresource: Some("approval".into()),
            now: Timestamp::UNIX_EPOCH,
            dry_run: false,
            labelled: false,
        }
    }

    #[test]
    fn approval_writes_the_conditions_alone() {
        let stored = json!({"spec": {"request": "r"}, "status": {"certificate": "c", "conditions": [{"type": "Failed", "status": "True"}]}});
        let body = json!({"spec": {"request": "other"}, "status": {"certificate": "other", "conditions": [
            {"type": "Approved", "status": "True"}, {"type": "Odd", "status": "True"},
        ]}});
        let next = approval(&context(), &body, &stored).expect("it is approved");
        assert_eq!(next["spec"], stored["spec"]);
        assert_eq!(next["status"]["certificate"], "c");
        assert_eq!(
            next["status"]["conditions"][0]["lastUpdateTime"],
            "1970-01-01T00:00:00Z"
        );
        assert_eq!(items(&next, "/status/conditions").len(), 2);
        let denied = json!({"status": {"conditions": [{"type": "Denied", "status": "True"}]}});
        assert!(
            !validation::validate_update(&denied, &next, true, false).is_empty(),
            "an approval must not be removed"
        );
        assert!(
            !validation::validate_update(&next, &stored, false, true).is_empty(),
            "the status subresource must not approve"
        );
    }
}
