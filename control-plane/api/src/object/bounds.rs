//! How large and how deep an object may be. A request's body has limits, but patches and defaults make more than they are given.

use http::StatusCode;
use serde_json::Value;

use super::parse::RESERVED;
use crate::failure::Failure;

/// Levels below a field of an object. Readers of JSON end at 128, and lists, Works and managedFields add some.
pub const MAX_DEPTH: usize = 110;
/// What managedFields have more than the fields that they name.
const OWNERS_DEPTH: usize = 8;
/// The most that a client may make an object weigh: its bytes, and [`VALUE_WEIGHT`] for each value in it.
pub const MAX_WEIGHT: usize = 16 << 20;
/// Many small values take far more memory than their text.
pub const VALUE_WEIGHT: usize = 32;

/// What a value takes.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Extent {
    /// Levels of objects and lists.
    pub depth: usize,
    /// About its length as JSON.
    pub bytes: usize,
    values: usize,
    has_reserved: bool,
}

impl Extent {
    pub fn of(value: &Value) -> Self {
        let mut extent = Self::default();
        extent.add(value, 1);
        extent
    }

    /// See [`MAX_WEIGHT`].
    pub fn weight(self) -> usize {
        self.bytes + VALUE_WEIGHT * self.values
    }

    fn add(&mut self, value: &Value, level: usize) {
        self.values += 1;
        self.bytes += 3;
        match value {
            Value::String(text) => self.bytes += text.len(),
            Value::Array(items) => {
                self.depth = self.depth.max(level);
                for item in items {
                    self.add(item, level + 1);
                }
            }
            Value::Object(fields) => {
                self.depth = self.depth.max(level);
                for (name, value) in fields {
                    self.bytes += name.len() + 3;
                    self.has_reserved |= name == RESERVED;
                    self.add(value, level + 1);
                }
            }
            _ => {}
        }
    }
}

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
