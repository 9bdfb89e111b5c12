//! Text that is kept compressed because it is seldom read.

use std::{
    fmt,
    io::{Read as _, Write as _},
    sync::Arc,
};

use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

/// The maximum decompressed size in bytes.
const MAX_BYTES: u64 = 32 << 20;

/// Gzip-compressed text, either embedded in the binary or compressed at run time, which saves memory while it is unused.
#[derive(Clone)]
pub struct Packed(PackedBytes);

#[derive(Clone)]
enum PackedBytes {
    Static(&'static [u8]),
    Owned(Arc<[u8]>),
}

impl Packed {
    /// Wraps gzip data that is embedded in the binary.
    pub const fn of_program(bytes: &'static [u8]) -> Self {
        Self(PackedBytes::Static(bytes))
    }

    /// Compresses a JSON value.
    pub fn of_value(value: &Value) -> Self {
        Self::pack(value.to_string().as_bytes())
    }

    /// Compresses text.
    pub(crate) fn pack(text: &[u8]) -> Self {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        // Writing into memory does not fail.
        let _ = encoder.write_all(text);
        Self(PackedBytes::Owned(
            encoder.finish().unwrap_or_default().into(),
        ))
    }

    /// Returns the compressed bytes.
    pub fn bytes(&self) -> &[u8] {
        match &self.0 {
            PackedBytes::Static(bytes) => bytes,
            PackedBytes::Owned(bytes) => bytes,
        }
    }

    /// Returns the decompressed text, or an empty string if the data is corrupt.
    pub(crate) fn text(&self) -> String {
        let mut text = String::new();
        let read = GzDecoder::new(self.bytes())
            .take(MAX_BYTES)
            .read_to_string(&mut text);
        if read.is_err() {
            text.clear();
        }
        text
    }

    /// Returns the decompressed bytes, or none if the data is corrupt.
    pub(crate) fn unpacked(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let read = GzDecoder::new(self.bytes())
            .take(MAX_BYTES)
            .read_to_end(&mut bytes);
        if read.is_err() {
            bytes.clear();
        }
        bytes
    }

    pub(crate) fn hash(&self) -> String {
        hash(self.bytes())
    }
}

impl fmt::Debug for Packed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Packed({} bytes)", self.bytes().len())
    }
}

pub(crate) fn hash(bytes: &[u8]) -> String {
    hex::encode_upper(Sha256::digest(bytes))
}
