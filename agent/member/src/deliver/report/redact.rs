//! Redacts the member's errors about Secrets. Errors appear in logs, events and the conditions of Works and bindings, whose
//! readers may not be allowed to read Secrets.

use crate::{client::RequestError, deliver::object::manifest::ObjectKey};

/// Replaces the message of an error about a Secret, because the API server and its webhooks may quote the request. The status
/// code, the reason and the field paths are kept.
pub(crate) fn redact_secret_error(key: &ObjectKey, failure: RequestError) -> RequestError {
    match failure {
        RequestError::Refused(mut status) if key.api_version == "v1" && key.kind == "Secret" => {
            let causes = status.details.iter().flat_map(|details| &details.causes);
            let fields = causes.map(|cause| cause.field.as_str());
            let fields: Vec<_> = fields.filter(|field| !field.is_empty()).collect();
            let what = match fields.as_slice() {
                [] => "the object".to_owned(),
                fields => fields.join(", "),
            };
            status.message = format!(
                "the member cluster rejected {what}; its message is redacted because it may quote the Secret: \
                 run `kubectl apply --dry-run=server` against the member to see it"
            );
            RequestError::Refused(status)
        }
        failure => failure,
    }
}
