//! Text that is kept compressed because it is seldom read.

use std::{
    fmt,
    io::{Read as _, Write as _},
    sync::Arc,
};

use flate2::{Compression, read::GzDecoder, write::GzEncoder};
use serde_json::Value;
use sha2::{Digest as _, Sha256};

/// Bytes that are unpacked at most.
const MAX_BYTES: u64 = 32 << 20;

/// A gzip-compressed text that is part of the program or small: what is not needed all the time takes little room.
#[derive(Clone)]
pub struct Packed(PackedBytes);

#[derive(Clone)]
enum PackedBytes {
    Static(&'static [u8]),
    Made(Arc<[u8]>),
}

impl Packed {
    /// A compressed text of the program.
    pub const fn of_program(bytes: &'static [u8]) -> Self {
        Self(PackedBytes::Static(bytes))
    }

    /// Compresses a JSON value.
    pub fn of_value(value: &Value) -> Self {
        Self::pack(value.to_string().as_bytes())
    }

    /// Compresses a text.
    pub fn pack(text: &[u8]) -> Self {
        let mut encoder = GzEncoder::new(Vec::new(), Compression::default());
        // Writing into memory does not fail.
        let _ = encoder.write_all(text);
        Self(PackedBytes::Made(
            encoder.finish().unwrap_or_default().into(),
        ))
    }

    /// The compressed bytes.
    pub fn bytes(&self) -> &[u8] {
        match &self.0 {
            PackedBytes::Static(bytes) => bytes,
            PackedBytes::Made(bytes) => bytes,
        }
    }

    /// The text; empty when the bytes are damaged.
    pub fn text(&self) -> String {
        let mut text = String::new();
        let read = GzDecoder::new(self.bytes())
            .take(MAX_BYTES)
            .read_to_string(&mut text);
        if read.is_err() {
            text.clear();
        }
        text
    }

    /// What was packed; empty when the bytes are damaged.
    pub fn unpacked(&self) -> Vec<u8> {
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
    use std::fmt::Write as _;
    let digest = Sha256::digest(bytes);
    digest.iter().fold(String::new(), |mut text, byte| {
        let _ = write!(text, "{byte:02X}");
        text
    })
}
