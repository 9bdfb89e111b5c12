//! The client of controllers in the same process: the same way as requests from the network take below HTTP and below
//! authorization, so that defaults, checks, field ownership and admission are the same.

use std::sync::Arc;

use evenkeel_store::{Change, Fence, Object, Precondition};
use serde_json::Value;

use crate::{
    auth::{Attributes, UserInfo},
    clock,
    kind::Kind,
    object::{encode, meta},
    request::{
        body::Media,
        query::{ListOptions, WriteOptions},
    },
    server::{
        Server,
        verb::{
            Answer, Call, create, delete,
            delete::{DeleteOptions, Propagation},
            list, patch, read, update, write,
        },
    },
    status::Failure,
};

/// What must be true of an object that is to be deleted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Preconditions {
    /// It must have this uid.
    pub uid: Option<String>,
    /// It must stand at this revision.
    pub resource_version: Option<String>,
}

/// A client inside the process, acting as one user. Nothing that it does is refused for lack of rights.
#[derive(Clone)]
pub struct Client {
    server: Arc<Server>,
    user: Arc<UserInfo>,
    manager: Arc<str>,
    leader: Option<Fence>,
}

impl Client {
    /// `user`: who admission sees; the audit log has requests from the network only. Its name owns the fields that are written, unless
    /// [`as_manager`](Self::as_manager) says otherwise.
    pub fn new(server: Arc<Server>, user: Arc<UserInfo>) -> Self {
        let manager = user.name.as_str().into();
        Self {
            server,
            user,
            manager,
            leader: None,
        }
    }

    /// The same client, acting for all processes that share the store: it changes nothing once another one leads.
    #[must_use]
    pub fn leading(mut self, leader: Option<Fence>) -> Self {
        self.leader = leader;
        self
    }

    /// The same client under another field manager.
    #[must_use]
    pub fn as_manager(mut self, manager: &str) -> Self {
        self.manager = manager.into();
        self
    }

    /// What its writes are conditional on, if it acts for all.
    pub fn leader(&self) -> Option<&Fence> {
        self.leader.as_ref()
    }

    /// The server that it works with.
    pub fn server(&self) -> &Arc<Server> {
        &self.server
    }

    pub(crate) fn call(
        &self,
        kind: &Arc<Kind>,
        verb: &str,
        namespace: Option<&str>,
        name: &str,
        subresource: Option<&str>,
    ) -> Call {
        let namespace = namespace.filter(|namespace| !namespace.is_empty());
        Call {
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
            restricted: false,
            leader: self.leader.clone(),
            kind: Arc::clone(kind),
        }
    }

    /// Reads an object. Absent: a failure with code 404.
    pub async fn get(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        name: &str,
    ) -> Result<Value, Failure> {
        let call = self.call(kind, "get", namespace, name, None);
        let answer = read::get(&self.server, &call, "").await?;
        Ok(answer.into_value(kind))
    }

    /// Lists the objects of a namespace, or of all; `label_selector` may be empty.
    pub async fn list(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        label_selector: &str,
    ) -> Result<Vec<Value>, Failure> {
        let call = self.call(kind, "list", namespace, "", None);
        let options = ListOptions {
            label_selector: label_selector.to_owned(),
            ..ListOptions::default()
        };
        let page = list::list(&self.server, &call, &options).await?;
        Ok(page
            .objects
            .iter()
            .map(|object| encode::decode(object, kind))
            .collect())
    }

    /// Creates an object; what was stored comes back.
    pub async fn create(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        object: Value,
    ) -> Result<Value, Failure> {
        let answer = self.post(kind, namespace, object).await?;
        Ok(answer.into_value(kind))
    }

    /// [`create`](Self::create) for who writes thousands of them, and does not look at what was stored: it is not read back.
    pub async fn add(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        object: Value,
    ) -> Result<(), Failure> {
        self.post(kind, namespace, object).await.map(drop)
    }

    async fn post(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        object: Value,
    ) -> Result<Answer, Failure> {
        let call = self.call(kind, "create", namespace, "", None);
        let object = named(object, kind);
        create::create(&self.server, &call, &WriteOptions::default(), object.into()).await
    }

    /// Replaces an object. With `metadata.resourceVersion` it is conditional; a conflict has code 409.
    pub async fn update(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        object: Value,
    ) -> Result<Value, Failure> {
        let answer = self.put(kind, namespace, object, None).await?;
        Ok(answer.into_value(kind))
    }

    /// [`update`](Self::update) for who does not look at what was stored.
    pub async fn replace(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        object: Value,
    ) -> Result<(), Failure> {
        self.put(kind, namespace, object, None).await.map(drop)
    }

    /// Replaces the status of an object.
    pub async fn update_status(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        object: Value,
    ) -> Result<Value, Failure> {
        let answer = self.put(kind, namespace, object, Some("status")).await?;
        Ok(answer.into_value(kind))
    }

    /// [`update_status`](Self::update_status) for who does not look at what was stored.
    pub async fn replace_status(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        object: Value,
    ) -> Result<(), Failure> {
        let written = self.put(kind, namespace, object, Some("status")).await;
        written.map(drop)
    }

    async fn put(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        object: Value,
        subresource: Option<&str>,
    ) -> Result<Answer, Failure> {
        let name = meta::name(&object).to_owned();
        let call = self.call(kind, "update", namespace, &name, subresource);
        let object = named(object, kind);
        update::update(&self.server, &call, &WriteOptions::default(), object.into()).await
    }

    /// Puts the next state of an object in the place of the one that its `metadata.resourceVersion` names, as it is: for
    /// what no request may write. A conflict has code 409.
    pub async fn put_as_is(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        mut object: Value,
    ) -> Result<Value, Failure> {
        let name = meta::name(&object).to_owned();
        let call = self.call(kind, "update", namespace, &name, None);
        let Some(revision) = write::condition(&object)? else {
            return Err(Failure::internal("what is put as it is names its state"));
        };
        write::complete(&mut object, kind);
        let change = Change::Put(encode::encode(&object, kind));
        let precondition = Precondition::At(revision);
        let stored = write::commit(&self.server, &call, call.key(&name), precondition, change)
            .await
            .map_err(write::not_committed)?;
        Ok(encode::decode(&stored, kind))
    }

    /// Merges a patch into an object, or into a part of it (`status`, `scale`).
    pub async fn patch_merge(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        name: &str,
        subresource: Option<&str>,
        patch: &Value,
        field_manager: &str,
    ) -> Result<Value, Failure> {
        let text = patch.to_string();
        let options = WriteOptions {
            field_manager: field_manager.to_owned(),
            ..WriteOptions::default()
        };
        let call = self.call(kind, "patch", namespace, name, subresource);
        let answer = patch::patch(
            &self.server,
            &call,
            &options,
            Media::MergePatch,
            text.as_bytes(),
        )
        .await?;
        Ok(answer.into_value(kind))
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
    ) -> Result<Value, Failure> {
        let name = meta::name(&config).to_owned();
        let text = named(config, kind).to_string();
        let options = WriteOptions {
            field_manager: self.manager.as_ref().to_owned(),
            force,
            ..WriteOptions::default()
        };
        let call = self.call(kind, "patch", namespace, &name, subresource);
        let answer = patch::patch(
            &self.server,
            &call,
            &options,
            Media::ApplyYaml,
            text.as_bytes(),
        )
        .await?;
        Ok(answer.into_value(kind))
    }

    /// Deletes an object, or marks it for deletion when finalizers hold it. Dependents are collected in the background.
    pub async fn delete(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        name: &str,
        preconditions: &Preconditions,
    ) -> Result<(), Failure> {
        self.delete_with(kind, namespace, name, preconditions, None)
            .await
    }

    /// Deletes an object that was listed, and no namesake that came since: that is a conflict.
    pub(crate) async fn delete_listed(
        &self,
        kind: &Arc<Kind>,
        object: &Object,
    ) -> Result<(), Failure> {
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
        propagation: Option<Propagation>,
    ) -> Result<(), Failure> {
        let options = DeleteOptions {
            dry_run: false,
            propagation,
            uid: preconditions.uid.clone(),
            resource_version: preconditions.resource_version.clone(),
        };
        let call = self.call(kind, "delete", namespace, name, None);
        delete::delete(&self.server, &call, &options).await?;
        Ok(())
    }
}

/// An object with the version and kind of its kind.
fn named(mut object: Value, kind: &Kind) -> Value {
    if let Some(fields) = object.as_object_mut() {
        fields.insert("apiVersion".into(), kind.api_version().into());
        fields.insert("kind".into(), kind.kind.into());
    }
    object
}
