//! The sign-in links of the web UI, and the sessions that they start.
//!
//! Each is an object in the store that the API does not serve, named by the digest of its secret. So all replicas know it, and a
//! backup holds no usable credential.

use std::{sync::Arc, time::Duration};

use base64::{Engine as _, prelude::BASE64_URL_SAFE_NO_PAD};
use evenkeel_api::{
    auth::{Authenticator, BadCredential, Credentials, UserInfo},
    status::StatusError,
};
use evenkeel_control_plane_common::{admin_route::internal, clock};
use evenkeel_store::{
    Attributes, Body, Change, CommitError, Key, ListQuery, Object, Precondition, Resource, Scope,
    Store, Write,
};
use http::StatusCode;
use jiff::Timestamp;
use serde::{Deserialize, Serialize};
use sha2::{Digest as _, Sha256};

use crate::registration::ClusterIndex;

const SESSION_LIFETIME: Duration = Duration::from_hours(8);
/// The most links and sessions of one user. A new one replaces that which expires first.
const MAX_PER_USER: usize = 20;
const LINK_PREFIX: &str = "evenkeel-link.";
const SESSION_PREFIX: &str = "evenkeel-session.";
/// The start of a stored object. The store inserts the resourceVersion after it.
const HEAD: &str = r#"{"metadata":{"#;

/// Who a link or a session is for.
#[derive(Serialize, Deserialize)]
struct Grant {
    user: String,
    groups: Vec<String>,
    expires: Timestamp,
    created: Timestamp,
    /// The client certificate that asked for the link, in base64. The grant is valid no longer than it is.
    certificate: String,
}

#[derive(Deserialize)]
struct Stored {
    grant: Grant,
}

/// Issues links, and authenticates the tokens of sessions.
pub struct Sessions {
    pub store: Store,
    pub index: Arc<ClusterIndex>,
    pub certificates: Arc<dyn Authenticator>,
}

fn resource() -> Resource {
    // No CRD can have this group.
    Resource::new("_evenkeel", "sessions")
}

fn key(secret: &str) -> Key {
    let digest = BASE64_URL_SAFE_NO_PAD.encode(Sha256::digest(secret));
    Key::new(resource(), None, &digest)
}

fn deletion(object: &Object) -> Write {
    Write {
        key: object.key.clone(),
        precondition: Precondition::At(object.revision),
        change: Change::Delete,
    }
}

/// Returns a new secret, and the write that stores its grant.
fn creation(prefix: &str, grant: &Grant) -> Result<(String, Write), StatusError> {
    let mut random = [0; 32];
    aws_lc_rs::rand::fill(&mut random).map_err(internal)?;
    let secret = format!("{prefix}{}", BASE64_URL_SAFE_NO_PAD.encode(random));
    let (key, grant) = (
        key(&secret),
        serde_json::to_string(grant).map_err(internal)?,
    );
    let body = Body {
        json: format!(r#"{HEAD}"name":"{}"}},"grant":{grant}}}"#, key.name()).into(),
        version_at: HEAD.len(),
        attributes: Attributes::default(),
    };
    let write = Write {
        key,
        precondition: Precondition::Absent,
        change: Change::Put(body),
    };
    Ok((secret, write))
}

impl Grant {
    /// Returns whether the grant has neither expired nor been revoked with its user.
    fn is_current(&self, index: &ClusterIndex) -> bool {
        let revoked = index.removals().revocations().current();
        self.expires > clock::now()
            && (revoked.users.get(&self.user)).is_none_or(|before| self.created >= *before)
    }
}

/// Returns how many links and sessions a user has.
pub fn count(store: &Store, index: &ClusterIndex, user: &str) -> usize {
    let is_own = |object: &Object| {
        serde_json::from_slice(&object.json)
            .is_ok_and(|Stored { grant }| grant.user == user && grant.is_current(index))
    };
    let listing = store.list(&Scope::all(resource()), &ListQuery::default(), &is_own);
    listing.map_or(0, |listing| listing.objects.len())
}

impl Sessions {
    fn valid_grant(&self, object: &Object) -> Option<Grant> {
        let Stored { grant } = serde_json::from_slice(&object.json).ok()?;
        let requester = Credentials {
            certificate: Some(&BASE64_URL_SAFE_NO_PAD.decode(&grant.certificate).ok()?),
            bearer: None,
            audiences: &[],
        };
        self.certificates.authenticate(&requester).ok()??;
        grant.is_current(&self.index).then_some(grant)
    }

    fn find(&self, prefix: &str, secret: &str) -> Option<(Arc<Object>, Grant)> {
        let object = self.store.get(&key(secret));
        let object = object.filter(|_| secret.starts_with(prefix))?;
        self.valid_grant(&object).map(|grant| (object, grant))
    }

    /// Returns the code of a link that starts one session of a user.
    pub async fn create_link(
        &self,
        user: String,
        groups: Vec<String>,
        lifetime: Duration,
        certificate: &[u8],
    ) -> Result<String, StatusError> {
        self.prune(&user).await;
        let grant = Grant {
            user,
            groups,
            expires: clock::now() + lifetime,
            created: clock::now(),
            certificate: BASE64_URL_SAFE_NO_PAD.encode(certificate),
        };
        let (code, write) = creation(LINK_PREFIX, &grant)?;
        self.store.commit(vec![write]).await.map_err(internal)?;
        Ok(code)
    }

    /// Deletes the grants that have ended, and makes room for one more of a user. The next call retries what fails.
    async fn prune(&self, user: &str) {
        let all = self
            .store
            .list(&Scope::all(resource()), &ListQuery::default(), &|_| true);
        let (mut ended, mut own) = (Vec::new(), Vec::new());
        for object in all.map_or_default(|listing| listing.objects) {
            match self.valid_grant(&object) {
                None => ended.push(object),
                Some(grant) if grant.user == user => own.push((grant.expires, object)),
                Some(_) => {}
            }
        }
        own.sort_by_key(|(expires, _)| std::cmp::Reverse(*expires));
        ended.extend(own.into_iter().skip(MAX_PER_USER - 1).map(|(_, old)| old));
        let commits = ended
            .iter()
            .map(|old| self.store.commit(vec![deletion(old)]));
        futures::future::join_all(commits).await;
    }

    /// Exchanges a link's code for the token of a session. The code is used up.
    pub async fn start(&self, code: &str) -> Result<String, StatusError> {
        let rejected = || {
            StatusError::new(
                StatusCode::UNAUTHORIZED,
                "Unauthorized",
                "This link has expired, or has been used. Print a new one.",
            )
        };
        // Another replica may have issued the link a moment ago.
        self.store.catch_up().await.map_err(internal)?;
        let (link, mut grant) = self.find(LINK_PREFIX, code).ok_or_else(rejected)?;
        grant.expires = clock::now() + SESSION_LIFETIME;
        let (token, write) = creation(SESSION_PREFIX, &grant)?;
        match self.store.commit(vec![deletion(&link), write]).await {
            Ok(_) => {
                tracing::info!(user = grant.user, "web UI session started");
                Ok(token)
            }
            Err(CommitError::Conflict { .. }) => Err(rejected()),
            Err(error) => Err(internal(error)),
        }
    }

    /// Ends a session. Any other token is left alone.
    pub async fn end(&self, token: &str) -> Result<(), StatusError> {
        let Some((session, _)) = self.find(SESSION_PREFIX, token) else {
            return Ok(());
        };
        match self.store.commit(vec![deletion(&session)]).await {
            Ok(_) | Err(CommitError::Conflict { .. }) => Ok(()),
            Err(error) => Err(internal(error)),
        }
    }
}

impl Authenticator for Sessions {
    fn authenticate(
        &self,
        credentials: &Credentials<'_>,
    ) -> Result<Option<UserInfo>, BadCredential> {
        let is_session = |token: &&str| token.starts_with(SESSION_PREFIX);
        let Some(token) = super::own_bearer(credentials).filter(is_session) else {
            return Ok(None);
        };
        let (_, grant) = self
            .find(SESSION_PREFIX, token)
            .ok_or_else(|| BadCredential("the session has ended".into()))?;
        Ok(Some(UserInfo {
            name: grant.user,
            groups: grant.groups,
            ..UserInfo::default()
        }))
    }
}
