//! Authentication, authorization and admission. Authenticators and authorizers work from memory and never wait for I/O.
//!
//! - [`certificate`], [`bootstrap`], [`statictoken`]: authenticators
//! - [`masters`], [`rbac`]: authorizers
//! - [`reviews`]: SubjectAccessReview, TokenReview and related kinds
//! - [`serviceaccount`]: service account tokens and their authenticator
//! - [`chain`]: chains of authenticators and of authorizers
//! - [`denial`]: the 403 Forbidden error
//! - [`impersonation`]: the `Impersonate-*` headers
//! - [`token`]: secret strings with constant-time comparison and redacted output

pub mod bootstrap;
pub mod certificate;
pub mod chain;
pub mod denial;
pub mod impersonation;
pub mod masters;
pub mod rbac;
pub mod reviews;
pub mod serviceaccount;
pub mod statictoken;
pub mod token;

use std::sync::Arc;

use jiff::Timestamp;

pub use crate::user::UserInfo;

/// The wall clock, injected by the code that builds the server.
pub type Clock = Arc<dyn Fn() -> Timestamp + Send + Sync>;

/// The issuer of service account tokens, and their default audience. In-cluster clients know the API server by this name.
pub const ISSUER: &str = "https://kubernetes.default.svc";
/// The user name of anonymous requests.
pub const ANONYMOUS: &str = "system:anonymous";
/// The group of anonymous requests.
pub const UNAUTHENTICATED: &str = "system:unauthenticated";
/// The group of all authenticated users.
pub const AUTHENTICATED: &str = "system:authenticated";
/// The superuser group, whose members are allowed every request.
pub const MASTERS: &str = "system:masters";

/// The credentials that a request and its connection present.
pub struct Credentials<'a> {
    /// The client certificate in DER, already verified against the server's CA by TLS.
    pub certificate: Option<&'a [u8]>,
    /// The token of `Authorization: Bearer`.
    pub bearer: Option<&'a str>,
    /// The accepted audiences, of which a bearer token must have one. If empty, the token must be for this server.
    pub audiences: &'a [String],
}

/// The error for a credential that was presented but is invalid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct BadCredential(pub String);

/// Maps credentials to a user.
pub trait Authenticator: Send + Sync {
    /// Returns the user, or `None` if this authenticator does not recognize the credentials, so that the next one in the
    /// chain is tried.
    fn authenticate(
        &self,
        credentials: &Credentials<'_>,
    ) -> Result<Option<UserInfo>, BadCredential>;

    /// Returns a generation counter that changes when an identity from this authenticator may have been revoked. Callers
    /// that cache an identity must then authenticate again.
    fn edition(&self) -> u64 {
        0
    }

    /// Returns whether a bearer token is from a person's login. Those expire within minutes, and that does not end a relayed stream.
    fn is_login(&self, _bearer: &str) -> bool {
        false
    }

    /// Returns whether the token of a login would still be accepted as `user` if it had not expired.
    fn login_holds(&self, _bearer: &str, _user: &UserInfo) -> bool {
        true
    }

    /// Returns the audiences of a bearer token, or `None` if this authenticator knows none. Such a token is for this server.
    fn audiences(&self, _bearer: &str) -> Option<Vec<String>> {
        None
    }
}

/// The request attributes that authorizers evaluate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attributes {
    /// `get`, `list`, `watch`, `create`, `update`, `patch`, `delete` or `deletecollection`. For a non-resource request, it is
    /// the HTTP method in lower case.
    pub verb: String,
    /// The API group, which is empty for the core group.
    pub group: String,
    /// The API version.
    pub version: String,
    /// The plural resource name, which is empty for a non-resource request.
    pub resource: String,
    /// The subresource, which is empty for a request on the object itself.
    pub subresource: String,
    /// The namespace, which is empty for cluster-scoped resources and for requests across all namespaces.
    pub namespace: String,
    /// The object's name. It is empty for a collection, unless a list or watch selects one object by `metadata.name`.
    pub name: String,
    /// The URL path of a non-resource request, such as `/healthz`.
    pub path: String,
    /// The `labelSelector` query parameter.
    pub label_selector: Option<String>,
    /// The `fieldSelector` query parameter.
    pub field_selector: Option<String>,
}

/// The decision of one authorizer.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// The request is allowed, and later authorizers are not consulted.
    Allow,
    /// The next authorizer decides. A request that no authorizer allows is forbidden.
    NoOpinion,
    /// The request is denied, and later authorizers are not consulted. The client sees the reason.
    Deny(String),
}

/// Decides whether a user may make a request.
pub trait Authorizer: Send + Sync {
    /// Returns the decision for this user and request.
    fn authorize(&self, user: &UserInfo, attributes: &Attributes) -> Decision;

    /// Returns the reason why [`authorize`](Self::authorize) allows a request, for access reviews. It may be empty.
    fn why_allowed(&self, _user: &UserInfo, _attributes: &Attributes) -> String {
        String::new()
    }

    /// Returns the user's permissions in a namespace, as far as RBAC rules can express them.
    fn rules(&self, _user: &UserInfo, _namespace: &str) -> Rules {
        Rules::default()
    }
}

/// A user's permissions, as SelfSubjectRulesReview reports them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// The rules that apply to the user.
    pub rules: Vec<rbac::PolicyRule>,
    /// The reason why the list of rules is incomplete, if it is.
    pub incomplete: Option<String>,
}

/// An admission plugin, which can reject or mutate each write before it is stored.
pub trait Admission: Send + Sync {
    /// Admits one write, or rejects it with an `Err`. `old` is `None` for a create, and `new` is `None` for a delete.
    fn admit(
        &self,
        user: &UserInfo,
        attributes: &Attributes,
        old: Option<&serde_json::Value>,
        new: Option<&mut serde_json::Value>,
    ) -> Result<(), crate::status::StatusError>;

    /// Returns the texts of `Warning` headers about an object that was admitted for a create or an update.
    fn warnings(&self, _attributes: &Attributes, _object: &serde_json::Value) -> Vec<String> {
        Vec::new()
    }

    /// Returns the texts of `Warning` headers about a deletion that does not orphan the object's dependents.
    fn deletion_warnings(
        &self,
        _attributes: &Attributes,
        _object: &serde_json::Value,
    ) -> Vec<String> {
        Vec::new()
    }

    /// Returns further warnings for a dry run, which say what the write would lead to.
    fn dry_run_warnings(
        &self,
        _user: &UserInfo,
        _attributes: &Attributes,
        _object: &serde_json::Value,
    ) -> Vec<String> {
        Vec::new()
    }
}

/// A hook that is called for every served request, for example to record heartbeats. It runs on the request's task and must
/// not block.
pub trait Observer: Send + Sync {
    /// Records one request and its status code. `user` is the authenticated sender, not an impersonated user.
    fn served(&self, user: &Arc<UserInfo>, attributes: &Attributes, code: u16);
}
