//! Puts the planner's record into an object that is to be stored. No other code writes that annotation.

use serde::{Serialize, Serializer};
use serde_json::{Value, json};

use crate::memory::{ANNOTATION, HasMemory, Tracked, VERSION};

impl<T: HasMemory> Tracked<T> {
    /// Returns the object as the store has it.
    pub fn encode(mut self) -> T {
        self.object.set_held(&self.memory, true);
        let text = self.unreadable.or_else(|| record(&self.memory));
        if let Some(text) = text {
            let annotations = self
                .object
                .metadata_mut()
                .annotations
                .get_or_insert_default();
            annotations.insert(ANNOTATION.to_owned(), text);
        }
        self.object
    }
}

/// Returns the parts of a memory that are not empty, if there are any.
fn record<M: Default + PartialEq + Serialize>(memory: &M) -> Option<String> {
    let empty = M::default();
    if *memory == empty {
        return None;
    }
    let empty = json!(empty);
    let mut record = json!(memory);
    if let Value::Object(parts) = &mut record {
        parts.retain(|name, part| *part != empty[name]);
    }
    record["version"] = VERSION.into();
    Some(record.to_string())
}

impl<T: HasMemory + Clone + Serialize> Serialize for Tracked<T> {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        self.clone().encode().serialize(serializer)
    }
}
