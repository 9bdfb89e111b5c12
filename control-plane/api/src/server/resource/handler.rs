//! Reads the options and the body of a resource request, and runs its verb.

use std::{
    pin::{Pin, pin},
    sync::Arc,
};

use bytes::Bytes;
use http::{
    HeaderValue, Response, StatusCode,
    header::{self},
    request::Parts,
};
use serde_json::json;

use crate::server::{
    Server,
    body::Body,
    handle,
    priority::PriorityLevel,
    verb::{
        ObjectResponse, Payload, ResourceRequest, create, delete, delete::DeleteOptions, list,
        managed, patch, read, scale, update, virtual_read, watch, write,
    },
};
use crate::{
    audit::AuditContext,
    kind::{ConnectSubresource, Conversion, Kind, Storage, SubresourceKind, VirtualResource},
    loopback::Client,
    object::{encode, meta},
    render::OutputFormat,
    request::{
        accept::{Encoding, Representation},
        body,
        body::MediaType,
        query::{ListOptions, Query, WriteOptions},
    },
    status::StatusError,
};

pub(super) struct ResourceHandler<'a> {
    pub server: &'a Arc<Server>,
    pub parts: &'a Parts,
    pub query: &'a Query,
    pub call: ResourceRequest,
    pub view: OutputFormat,
    pub redaction: Option<Arc<dyn Conversion>>,
    pub priority_level: PriorityLevel,
    pub audit_context: Option<&'a AuditContext>,
}

impl ResourceHandler<'_> {
    pub(super) async fn dispatch<B>(
        self,
        verb: &str,
        body: B,
    ) -> Result<Response<Body>, StatusError>
    where
        B: http_body::Body<Data = Bytes> + Send + Unpin,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let named = !self.call.name.is_empty();
        let part = self
            .call
            .subresource
            .as_deref()
            .and_then(|name| self.call.kind.subresource(name))
            .map(|subresource| &subresource.kind);
        // A namespaced collection is read-only across all namespaces.
        let all_namespaces = self.call.is_namespaced() && self.call.namespace.is_none();
        let stored = matches!(self.call.kind.storage, Storage::Stored);
        let virtual_resource = virtual_read::virtual_resource(&self.call.kind);
        let reads = stored || virtual_resource.is_some();
        let watched = stored || virtual_resource.is_some_and(VirtualResource::is_watched);
        let post_only = self.call.kind.storage.is_post_only();
        let action = matches!(part, Some(SubresourceKind::Action(_)));
        let put_only = matches!(part, Some(SubresourceKind::PutPart(_)));
        if let Some(SubresourceKind::Elsewhere(part)) = part {
            return self.connect(part, verb);
        }
        // For built-in kinds, kube-apiserver has separate routes for paths with and without a name. For custom resources, one
        // handler inspects the request, which gives different errors.
        let custom = !self.call.kind.builtin && part.is_none() && !all_namespaces;
        match verb {
            "get" if reads && !action && !put_only => self.get().await,
            "list" if reads => self.list().await,
            "watch" if watched && part.is_none() => self.watch().await,
            "create" if action || (!named && post_only && !all_namespaces) => {
                let bytes = self.read_body(body).await?;
                self.compute(&bytes, pin!(self.review(&bytes))).await
            }
            "create" if stored && ((!named && !all_namespaces) || custom) => {
                let bytes = self.read_body(body).await?;
                self.write_with_stale_retry(&bytes, || self.create(&bytes))
                    .await
            }
            "update" if stored && named && !action => {
                if part.is_none() {
                    self.reject_if_redacted()?;
                }
                let bytes = self.read_body(body).await?;
                self.write_with_stale_retry(&bytes, || self.update(&bytes))
                    .await
            }
            "update" if stored && custom => Err(StatusError::bad_request("name must be provided")),
            "patch" if stored && custom && !named => {
                patch::check_patch_type(&self.call, self.media())?;
                Err(StatusError::bad_request("name must be provided"))
            }
            "patch" if stored && named && !action && !put_only => {
                patch::check_patch_type(&self.call, self.media())?;
                if self.media() == MediaType::JsonPatch {
                    self.reject_if_redacted()?;
                }
                let bytes = self.read_body(body).await?;
                self.write_with_stale_retry(&bytes, || self.patch(&bytes))
                    .await
            }
            "delete" if stored && part.is_none() => {
                let bytes = self.read_body(body).await?;
                self.write_with_stale_retry(&bytes, || self.delete(&bytes))
                    .await
            }
            "deletecollection" if stored && self.call.kind.delete_collection && !all_namespaces => {
                let bytes = self.read_body(body).await?;
                self.compute(&bytes, pin!(self.delete_collection(&bytes)))
                    .await
            }
            verb => Err(not_allowed(&self.call.kind, verb)),
        }
    }

    /// Handles a subresource that needs a kubelet: returns an error, or an empty response for an object that is not scheduled.
    fn connect(
        &self,
        part: &ConnectSubresource,
        verb: &str,
    ) -> Result<Response<Body>, StatusError> {
        if !part.verbs.contains(&verb) {
            return Err(StatusError::method_not_allowed());
        }
        let parameter = |name: &str| self.query.get(name).map(str::to_owned);
        (part.check)(&self.call.name, &parameter)?;
        let key = self.call.key(&self.call.name);
        let Some(object) = self.server.store().get(&key) else {
            return Err(self.call.not_found(&self.call.name));
        };
        (part.refuse)(&encode::decode(&object, &self.call.kind), &parameter)?;
        let mut response = Response::new(Body::whole(self.server, Bytes::new()));
        *response.status_mut() = StatusCode::NO_CONTENT;
        Ok(response)
    }

    async fn read_body<B>(&self, body: B) -> Result<Bytes, StatusError>
    where
        B: http_body::Body<Data = Bytes> + Send + Unpin,
        B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
    {
        let limit = self
            .call
            .kind
            .max_body
            .unwrap_or(self.server.limits.max_body);
        let bytes = crate::server::gate::read_at_most(self.server, self.parts, body, limit).await?;
        if let Some(record) = self.audit_context {
            record.set_request_body(&bytes);
        }
        Ok(bytes)
    }

    /// For a read without a resourceVersion or continue token, waits for all writes that any replica has acknowledged.
    async fn ensure_consistent_read(&self) -> Result<(), StatusError> {
        if self.query.text("resourceVersion").is_empty() && self.query.text("continue").is_empty() {
            self.catch_up().await?;
        }
        Ok(())
    }

    async fn catch_up(&self) -> Result<(), StatusError> {
        let caught_up = self.server.store().catch_up().await;
        caught_up.map_err(write::commit_error)
    }

    /// Runs a write. A rejection may be due to this replica's stale cache, so it catches up and retries once if it was behind.
    async fn write_with_stale_retry<F>(
        &self,
        body: &[u8],
        write: impl Fn() -> F,
    ) -> Result<Response<Body>, StatusError>
    where
        F: Future<Output = Result<Response<Body>, StatusError>>,
    {
        let store = self.server.store();
        let revision_before = store.revision();
        let outcome = self.compute(body, pin!(write())).await;
        let is_rejected = outcome
            .as_ref()
            .is_err_and(|failure| matches!(failure.code.as_u16(), 403 | 404 | 409 | 422));
        if !is_rejected || !store.is_shared() {
            return outcome;
        }
        self.catch_up().await?;
        if store.revision() == revision_before {
            return outcome;
        }
        self.compute(body, pin!(write())).await
    }

    /// Rejects a write to an object of which the user sees only a part. A replacement would drop the rest, and a JSON patch could
    /// copy it to a visible field.
    fn reject_if_redacted(&self) -> Result<(), StatusError> {
        let Some(redaction) = &self.redaction else {
            return Ok(());
        };
        let stored = self.server.store().get(&self.call.key(&self.call.name));
        let whole: serde_json::Value = stored
            .and_then(|object| serde_json::from_slice(&object.json).ok())
            .unwrap_or_default();
        let mut shown = whole.clone();
        redaction.read(&mut shown);
        if shown == whole {
            return Ok(());
        }
        let (kind, why) = (
            &self.call.kind,
            "the object holds data that you may not read, so you cannot replace it or send a JSON patch",
        );
        Err(StatusError::forbidden(
            kind.group,
            kind.plural,
            &self.call.name,
            why,
        ))
    }

    /// Runs the computation of a request, whose input is its body and the object that it names.
    async fn compute<F>(
        &self,
        body: &[u8],
        work: Pin<&mut F>,
    ) -> Result<Response<Body>, StatusError>
    where
        F: Future<Output = Result<Response<Body>, StatusError>>,
    {
        let stored = self.server.store().get(&self.call.key(&self.call.name));
        let bytes = body.len() + stored.map_or(0, |object| object.json.len());
        (self
            .server
            .compute((&self.call.user, self.priority_level), bytes, work))
        .await
    }

    fn media(&self) -> MediaType {
        MediaType::parse(
            self.parts
                .headers
                .get(header::CONTENT_TYPE)
                .and_then(|value| value.to_str().ok()),
        )
    }

    async fn get(&self) -> Result<Response<Body>, StatusError> {
        self.ensure_consistent_read().await?;
        // Plain JSON is a copy of the stored bytes. Any other format is rendered.
        let is_copy = self.view.accept.encoding == Encoding::Json
            && self.view.accept.shape == Representation::Whole
            && !self.view.pretty;
        if is_copy
            && self.redaction.is_none()
            && self.call.subresource.is_none()
            && matches!(self.call.kind.storage, Storage::Stored)
        {
            return self.get_object().await;
        }
        self.compute(&[], pin!(self.get_object())).await
    }

    fn is_for_scale(&self) -> bool {
        let name = self.call.subresource.as_deref();
        let part = name.and_then(|name| self.call.kind.subresource(name));
        part.is_some_and(|part| matches!(part.kind, SubresourceKind::Scale { .. }))
    }

    async fn get_object(&self) -> Result<Response<Body>, StatusError> {
        let response = if self.is_for_scale() {
            scale::get(self.server, &self.call)?
        } else {
            read::get(self.server, &self.call, self.query.text("resourceVersion")).await?
        };
        self.read_response(&response)
    }

    async fn list(&self) -> Result<Response<Body>, StatusError> {
        let options = ListOptions::parse(self.query, false)?;
        self.ensure_consistent_read().await?;
        self.compute(&[], pin!(self.list_page(&options))).await
    }

    async fn list_page(&self, options: &ListOptions) -> Result<Response<Body>, StatusError> {
        self.server.memory.check_reader(&self.call.user)?;
        let page = list::list(self.server, &self.call, options).await?;
        self.page_response(page, &[])
    }

    async fn watch(&self) -> Result<Response<Body>, StatusError> {
        let options = ListOptions::parse(self.query, true)?;
        self.server.memory.check_reader(&self.call.user)?;
        let permit = Arc::clone(&self.server.watches)
            .try_acquire_owned()
            .map_err(|_| StatusError::busy("too many watches are open, please try again later"))?;
        self.ensure_consistent_read().await?;
        let events = watch::watch(self.server, &self.call, &options, self.view).await?;
        let mut response = self.transfer().lines(Body::watch(
            self.server,
            Arc::clone(&self.call.user),
            events,
            permit,
        ));
        let headers = response.headers_mut();
        headers.insert(header::CONTENT_TYPE, handle::JSON);
        headers.insert(
            header::CACHE_CONTROL,
            HeaderValue::from_static("no-cache, private"),
        );
        Ok(response)
    }

    async fn create(&self, bytes: &Bytes) -> Result<Response<Body>, StatusError> {
        let options = WriteOptions::parse(self.query, "CreateOptions", None)?;
        let object = body::object(bytes, self.media(), &self.call.kind)?;
        let response = create::create(self.server, &self.call, &options, object).await?;
        if let (Some(record), Payload::Stored(object)) = (self.audit_context, &response.payload) {
            record.set_created_name(object.key.name());
        }
        self.write_response(&response)
    }

    async fn update(&self, bytes: &Bytes) -> Result<Response<Body>, StatusError> {
        let options = WriteOptions::parse(self.query, "UpdateOptions", None)?;
        let response = if self.is_for_scale() {
            scale::update(self.server, &self.call, &options, bytes, self.media()).await?
        } else {
            let object = body::object(bytes, self.media(), &self.call.kind)?;
            update::update(self.server, &self.call, &options, object).await?
        };
        self.write_response(&response)
    }

    async fn patch(&self, bytes: &[u8]) -> Result<Response<Body>, StatusError> {
        let media = self.media();
        let apply = media == MediaType::ApplyYaml;
        let options = WriteOptions::parse(self.query, "PatchOptions", Some(apply))?;
        let response = patch::patch(self.server, &self.call, &options, media, bytes).await?;
        self.write_response(&response)
    }

    async fn delete(&self, bytes: &[u8]) -> Result<Response<Body>, StatusError> {
        let options = DeleteOptions::parse(self.query, self.media(), bytes)?;
        let response = delete::delete(self.server, &self.call, &options).await?;
        self.write_response(&response)
    }

    async fn delete_collection(&self, bytes: &[u8]) -> Result<Response<Body>, StatusError> {
        let options = DeleteOptions::parse(self.query, self.media(), bytes)?;
        let selection = ListOptions::parse(self.query, false)?;
        let (mut page, warnings) =
            delete::collection(self.server, &self.call, &selection, &options).await?;
        if let Some(redaction) = &self.redaction {
            let conversion = Some(Arc::clone(redaction));
            let redacted = Kind {
                conversion,
                ..Kind::clone(&self.call.kind)
            };
            encode::serve_all(&mut page.objects, &redacted);
        }
        self.page_response(page, &warnings)
    }

    /// Handles a POST to a review or an action, which stores nothing itself.
    async fn review(&self, bytes: &Bytes) -> Result<Response<Body>, StatusError> {
        let options = WriteOptions::parse(self.query, "CreateOptions", None)?;
        let context = self.call.context(options.dry_run);
        let part = self
            .call
            .subresource
            .as_deref()
            .and_then(|name| self.call.kind.subresource(name));
        let kind = match part.map(|part| &part.kind) {
            Some(SubresourceKind::Action(kind)) => kind,
            _ => &self.call.kind,
        };
        let mut read = body::object(bytes, self.media(), kind)?;
        let warnings = write::prune_and_check_fields(&mut read, kind, options.field_validation)?;
        let mut object = read.object;
        meta::drop_empty(&mut object);
        managed::track(&self.call, &options, None, &mut object);
        let response = match &kind.storage {
            Storage::Review(review) => review.review(context, object).await?,
            Storage::Deed(action) => {
                let client = Client::new(Arc::clone(self.server), Arc::clone(&self.call.user));
                action.perform(client, context, object).await?
            }
            Storage::Stored | Storage::Derived(_) => return Err(StatusError::method_not_allowed()),
        };
        self.write_response(&ObjectResponse {
            code: StatusCode::CREATED,
            warnings,
            ..ObjectResponse::value(response)
        })
    }
}

fn not_allowed(kind: &Kind, verb: &str) -> StatusError {
    if kind.builtin {
        return StatusError::method_not_allowed();
    }
    StatusError::new(
        StatusCode::METHOD_NOT_ALLOWED,
        "MethodNotAllowed",
        format!(
            "{verb} is not supported on resources of kind \"{}.{}\"",
            kind.plural, kind.group
        ),
    )
    .with_details(json!({"group": kind.group, "kind": kind.plural}))
}
