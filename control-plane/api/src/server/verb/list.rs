//! The list verb, with pagination.

use evenkeel_store::{Expired, Handle, HandleListing, ListQuery, Revision, Scope};
use http::StatusCode;

use super::{ResourceRequest, read, select::Selectors, virtual_read};
use crate::{
    object::encode,
    render::response::Page,
    request::{
        query::{ListOptions, ResourceVersionMatch},
        token::ContinueToken,
    },
    server::Server,
    status::StatusError,
};

/// Returns one page of the objects that a request selects.
pub(crate) async fn list(
    server: &Server,
    request: &ResourceRequest,
    options: &ListOptions,
) -> Result<Page, StatusError> {
    let selection = Selectors::parse(options, &request.kind)?;
    let mut scope = selection.scope(request);
    let virtual_resource = virtual_read::virtual_resource(&request.kind);
    if let Some(virtual_resource) = virtual_resource {
        scope = virtual_read::source(virtual_resource, &scope);
    }
    let (at, after) = if options.continue_.is_empty() {
        (snapshot_revision(server, options).await?, None)
    } else {
        if !options.resource_version.is_empty() && options.resource_version != "0" {
            return Err(StatusError::bad_request(
                "specifying resource version is not allowed when using continue",
            ));
        }
        let token = ContinueToken::decode(&options.continue_)?;
        let at = token.revision.map(Revision);
        let after = match scope.namespace.as_deref() {
            Some(namespace) => format!("{namespace}/{}", token.path),
            None => token.path,
        };
        (at, Some(after))
    };
    if let Some(at) = at {
        read::wait_for_revision(server, at).await?;
    }
    // With resourceVersion 0, kube-apiserver serves the whole list from its watch cache and ignores the limit.
    let ignore_limit = options.continue_.is_empty() && options.resource_version == "0";
    let query = ListQuery {
        after,
        limit: options.limit.filter(|_| !ignore_limit),
        at,
    };
    let listing = server
        .store()
        .list_handles(&scope, &query, &|handle| {
            virtual_resource.is_some()
                || selection.is_empty()
                || selection.matches(&handle.object())
        })
        .map_err(|Expired { .. }| expired_error(options, query.after.as_deref(), &scope))?;
    let mut page = page(listing, at, &selection, &scope);
    if let Some(virtual_resource) = virtual_resource {
        // The number of virtual objects that the remaining sources yield is unknown.
        page.remaining = None;
        for source in std::mem::take(&mut page.objects) {
            let computed = virtual_read::compute_objects(
                virtual_resource,
                &request.kind,
                &source.object(),
                Some(page.revision),
            );
            let selected = computed
                .into_iter()
                .filter(|object| selection.matches(object));
            page.objects.extend(selected.map(Handle::from));
            // Computing virtual objects can be slow, so let other tasks run.
            tokio::task::yield_now().await;
        }
        return Ok(page);
    }
    encode::serve_all(&mut page.objects, &request.kind);
    Ok(page)
}

/// Returns the revision of the snapshot for a list without a continue token, or `None` for the latest state.
async fn snapshot_revision(
    server: &Server,
    options: &ListOptions,
) -> Result<Option<Revision>, StatusError> {
    let revision = read::revision(&options.resource_version).map_err(|status_error| {
        StatusError::bad_request(format!(
            "invalid resource version: {}",
            status_error.message
        ))
    })?;
    let Some(revision) = revision else {
        return Ok(None);
    };
    let exact = match options.version_match {
        ResourceVersionMatch::Exact => true,
        ResourceVersionMatch::NotOlderThan => false,
        ResourceVersionMatch::Unset => options.limit.is_some(),
    };
    if exact {
        return Ok(Some(revision));
    }
    read::wait_for_revision(server, revision).await?;
    Ok(None)
}

fn page(
    listing: HandleListing,
    at: Option<Revision>,
    selection: &Selectors,
    scope: &Scope,
) -> Page {
    let revision = at.unwrap_or(listing.revision);
    let last = listing.handles.last().filter(|_| listing.more);
    let continue_ = last.map_or_else(String::new, |object| {
        ContinueToken::at(revision.0, relative_path(&object.key().path, scope)).encode()
    });
    Page {
        remaining: listing
            .remaining
            .filter(|_| listing.more && selection.is_empty()),
        objects: listing.handles,
        revision,
        continue_,
    }
}

fn relative_path<'a>(path: &'a str, scope: &Scope) -> &'a str {
    match scope.namespace.as_deref() {
        Some(namespace) => path
            .strip_prefix(namespace)
            .and_then(|path| path.strip_prefix('/'))
            .unwrap_or(path),
        None => path,
    }
}

fn expired_error(options: &ListOptions, after: Option<&str>, scope: &Scope) -> StatusError {
    if options.continue_.is_empty() {
        return StatusError::new(
            StatusCode::GONE,
            "Expired",
            "The resourceVersion for the provided list is too old.",
        );
    }
    let mut status_error = StatusError::new(
        StatusCode::GONE,
        "Expired",
        "The provided continue parameter is too old to display a consistent list result. You can start a new list without the continue parameter, or use the continue token in this response to retrieve the remainder of the results. Continuing with the provided token results in an inconsistent list - objects that were created, modified, or deleted between the time the first chunk was returned and now may show up in the list.",
    );
    let token = ContinueToken::anew(relative_path(after.unwrap_or_default(), scope));
    status_error.continue_ = Some(token.encode().into());
    status_error
}
