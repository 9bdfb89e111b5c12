//! The TokenRequest API at `serviceaccounts/NAME/token`. It signs a token and stores nothing.

use std::sync::Arc;

use evenkeel_shared::field::FieldError;
use evenkeel_store::Store;
use futures::future::BoxFuture;
use http::StatusCode;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::{
    BINDABLE, ISSUER, get_core_object,
    keys::{Keys, MAX_LIFETIME},
    token::{self, Claims, KubernetesClaims, NameAndUid},
    uid,
};
use crate::{
    auth::{
        rbac::service_account_user,
        reviews::{AUTHENTICATION, kind},
    },
    clock,
    kind::{RequestContext, Review, Subresource, SubresourceKind},
    status::StatusError,
};

/// The default of `spec.expirationSeconds`.
const DEFAULT_EXPIRATION_SECONDS: i64 = 3600;
/// The minimum of `spec.expirationSeconds`.
const MIN_EXPIRATION_SECONDS: i64 = 600;
/// The maximum of `spec.expirationSeconds`. A valid value above [`MAX_LIFETIME`] is capped to it.
const MAX_EXPIRATION_SECONDS: i64 = 1 << 32;

/// Returns the `token` subresource of ServiceAccounts.
pub fn action(store: Store, keys: Keys) -> Subresource {
    let review = TokenRequest { store, keys };
    Subresource {
        name: "token",
        kind: SubresourceKind::Action(Arc::new(kind(
            AUTHENTICATION,
            "TokenRequest",
            "tokenrequests",
            "tokenrequest",
            Arc::new(review),
        ))),
    }
}

struct TokenRequest {
    store: Store,
    keys: Keys,
}

impl Review for TokenRequest {
    fn review(
        &self,
        ctx: RequestContext,
        body: Value,
    ) -> BoxFuture<'_, Result<Value, StatusError>> {
        Box::pin(std::future::ready(self.issue_token(&ctx, body)))
    }
}

impl TokenRequest {
    fn issue_token(&self, ctx: &RequestContext, mut body: Value) -> Result<Value, StatusError> {
        let namespace = ctx.namespace.as_deref().unwrap_or_default();
        let name = ctx.name.as_deref().unwrap_or_default();
        let account = get_core_object(&self.store, "serviceaccounts", Some(namespace), name)
            .ok_or_else(|| StatusError::not_found("", "serviceaccounts", name))?;
        for (field, expected) in [("name", name), ("namespace", namespace)] {
            match body["metadata"][field].as_str() {
                None | Some("") => {}
                Some(found) if found == expected => {}
                Some(found) if field == "name" => {
                    let detail = "must match the service account name if specified";
                    let error = FieldError::invalid("metadata.name", &found.into(), detail);
                    return Err(StatusError::invalid(
                        AUTHENTICATION,
                        "TokenRequest",
                        name,
                        &[error],
                    ));
                }
                Some(_) => {
                    return Err(StatusError::bad_request(format!(
                        "the {field} of the provided object does not match the {field} sent on the request"
                    )));
                }
            }
        }
        let spec = &mut body["spec"];
        if spec["audiences"].as_array().is_none_or(Vec::is_empty) {
            spec["audiences"] = json!([ISSUER]);
        }
        if spec["expirationSeconds"].is_null() {
            spec["expirationSeconds"] = DEFAULT_EXPIRATION_SECONDS.into();
        }
        let seconds = validate_expiration(&spec["expirationSeconds"])?;
        let audiences = spec["audiences"].as_array().into_iter().flatten();
        let now = ctx.now;
        let expires = now + SignedDuration::from_secs(seconds).min(MAX_LIFETIME);
        let mut claims = Claims {
            aud: audiences
                .filter_map(|audience| audience.as_str().map(str::to_owned))
                .collect(),
            exp: expires.as_second(),
            iat: now.as_second(),
            iss: ISSUER.into(),
            jti: uuid::Uuid::new_v4().to_string(),
            about: KubernetesClaims {
                namespace: namespace.into(),
                serviceaccount: NameAndUid {
                    name: name.into(),
                    uid: uid(&account).into(),
                },
                ..KubernetesClaims::default()
            },
            nbf: now.as_second(),
            sub: service_account_user(namespace, name),
        };
        if spec["boundObjectRef"].is_object() {
            self.bind(&mut claims.about, &mut spec["boundObjectRef"])?;
        }
        let sign = || token::sign(&*self.keys.ring()?, &claims);
        let signed = sign().map_err(|error| {
            StatusError::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "ServiceUnavailable",
                error.to_string(),
            )
        })?;
        body["metadata"] = json!({
            "name": name, "namespace": namespace, "creationTimestamp": clock::format_rfc3339(now),
        });
        body["status"] =
            json!({"token": signed, "expirationTimestamp": format_unix_time(claims.exp)});
        Ok(body)
    }

    /// Binds a token to an object, which must exist.
    fn bind(
        &self,
        kubernetes_claims: &mut KubernetesClaims,
        reference: &mut Value,
    ) -> Result<(), StatusError> {
        let text = |field: &str| reference[field].as_str().unwrap_or_default().to_owned();
        let (kind, version, name, requested_uid) =
            (text("kind"), text("apiVersion"), text("name"), text("uid"));
        let found = BINDABLE
            .iter()
            .find(|(bindable, _)| *bindable == kind && version == "v1");
        let Some((kind, plural)) = found else {
            let (group, version) = version.rsplit_once('/').unwrap_or(("", &version));
            return Err(StatusError::bad_request(format!(
                "cannot bind token to object of type {group}/{version}, Kind={kind}: spec.boundObjectRef must be a v1 Pod, Secret or Node"
            )));
        };
        let namespace = (*kind != "Node").then_some(kubernetes_claims.namespace.as_str());
        let object = get_core_object(&self.store, plural, namespace, &name)
            .ok_or_else(|| StatusError::not_found("", plural, &name))?;
        let account = &kubernetes_claims.serviceaccount.name;
        if *kind == "Pod" && object["spec"]["serviceAccountName"].as_str() != Some(account) {
            return Err(StatusError::bad_request(format!(
                "cannot bind token for serviceaccount \"{account}\" to pod running with different serviceaccount name."
            )));
        }
        if !requested_uid.is_empty() && requested_uid != uid(&object) {
            return Err(StatusError::conflict(
                "",
                plural,
                &name,
                &format!(
                    "the UID in the bound object reference ({requested_uid}) does not match the UID in record. The object might have been deleted and then recreated"
                ),
            ));
        }
        let named = Some(NameAndUid {
            name,
            uid: uid(&object).into(),
        });
        reference["uid"] = uid(&object).into();
        match *kind {
            "Pod" => kubernetes_claims.pod = named,
            "Secret" => kubernetes_claims.secret = named,
            _ => kubernetes_claims.node = named,
        }
        Ok(())
    }
}

fn validate_expiration(requested: &Value) -> Result<i64, StatusError> {
    let invalid = |detail: &str| {
        let error = FieldError::invalid("spec.expirationSeconds", requested, detail);
        StatusError::invalid(AUTHENTICATION, "TokenRequest", "", &[error])
    };
    match requested.as_i64() {
        Some(seconds) if seconds < MIN_EXPIRATION_SECONDS => {
            Err(invalid("may not specify a duration less than 10 minutes"))
        }
        Some(seconds) if seconds > MAX_EXPIRATION_SECONDS => Err(invalid(
            "may not specify a duration larger than 2^32 seconds",
        )),
        Some(seconds) => Ok(seconds),
        None => Err(invalid("must be an integer")),
    }
}

fn format_unix_time(second: i64) -> String {
    Timestamp::from_second(second).map_or_else(|_| String::new(), clock::format_rfc3339)
}
