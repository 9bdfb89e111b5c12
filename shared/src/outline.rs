//! The reduced forms in which an agent asks for objects, so that a Work crosses a thin link once.
//!
//! They are negotiated like a Table. A server that does not know them sends whole objects, which have the same `metadata`, `spec` and
//! `status`.

use sha2::{Digest as _, Sha256};

/// The value of the parameter `g` in the Accept header.
pub const GROUP: &str = "evenkeel.io";
/// An outline has a `spec.workload` of at most this size. At 64 kbit/s, that keeps the events behind it waiting for two seconds.
pub const MAX_INLINE_WORKLOAD_BYTES: usize = 16 << 10;

/// How much of an object is sent. No form has `managedFields`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Detail {
    /// Only the resourceVersion. The items of a list also have their name, their `digest` and their `size`.
    Version,
    /// The object with `digest`, `size` and `workloadDigest`. `spec.workload` is left out if it is large, or if an event has not changed it.
    Outline,
    /// An outline with its `spec.workload`.
    Complete,
}

impl Detail {
    /// Reads the parameter `as` of the Accept header.
    pub fn parse(name: &str) -> Option<Self> {
        match name {
            "Version" => Some(Self::Version),
            "Outline" => Some(Self::Outline),
            "Complete" => Some(Self::Complete),
            _ => None,
        }
    }

    /// Returns the Accept header that asks for this form, or else for whole objects.
    pub const fn accept(self) -> &'static str {
        match self {
            Self::Version => "application/json;as=Version;g=evenkeel.io,application/json",
            Self::Outline => "application/json;as=Outline;g=evenkeel.io,application/json",
            Self::Complete => "application/json;as=Complete;g=evenkeel.io,application/json",
        }
    }
}

/// Returns the `workloadDigest` of the JSON of a `spec.workload`. An author must not be able to make two look equal.
pub fn workload_digest(json: &str) -> String {
    hex::encode(&Sha256::digest(json)[..16])
}
