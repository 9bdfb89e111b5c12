//! What is passed on of a member's refusal. It goes into the log, events and the conditions of Works and bindings, which are read
//! by people who may not read Secrets.

use super::manifest::ObjectKey;
use crate::client::Failure;

/// The refusal of a Secret without its words: the member's server and its webhooks may quote what they were sent. Its code, its
/// reason and the fields that it names stay.
pub fn discreet(key: &ObjectKey, failure: Failure) -> Failure {
    match failure {
        Failure::Refused(mut status) if key.api_version == "v1" && key.kind == "Secret" => {
            let causes = status.details.iter().flat_map(|details| &details.causes);
            let fields = causes.map(|cause| cause.field.as_str());
            let fields: Vec<_> = fields.filter(|field| !field.is_empty()).collect();
            let what = match fields.as_slice() {
                [] => "it".to_owned(),
                fields => fields.join(", "),
            };
            status.message = format!(
                "the member refuses {what}, in words that may quote the Secret: \
                 `kubectl apply --dry-run=server` there shows them"
            );
            Failure::Refused(status)
        }
        failure => failure,
    }
}
