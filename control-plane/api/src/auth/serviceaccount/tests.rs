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
    status::Failure,
};

fn start() -> Timestamp {
    "2030-01-01T00:00:00Z".parse().unwrap()
}

struct World {
    store: Store,
    now: Arc<Mutex<Timestamp>>,
    accounts: ServiceAccounts,
    action: crate::kind::Subresource,
}

impl World {
    /// Creates a store with signing keys, a ServiceAccount, and objects to bind tokens to.
    async fn new() -> Self {
        let store = Store::in_memory(StoreOptions::without_attributes());
        let now = Arc::new(Mutex::new(start()));
        let clock = Arc::clone(&now);
        let keys = Keys::new(store.clone());
        let world = Self {
            accounts: ServiceAccounts::new(
                store.clone(),
                keys.clone(),
                Arc::new(move || *clock.lock()),
            ),
            action: action(store.clone(), keys),
            store,
            now,
        };
        let secret = keys::settle(&Value::Null, start()).unwrap().unwrap();
        world
            .put("secrets", Some("kube-system"), keys::NAME, &secret)
            .await;
        world
            .put(
                "serviceaccounts",
                Some("ns"),
                "robot",
                &named("robot", "u1"),
            )
            .await;
        world
            .put("secrets", Some("ns"), "s", &named("s", "u2"))
            .await;
        world.put("nodes", None, "n", &named("n", "u3")).await;
        let mut pod = named("p", "u4");
        pod["spec"]["serviceAccountName"] = "robot".into();
        world.put("pods", Some("ns"), "p", &pod).await;
        pod["spec"]["serviceAccountName"] = "other".into();
        world.put("pods", Some("ns"), "q", &pod).await;
        world
    }

    async fn change(&self, plural: &str, namespace: Option<&str>, name: &str, change: Change) {
        let key = Key::new(Resource::new("", plural), namespace, name);
        let standing = self.store.get(&key);
        let write = Write {
            precondition: standing.map_or(Precondition::Absent, |object| {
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

    fn ask(&self, name: &str, spec: &Value) -> Result<Value, Failure> {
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
        let answer = review.review(ctx, json!({"spec": spec}));
        answer.now_or_never().expect("an immediate result")
    }

    fn token(&self, spec: &Value) -> String {
        let answer = self.ask("robot", spec).unwrap();
        answer["status"]["token"].as_str().unwrap().to_owned()
    }

    fn whose(&self, token: &str, audiences: &[String]) -> Result<Option<UserInfo>, String> {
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

    fn pass(&self, seconds: i64) {
        let mut now = self.now.lock();
        *now += SignedDuration::from_secs(seconds);
    }
}

fn named(name: &str, uid: &str) -> Value {
    json!({"metadata": {"name": name, "uid": uid}})
}

#[tokio::test]
async fn a_token_is_its_accounts() {
    let world = World::new().await;
    let answer = world.ask("robot", &json!({})).unwrap();
    assert_eq!(
        answer["spec"],
        json!({"audiences": [ISSUER], "expirationSeconds": 3600})
    );
    assert_eq!(answer["metadata"]["name"], "robot");
    assert_eq!(
        answer["status"]["expirationTimestamp"],
        "2030-01-01T01:00:00Z"
    );
    let token = answer["status"]["token"].as_str().unwrap();
    let user = world.whose(token, &[]).unwrap().unwrap();
    assert_eq!(user.name, "system:serviceaccount:ns:robot");
    assert_eq!(user.uid, "u1");
    assert_eq!(
        user.groups,
        ["system:serviceaccounts", "system:serviceaccounts:ns"]
    );
    let id = &user.extra["authentication.kubernetes.io/credential-id"][0];
    assert!(id.starts_with("JTI="), "{id}");
    world.pass(3599);
    assert!(world.whose(token, &[]).is_ok());
    world.pass(1);
    assert!(
        world
            .whose(token, &[])
            .unwrap_err()
            .ends_with("it has expired")
    );
}

#[tokio::test]
async fn what_is_asked_for_badly_is_refused() {
    let world = World::new().await;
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
            "cannot bind token to object of type /v1, Kind=ConfigMap",
        ),
    ] {
        let failure = world.ask(account, &spec).unwrap_err();
        assert_eq!(failure.code, code, "{spec}: {}", failure.message);
        assert!(
            failure.message.contains(expected),
            "{spec}: {}",
            failure.message
        );
    }
    // The lifetime is capped at `MAX_LIFETIME`, because keys are not kept for longer.
    let answer = world
        .ask("robot", &json!({"expirationSeconds": 4_294_967_296_i64}))
        .unwrap();
    assert_eq!(
        answer["status"]["expirationTimestamp"],
        "2031-01-01T00:00:00Z"
    );
}

#[tokio::test]
async fn a_token_ends_with_what_it_is_for() {
    let world = World::new().await;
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
        let token = world.token(&bound(kind, name));
        let user = world.whose(&token, &[]).unwrap().unwrap();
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
        world
            .put(plural, namespace, name, &named(name, "other"))
            .await;
        let why = world.whose(&token, &[]).unwrap_err();
        assert!(why.ends_with("its bound object was deleted"), "{why}");
    }
    let token = world.token(&json!({}));
    world
        .put(
            "serviceaccounts",
            Some("ns"),
            "robot",
            &named("robot", "u9"),
        )
        .await;
    let why = world.whose(&token, &[]).unwrap_err();
    assert!(why.ends_with("the account was deleted"), "{why}");
    world
        .change("serviceaccounts", Some("ns"), "robot", Change::Delete)
        .await;
    assert!(world.whose(&token, &[]).is_err());
}

#[tokio::test]
async fn a_token_is_for_its_audiences() {
    let world = World::new().await;
    let texts = |texts: &[&str]| {
        texts
            .iter()
            .map(|&text| text.to_owned())
            .collect::<Vec<_>>()
    };
    let token = world.token(&json!({"audiences": ["vault", "mesh"]}));
    assert_eq!(
        world.accounts.audiences(&token),
        Some(texts(&["vault", "mesh"]))
    );
    for (audiences, good) in [
        (texts(&[]), false),
        (texts(&["other"]), false),
        (texts(&["other", "mesh"]), true),
    ] {
        assert_eq!(
            world.whose(&token, &audiences).is_ok(),
            good,
            "{audiences:?}"
        );
    }
}

#[tokio::test]
async fn what_no_key_signed_is_refused() {
    let world = World::new().await;
    let token = world.token(&json!({}));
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
            !matches!(world.whose(&forged, &[]), Ok(Some(_))),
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
        assert_eq!(world.whose(&other, &[]), Ok(None), "{other}");
    }
}

#[tokio::test]
async fn keys_follow_each_other_and_old_tokens_stay_good() {
    let world = World::new().await;
    let key = Key::new(
        Resource::new("", "secrets"),
        Some(keys::NAMESPACE),
        keys::NAME,
    );
    let standing =
        || serde_json::from_slice::<Value>(&world.store.get(&key).unwrap().json).unwrap();
    assert_eq!(keys::settle(&standing(), start()).unwrap(), None);
    let year = 365 * 24 * 3600;
    let old = world.token(&json!({"expirationSeconds": year}));
    world.pass(90 * 24 * 3600);
    let next = keys::settle(&standing(), *world.now.lock())
        .unwrap()
        .expect("a successor");
    assert_eq!(next["data"].as_object().unwrap().len(), 2);
    world
        .put("secrets", Some(keys::NAMESPACE), keys::NAME, &next)
        .await;
    let new = world.token(&json!({"expirationSeconds": year}));
    let head = |token: &str| token.split('.').next().unwrap().to_owned();
    assert_ne!(head(&old), head(&new));
    assert!(world.whose(&old, &[]).is_ok() && world.whose(&new, &[]).is_ok());
    // The first key is removed after its last token has expired.
    world.pass(year + 1);
    let last = keys::settle(&standing(), *world.now.lock())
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
    *world.now.lock() = start();
    world
        .put("secrets", Some(keys::NAMESPACE), keys::NAME, &without)
        .await;
    assert!(
        world
            .whose(&old, &[])
            .unwrap_err()
            .ends_with("its signature is invalid")
    );
}
