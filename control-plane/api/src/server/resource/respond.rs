//! Renders the result of a verb in the negotiated format.

use evenkeel_shared::outline::Detail;
use http::{HeaderValue, Response, header};

use super::handler::ResourceHandler;
use crate::{
    kind::Kind,
    render::{
        self, Rendered,
        response::{ObjectResponse, Page, Payload},
    },
    request::accept::{Encoding, Representation},
    server::{body::Body, handle, transfer::Transfer, verb::scale},
    status::StatusError,
};

impl ResourceHandler<'_> {
    fn response_kind(&self) -> &Kind {
        let part = self
            .call
            .subresource
            .as_deref()
            .and_then(|name| self.call.kind.subresource(name));
        scale::table_kind(&self.call.kind, part.map(|part| &part.kind))
    }

    /// Renders the response to a write, and records it for the audit log.
    pub(super) fn write_response(
        &self,
        response: &ObjectResponse,
    ) -> Result<Response<Body>, StatusError> {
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
        let mut sent = self.transfer().object(rendered);
        *sent.status_mut() = response.code;
        Ok(self.with_headers(sent, &response.warnings))
    }

    pub(super) fn read_response(
        &self,
        response: &ObjectResponse,
    ) -> Result<Response<Body>, StatusError> {
        let rendered =
            render::object_response(response, self.response_kind(), self.view, self.call.now)?;
        let sent = match rendered {
            Rendered::Whole(text) if self.asks_for(Detail::Complete) => {
                self.transfer().download(text)
            }
            rendered => self.transfer().object(rendered),
        };
        Ok(self.with_headers(sent, &response.warnings))
    }

    pub(super) fn page_response(
        &self,
        page: Page,
        warnings: &[String],
    ) -> Result<Response<Body>, StatusError> {
        let rendered = render::page(page, &self.call.kind, self.view, self.call.now)?;
        // Names and versions are no object's data, so they may be compressed together.
        let sent = if self.asks_for(Detail::Version) {
            self.transfer().object(rendered)
        } else {
            self.transfer().list(rendered)
        };
        Ok(self.with_headers(sent, warnings))
    }

    pub(super) fn transfer(&self) -> Transfer<'_> {
        Transfer::new(self.server, &self.parts.headers, self.priority_level)
    }

    fn asks_for(&self, detail: Detail) -> bool {
        self.view.accept.shape == Representation::Reduced(detail)
    }

    fn with_headers(&self, mut response: Response<Body>, warnings: &[String]) -> Response<Body> {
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
