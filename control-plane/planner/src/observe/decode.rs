//! Takes the planner's record out of a stored object. No other code reads that annotation.

use serde::{Deserialize, Deserializer};

use crate::memory::{ANNOTATION, HasMemory, Tracked, VERSION};

#[derive(Deserialize)]
struct Versioned<M> {
    version: u32,
    #[serde(flatten)]
    memory: M,
}

impl<T: HasMemory> From<T> for Tracked<T> {
    fn from(mut object: T) -> Self {
        let text = take_record(&mut object);
        let mut tracked = Self {
            object,
            memory: T::Memory::default(),
            unreadable: None,
        };
        let Some(text) = text else {
            return tracked;
        };
        match serde_json::from_str::<Versioned<T::Memory>>(&text) {
            Ok(record) if record.version == VERSION => tracked.memory = record.memory,
            _ => tracked.unreadable = Some(text),
        }
        tracked.object.set_held(&tracked.memory, false);
        tracked
    }
}

fn take_record(object: &mut impl HasMemory) -> Option<String> {
    let metadata = object.metadata_mut();
    let text = metadata.annotations.as_mut()?.remove(ANNOTATION)?;
    // The store drops an empty map, and an object that the planner builds has to equal what is read back.
    metadata
        .annotations
        .take_if(|annotations| annotations.is_empty());
    Some(text)
}

impl<'de, T: HasMemory + Deserialize<'de>> Deserialize<'de> for Tracked<T> {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        T::deserialize(deserializer).map(Self::from)
    }
}
