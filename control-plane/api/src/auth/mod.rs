//! Who asks, and whether they may. Authenticators and authorizers answer from memory and never wait.
//!
//! - [`certificate`], [`bootstrap`], [`statictoken`]: authenticators
//! - [`masters`], [`rbac`]: authorizers
//! - [`reviews`]: the kinds by which clients ask
//! - [`serviceaccount`]: tokens of service accounts
//! - [`chain`]: several of each in a row
//! - [`denial`]: the text of a 403
//! - [`impersonation`]: acting as somebody else
//! - [`token`]: secrets that are compared and never shown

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

/// The wall clock of the shell that assembles a server.
pub type Clock = Arc<dyn Fn() -> Timestamp + Send + Sync>;

/// Who signs, and the audience of whom nobody says for whom they are: the name that clients in clusters know.
pub const ISSUER: &str = "https://kubernetes.default.svc";
/// Who nobody is.
pub const ANONYMOUS: &str = "system:anonymous";
/// The group of those who showed nothing.
pub const UNAUTHENTICATED: &str = "system:unauthenticated";
/// The group of everybody who showed something good.
pub const AUTHENTICATED: &str = "system:authenticated";
/// May do everything.
pub const MASTERS: &str = "system:masters";

/// What a connection and a request bring to prove an identity.
pub struct Credentials<'a> {
    /// The client certificate in DER, already verified against the server's CA by TLS.
    pub certificate: Option<&'a [u8]>,
    /// The token of `Authorization: Bearer`.
    pub bearer: Option<&'a str>,
    /// For whom a bearer token must be; one of them will do. Empty: for this server.
    pub audiences: &'a [String],
}

/// A credential was given and is not good.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct BadCredential(pub String);

/// Says whose credentials are.
pub trait Authenticator: Send + Sync {
    /// `None`: this authenticator knows nothing of the credentials given; the next one is asked, and at the end the
    /// request is anonymous.
    fn authenticate(
        &self,
        credentials: &Credentials<'_>,
    ) -> Result<Option<UserInfo>, BadCredential>;

    /// A number that changes when somebody may not be any more who this authenticator said: whoever remembers what it said
    /// asks again then.
    fn edition(&self) -> u64 {
        0
    }

    /// For whom a bearer token of this authenticator's is. `None`: it has no say in that; such tokens are for this server.
    fn audiences(&self, _bearer: &str) -> Option<Vec<String>> {
        None
    }
}

/// What is asked for, in the words of RBAC.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Attributes {
    /// `get`, `list`, `watch`, `create`, `update`, `patch`, `delete`, `deletecollection`; for paths the lower-case
    /// method.
    pub verb: String,
    /// API group; empty for the core.
    pub group: String,
    /// API version.
    pub version: String,
    /// Plural; empty for a request that names no resource.
    pub resource: String,
    /// Empty for the object itself.
    pub subresource: String,
    /// Empty across namespaces, and for what has none.
    pub namespace: String,
    /// Empty for a collection.
    pub name: String,
    /// Set when `resource` is empty (`/healthz`).
    pub path: String,
    /// A list or watch limited to one object by `fieldSelector=metadata.name=…` carries that name in `name`.
    pub label_selector: Option<String>,
    /// As the query has it.
    pub field_selector: Option<String>,
}

/// What one authorizer says.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Decision {
    /// It may be done; nobody else is asked.
    Allow,
    /// Ask the next one; denied when nobody allows.
    NoOpinion,
    /// Denied whatever others would say; the reason is shown to the client.
    Deny(String),
}

/// Says whether a user may do something.
pub trait Authorizer: Send + Sync {
    /// Whether this user may do this.
    fn authorize(&self, user: &UserInfo, attributes: &Attributes) -> Decision;

    /// Why [`authorize`](Self::authorize) allows this, for access reviews. Empty: nothing worth saying.
    fn why_allowed(&self, _user: &UserInfo, _attributes: &Attributes) -> String {
        String::new()
    }

    /// What a user may in a namespace, as far as rules can say it.
    fn rules(&self, _user: &UserInfo, _namespace: &str) -> Rules {
        Rules::default()
    }
}

/// What a user may, as a list of rules.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules {
    /// Each allows what it lists.
    pub rules: Vec<rbac::PolicyRule>,
    /// Why these rules are not the whole truth.
    pub incomplete: Option<String>,
}

/// Looks at every write before it is made and may refuse it, or change it. Sees old and new state (`None`: absent).
pub trait Admission: Send + Sync {
    /// Looks at one write; an `Err` refuses it.
    fn admit(
        &self,
        user: &UserInfo,
        attributes: &Attributes,
        old: Option<&serde_json::Value>,
        new: Option<&mut serde_json::Value>,
    ) -> Result<(), crate::status::Failure>;

    /// Returns the texts of `Warning` headers about an object that was admitted for a create or an update.
    fn warnings(&self, _attributes: &Attributes, _object: &serde_json::Value) -> Vec<String> {
        Vec::new()
    }
}

/// Is told of every request that was served: who sent it, whomever they acted as, what, and the status code. For
/// heartbeats. Runs on the request's task and must not block.
pub trait Observer: Send + Sync {
    /// Is told of one request.
    fn served(&self, user: &Arc<UserInfo>, attributes: &Attributes, code: u16);
}
