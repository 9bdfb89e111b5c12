//! The description of a kind: everything that the generic server knows about a resource that it serves.
//!
//! - [`Registry`]: the served kinds, which can change at run time
//! - [`VirtualResource`]: kinds whose objects are computed from stored objects
//! - [`Review`], [`ActionHandler`]: POST-only kinds that are never stored
//! - [`Subresource`]: `status`, `scale` and other subresources

mod action;
mod registry;
mod subresource;
mod virtual_kind;

use std::{borrow::Cow, sync::Arc};

pub use action::{ActionHandler, Review, success_status};
use evenkeel_shared::{field::FieldError, json::path::JsonPath};
use evenkeel_store::Resource;
use jiff::Timestamp;
use serde_json::Value;
pub use subresource::{ConnectSubresource, Parameters, Subresource, SubresourceKind};
use tokio_util::sync::CancellationToken;
pub use virtual_kind::{ChangeTracker, VirtualResource};

pub use self::registry::{Registry, Table};
use crate::{packed::Packed, protobuf, schema::TypeRef, status::StatusError, user::UserInfo};

/// Whether objects of a kind live in namespaces.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum KindScope {
    /// Objects belong to a namespace.
    Namespaced,
    /// Objects are cluster-scoped.
    Cluster,
}

/// The validation rule for the names of a kind's objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NameRule {
    /// Dot-separated lower-case labels, 253 bytes at most: most kinds.
    DnsSubdomain,
    /// One lower-case label, 63 bytes at most: namespaces, services.
    DnsLabel,
    /// Any valid path segment: the RBAC kinds.
    PathSegment,
}

/// One column of the Table that `kubectl get` prints.
#[derive(Clone)]
pub struct Column {
    /// The column header.
    pub name: Cow<'static, str>,
    /// `string`, `integer`, `number`, `boolean` or `date`.
    pub type_: Cow<'static, str>,
    /// The OpenAPI format, such as `int32` or `date-time`. Usually empty.
    pub format: Cow<'static, str>,
    /// 0 is always shown, 1 with `-o wide`.
    pub priority: i32,
    /// The human-readable description.
    pub description: Cow<'static, str>,
    /// The source of the column's values.
    pub cell: Cell,
}

/// The source of a table cell's value. The `Name` column (format `name`) is implicit and comes first, unless a kind lists it
/// at another position. An `Age` column is listed like any other.
#[derive(Clone)]
pub enum Cell {
    /// A JSON pointer into the object (`/spec/syncMode`). A missing value gives an empty cell.
    Pointer(&'static str),
    /// The first match of the JSONPath of a CRD's printer column.
    Path(Arc<JsonPath>),
    /// Time since `/metadata/creationTimestamp`.
    Age,
    /// Computed from the object.
    Computed(fn(&Value, Timestamp) -> Value),
}

/// The attributes of a request that are passed to [`Strategy`] hooks.
#[derive(Clone, Debug)]
pub struct RequestContext {
    /// The requesting user.
    pub user: Arc<UserInfo>,
    /// The object's namespace, or `None` for a cluster-scoped kind.
    pub namespace: Option<String>,
    /// The object's name, or `None` if the request path has no name.
    pub name: Option<String>,
    /// The subresource, or `None` for the main resource.
    pub subresource: Option<String>,
    /// The time of the request.
    pub now: Timestamp,
    /// Whether the request is a dry run, which stores nothing.
    pub dry_run: bool,
    /// On create, whether the client itself set any labels. Defaulting may have added others since.
    pub labelled: bool,
}

/// The kind-specific behaviour, like a REST strategy in kube-apiserver. All hooks are synchronous and pure: they see only the
/// request and the whole object (`apiVersion`, `kind`, `metadata`, …). Every hook has a default implementation.
pub trait Strategy: Send + Sync {
    /// Returns the merge schema of a kind that builds it only when it is needed.
    fn merge_schema(&self) -> Option<TypeRef> {
        None
    }

    /// Returns the conditions of the object's Table row, such as `Completed`, by which clients can hide finished objects.
    fn row_conditions(&self, _object: &Value) -> Option<Value> {
        None
    }

    /// Prunes unknown fields outside `metadata` and returns their paths. Runs on every decoded object, before defaulting.
    fn prune(&self, _object: &mut Value) -> Vec<String> {
        Vec::new()
    }

    /// Sets default values. Runs on every decoded or patched object, before validation.
    fn default(&self, _object: &mut Value) {}

    /// Sets default values on the result of a server-side apply.
    fn default_applied(&self, object: &mut Value) {
        self.default(object);
    }

    /// Corrects the result of a server-side apply of `configuration` to `old`, and its managed fields.
    fn finish_apply(&self, _object: &mut Value, _old: &Value, _configuration: &Value) {}

    /// Prepares a new object: sets the fields that the server owns, and clears those that the client may not set.
    fn prepare_create(
        &self,
        _ctx: &RequestContext,
        _object: &mut Value,
    ) -> Result<(), StatusError> {
        Ok(())
    }

    /// Prepares an update of the main resource, as `prepare_create` does for a new object. If the kind has a status subresource,
    /// `status` has already been reset to the stored one.
    fn prepare_update(
        &self,
        _ctx: &RequestContext,
        _new: &mut Value,
        _old: &Value,
    ) -> Result<(), StatusError> {
        Ok(())
    }

    /// Prepares a status update: carries over the stored fields that a client may omit.
    fn prepare_status(&self, _ctx: &RequestContext, _new: &mut Value, _old: &Value) {}

    /// Validates an object and returns its field errors.
    fn validate(&self, _object: &Value) -> Vec<FieldError> {
        Vec::new()
    }

    /// Validates an update, in addition to `validate`: immutable fields and allowed transitions.
    fn validate_update(&self, _new: &Value, _old: &Value) -> Vec<FieldError> {
        Vec::new()
    }

    /// Validates a whole object, and the update if `old` is given. On entry, `errors` holds the errors of metadata validation.
    fn check(&self, new: &Value, old: Option<&Value>, errors: &mut Vec<FieldError>) {
        errors.extend(self.validate(new));
        if let Some(old) = old {
            errors.extend(self.validate_update(new, old));
        }
    }

    /// Validates an update that was made through the named subresource, such as `status` or `scale`.
    fn check_part(&self, _part: &str, new: &Value, old: &Value, errors: &mut Vec<FieldError>) {
        self.check(new, Some(old), errors);
    }

    /// Runs extra validation on a status that an external client writes. In-process controllers are exempt: they aggregate the
    /// status of member clusters, which can regress when a workload moves between clusters.
    fn check_reported(&self, _new: &Value, _old: &Value, _errors: &mut Vec<FieldError>) {}

    /// Returns the texts of Warning headers for an object, or for the update if `old` is given.
    fn warnings(&self, _new: &Value, _old: Option<&Value>) -> Vec<String> {
        Vec::new()
    }

    /// Returns further field errors for a body whose `kind` does not match its URL.
    fn check_mistaken(&self, _object: &Value) -> Vec<FieldError> {
        Vec::new()
    }

    /// Returns whether an update changes only volatile data, as a Lease renewal does. Such a write is held in memory, is
    /// checkpointed only occasionally, and gets no new resourceVersion.
    fn is_volatile(&self, _new: &Value, _old: &Value) -> bool {
        false
    }

    /// Returns whether the change from `old` to `new` increments `metadata.generation`. By default, any change outside
    /// `metadata` and `status` does.
    fn bumps_generation(&self, new: &Value, old: &Value) -> bool {
        fn content(object: &Value) -> impl Iterator<Item = (&String, &Value)> {
            let fields = object.as_object().into_iter().flatten();
            fields.filter(|(name, _)| {
                !matches!(name.as_str(), "metadata" | "status" | "apiVersion" | "kind")
            })
        }
        !content(new).eq(content(old))
    }

    /// Rejects the deletion of a protected object, such as the `default` and `kube-` namespaces.
    fn validate_delete(&self, _ctx: &RequestContext, _object: &Value) -> Result<(), StatusError> {
        Ok(())
    }

    /// Returns whether setting the deletionTimestamp increments `metadata.generation`, for kinds that have one.
    fn deletion_bumps_generation(&self) -> bool {
        true
    }

    /// Returns whether the kind uses graceful deletion, as Pods do. Nothing runs on this server, so the object is removed at
    /// once, but the response shows a deletionTimestamp.
    fn is_stopped_first(&self) -> bool {
        false
    }

    /// Makes kind-specific changes when the object gets its deletionTimestamp. For example, a namespace becomes Terminating.
    fn begin_delete(&self, _object: &mut Value) {}

    /// Makes kind-specific changes when a deletion orphans the dependents, even if the object is terminating already.
    fn orphan(&self, _object: &mut Value) {}

    /// Changes an object whose owner a client has asked to delete without its dependents.
    fn lose_owner(&self, _object: &mut Value) {}

    /// Returns the metadata fields that a status update cannot change. It may change the others.
    fn kept_by_status(&self) -> &'static [&'static str] {
        &[]
    }

    /// Returns large fields that a status write need not decode if it leaves them unchanged. No defaulting, validation or
    /// admission of such a write may relate them to other fields, and they must not be selectable or converted.
    fn independent_fields(&self) -> &'static [evenkeel_shared::json::parse::Path] {
        &[]
    }

    /// Returns `Some` if a DELETE without a propagation policy orphans the dependents. The value is the text of the warning for
    /// the client, or empty for no warning.
    fn orphans_by_default(&self) -> Option<&'static str> {
        None
    }

    /// Returns whether a terminating object must remain although `metadata.finalizers` is empty, as a namespace does while it
    /// has `spec.finalizers`.
    fn holds_deletion(&self, _object: &Value) -> bool {
        false
    }
}

/// A strategy that overrides no hook.
pub(crate) struct DefaultStrategy;
impl Strategy for DefaultStrategy {}

/// The backend of a kind.
#[derive(Clone)]
pub enum Storage {
    /// Objects are persisted in the store and support all verbs.
    Stored,
    /// The kind supports only POST, and the response is computed.
    Review(Arc<dyn Review>),
    /// The kind supports only POST, which performs an action on other objects.
    Deed(Arc<dyn ActionHandler>),
    /// A virtual resource: objects are computed from stored objects on each read.
    Derived(Arc<dyn VirtualResource>),
}

impl Storage {
    /// Returns whether the kind supports only POST.
    pub(crate) fn is_post_only(&self) -> bool {
        matches!(self, Self::Review(_) | Self::Deed(_))
    }
}

/// The mapping of a field selector's label to a path in the object.
#[derive(Clone, Copy, Debug)]
pub struct FieldMapping {
    /// The label that field selectors use.
    pub field: &'static str,
    /// The dotted path in the object.
    pub path: &'static str,
    /// The value that selectors see if the field is absent.
    pub absent: &'static str,
}

/// The conversion between one served version of a kind and its storage version.
pub trait Conversion: Send + Sync {
    /// Returns the storage version as `group/version`.
    fn storage_version(&self) -> &str;

    /// Returns whether stored objects may differ from this version in more than their `apiVersion`.
    fn changes_what_is_read(&self) -> bool;

    /// Converts an object from this version to the storage version. The caller sets `apiVersion`.
    fn store(&self, object: &mut Value);

    /// Converts a stored object, which still has the `apiVersion` in which it was written, to this version.
    fn read(&self, object: &mut Value);

    /// Returns a text without which the JSON of a stored object is left out of lists and watches.
    fn required_text(&self) -> Option<&str> {
        None
    }

    /// Returns the merge schema of another version, given as `group/version`.
    fn merge_schema(&self, api_version: &str) -> Option<TypeRef>;
    /// Returns the CRD's storage version if only a webhook could convert its objects. This server calls no webhook, so each object
    /// stays in the version in which it was created, and is served in no other.
    fn webhook_storage_version(&self) -> Option<&str> {
        None
    }
}

/// One kind in one version.
#[derive(Clone)]
pub struct Kind {
    /// The API group, which is empty for the core group.
    pub group: &'static str,
    /// API version.
    pub version: &'static str,
    /// The value of the `kind` field of objects.
    pub kind: &'static str,
    /// The resource name in URL paths.
    pub plural: &'static str,
    /// The singular name, for discovery.
    pub singular: &'static str,
    /// The kind of lists. `None` means the kind with the suffix `List`.
    pub list_kind: Option<&'static str>,
    /// The short names, for discovery.
    pub short_names: &'static [&'static str],
    /// The categories to which the kind belongs, such as `all`.
    pub categories: &'static [&'static str],
    /// Whether objects live in namespaces.
    pub scope: KindScope,
    /// The validation rule for object names.
    pub names: NameRule,
    /// The columns that `kubectl get` prints.
    pub columns: Vec<Column>,
    /// The subresources that are served.
    pub subresources: Vec<Subresource>,
    /// Field selectors beyond `metadata.name` and `metadata.namespace`, as dotted paths (`status.phase`).
    pub selectable_fields: &'static [&'static str],
    /// Mappings for the selectable fields whose path differs from their label, or whose value is not empty when absent.
    pub field_places: &'static [FieldMapping],
    /// The kind-specific defaulting, validation and other hooks.
    pub strategy: Arc<dyn Strategy>,
    /// Whether objects are stored or computed.
    pub storage: Storage,
    /// Whether this is a built-in Kubernetes kind: it supports strategic merge patch, its list items carry no kind, and a
    /// request body may omit kind and apiVersion. Other kinds behave like custom resources.
    pub builtin: bool,
    /// Whether the server maintains `metadata.generation`.
    pub generation: bool,
    /// Whether a PUT without a resourceVersion overwrites the object.
    pub unconditional_update: bool,
    /// Whether an update validates the metadata one extra time, so that its errors are repeated as in kube-apiserver.
    pub rechecked: bool,
    /// Whether a PUT creates an object that does not exist.
    pub create_on_update: bool,
    /// Whether DELETE returns the deleted object instead of a Status.
    pub delete_answers_object: bool,
    /// Whether the `deletecollection` verb is served. It is not for namespaces.
    pub delete_collection: bool,
    /// The schema for server-side apply and strategic merge patch. With `None`, all lists are atomic and all maps granular.
    pub schema: Option<TypeRef>,
    /// The conversion of a kind that is served in several versions, or whose schema changed after objects were written.
    pub conversion: Option<Arc<dyn Conversion>>,
    /// The group and plural under which objects are stored, if the kind serves another group's objects in a different shape.
    pub home: Option<(&'static str, &'static str)>,
    /// The deprecation warning for clients of this version.
    pub deprecation: Option<Arc<str>>,
    /// Whether a CustomResourceDefinition defines the kind, which is then removed with that CRD.
    pub custom: bool,
    /// Cancelled when the kind is replaced in the registry or removed from it, which ends its watches.
    pub replaced: Option<CancellationToken>,
    /// The `openAPIV3Schema` for OpenAPI documents, as JSON. With `None`, a built-in kind uses the server's bundled definitions,
    /// and any other kind is described as allowing arbitrary content.
    pub openapi: Option<Packed>,
    /// Whether objects hold secrets, so that error messages must not quote a request body or an object.
    pub confidential: bool,
    /// The size limit of a request body, if it is not that of the server.
    pub max_body: Option<usize>,
    /// The decoder of the kind's protobuf message. With `None`, only JSON and YAML bodies are accepted.
    pub protobuf: Option<protobuf::Decoder>,
}

impl Kind {
    /// Returns a stored, namespaced kind with default settings. Set the public fields to customize it.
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
            strategy: Arc::new(DefaultStrategy),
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
            max_body: None,
            protobuf: None,
        }
    }

    /// Returns the store's resource for this kind.
    pub fn resource(&self) -> Resource {
        let (group, plural) = self.home.unwrap_or((self.group, self.plural));
        Resource::new(group, plural)
    }

    /// Returns the `apiVersion`, such as `v1` or `apps/v1`.
    pub fn api_version(&self) -> String {
        if self.group.is_empty() {
            self.version.into()
        } else {
            format!("{}/{}", self.group, self.version)
        }
    }

    /// Returns the kind of lists of this kind.
    pub(crate) fn list_kind(&self) -> Cow<'static, str> {
        match self.list_kind {
            Some(kind) => kind.into(),
            None => format!("{}List", self.kind).into(),
        }
    }

    /// Looks up a subresource by name.
    pub fn subresource(&self, name: &str) -> Option<&Subresource> {
        self.subresources
            .iter()
            .find(|subresource| subresource.name == name)
    }

    /// Returns the mapping of a selectable field. By default, the label is the path, and an absent value is empty.
    pub fn field_place(&self, field: &'static str) -> FieldMapping {
        let mapping = self
            .field_places
            .iter()
            .find(|mapping| mapping.field == field);
        mapping.copied().unwrap_or(FieldMapping {
            field,
            path: field,
            absent: "",
        })
    }

    /// Returns the merge schema, or an untyped one if the kind has none.
    pub fn merge_schema(&self) -> TypeRef {
        let schema = self.schema.clone().or_else(|| self.strategy.merge_schema());
        schema.unwrap_or_else(TypeRef::untyped)
    }

    /// Returns the protobuf message that describes the fields of a built-in kind.
    pub(crate) fn builtin_message(&self) -> Option<crate::messages::MessageId> {
        let decoder = self.protobuf.filter(|_| self.builtin);
        decoder.and_then(protobuf::Decoder::message)
    }

    /// Returns whether the kind has a status subresource.
    pub fn has_status(&self) -> bool {
        self.subresources
            .iter()
            .any(|subresource| matches!(subresource.kind, SubresourceKind::Status))
    }
}
