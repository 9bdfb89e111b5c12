//! Adds a Warning to the response to a get, a list or a watch of one object.
//!
//! A watch has sent its headers by the time that a Warning arises. It is therefore ended before its next event, and the client
//! gets the Warning and that event when it watches again.

use http::Response;

use super::{Server, body::Body, handle::add_warnings};
use crate::auth::Attributes;

/// Returns the Warning that the server has for a request, if any.
pub(super) fn find(server: &Server, attributes: &Attributes) -> Option<String> {
    let reads_one =
        ["get", "list", "watch"].contains(&attributes.verb.as_str()) && !attributes.name.is_empty();
    server.read_warning.as_ref().filter(|_| reads_one)?(attributes)
}

/// Adds the Warning for a successful request, and returns whether there is one.
pub(super) fn add(server: &Server, attributes: &Attributes, response: &mut Response<Body>) -> bool {
    let Some(warning) = find(server, attributes) else {
        return false;
    };
    let warning = warning.replace(char::is_control, " ");
    add_warnings(response.headers_mut(), [warning.as_str()].into_iter());
    true
}
