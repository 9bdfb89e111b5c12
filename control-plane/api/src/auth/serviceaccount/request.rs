//! The TokenRequest API at `serviceaccounts/NAME/token`. It signs a token and stores nothing.

use std::sync::Arc;

use evenkeel_shared::field::FieldError;
use evenkeel_store::Store;
use futures::future::BoxFuture;
use http::StatusCode;
use jiff::{SignedDuration, Timestamp};
use serde_json::{Value, json};

use super::{
    BINDABLE, ISSUER, find,
    keys::{Keys, MAX_LIFETIME},
    token::{self, About, Claims, Named},
    uid,
};
use crate::{
    auth::{
        rbac::service_account_user,
        reviews::{AUTHENTICATION, kind},
    },
    clock,
    kind::{RequestContext, Review, Subresource, SubresourceKind},
    status::Failure,
};

/// The default of `spec.expirationSeconds`.
const DEFAULT: i64 = 3600;
/// The minimum of `spec.expirationSeconds`.
const LEAST: i64 = 600;
/// The maximum of `spec.expirationSeconds`. A valid value above [`MAX_LIFETIME`] is capped to it.
const MOST: i64 = 1 << 32;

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
    fn review(&self, ctx: RequestContext, body: Value) -> BoxFuture<'_, Result<Value, Failure>> {
        Box::pin(std::future::ready(self.answer(&ctx, body)))
    }
}

impl TokenRequest {
    fn answer(&self, ctx: &RequestContext, mut body: Value) -> Result<Value, Failure> {
        let namespace = ctx.namespace.as_deref().unwrap_or_default();
        let name = ctx.name.as_deref().unwrap_or_default();
        let account = find(&self.store, "serviceaccounts", Some(namespace), name)
            .ok_or_else(|| Failure::not_found("", "serviceaccounts", name))?;
        for (field, expected) in [("name", name), ("namespace", namespace)] {
            match body["metadata"][field].as_str() {
                None | Some("") => {}
                Some(found) if found == expected => {}
                Some(found) if field == "name" => {
                    let why = "must match the service account name if specified";
                    let error = FieldError::invalid("metadata.name", &found.into(), why);
                    return Err(Failure::invalid(
                        AUTHENTICATION,
                        "TokenRequest",
                        name,
                        &[error],
                    ));
                }
                Some(_) => {
                    return Err(Failure::bad_request(format!(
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
            spec["expirationSeconds"] = DEFAULT.into();
        }
        let seconds = lifetime(&spec["expirationSeconds"])?;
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
            about: About {
                namespace: namespace.into(),
                serviceaccount: Named {
                    name: name.into(),
                    uid: uid(&account).into(),
                },
                ..About::default()
            },
            nbf: now.as_second(),
            sub: service_account_user(namespace, name),
        };
        if spec["boundObjectRef"].is_object() {
            self.bind(&mut claims.about, &mut spec["boundObjectRef"])?;
        }
        let sign = || token::sign(&*self.keys.ring()?, &claims);
        let signed = sign().map_err(|error| {
            Failure::new(
                StatusCode::SERVICE_UNAVAILABLE,
                "ServiceUnavailable",
                error.to_string(),
            )
        })?;
        body["metadata"] = json!({
            "name": name, "namespace": namespace, "creationTimestamp": clock::seconds(now),
        });
        body["status"] = json!({"token": signed, "expirationTimestamp": seconds_of(claims.exp)});
        Ok(body)
    }

    /// Binds a token to an object, which must exist.
    fn bind(&self, about: &mut About, reference: &mut Value) -> Result<(), Failure> {
        let text = |field: &str| reference[field].as_str().unwrap_or_default().to_owned();
        let (kind, version, name, wanted) =
            (text("kind"), text("apiVersion"), text("name"), text("uid"));
        let found = BINDABLE
            .iter()
            .find(|(bindable, _)| *bindable == kind && version == "v1");
        let Some((kind, plural)) = found else {
            let (group, version) = version.rsplit_once('/').unwrap_or(("", &version));
            return Err(Failure::bad_request(format!(
                "cannot bind token to object of type {group}/{version}, Kind={kind}"
            )));
        };
        let namespace = (*kind != "Node").then_some(about.namespace.as_str());
        let object = find(&self.store, plural, namespace, &name)
            .ok_or_else(|| Failure::not_found("", plural, &name))?;
        let account = &about.serviceaccount.name;
        if *kind == "Pod" && object["spec"]["serviceAccountName"].as_str() != Some(account) {
            return Err(Failure::bad_request(format!(
                "cannot bind token for serviceaccount \"{account}\" to pod running with different serviceaccount name."
            )));
        }
        if !wanted.is_empty() && wanted != uid(&object) {
            return Err(Failure::conflict(
                "",
                plural,
                &name,
                &format!(
                    "the UID in the bound object reference ({wanted}) does not match the UID in record. The object might have been deleted and then recreated"
                ),
            ));
        }
        let named = Some(Named {
            name,
            uid: uid(&object).into(),
        });
        reference["uid"] = uid(&object).into();
        match *kind {
            "Pod" => about.pod = named,
            "Secret" => about.secret = named,
            _ => about.node = named,
        }
        Ok(())
    }
}

fn lifetime(asked: &Value) -> Result<i64, Failure> {
    let refused = |why: &str| {
        let error = FieldError::invalid("spec.expirationSeconds", asked, why);
        Failure::invalid(AUTHENTICATION, "TokenRequest", "", &[error])
    };
    match asked.as_i64() {
        Some(seconds) if seconds < LEAST => {
            Err(refused("may not specify a duration less than 10 minutes"))
        }
        Some(seconds) if seconds > MOST => Err(refused(
            "may not specify a duration larger than 2^32 seconds",
        )),
        Some(seconds) => Ok(seconds),
        None => Err(refused("must be an integer")),
    }
}

fn seconds_of(second: i64) -> String {
    Timestamp::from_second(second).map_or_else(|_| String::new(), clock::seconds)
}
