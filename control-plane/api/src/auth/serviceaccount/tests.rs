use std::sync::Arc;

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use evenkeel_store::{
    Attributes as Selectable, Body, Change, Key, Precondition, Resource, Store, StoreOptions, Write,
};
use futures::FutureExt as _;
use jiff::{SignedDuration, Timestamp};
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::{keys::Keys, *};
use crate::{
    auth::{Authenticator, Credentials, UserInfo},
    kind::{RequestContext, Storage, SubresourceKind},
    status::StatusError,
};

fn start() -> Timestamp {
    "2030-01-01T00:00:00Z".parse().unwrap()
}

struct Fixture {
    store: Store,
    now: Arc<Mutex<Timestamp>>,
    accounts: ServiceAccountAuthenticator,
    action: crate::kind::Subresource,
}

impl Fixture {
    /// Creates a store with signing keys, a ServiceAccount, and objects to bind tokens to.
    async fn new() -> Self {
        let store = Store::in_memory(StoreOptions::without_attributes());
        let now = Arc::new(Mutex::new(start()));
        let clock = Arc::clone(&now);
        let keys = Keys::new(store.clone());
        let fixture = Self {
            accounts: ServiceAccountAuthenticator::new(
                store.clone(),
                keys.clone(),
                Arc::new(move || *clock.lock()),
            ),
            action: action(store.clone(), keys),
            store,
            now,
        };
        let secret = keys::rotate(&Value::Null, start()).unwrap().unwrap();
        fixture
            .put("secrets", Some("kube-system"), keys::NAME, &secret)
            .await;
        fixture
            .put(
                "serviceaccounts",
                Some("ns"),
                "robot",
                &named("robot", "u1"),
            )
            .await;
        fixture
            .put("secrets", Some("ns"), "s", &named("s", "u2"))
            .await;
        fixture.put("nodes", None, "n", &named("n", "u3")).await;
        let mut pod = named("p", "u4");
        pod["spec"]["serviceAccountName"] = "robot".into();
        fixture.put("pods", Some("ns"), "p", &pod).await;
        pod["spec"]["serviceAccountName"] = "other".into();
        fixture.put("pods", Some("ns"), "q", &pod).await;
        fixture
    }

    async fn change(&self, plural: &str, namespace: Option<&str>, name: &str, change: Change) {
        let key = Key::new(Resource::new("", plural), namespace, name);
        let current = self.store.get(&key);
        let write = Write {
            precondition: current.map_or(Precondition::Absent, |object| {
                Precondition::At(object.revision)
            }),
            key,
            change,
        };
        self.store.commit(vec![write]).await.expect("a write");
    }

    async fn put(&self, plural: &str, namespace: Option<&str>, name: &str, object: &Value) {
        let json = object.to_string();
        let body = Body {
            version_at: json.find("\"metadata\":{").unwrap() + 12,
            json: json.into_bytes(),
            attributes: Selectable::default(),
        };
        self.change(plural, namespace, name, Change::Put(body))
            .await;
    }

    fn request_token(&self, name: &str, spec: &Value) -> Result<Value, StatusError> {
        let SubresourceKind::Action(kind) = &self.action.kind else {
            panic!("the subresource is not an action")
        };
        let Storage::Review(review) = &kind.storage else {
            panic!("the kind is not a review")
        };
        let ctx = RequestContext {
            user: Arc::default(),
            namespace: Some("ns".into()),
            name: Some(name.into()),
            subresource: Some("token".into()),
            now: *self.now.lock(),
            dry_run: false,
            labelled: false,
        };
        let response = review.review(ctx, json!({"spec": spec}));
        response.now_or_never().expect("an immediate result")
    }

    fn token(&self, spec: &Value) -> String {
        let response = self.request_token("robot", spec).unwrap();
        response["status"]["token"].as_str().unwrap().to_owned()
    }

    fn authenticate(&self, token: &str, audiences: &[String]) -> Result<Option<UserInfo>, String> {
        let credentials = Credentials {
            certificate: None,
            bearer: Some(token),
            audiences,
        };
        let user = self.accounts.authenticate(&credentials);
        user.map_err(|error| {
            assert!(!error.0.contains(token), "the error leaks the token");
            error.0
        })
    }

    fn advance_clock(&self, seconds: i64) {
        let mut now = self.now.lock();
        *now += SignedDuration::from_secs(seconds);
    }
}

fn named(name: &str, uid: &str) -> Value {
    json!({"metadata": {"name": name, "uid": uid}})
}

#[tokio::test]
async fn a_token_authenticates_as_its_account_until_it_expires() {
    let fixture = Fixture::new().await;
    let response = fixture.request_token("robot", &json!({})).unwrap();
    assert_eq!(
        response["spec"],
        json!({"audiences": [ISSUER], "expirationSeconds": 3600})
    );
    assert_eq!(response["metadata"]["name"], "robot");
    assert_eq!(
        response["status"]["expirationTimestamp"],
        "2030-01-01T01:00:00Z"
    );
    let token = response["status"]["token"].as_str().unwrap();
    let user = fixture.authenticate(token, &[]).unwrap().unwrap();
    assert_eq!(user.name, "system:serviceaccount:ns:robot");
    assert_eq!(user.uid, "u1");
    assert_eq!(
        user.groups,
        ["system:serviceaccounts", "system:serviceaccounts:ns"]
    );
    let id = &user.extra["authentication.kubernetes.io/credential-id"][0];
    assert!(id.starts_with("JTI="), "{id}");
    fixture.advance_clock(3599);
    assert!(fixture.authenticate(token, &[]).is_ok());
    fixture.advance_clock(1);
    assert!(
        fixture
            .authenticate(token, &[])
            .unwrap_err()
            .ends_with("the token has expired")
    );
}

#[tokio::test]
async fn invalid_token_requests_are_rejected() {
    let fixture = Fixture::new().await;
    let bound = |kind: &str, name: &str, uid: &str| json!({"boundObjectRef": {"kind": kind, "apiVersion": "v1", "name": name, "uid": uid}});
    for (account, spec, code, expected) in [
        (
            "nobody",
            json!({}),
            404,
            "serviceaccounts \"nobody\" not found",
        ),
        (
            "robot",
            json!({"expirationSeconds": 599}),
            422,
            "spec.expirationSeconds: Invalid value: 599: may not specify a duration less than 10 minutes",
        ),
        (
            "robot",
            json!({"expirationSeconds": 4_294_967_297_i64}),
            422,
            "larger than 2^32 seconds",
        ),
        (
            "robot",
            bound("Pod", "absent", ""),
            404,
            "pods \"absent\" not found",
        ),
        (
            "robot",
            bound("Pod", "q", ""),
            400,
            "pod running with different serviceaccount name",
        ),
        (
            "robot",
            bound("Pod", "p", "u5"),
            409,
            "does not match the UID in record",
        ),
        (
            "robot",
            bound("ConfigMap", "p", ""),
            400,
            "cannot bind token to object of type /v1, Kind=ConfigMap: spec.boundObjectRef must be a v1 Pod, Secret or Node",
        ),
    ] {
        let error = fixture.request_token(account, &spec).unwrap_err();
        assert_eq!(error.code, code, "{spec}: {}", error.message);
        assert!(
            error.message.contains(expected),
            "{spec}: {}",
            error.message
        );
    }
    // The lifetime is capped at `MAX_LIFETIME`, because keys are not kept for longer.
    let response = fixture
        .request_token("robot", &json!({"expirationSeconds": 4_294_967_296_i64}))
        .unwrap();
    assert_eq!(
        response["status"]["expirationTimestamp"],
        "2031-01-01T00:00:00Z"
    );
}

#[tokio::test]
async fn deleting_the_account_or_bound_object_revokes_a_token() {
    let fixture = Fixture::new().await;
    let bound = |kind: &str, name: &str| json!({"boundObjectRef": {"kind": kind, "apiVersion": "v1", "name": name}});
    for (kind, name, plural, namespace, extra) in [
        (
            "Pod",
            "p",
            "pods",
            Some("ns"),
            Some("authentication.kubernetes.io/pod-uid"),
        ),
        ("Secret", "s", "secrets", Some("ns"), None),
        (
            "Node",
            "n",
            "nodes",
            None,
            Some("authentication.kubernetes.io/node-uid"),
        ),
    ] {
        let token = fixture.token(&bound(kind, name));
        let user = fixture.authenticate(&token, &[]).unwrap().unwrap();
        assert_eq!(
            user.extra.len(),
            if extra.is_some() { 3 } else { 1 },
            "{kind}"
        );
        assert!(
            extra.is_none_or(|key| user.extra.contains_key(key)),
            "{kind}"
        );
        // A recreated object has the same name but a different UID.
        fixture
            .put(plural, namespace, name, &named(name, "other"))
            .await;
        let reason = fixture.authenticate(&token, &[]).unwrap_err();
        assert!(reason.ends_with("its bound object was deleted"), "{reason}");
    }
    let token = fixture.token(&json!({}));
    fixture
        .put(
            "serviceaccounts",
            Some("ns"),
            "robot",
            &named("robot", "u9"),
        )
        .await;
    let reason = fixture.authenticate(&token, &[]).unwrap_err();
    assert!(reason.ends_with("the account was deleted"), "{reason}");
    fixture
        .change("serviceaccounts", Some("ns"), "robot", Change::Delete)
        .await;
    assert!(fixture.authenticate(&token, &[]).is_err());
}

#[tokio::test]
async fn a_token_is_valid_only_for_its_audiences() {
    let fixture = Fixture::new().await;
    let texts = |texts: &[&str]| {
        texts
            .iter()
            .map(|&text| text.to_owned())
            .collect::<Vec<_>>()
    };
    let token = fixture.token(&json!({"audiences": ["vault", "mesh"]}));
    assert_eq!(
        fixture.accounts.audiences(&token),
        Some(texts(&["vault", "mesh"]))
    );
    for (audiences, valid) in [
        (texts(&[]), false),
        (texts(&["other"]), false),
        (texts(&["other", "mesh"]), true),
    ] {
        assert_eq!(
            fixture.authenticate(&token, &audiences).is_ok(),
            valid,
            "{audiences:?}"
        );
    }
}

#[tokio::test]
async fn forged_tokens_are_rejected() {
    let fixture = Fixture::new().await;
    let token = fixture.token(&json!({}));
    let parts: Vec<_> = token.split('.').collect();
    let decoded = |part: &str| BASE64_URL_SAFE_NO_PAD.decode(part).unwrap();
    let encoded = |value: &Value| BASE64_URL_SAFE_NO_PAD.encode(value.to_string());
    let mut claims: Value = serde_json::from_slice(&decoded(parts[1])).unwrap();
    claims["sub"] = "system:serviceaccount:ns:other".into();
    let none = encoded(&json!({"alg": "none", "kid": ""}));
    let unknown = encoded(&json!({"alg": "ES256", "kid": "key-1"}));
    for forged in [
        format!("{}.{}.{}", parts[0], encoded(&claims), parts[2]),
        format!("{none}.{}.", parts[1]),
        format!("{none}.{}.{}", parts[1], parts[2]),
        format!("{unknown}.{}.{}", parts[1], parts[2]),
        format!("{}.{}.{}", parts[0], parts[1], parts[1]),
        format!("{}.{}", parts[0], parts[1]),
    ] {
        assert!(
            !matches!(fixture.authenticate(&forged, &[]), Ok(Some(_))),
            "{forged}"
        );
    }
    // Tokens that this server did not issue are left to the next authenticator.
    claims["iss"] = "https://elsewhere".into();
    for other in [
        format!("{}.{}.x", parts[0], encoded(&claims)),
        "a.b.c".into(),
        "abcdef.0123456789abcdef".into(),
        String::new(),
    ] {
        assert_eq!(fixture.authenticate(&other, &[]), Ok(None), "{other}");
    }
}

#[tokio::test]
async fn key_rotation_keeps_old_tokens_valid() {
    let fixture = Fixture::new().await;
    let key = Key::new(
        Resource::new("", "secrets"),
        Some(keys::NAMESPACE),
        keys::NAME,
    );
    let current =
        || serde_json::from_slice::<Value>(&fixture.store.get(&key).unwrap().json).unwrap();
    assert_eq!(keys::rotate(&current(), start()).unwrap(), None);
    let year = 365 * 24 * 3600;
    let old = fixture.token(&json!({"expirationSeconds": year}));
    fixture.advance_clock(90 * 24 * 3600);
    let next = keys::rotate(&current(), *fixture.now.lock())
        .unwrap()
        .expect("a successor");
    assert_eq!(next["data"].as_object().unwrap().len(), 2);
    fixture
        .put("secrets", Some(keys::NAMESPACE), keys::NAME, &next)
        .await;
    let new = fixture.token(&json!({"expirationSeconds": year}));
    let jwt_header = |token: &str| token.split('.').next().unwrap().to_owned();
    assert_ne!(jwt_header(&old), jwt_header(&new));
    assert!(fixture.authenticate(&old, &[]).is_ok() && fixture.authenticate(&new, &[]).is_ok());
    // The first key is removed after its last token has expired.
    fixture.advance_clock(year + 1);
    let last = keys::rotate(&current(), *fixture.now.lock())
        .unwrap()
        .expect("a rotation");
    let names: Vec<_> = last["data"].as_object().unwrap().keys().cloned().collect();
    assert_eq!(names.len(), 2);
    assert!(
        !names.contains(&format!("key-{}", start().as_second())),
        "{names:?}"
    );
    // Removing a key revokes its tokens, even those that have not expired.
    let mut without = next.clone();
    without["data"]
        .as_object_mut()
        .unwrap()
        .remove(&format!("key-{}", start().as_second()));
    *fixture.now.lock() = start();
    fixture
        .put("secrets", Some(keys::NAMESPACE), keys::NAME, &without)
        .await;
    assert!(
        fixture
            .authenticate(&old, &[])
            .unwrap_err()
            .ends_with("signature is invalid")
    );
}
