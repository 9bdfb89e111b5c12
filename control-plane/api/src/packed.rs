//! Text that is kept compressed because it is seldom read.

use std::{
    fmt,
    io::{Read as _, Write as _},
    sync::Arc,
};

use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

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
        let mut packer = Packer::default();
        packer.add(text);
        packer.finish()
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
        String::from_utf8(self.unpacked()).unwrap_or_default()
    }

    /// Returns the JSON value that [`Self::of_value`] has compressed.
    pub(crate) fn value(&self) -> Value {
        serde_json::from_slice(&self.unpacked()).unwrap_or_default()
    }

    /// Returns the decompressed bytes, or none if the data is corrupt.
    pub(crate) fn unpacked(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let read = GzDecoder::new(self.bytes()).read_to_end(&mut bytes);
        if read.is_err() {
            bytes.clear();
        }
        bytes
    }

    pub(crate) fn hash(&self) -> String {
        hash(self.bytes())
    }
}

/// Compresses text that comes in pieces.
pub(crate) struct Packer(GzEncoder<Vec<u8>>);

impl Default for Packer {
    fn default() -> Self {
        Self(GzEncoder::new(Vec::new(), Compression::default()))
    }
}

impl Packer {
    pub(crate) fn add(&mut self, text: &[u8]) {
        // Writing into memory does not fail.
        let _ = self.0.write_all(text);
    }

    pub(crate) fn finish(self) -> Packed {
        Packed(PackedBytes::Owned(
            self.0.finish().unwrap_or_default().into(),
        ))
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

#[cfg(test)]
mod tests {
    use super::*;

    /// The OpenAPI v2 document of a few hundred CRDs with descriptions is this large.
    #[test]
    fn a_large_text_is_unpacked_whole() {
        let text = vec![b'x'; 33 << 20];
        assert_eq!(Packed::pack(&text).unpacked().len(), text.len());
    }
}
