//! The files of `control-plane/server/ui`, inside the binary.

use bytes::Bytes;
use http::{HeaderValue, Response, StatusCode, header};

macro_rules! files {
    ($($name:literal)*) => {
        &[$(($name, include_str!(concat!("../../ui/", $name)))),*]
    };
}

const FILES: &[(&str, &str)] = files! {
    "api.js" "app.js" "dom.js" "format.js" "icon.svg" "index.html" "live.js" "page.js" "panel.js" "pages/drain.js" "pages/add-cluster.js"
    "pages/application.js" "pages/changes.js" "pages/cluster-state.js" "pages/cluster.js" "pages/copies.js" "pages/effective-spec.js"
    "pages/events.js" "pages/fleet.js" "pages/hosted-list.js" "pages/hosted.js" "pages/log.js" "pages/node-pools.js" "pages/overview.js"
    "pages/actions.js" "pages/checks.js" "pages/filter.js" "pages/inspect.js" "pages/release.js" "pages/stop.js" "pages/traffic.js"
    "pages/pods.js" "pages/rollout.js" "pages/sign-in.js" "pages/spread.js" "pages/state.js" "pages/survivability.js"
    "pages/upgrades.js" "pages/what-if.js" "pages/workload.js" "pages/workloads.js" "session.js" "style.css" "widgets.js"
};

/// Returns the file at a path below `/ui/`.
pub(super) fn serve(path: &str) -> Option<Response<Bytes>> {
    let name = if path.is_empty() { "index.html" } else { path };
    let (_, text) = FILES.iter().find(|(known, _)| *known == name)?;
    let media_type = match name.rsplit('.').next() {
        Some("html") => "text/html; charset=utf-8",
        Some("css") => "text/css; charset=utf-8",
        Some("svg") => "image/svg+xml",
        _ => "text/javascript; charset=utf-8",
    };
    let mut response = Response::new(Bytes::from_static(text.as_bytes()));
    response
        .headers_mut()
        .insert(header::CONTENT_TYPE, HeaderValue::from_static(media_type));
    Some(response)
}

/// Returns the redirect from `/ui` to `/ui/`.
pub(super) fn redirect() -> Response<Bytes> {
    let mut response = Response::default();
    *response.status_mut() = StatusCode::FOUND;
    response
        .headers_mut()
        .insert(header::LOCATION, HeaderValue::from_static("/ui/"));
    response
}
