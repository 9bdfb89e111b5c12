//! Limits on the size and depth of an object. Patches, defaults and overrides can make an object larger than its request.

use serde_json::Value;

use super::parse::RESERVED;

/// The maximum nesting below a field of an object. JSON parsers stop at 128 levels, and lists, Works and managedFields add some.
pub const MAX_DEPTH: usize = 110;
/// The maximum weight of an object that a client writes: its bytes, plus [`VALUE_WEIGHT`] for each value in it.
pub const MAX_WEIGHT: usize = 16 << 20;
/// The weight of each value in bytes, because many small values take far more memory than their text.
pub const VALUE_WEIGHT: usize = 32;

/// The measured size and depth of a JSON value.
#[derive(Clone, Copy, Debug, Default)]
pub struct Extent {
    /// The nesting depth of objects and lists.
    pub depth: usize,
    /// The approximate length as JSON.
    pub bytes: usize,
    values: usize,
    /// Whether an object in the value has the key [`RESERVED`].
    pub has_reserved: bool,
}

impl Extent {
    /// Measures a value.
    pub fn of(value: &Value) -> Self {
        let mut extent = Self::default();
        extent.add(value, 1);
        extent
    }

    /// Returns the weight that [`MAX_WEIGHT`] limits.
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
