//! Resource requests. This module finds the kind and the format, `handler` runs the verb, and `respond` renders its result.

mod handler;
mod respond;

use std::sync::Arc;

use bytes::Bytes;
use http::{
    Response,
    header::{self, HeaderMap},
    request::Parts,
};

use self::handler::ResourceHandler;
use super::{Server, body::Body, handle, handle::RequestInfo, non_resource, verb::ResourceRequest};
use crate::{
    clock,
    kind::{Kind, KindScope, Table},
    render::{OutputFormat, table::IncludeObject},
    request::{
        accept,
        accept::{Accept, Representation},
        path::ResourcePath,
        query::Query,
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
