//! Size and depth limits of objects. Request bodies are limited too, but patches and defaults can produce larger objects.

use evenkeel_shared::json::{
    limits::{Extent, MAX_DEPTH, MAX_WEIGHT, VALUE_WEIGHT},
    parse::RESERVED,
};
use http::StatusCode;
use serde_json::Value;

use crate::status::StatusError;

/// The nesting levels that managedFields add to the depth of the fields that they list.
const MANAGED_FIELDS_DEPTH: usize = 8;

/// Rejects an object that could not be decoded again, or that a client makes too large. An oversized object may still shrink.
pub(crate) fn check(new: &Value, old: Option<&Value>, by_client: bool) -> Result<(), StatusError> {
    let too_large =
        |why| StatusError::new(StatusCode::PAYLOAD_TOO_LARGE, "RequestEntityTooLarge", why);
    let mut weight = 0;
    // Check metadata last, so that the error names the deep field and not the managedFields that mirror it.
    let fields = new.as_object().into_iter().flatten();
    let others = fields.clone().filter(|(name, _)| *name != "metadata");
    for (name, value) in others.chain(fields.filter(|(name, _)| *name == "metadata")) {
        let extent = Extent::of(value);
        let extra_depth = if name == "metadata" {
            MANAGED_FIELDS_DEPTH
        } else {
            0
        };
        if extent.depth > MAX_DEPTH + extra_depth {
            return Err(too_large(format!(
                "{name}: may not be nested deeper than {MAX_DEPTH}"
            )));
        }
        if extent.has_reserved || name == RESERVED {
            return Err(StatusError::bad_request(format!(
                "{name}: may not have a field {RESERVED:?}"
            )));
        }
        weight += name.len() + extent.weight();
    }
    let grows = || old.is_none_or(|old| Extent::of(new).weight() > Extent::of(old).weight());
    if by_client && weight > MAX_WEIGHT && grows() {
        return Err(too_large(format!(
            "the object may not be larger than {MAX_WEIGHT} bytes after defaulting, counting {VALUE_WEIGHT} extra bytes per JSON value"
        )));
    }
    Ok(())
}
