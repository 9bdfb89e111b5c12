//! Resource requests: parses the options, dispatches to the verb, and renders the response in the negotiated format.

use std::{
    pin::{Pin, pin},
    sync::Arc,
};

use bytes::Bytes;
use http::{
    HeaderValue, Response, StatusCode,
    header::{self, HeaderMap},
    request::Parts,
};
use serde_json::json;

use super::{
    Server,
    body::Body,
    handle,
    handle::RequestInfo,
    non_resource,
    priority::PriorityLevel,
    verb::{
        ObjectResponse, Payload, ResourceRequest, create, delete, delete::DeleteOptions, list,
        managed, patch, read, scale, update, virtual_read, watch, write,
    },
};
use crate::{
    audit::AuditContext,
    clock,
    kind::{
        ConnectSubresource, Conversion, Kind, KindScope, Storage, SubresourceKind, Table,
        VirtualResource,
    },
    loopback::Client,
    object::{encode, meta},
    render,
    render::{OutputFormat, Rendered, table::IncludeObject},
    request::{
        accept,
        accept::{Accept, Encoding, Representation},
        body,
        body::MediaType,
        path::ResourcePath,
        query::{ListOptions, Query, WriteOptions},
    },
    status::StatusError,
};

/// Returns whether a group has built-in kinds. kube-apiserver sends different 404 responses for such groups.
pub(super) fn is_builtin(table: &Table, group: &str) -> bool {
    table
        .kinds
        .iter()
        .any(|kind| kind.builtin && kind.group == group)
}

/// Handles an authorized resource request.
pub(super) async fn answer<B>(
    server: &Arc<Server>,
    parts: &Parts,
    query: &Query,
    path: ResourcePath,
    body: B,
    info: &mut RequestInfo,
) -> Result<Response<Body>, StatusError>
where
    B: http_body::Body<Data = Bytes> + Send + Unpin,
    B::Error: Into<Box<dyn std::error::Error + Send + Sync>>,
{
    let table = server.registry.table();
    let kind = table
        .find(&path.group, &path.version, &path.resource)
        .filter(|_| !path.malformed)
        .cloned();
    let Some(kind) = kind else {
        return if is_builtin(&table, &path.group) {
            Err(StatusError::unknown_path())
        } else {
            Ok(non_resource::page_not_found(server))
        };
    };
    (info.group, info.resource) = (kind.group, kind.plural);
    let namespaced = kind.scope == KindScope::Namespaced;
    let post_only = kind.storage.is_post_only();
    if (path.namespace.is_some() && !namespaced)
        || (path.name.is_some() && (post_only || (path.namespace.is_none() && namespaced)))
    {
        return if kind.builtin {
            Err(StatusError::unknown_path())
        } else {
            Ok(non_resource::page_not_found(server))
        };
    }
    if let Some(subresource) = &path.subresource
        && kind.subresource(subresource).is_none()
    {
        return Err(if kind.builtin {
            StatusError::unknown_path()
        } else {
            StatusError::not_found(
                kind.group,
                kind.plural,
                path.name.as_deref().unwrap_or_default(),
            )
        });
    }
    let deprecation = kind.deprecation.clone();
    let redaction = server
        .redaction
        .as_ref()
        .and_then(|of| of(&info.user, &kind));
    // A read decodes objects only to show them. A write must see them whole, so only its response is redacted.
    let kind = match &redaction {
        Some(redaction) if matches!(info.verb, "get" | "list" | "watch") => Arc::new(Kind {
            conversion: Some(Arc::clone(redaction)),
            ..Kind::clone(&kind)
        }),
        _ => kind,
    };
    let mut call = ResourceRequest {
        user: Arc::clone(&info.user),
        attributes: info.attributes.clone(),
        namespace: path.namespace,
        name: path.name.unwrap_or_default(),
        subresource: path.subresource,
        manager: manager(&parts.headers),
        now: clock::now(),
        is_external: true,
        leader: None,
        audit_annotations: info
            .audit_context
            .as_ref()
            .map(|audit| Arc::clone(&audit.annotations)),
        kind,
    };
    super::unconverted::check(server, &call, info.verb)?;
    let accept = handle::header_text(&parts.headers, &header::ACCEPT);
    if call.kind.builtin {
        accept::check_media_type(accept)?;
    }
    let accept = Accept::parse(accept).map_err(|failure| {
        if call.kind.builtin {
            failure
        } else {
            accept::not_acceptable_error()
        }
    })?;
    let source = match accept.shape {
        _ if !matches!(info.verb, "get" | "list" | "watch") => None,
        Representation::Table(_) => server.table_source.as_ref().and_then(|of| of(&call.kind)),
        _ => server.views.as_ref().and_then(|of| of(&call.kind, query)),
    };
    if let Some(source) = source {
        call.kind = Arc::new(Kind {
            conversion: Some(source),
            ..Kind::clone(&call.kind)
        });
    }
    let include = query.text("includeObject");
    let include = match IncludeObject::parse(include) {
        None if matches!(accept.shape, Representation::Table(_)) => {
            return Err(StatusError::bad_request(format!(
                "Unable to convert to Table as requested: includeObject: Invalid value: {include:?}: must be 'Metadata', 'Object', 'None', or empty"
            )));
        }
        include => include.unwrap_or(IncludeObject::Metadata),
    };
    let view = OutputFormat {
        accept,
        pretty: query
            .get("pretty")
            .is_some_and(|value| value == "true" || value == "1"),
        include,
    };
    ResourceHandler {
        server,
        parts,
        query,
        call,
        view,
        redaction,
        priority_level: info.priority_level,
        audit_context: info.audit_context.as_ref(),
    }
    .dispatch(info.verb, body)
    .await
    .map_err(|failure| failure.with_warnings(deprecation.map(|text| text.as_ref().to_owned())))
}

/// Returns the default field manager: the program name in the User-Agent.
fn manager(headers: &HeaderMap) -> String {
    match handle::header_text(headers, &header::USER_AGENT)
        .split('/')
        .next()
    {
        None | Some("") => "unknown".to_owned(),
        Some(program) => program.to_owned(),
    }
}

struct ResourceHandler<'a> {
    server: &'a Arc<Server>,
    parts: &'a Parts,
    query: &'a Query,
    call: ResourceRequest,
    view: OutputFormat,
    redaction: Option<Arc<dyn Conversion>>,
    priority_level: PriorityLevel,
    audit_context: Option<&'a AuditContext>,
}

impl ResourceHandler<'_> {
    async fn dispatch<B>(self, verb: &str, body: B) -> Result<Response<Body>, StatusError>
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
        let bytes = super::gate::read_at_most(self.server, self.parts, body, limit).await?;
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

    async fn get_object(&self) -> Result<Response<Body>, StatusError> {
        let part = self
            .call
            .subresource
            .as_deref()
            .and_then(|name| self.call.kind.subresource(name));
        let response = if matches!(
            part.map(|part| &part.kind),
            Some(SubresourceKind::Scale { .. })
        ) {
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
        let rendered = render::page(page, &self.call.kind, self.view, self.call.now)?;
        Ok(self.respond(StatusCode::OK, rendered, &[]))
    }

    async fn watch(&self) -> Result<Response<Body>, StatusError> {
        let options = ListOptions::parse(self.query, true)?;
        self.server.memory.check_reader(&self.call.user)?;
        let permit = Arc::clone(&self.server.watches)
            .try_acquire_owned()
            .map_err(|_| StatusError::busy("too many watches are open, please try again later"))?;
        self.ensure_consistent_read().await?;
        let events = watch::watch(self.server, &self.call, &options, self.view).await?;
        let mut response = Response::new(Body::watch(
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
        let part = self
            .call
            .subresource
            .as_deref()
            .and_then(|name| self.call.kind.subresource(name));
        let response = if matches!(
            part.map(|part| &part.kind),
            Some(SubresourceKind::Scale { .. })
        ) {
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
        let rendered = render::page(page, &self.call.kind, self.view, self.call.now)?;
        Ok(self.respond(StatusCode::OK, rendered, &warnings))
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

    fn response_kind(&self) -> &Kind {
        let part = self
            .call
            .subresource
            .as_deref()
            .and_then(|name| self.call.kind.subresource(name));
        scale::table_kind(&self.call.kind, part.map(|part| &part.kind))
    }

    /// Renders the response to a write, and records it for the audit log.
    fn write_response(&self, response: &ObjectResponse) -> Result<Response<Body>, StatusError> {
        let redacted = self.redaction.as_ref().map(|redaction| {
            let mut object = response.clone().into_value(&self.call.kind);
            redaction.read(&mut object);
            ObjectResponse {
                payload: Payload::Value(object),
                ..response.clone()
            }
        });
        let response = redacted.as_ref().unwrap_or(response);
        let rendered =
            render::object_response(response, self.response_kind(), self.view, self.call.now)?;
        if let (Some(record), Rendered::Whole(bytes)) = (self.audit_context, &rendered) {
            record.set_response_body(bytes);
        }
        Ok(self.respond(response.code, rendered, &response.warnings))
    }

    fn read_response(&self, response: &ObjectResponse) -> Result<Response<Body>, StatusError> {
        let rendered =
            render::object_response(response, self.response_kind(), self.view, self.call.now)?;
        Ok(self.respond(response.code, rendered, &response.warnings))
    }

    fn respond(&self, code: StatusCode, rendered: Rendered, warnings: &[String]) -> Response<Body> {
        let body = match rendered {
            Rendered::Whole(bytes) => Body::whole(self.server, bytes),
            Rendered::List(list) => Body::list(self.server, list),
        };
        let mut response = Response::new(body);
        *response.status_mut() = code;
        let headers = response.headers_mut();
        let content_type = match self.view.accept.encoding {
            Encoding::Json => handle::JSON,
            Encoding::Yaml => HeaderValue::from_static("application/yaml"),
        };
        headers.insert(header::CONTENT_TYPE, content_type);
        headers.insert(
            header::CACHE_CONTROL,
            HeaderValue::from_static("no-cache, private"),
        );
        let deprecation = self.call.kind.deprecation.as_deref();
        let warnings = warnings.iter().map(String::as_str);
        handle::add_warnings(headers, deprecation.into_iter().chain(warnings));
        response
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
