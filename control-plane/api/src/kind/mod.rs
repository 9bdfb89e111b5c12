//! The table of kinds: everything that the generic server knows about what it serves.
//!
//! - [`registry`](self): all of them, as they come and go
//! - [`derivation`](Derivation): kinds that are made of others
//! - [`asked`](Review): kinds of which nothing is stored: reviews and deeds
//! - [`part`](Subresource): parts of objects with paths of their own

mod action;
mod registry;
mod subresource;
mod virtual_kind;

use std::{borrow::Cow, sync::Arc};

pub use action::{Deed, Review, done};
use evenkeel_shared::{field::FieldError, json::path::JsonPath};
use evenkeel_store::Resource;
use jiff::Timestamp;
use serde_json::Value;
pub use subresource::{Elsewhere, Parameters, Subresource, SubresourceKind};
use tokio_util::sync::CancellationToken;
pub use virtual_kind::{Derivation, Surroundings};

pub use self::registry::{Registry, Table};
use crate::{packed::Packed, protobuf, schema::TypeRef, status::Failure, user::UserInfo};

/// Whether objects of a kind live in namespaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KindScope {
    /// In a namespace.
    Namespaced,
    /// In none.
    Cluster,
}

/// Which names the objects of a kind may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameRule {
    /// Dot-separated lower-case labels, 253 bytes at most: most kinds.
    DnsSubdomain,
    /// One lower-case label, 63 bytes at most: namespaces, services.
    DnsLabel,
    /// Whatever fits in a path segment: the RBAC kinds.
    PathSegment,
}

/// One column of the Table that `kubectl get` prints.
#[derive(Clone)]
pub struct Column {
    /// The head of the column.
    pub name: Cow<'static, str>,
    /// `string`, `integer`, `number`, `boolean` or `date`.
    pub type_: Cow<'static, str>,
    /// `int32`, `date-time`, …; mostly empty.
    pub format: Cow<'static, str>,
    /// 0 is always shown, 1 with `-o wide`.
    pub priority: i32,
    /// What it shows, for people.
    pub description: Cow<'static, str>,
    /// Where its values come from.
    pub cell: Cell,
}

/// Where the value of a cell comes from. The name column (`Name`, format `name`) is always first and not listed, unless
/// a kind lists it where it wants it; an `Age` column is listed like any other.
#[derive(Clone)]
pub enum Cell {
    /// A pointer into the object (`/spec/syncMode`); absent is an empty cell.
    Pointer(&'static str),
    /// The first value that a path of a definition finds.
    Path(Arc<JsonPath>),
    /// Time since `/metadata/creationTimestamp`.
    Age,
    /// Computed from the object.
    Computed(fn(&Value, Timestamp) -> Value),
}

/// What a request is about, for hooks.
#[derive(Clone, Debug)]
pub struct RequestContext {
    /// Who asks.
    pub user: Arc<UserInfo>,
    /// Of the object; `None` for kinds without.
    pub namespace: Option<String>,
    /// Of the object; `None` before it has one.
    pub name: Option<String>,
    /// `None` for the object itself.
    pub subresource: Option<String>,
    /// The time of the request.
    pub now: Timestamp,
    /// Nothing will be stored.
    pub dry_run: bool,
    /// On creation: the client gave the object labels. Defaults may have added some since.
    pub labelled: bool,
}

/// What differs between kinds beyond data. All hooks are synchronous and pure: they see the object and the request.
/// Objects are whole (`apiVersion`, `kind`, `metadata`, …). Every hook has a default that does nothing.
pub trait Strategy: Send + Sync {
    /// What its row in a table says of an object that is done, for clients that hide such ones.
    fn row_conditions(&self, _object: &Value) -> Option<Value> {
        None
    }

    /// Drops the fields that the kind does not know, `metadata` aside, and gives their paths. Runs on everything that
    /// is decoded, before defaults are filled in.
    fn prune(&self, _object: &mut Value) -> Vec<String> {
        Vec::new()
    }

    /// Fills in what the client left out. Runs on everything that is decoded, before validation, and after patches.
    fn default(&self, _object: &mut Value) {}

    /// The same for what comes out of a server-side apply.
    fn default_applied(&self, object: &mut Value) {
        self.default(object);
    }

    /// Sets what only the server may set on creation, and clears what the client may not.
    fn prepare_create(&self, _ctx: &RequestContext, _object: &mut Value) -> Result<(), Failure> {
        Ok(())
    }

    /// The same for a write to the main resource of an object that exists. `status` is already put back where the
    /// kind has a status subresource.
    fn prepare_update(
        &self,
        _ctx: &RequestContext,
        _new: &mut Value,
        _old: &Value,
    ) -> Result<(), Failure> {
        Ok(())
    }

    /// Completes a status that is written: what a client may leave out and is kept.
    fn prepare_status(&self, _ctx: &RequestContext, _new: &mut Value, _old: &Value) {}

    /// What is wrong with an object.
    fn validate(&self, _object: &Value) -> Vec<FieldError> {
        Vec::new()
    }

    /// Runs beside `validate` when there is an older state: immutable fields, transitions.
    fn validate_update(&self, _new: &Value, _old: &Value) -> Vec<FieldError> {
        Vec::new()
    }

    /// Finds what is wrong with a whole object, and with its change when there is an older state. `errors`: what was
    /// found in its metadata.
    fn check(&self, new: &Value, old: Option<&Value>, errors: &mut Vec<FieldError>) {
        errors.extend(self.validate(new));
        if let Some(old) = old {
            errors.extend(self.validate_update(new, old));
        }
    }

    /// The same for a change that was made through a part, `status` and `scale` among them.
    fn check_part(&self, _part: &str, new: &Value, old: &Value, errors: &mut Vec<FieldError>) {
        self.check(new, Some(old), errors);
    }

    /// What else is wrong with a status that a client reports. The controllers of this process are not held to it: they
    /// sum up what members say, which may go back when something moves from one to another.
    fn check_reported(&self, _new: &Value, _old: &Value, _errors: &mut Vec<FieldError>) {}

    /// What is unwise about an object, or about its change when there is an older state: texts for Warning headers.
    fn warnings(&self, _new: &Value, _old: Option<&Value>) -> Vec<String> {
        Vec::new()
    }

    /// What else is wrong with a body that names another kind than its URL.
    fn check_mistaken(&self, _object: &Value) -> Vec<FieldError> {
        Vec::new()
    }

    /// A write that changes only what is volatile (a lease's renewal): held in memory, checkpointed coarsely, and no
    /// new resourceVersion.
    fn is_volatile(&self, _new: &Value, _old: &Value) -> bool {
        false
    }

    /// Whether the change from `old` to `new` counts as a new generation. Default: anything outside `metadata` and
    /// `status`.
    fn bumps_generation(&self, new: &Value, old: &Value) -> bool {
        fn content(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
            let fields = object.as_object().into_iter().flatten();
            fields.filter(|(name, _)| {
                !matches!(name.as_str(), "metadata" | "status" | "apiVersion" | "kind")
            })
        }
        !content(new).eq(content(old))
    }

    /// May this object be deleted at all? (`default` and the `kube-` namespaces may not.)
    fn validate_delete(&self, _ctx: &RequestContext, _object: &Value) -> Result<(), Failure> {
        Ok(())
    }

    /// Whether the mark of a deletion counts as a new generation, where generations are counted.
    fn deletion_bumps_generation(&self) -> bool {
        true
    }

    /// Whether what is deleted is told to stop before it goes. Nothing runs here: it goes at once, and the answer shows
    /// that it was told.
    fn is_stopped_first(&self) -> bool {
        false
    }

    /// What a DELETE does beyond the general rule, e.g. a namespace turns Terminating. Called when the object gets its
    /// deletionTimestamp.
    fn begin_delete(&self, _object: &mut Value) {}

    /// Fields of the metadata that a write to the status leaves as they are, though it may change the others.
    fn kept_by_status(&self) -> &'static [&'static str] {
        &[]
    }

    /// Large fields that a write of the status need not read when it leaves them as they are: no default, rule or
    /// admission of such a write looks from them at others or from others at them, and none is selectable or converted.
    fn independent_fields(&self) -> &'static [evenkeel_shared::json::parse::Path] {
        &[]
    }

    /// Kinds whose dependents stay when a DELETE does not say what becomes of them: the text of the warning that goes
    /// with it, empty when there is none.
    fn orphans_by_default(&self) -> Option<&'static str> {
        None
    }

    /// Whether an object that is being deleted has to stay although it has no finalizers in its metadata (a namespace
    /// that still has some in its spec).
    fn holds_deletion(&self, _object: &Value) -> bool {
        false
    }
}

/// A strategy without any hook.
pub struct Plain;
impl Strategy for Plain {}

/// How objects of a kind come to be.
#[derive(Clone)]
pub enum Storage {
    /// In the store, with all verbs.
    Stored,
    /// POST only, answered by a review.
    Review(Arc<dyn Review>),
    /// POST only: it changes other objects.
    Deed(Arc<dyn Deed>),
    /// Nowhere: made of others when they are read.
    Derived(Arc<dyn Derivation>),
}

impl Storage {
    /// Whether there is nothing but POST.
    pub(crate) fn is_asked(&self) -> bool {
        matches!(self, Self::Review(_) | Self::Deed(_))
    }
}

/// Where a selectable field is found.
#[derive(Clone, Copy, Debug)]
pub struct FieldPlace {
    /// The selectable field.
    pub field: &'static str,
    /// The dotted path in the object.
    pub path: &'static str,
    /// What it is compared as when it is absent.
    pub absent: &'static str,
}

/// How the versions of a kind that is served in several become each other. One version is the one that is stored.
pub trait Conversion: Send + Sync {
    /// `group/version` of what is stored.
    fn storage_version(&self) -> &str;

    /// Whether stored objects may differ from what this version serves in more than their `apiVersion`.
    fn changes_what_is_read(&self) -> bool;

    /// Makes an object of this version what is stored; the caller sets `apiVersion`.
    fn store(&self, object: &mut Value);

    /// Makes a stored object, still with the `apiVersion` in which it was written, one of this version.
    fn read(&self, object: &mut Value);

    /// The merge schema of another version, by its `group/version`.
    fn merge_schema(&self, api_version: &str) -> Option<TypeRef>;
}

/// One kind in one version.
#[derive(Clone)]
pub struct Kind {
    /// API group; empty for the core.
    pub group: &'static str,
    /// API version.
    pub version: &'static str,
    /// The kind, as objects have it.
    pub kind: &'static str,
    /// As paths have it.
    pub plural: &'static str,
    /// For people who type one.
    pub singular: &'static str,
    /// The kind of lists; `None`: its own with `List` behind it.
    pub list_kind: Option<&'static str>,
    /// For people who type little.
    pub short_names: &'static [&'static str],
    /// Groups of kinds that people ask for at once: `all`.
    pub categories: &'static [&'static str],
    /// Whether objects live in namespaces.
    pub scope: KindScope,
    /// Which names objects may have.
    pub names: NameRule,
    /// What `kubectl get` prints.
    pub columns: Vec<Column>,
    /// Parts with paths of their own.
    pub subresources: Vec<Subresource>,
    /// Field selectors beyond `metadata.name` and `metadata.namespace`, as dotted paths (`status.phase`).
    pub selectable_fields: &'static [&'static str],
    /// Those of them that lie elsewhere than their name says, or that are not empty when absent.
    pub field_places: &'static [FieldPlace],
    /// What differs beyond data.
    pub strategy: Arc<dyn Strategy>,
    /// How objects come to be.
    pub storage: Storage,
    /// Kubernetes' own kinds: strategic merge patch is offered, list items carry no kind, and kind and apiVersion may
    /// be left out of a body. The others behave as custom resources do.
    pub builtin: bool,
    /// `metadata.generation` is kept by the server.
    pub generation: bool,
    /// PUT without a resourceVersion overwrites.
    pub unconditional_update: bool,
    /// An update is checked as a whole once more, and clients see what is wrong with its metadata once more.
    pub rechecked: bool,
    /// PUT on a name that is not there creates it.
    pub create_on_update: bool,
    /// DELETE answers the object and not a Status.
    pub delete_answers_object: bool,
    /// DELETE on the collection is served. Namespaces do not have it.
    pub delete_collection: bool,
    /// What server-side apply and strategic merge go by. `None`: all lists are atomic, all maps granular.
    pub schema: Option<TypeRef>,
    /// Kinds that are served in several versions, or whose schema changed since objects were written.
    pub conversion: Option<Arc<dyn Conversion>>,
    /// Group and plural of the kind whose objects these are, in another shape: one thing in two groups.
    pub home: Option<(&'static str, &'static str)>,
    /// What clients are warned of when they use this version.
    pub deprecation: Option<Arc<str>>,
    /// It is made by a CustomResourceDefinition, and goes with it.
    pub custom: bool,
    /// Cancelled when another state of the kind takes its place, or it goes: its watches end then.
    pub replaced: Option<CancellationToken>,
    /// The `openAPIV3Schema` that OpenAPI documents show, as JSON. `None`: that of a built-in kind is among the server's
    /// definitions; in an object of another kind there may be anything.
    pub openapi: Option<Packed>,
    /// What its objects hold is shown to nobody who cannot read them: no error has anything of a body or an object.
    pub confidential: bool,
    /// Reads the kind's protobuf message. `None`: JSON and YAML bodies only.
    pub protobuf: Option<protobuf::Decoder>,
}

impl Kind {
    /// A stored, namespaced kind with nothing special; the fields are public for the rest.
    pub fn new(
        group: &'static str,
        version: &'static str,
        kind: &'static str,
        plural: &'static str,
        singular: &'static str,
    ) -> Self {
        Self {
            group,
            version,
            kind,
            plural,
            singular,
            list_kind: None,
            short_names: &[],
            categories: &[],
            scope: KindScope::Namespaced,
            names: NameRule::DnsSubdomain,
            columns: vec![Column {
                name: "Age".into(),
                type_: "date".into(),
                format: "".into(),
                priority: 0,
                description: "Time since the object was created.".into(),
                cell: Cell::Age,
            }],
            subresources: Vec::new(),
            selectable_fields: &[],
            field_places: &[],
            strategy: Arc::new(Plain),
            storage: Storage::Stored,
            builtin: false,
            generation: true,
            unconditional_update: false,
            rechecked: false,
            create_on_update: false,
            delete_answers_object: false,
            delete_collection: true,
            schema: None,
            conversion: None,
            home: None,
            deprecation: None,
            custom: false,
            replaced: None,
            openapi: None,
            confidential: false,
            protobuf: None,
        }
    }

    /// What the store calls it.
    pub fn resource(&self) -> Resource {
        let (group, plural) = self.home.unwrap_or((self.group, self.plural));
        Resource::new(group, plural)
    }

    /// `v1`, `apps/v1`.
    pub fn api_version(&self) -> String {
        if self.group.is_empty() {
            self.version.into()
        } else {
            format!("{}/{}", self.group, self.version)
        }
    }

    /// The kind of its lists.
    pub fn list_kind(&self) -> Cow<'static, str> {
        match self.list_kind {
            Some(kind) => kind.into(),
            None => format!("{}List", self.kind).into(),
        }
    }

    /// A subresource by its name.
    pub fn subresource(&self, name: &str) -> Option<&Subresource> {
        self.subresources
            .iter()
            .find(|subresource| subresource.name == name)
    }

    /// Where a selectable field is found: by default where its name says, and empty when absent.
    pub fn field_place(&self, field: &'static str) -> FieldPlace {
        let place = self.field_places.iter().find(|place| place.field == field);
        place.copied().unwrap_or(FieldPlace {
            field,
            path: field,
            absent: "",
        })
    }

    /// The merge schema; untyped when the kind has none.
    pub fn merge_schema(&self) -> TypeRef {
        self.schema.clone().unwrap_or_else(TypeRef::untyped)
    }

    /// The message of a kind whose objects are typed ones.
    pub(crate) fn native(&self) -> Option<crate::messages::MessageId> {
        let decoder = self.protobuf.filter(|_| self.builtin);
        decoder.and_then(protobuf::Decoder::message)
    }

    /// Whether the status is a part of its own.
    pub fn has_status(&self) -> bool {
        self.subresources
            .iter()
            .any(|subresource| matches!(subresource.kind, SubresourceKind::Status))
    }
}
