//! Adds a Warning to the response to a get, a list or a watch of one object.
//!
//! A watch has sent its headers by the time that a Warning arises. It is therefore ended before its next event, and the client
//! gets the Warning and that event when it watches again.

use std::sync::Arc;

use http::Response;

use super::{ReadWarningFn, Server, body::Body, handle::add_warnings};
use crate::auth::Attributes;

/// Adds the Warning that the server has for a successful request, if any.
pub(super) fn add(server: &Server, attributes: &Attributes, response: &mut Response<Body>) {
    let reads_one =
        ["get", "list", "watch"].contains(&attributes.verb.as_str()) && !attributes.name.is_empty();
    let Some(source) = server.read_warning.as_ref().filter(|_| reads_one) else {
        return;
    };
    if let Some(warning) = source(attributes) {
        let warning = warning.replace(char::is_control, " ");
        add_warnings(response.headers_mut(), [warning.as_str()].into_iter());
    } else if response.body().is_watch() {
        let (source, attributes): (ReadWarningFn, _) = (Arc::clone(source), attributes.clone());
        response
            .body_mut()
            .end_watch_when(move || source(&attributes).is_some());
    }
}
