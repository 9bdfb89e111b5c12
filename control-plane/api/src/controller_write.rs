//! The writes that controllers make in great numbers. They return only a revision, and decode no more than they change. The module is
//! internal.

use std::sync::Arc;

use evenkeel_shared::json::parse::Path;
use evenkeel_store::{Body, Change, Precondition, Revision, Write};
use serde_json::{Value, value::RawValue};

use crate::{
    kind::Kind,
    loopback::{Client, with_type_meta},
    request::query::WriteOptions,
    server::verb::{Payload, create, update, write},
    status::StatusError,
};

/// One write of an object.
pub enum Operation<'a> {
    /// Creates an object.
    Create(Value),
    /// Stores a body of [`Client::prepare`] under this name.
    CreatePrepared(&'a str, Body),
    /// Replaces an object.
    Replace(Value),
    /// Applies a JSON merge patch to the object of this name.
    MergePatch(&'a str, &'a Value),
    /// Replaces the status of an object.
    ReplaceStatus {
        /// The object's name.
        name: &'a str,
        /// The resourceVersion that the object must have.
        resource_version: &'a str,
        /// Returns the status. It is called again if the write has to be repeated.
        status: &'a (dyn Fn() -> Value + Sync),
    },
}

impl Client {
    /// Makes a write, and returns the object's revision unless the write has ended its deletion.
    pub async fn write(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        operation: Operation<'_>,
    ) -> Result<Option<Revision>, StatusError> {
        let server = self.server();
        let response = match operation {
            Operation::Create(object) => self.post(kind, namespace, object).await?,
            Operation::CreatePrepared(name, body) => {
                let request = self.request(kind, "create", namespace, "", None);
                write::check_namespace(server, &request, name)?;
                let write = Write {
                    key: request.key(name),
                    precondition: Precondition::Absent,
                    change: Change::Put(body),
                };
                let created = create::commit(server, &request, write, None).await?;
                return Ok(Some(created.revision));
            }
            Operation::Replace(object) => self.put(kind, namespace, object, None).await?,
            Operation::MergePatch(name, patch) => {
                let request = self.request(kind, "patch", namespace, name, None);
                self.merge(&request, patch, "").await?
            }
            Operation::ReplaceStatus {
                name,
                resource_version,
                status,
            } => {
                let request = self.request(kind, "update", namespace, name, Some("status"));
                let replace = update::replace_status(server, &request, resource_version, status);
                self.tracked(&request, name, Box::pin(replace)).await?
            }
        };
        Ok(match response.payload {
            Payload::Stored(object) => Some(object.revision),
            Payload::Value(_) => None,
        })
    }

    /// Returns the body that a create would store, for a named object that has its namespace and only known fields. The checks see a
    /// stand-in at the path of `unchecked`, and its JSON is stored in that place. The caller must have checked that JSON, and its
    /// depth. The field has to be atomic for field management, and the kind must have no conversion.
    pub fn prepare(
        &self,
        kind: &Arc<Kind>,
        namespace: Option<&str>,
        object: Value,
        unchecked: Option<(Path, Box<RawValue>)>,
    ) -> Result<Body, StatusError> {
        let request = self.request(kind, "create", namespace, "", None);
        let (mut object, options) = (with_type_meta(object, kind), WriteOptions::default());
        create::prepare(self.server(), &request, &options, &mut object, None)?;
        Ok(create::encode_with_unchecked(&mut object, kind, unchecked))
    }
}
