//! Field paths in a provider config, and single-field changes to push to the cloud.

use std::fmt;

use serde::{Deserialize, Serialize};
use serde_json::Value;

/// One segment of a [`Path`].
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum PathSegment {
    /// A field of a struct.
    Field(String),
    /// A map key, or the key of an item in a keyed list, such as a pool's name.
    Key(String),
}

/// The path of a leaf, such as `nodeGroups[blue].labels[team]`. For an atomic group of fields, the last segment is the field
/// names joined by `+` (`publicAccess+privateAccess`), and the value is an object with those fields.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Path(pub Vec<PathSegment>);

impl Path {
    /// Returns this path with a struct field appended.
    #[must_use]
    pub fn field(&self, name: &str) -> Self {
        self.join(PathSegment::Field(name.to_owned()))
    }

    /// Returns this path with a map key or list key appended.
    #[must_use]
    pub fn key(&self, key: &str) -> Self {
        self.join(PathSegment::Key(key.to_owned()))
    }

    fn join(&self, step: PathSegment) -> Self {
        let mut steps = self.0.clone();
        steps.push(step);
        Self(steps)
    }
}

impl fmt::Display for Path {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (i, step) in self.0.iter().enumerate() {
            match step {
                PathSegment::Field(name) if i == 0 => f.write_str(name)?,
                PathSegment::Field(name) => write!(f, ".{name}")?,
                PathSegment::Key(key) => write!(f, "[{key}]")?,
            }
        }
        Ok(())
    }
}

/// The desired value of a leaf that differs in the cloud.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Change {
    /// The path of the leaf.
    pub path: Path,
    /// The new value. `None` removes a map key or a list item.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub to: Option<Value>,
}
