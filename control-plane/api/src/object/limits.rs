//! How large and how deep an object may be. A request's body has limits, but patches and defaults make more than they are given.

use evenkeel_shared::json::{
    limits::{Extent, MAX_DEPTH, MAX_WEIGHT, VALUE_WEIGHT},
    parse::RESERVED,
};
use http::StatusCode;
use serde_json::Value;

use crate::status::Failure;

/// The levels that managedFields have in addition to the fields that they name.
const OWNERS_DEPTH: usize = 8;

/// Refuses an object that could not be read back, and one that a client makes too large. One that is so already may shrink.
pub(crate) fn check(new: &Value, old: Option<&Value>, by_client: bool) -> Result<(), Failure> {
    let too_large = |why| Failure::new(StatusCode::PAYLOAD_TOO_LARGE, "RequestEntityTooLarge", why);
    let mut weight = 0;
    // The metadata last: its managedFields are as deep as the field that is to blame.
    let fields = new.as_object().into_iter().flatten();
    let others = fields.clone().filter(|(name, _)| *name != "metadata");
    for (name, value) in others.chain(fields.filter(|(name, _)| *name == "metadata")) {
        let extent = Extent::of(value);
        let owners = if name == "metadata" { OWNERS_DEPTH } else { 0 };
        if extent.depth > MAX_DEPTH + owners {
            return Err(too_large(format!(
                "{name}: may not be nested deeper than {MAX_DEPTH}"
            )));
        }
        if extent.has_reserved || name == RESERVED {
            return Err(Failure::bad_request(format!(
                "{name}: may not have a field {RESERVED:?}"
            )));
        }
        weight += name.len() + extent.weight();
    }
    let grows = || old.is_none_or(|old| Extent::of(new).weight() > Extent::of(old).weight());
    if by_client && weight > MAX_WEIGHT && grows() {
        return Err(too_large(format!(
            "the object may not take more than {MAX_WEIGHT} bytes with its defaults, counting {VALUE_WEIGHT} for each value"
        )));
    }
    Ok(())
}
