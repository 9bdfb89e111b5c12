//! The loopback client for in-process controllers. It skips HTTP and authorization but otherwise takes the same path as a network
//! request, so defaulting, validation, field management and admission are identical.
//!
//! The futures of the verbs are boxed. Inline, they would make a controller's futures so large that each costs page faults.

use std::sync::Arc;

use evenkeel_store::{Change, Fence, Object, Precondition};
use serde_json::Value;

use crate::{
    auth::{Attributes, UserInfo},
    clock,
    kind::Kind,
    object::{encode, meta},
    request::{
        body::MediaType,
        query::{FieldValidation, ListOptions, WriteOptions},
    },
    server::{
        Server,
        verb::{
            ObjectResponse, ResourceRequest, create, delete,
            delete::{DeleteOptions, PropagationPolicy},
            list, patch, read, update, write,
        },
    },
    status::StatusError,
};

/// The preconditions of a deletion.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Preconditions {
    /// The UID that the object must have.
    pub uid: Option<String>,
    /// The resourceVersion that the object must have.
    pub resource_version: Option<String>,
}

/// An in-process client that acts as one user and bypasses authorization.
#[derive(Clone)]
pub struct Client {
    server: Arc<Server>,
    user: Arc<UserInfo>,
    manager: Arc<str>,
    leader: Option<Fence>,
}

impl Client {
    /// Creates a client that admission sees as `user`. The user's name is the field manager, unless
    /// [`as_manager`](Self::as_manager) overrides it. Loopback requests do not appear in the audit log.
    pub fn new(server: Arc<Server>, user: Arc<UserInfo>) -> Self {
        let manager = user.name.as_str().into();
        Self {
            server,
            user,
            manager,
            leader: None,
        }
    }

    /// Fences the client's writes by a leadership term: they fail once another replica is the leader.
    #[must_use]
    pub fn leading(mut self, leader: Option<Fence>) -> Self {
        self.leader = leader;
        self
    }

    /// Sets the client's field manager.
    #[must_use]
    pub fn as_manager(mut self, manager: &str) -> Self {
        self.manager = manager.into();
        self
    }

    /// Returns the leadership term that fences the client's writes, if any.
    pub fn leader(&self) -> Option<&Fence> {
        self.leader.as_ref()
    }

    /// Returns the server that the client calls.
    pub fn server(&self) -> &Arc<Server> {
        &self.server
    }

    pub(crate) fn request(
        &self,
        kind: &Arc<Kind>,
        verb: &str,
        namespace: Option<&str>,
        name: &str,
        subresource: Option<&str>,
    ) -> ResourceRequest {
        let namespace = namespace.filter(|namespace| !namespace.is_empty());
        let kind = crate::server::unconverted::kind_for(&self.server, kind, namespace, name);
        ResourceRequest {
            user: Arc::clone(&self.user),
            attributes: Attributes {
                verb: verb.to_owned(),
                group: kind.group.to_owned(),
                version: kind.version.to_owned(),
                resource: kind.plural.to_owned(),
                subresource: subresource.unwrap_or_default().to_owned(),
                namespace: namespace.unwrap_or_default().to_owned(),
                name: name.to_owned(),
                ..Attributes::default()
            },
            namespace: namespace.map(str::to_owned),
            name: name.to_owned(),
            subresource: subresource.map(str::to_owned),
            manager: self.manager.as_ref().to_owned(),
            now: clock::now(),
            is_external: false,
            leader: self.leader.clone(),
            audit_annotations: None,
            kind,
        }
    }

    /// Awaits a write to the object `name`, and records whether it has failed.
    pub(crate) async fn tracked<T>(
        &self,
        request: &ResourceRequest,
        name: &str,
        write: impl Future<Output = Result<T, StatusError>>,
    ) -> Result<T, StatusError> {
        let result = write.await;
        self.server
            .failed_writes()
            .record(request, name, result.as_ref().err());
        result
    }

    /// Gets an object. Fails with code 404 if it does not exist.
    pub async fn get(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        name: &str,
    ) -> Result<Value, StatusError> {
        let request = self.request(kind, "get", namespace, name, None);
        let response = read::get(&self.server, &request, "").await?;
        Ok(response.into_value(kind))
    }

    /// Lists the objects in one namespace or in all. `label_selector` may be empty.
    pub async fn list(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        label_selector: &str,
    ) -> Result<Vec<Value>, StatusError> {
        let request = self.request(kind, "list", namespace, "", None);
        let options = ListOptions {
            label_selector: label_selector.to_owned(),
            ..ListOptions::default()
        };
        let page = list::list(&self.server, &request, &options).await?;
        Ok(page
            .objects
            .iter()
            .map(|handle| encode::decode(&handle.object(), kind))
            .collect())
    }

    /// Creates an object and returns it as stored.
    pub async fn create(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        object: Value,
    ) -> Result<Value, StatusError> {
        let response = self.post(kind, namespace, object).await?;
        Ok(response.into_value(kind))
    }

    /// Like [`create`](Self::create), but does not decode the result, which is cheaper for bulk writes.
    pub async fn add(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        object: Value,
    ) -> Result<(), StatusError> {
        self.post(kind, namespace, object).await.map(drop)
    }

    pub(crate) async fn post(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        object: Value,
    ) -> Result<ObjectResponse, StatusError> {
        let request = self.request(kind, "create", namespace, "", None);
        let object = with_type_meta(object, kind);
        let name = meta::name(&object).to_owned();
        let options = WriteOptions::default();
        let create = Box::pin(create::create(
            &self.server,
            &request,
            &options,
            object.into(),
        ));
        self.tracked(&request, &name, create).await
    }

    /// Updates an object, conditionally if it has a `metadata.resourceVersion`. A conflict has code 409.
    pub async fn update(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        object: Value,
    ) -> Result<Value, StatusError> {
        let response = self.put(kind, namespace, object, None).await?;
        Ok(response.into_value(kind))
    }

    /// Like [`update`](Self::update), but does not decode the result.
    pub async fn replace(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        object: Value,
    ) -> Result<(), StatusError> {
        self.put(kind, namespace, object, None).await.map(drop)
    }

    /// Replaces the status of an object.
    pub async fn update_status(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        object: Value,
    ) -> Result<Value, StatusError> {
        let response = self.put(kind, namespace, object, Some("status")).await?;
        Ok(response.into_value(kind))
    }

    /// Like [`update_status`](Self::update_status), but does not decode the result.
    pub async fn replace_status(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        object: Value,
    ) -> Result<(), StatusError> {
        let written = self.put(kind, namespace, object, Some("status")).await;
        written.map(drop)
    }

    pub(crate) async fn put(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        object: Value,
        subresource: Option<&str>,
    ) -> Result<ObjectResponse, StatusError> {
        let name = meta::name(&object).to_owned();
        let request = self.request(kind, "update", namespace, &name, subresource);
        let object = with_type_meta(object, &request.kind);
        let options = WriteOptions::default();
        let update = Box::pin(update::update(
            &self.server,
            &request,
            &options,
            object.into(),
        ));
        self.tracked(&request, &name, update).await
    }

    /// Returns an object as a create would store it or, if it has a `metadata.resourceVersion`, an update. Nothing is stored, the
    /// namespace need not exist, and an unknown field is an error.
    pub async fn dry_run(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        object: Value,
    ) -> Result<Value, StatusError> {
        let options = WriteOptions {
            dry_run: true,
            field_validation: FieldValidation::Strict,
            ..WriteOptions::default()
        };
        let response = if meta::resource_version(&object).is_empty() {
            let request = self.request(kind, "create", namespace, "", None);
            Box::pin(create::create(
                &self.server,
                &request,
                &options,
                with_type_meta(object, kind).into(),
            ))
            .await?
        } else {
            let request = self.request(kind, "update", namespace, meta::name(&object), None);
            Box::pin(update::update(
                &self.server,
                &request,
                &options,
                with_type_meta(object, &request.kind).into(),
            ))
            .await?
        };
        Ok(response.into_value(kind))
    }

    /// Stores an object without defaulting, validation or admission, for changes that no API request may make. The write is
    /// conditional on `metadata.resourceVersion`, which is required. A conflict has code 409.
    pub async fn put_as_is(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        mut object: Value,
    ) -> Result<Value, StatusError> {
        let name = meta::name(&object).to_owned();
        let request = self.request(kind, "update", namespace, &name, None);
        let Some(revision) = write::expected_revision(&object)? else {
            return Err(StatusError::internal(
                "metadata.resourceVersion is required",
            ));
        };
        let kind = &request.kind;
        write::complete(&mut object, kind);
        let change = Change::Put(encode::encode(&object, kind));
        let precondition = Precondition::At(revision);
        let stored = write::commit(
            &self.server,
            &request,
            request.key(&name),
            precondition,
            change,
        )
        .await
        .map_err(write::commit_error)?;
        Ok(encode::decode(&stored, kind))
    }

    /// Applies a JSON merge patch to an object or to a subresource (`status`, `scale`).
    pub async fn patch_merge(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        name: &str,
        subresource: Option<&str>,
        patch: &Value,
        field_manager: &str,
    ) -> Result<Value, StatusError> {
        let request = self.request(kind, "patch", namespace, name, subresource);
        let merge = self.merge(&request, patch, field_manager);
        let response = self.tracked(&request, name, merge).await?;
        Ok(response.into_value(kind))
    }

    pub(crate) async fn merge(
        &self,
        request: &ResourceRequest,
        patch: &Value,
        field_manager: &str,
    ) -> Result<ObjectResponse, StatusError> {
        let text = patch.to_string();
        let options = WriteOptions {
            field_manager: field_manager.to_owned(),
            ..WriteOptions::default()
        };
        Box::pin(patch::patch(
            &self.server,
            request,
            &options,
            MediaType::MergePatch,
            text.as_bytes(),
        ))
        .await
    }

    /// Applies a configuration (server-side apply). `force` takes fields from other managers; without it a conflict has
    /// code 409.
    pub async fn apply(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        config: Value,
        subresource: Option<&str>,
        force: bool,
    ) -> Result<Value, StatusError> {
        let name = meta::name(&config).to_owned();
        let text = with_type_meta(config, kind).to_string();
        let options = WriteOptions {
            field_manager: self.manager.as_ref().to_owned(),
            force,
            ..WriteOptions::default()
        };
        let request = self.request(kind, "patch", namespace, &name, subresource);
        let apply = Box::pin(patch::patch(
            &self.server,
            &request,
            &options,
            MediaType::ApplyYaml,
            text.as_bytes(),
        ));
        let response = self.tracked(&request, &name, apply).await?;
        Ok(response.into_value(kind))
    }

    /// Deletes an object, or marks it for deletion if it has finalizers. Dependents are collected in the background.
    pub async fn delete(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        name: &str,
        preconditions: &Preconditions,
    ) -> Result<(), StatusError> {
        self.delete_with(kind, namespace, name, preconditions, None)
            .await
    }

    /// Deletes a listed object with a UID precondition, so that a recreated object of the same name causes a conflict.
    pub(crate) async fn delete_listed(
        &self,
        kind: &Arc<Kind>,
        object: &Object,
    ) -> Result<(), StatusError> {
        let preconditions = Preconditions {
            uid: Some(meta::uid(&encode::decode(object, kind)).to_owned()),
            resource_version: None,
        };
        let key = &object.key;
        self.delete(kind, key.namespace(), key.name(), &preconditions)
            .await
    }

    pub(crate) async fn delete_with(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        name: &str,
        preconditions: &Preconditions,
        propagation: Option<PropagationPolicy>,
    ) -> Result<(), StatusError> {
        let options = DeleteOptions {
            dry_run: false,
            propagation,
            uid: preconditions.uid.clone(),
            resource_version: preconditions.resource_version.clone(),
        };
        let request = self.request(kind, "delete", namespace, name, None);
        let delete = Box::pin(delete::delete(&self.server, &request, &options));
        self.tracked(&request, name, delete).await?;
        Ok(())
    }
}

/// Sets the `apiVersion` and `kind` of an object.
pub(crate) fn with_type_meta(mut object: Value, kind: &Kind) -> Value {
    if let Some(fields) = object.as_object_mut() {
        fields.insert("apiVersion".into(), kind.api_version().into());
        fields.insert("kind".into(), kind.kind.into());
    }
    object
}

impl Client {
    /// Sets an annotation in memory, where the watchers of this replica see it although the store takes no writes.
    pub fn annotate_in_memory(&self, kind: &Kind, name: &str, (key, value): (&str, &str)) -> bool {
        let store = self.server().store();
        store
            .get(&evenkeel_store::Key::new(kind.resource(), None, name))
            .is_some_and(|stored| {
                let mut object = encode::decode(&stored, kind);
                object["metadata"]["annotations"][key] = value.into();
                store
                    .renew_from(&stored, encode::encode(&object, kind))
                    .is_ok()
            })
    }
}
