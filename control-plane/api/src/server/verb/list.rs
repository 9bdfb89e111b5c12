//! The list verb, with pagination.

use evenkeel_store::{Expired, ListQuery, Listing, Revision, Scope};
use http::StatusCode;

use super::{Call, read, select::Selection, virtual_read};
use crate::{
    object::encode,
    render::response::Page,
    request::{
        query::{ListOptions, Match},
        token::Token,
    },
    server::Server,
    status::Failure,
};

/// Returns one page of the objects that a request selects.
pub(crate) async fn list(
    server: &Server,
    call: &Call,
    options: &ListOptions,
) -> Result<Page, Failure> {
    let selection = Selection::parse(options, &call.kind)?;
    let mut scope = selection.scope(call);
    let derivation = virtual_read::derivation(&call.kind);
    if let Some(derivation) = derivation {
        scope = virtual_read::source(derivation, &scope);
    }
    let (at, after) = if options.continue_.is_empty() {
        (start(server, options).await?, None)
    } else {
        if !options.resource_version.is_empty() && options.resource_version != "0" {
            return Err(Failure::bad_request(
                "specifying resource version is not allowed when using continue",
            ));
        }
        let token = Token::decode(&options.continue_)?;
        let at = token.revision.map(Revision);
        let after = match scope.namespace.as_deref() {
            Some(namespace) => format!("{namespace}/{}", token.path),
            None => token.path,
        };
        (at, Some(after))
    };
    if let Some(at) = at {
        read::reach(server, at).await?;
    }
    // With resourceVersion 0, kube-apiserver serves the whole list from its watch cache and ignores the limit.
    let whole = options.continue_.is_empty() && options.resource_version == "0";
    let query = ListQuery {
        after,
        limit: options.limit.filter(|_| !whole),
        at,
    };
    let listing = server
        .store()
        .list(&scope, &query, &|object| {
            derivation.is_some() || selection.matches(object)
        })
        .map_err(|Expired { .. }| expired(options, query.after.as_deref(), &scope))?;
    let mut page = page(listing, at, &selection, &scope);
    if let Some(derivation) = derivation {
        // The number of virtual objects that the remaining sources yield is unknown.
        page.remaining = None;
        for source in std::mem::take(&mut page.objects) {
            let made = virtual_read::objects(derivation, &call.kind, &source, Some(page.revision));
            let selected = made.into_iter().filter(|object| selection.matches(object));
            page.objects.extend(selected);
            // Computing virtual objects can be slow, so let other tasks run.
            tokio::task::yield_now().await;
        }
        return Ok(page);
    }
    for object in &mut page.objects {
        *object = encode::served(object, &call.kind);
    }
    Ok(page)
}

/// Returns the revision of the snapshot for a list without a continue token, or `None` for the latest state.
async fn start(server: &Server, options: &ListOptions) -> Result<Option<Revision>, Failure> {
    let revision = read::revision(&options.resource_version).map_err(|failure| {
        Failure::bad_request(format!("invalid resource version: {}", failure.message))
    })?;
    let Some(revision) = revision else {
        return Ok(None);
    };
    let exact = match options.version_match {
        Match::Exact => true,
        Match::NotOlderThan => false,
        Match::Unset => options.limit.is_some(),
    };
    if exact {
        return Ok(Some(revision));
    }
    read::reach(server, revision).await?;
    Ok(None)
}

fn page(listing: Listing, at: Option<Revision>, selection: &Selection, scope: &Scope) -> Page {
    let revision = at.unwrap_or(listing.revision);
    let last = listing.objects.last().filter(|_| listing.more);
    let continue_ = last.map_or_else(String::new, |object| {
        Token::at(revision.0, relative(&object.key.path, scope)).encode()
    });
    Page {
        remaining: listing
            .remaining
            .filter(|_| listing.more && selection.is_empty()),
        objects: listing.objects,
        revision,
        continue_,
    }
}

fn relative<'a>(path: &'a str, scope: &Scope) -> &'a str {
    match scope.namespace.as_deref() {
        Some(namespace) => path
            .strip_prefix(namespace)
            .and_then(|path| path.strip_prefix('/'))
            .unwrap_or(path),
        None => path,
    }
}

fn expired(options: &ListOptions, after: Option<&str>, scope: &Scope) -> Failure {
    if options.continue_.is_empty() {
        return Failure::new(
            StatusCode::GONE,
            "Expired",
            "The resourceVersion for the provided list is too old.",
        );
    }
    let mut failure = Failure::new(
        StatusCode::GONE,
        "Expired",
        "The provided continue parameter is too old to display a consistent list result. You can start a new list without the continue parameter, or use the continue token in this response to retrieve the remainder of the results. Continuing with the provided token results in an inconsistent list - objects that were created, modified, or deleted between the time the first chunk was returned and now may show up in the list.",
    );
    let token = Token::anew(relative(after.unwrap_or_default(), scope));
    failure.continue_ = Some(token.encode().into());
    failure
}
