//! Makes responses fit for thin links: compresses them, and lets a download go on where it broke off.

use std::sync::Arc;

use bytes::Bytes;
use http::{HeaderMap, HeaderValue, Response, StatusCode, header};

use super::{Server, body::Body, gzip, handle::header_text, priority::PriorityLevel};
use crate::render::Rendered;

/// A shorter response would grow.
const MIN_COMPRESSED_BYTES: usize = 256;

/// Returns whether a request accepts gzip.
pub(super) fn accepts_gzip(headers: &HeaderMap) -> bool {
    let mut codings = header_text(headers, &header::ACCEPT_ENCODING).split(',');
    codings.any(|coding| {
        let (name, weight) = coding.split_once(";q=").unwrap_or((coding, "1"));
        name.trim() == "gzip"
            && weight
                .trim()
                .parse::<f32>()
                .is_ok_and(|weight| weight > 0.0)
    })
}

/// How the response to one request is sent.
#[derive(Clone, Copy)]
pub(super) struct Transfer<'a> {
    server: &'a Arc<Server>,
    request: &'a HeaderMap,
    compresses: bool,
}

impl<'a> Transfer<'a> {
    /// Only agents get compressed responses. Other clients are near the server, and would wait longer for the compression than for the bytes.
    pub(super) fn new(
        server: &'a Arc<Server>,
        request: &'a HeaderMap,
        level: PriorityLevel,
    ) -> Self {
        Self {
            server,
            request,
            compresses: level != PriorityLevel::Others && accepts_gzip(request),
        }
    }

    /// Returns the response with one object, or with text that has no data of any.
    pub(super) fn object(self, rendered: Rendered) -> Response<Body> {
        let Rendered::Whole(text) = rendered else {
            return self.list(rendered);
        };
        let (bytes, headers) = self.encode(text);
        let mut response = Response::new(Body::whole(self.server, bytes));
        *response.headers_mut() = headers;
        response
    }

    /// Like [`Self::object`], and honours a `Range: bytes=N-` whose `If-Range` has the ETag of these bytes.
    pub(super) fn download(self, text: Bytes) -> Response<Body> {
        let (bytes, mut headers) = self.encode(text);
        let length = bytes.len();
        let etag = format!("\"{:08x}-{length}\"", crc32fast::hash(&bytes));
        let start = self.range_start(&etag).filter(|start| *start < length);
        headers.extend(HeaderValue::try_from(etag).map(|etag| (header::ETAG, etag)));
        let mut response =
            Response::new(Body::whole(self.server, bytes.slice(start.unwrap_or(0)..)));
        if let Some(start) = start {
            let range = HeaderValue::try_from(format!("bytes {start}-{}/{length}", length - 1));
            headers.extend(range.map(|range| (header::CONTENT_RANGE, range)));
            *response.status_mut() = StatusCode::PARTIAL_CONTENT;
        }
        *response.headers_mut() = headers;
        response
    }

    /// Returns the response with several objects. A list that is rendered in one piece stays plain, because its items are not apart.
    pub(super) fn list(self, rendered: Rendered) -> Response<Body> {
        match rendered {
            Rendered::Whole(text) => Response::new(Body::whole(self.server, text)),
            Rendered::List(mut list) => {
                if self.compresses {
                    list.put_items_on_lines();
                }
                self.lines(Body::list(self.server, list))
            }
        }
    }

    /// Returns the response with a body that has one object on each line.
    pub(super) fn lines(self, body: Body) -> Response<Body> {
        let mut response = Response::new(body);
        if self.compresses {
            response.body_mut().compress_lines();
            *response.headers_mut() = gzip_headers();
        }
        response
    }

    fn encode(self, text: Bytes) -> (Bytes, HeaderMap) {
        if self.compresses && text.len() >= MIN_COMPRESSED_BYTES {
            return (gzip::whole(&text), gzip_headers());
        }
        (text, HeaderMap::new())
    }

    fn range_start(self, etag: &str) -> Option<usize> {
        if header_text(self.request, &header::IF_RANGE) != etag {
            return None;
        }
        let range = header_text(self.request, &header::RANGE);
        range
            .strip_prefix("bytes=")?
            .strip_suffix('-')?
            .parse()
            .ok()
    }
}

fn gzip_headers() -> HeaderMap {
    HeaderMap::from_iter([(header::CONTENT_ENCODING, HeaderValue::from_static("gzip"))])
}
