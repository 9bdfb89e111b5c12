//! Compresses responses so that no object refers to another.
//!
//! With a shared dictionary, the size of a response would tell a team whether its ConfigMap repeats a part of another team's Secret.
//! So a list or a watch is one gzip stream in which each line is deflated by itself, as after a full flush. Every client reads that
//! as it arrives, and an open watch holds no compressor.

use std::cell::RefCell;

use bytes::Bytes;
use flate2::{Compress, Compression, Crc, FlushCompress};

/// The header of RFC 1952, without a name or a time.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 0, 0xff];
/// An empty deflate block that is marked as the last.
const LAST_BLOCK: [u8; 2] = [3, 0];

thread_local! {
    /// Allocating a compressor costs more than compressing a small object.
    static COMPRESSOR: RefCell<Compress> = RefCell::new(Compress::new(Compression::default(), false));
}

/// Appends deflate blocks that refer to nothing before them, and end at a byte boundary.
fn deflate_alone(text: &[u8], out: &mut Vec<u8>) {
    // Incompressible data grows by far less than this, so one call takes all of it.
    out.reserve(text.len() + text.len() / 8 + 64);
    COMPRESSOR.with_borrow_mut(|compressor| {
        compressor.reset();
        compressor
            .compress_vec(text, out, FlushCompress::Sync)
            .expect("a compressor that was just reset takes any input");
    });
}

/// A gzip stream that is written chunk by chunk.
#[derive(Default)]
pub(super) struct GzipStream {
    checksum: Crc,
    has_header: bool,
}

impl GzipStream {
    fn begin_chunk(&mut self) -> Vec<u8> {
        if std::mem::replace(&mut self.has_header, true) {
            return Vec::new();
        }
        HEADER.to_vec()
    }

    /// Compresses JSON whose objects are on lines of their own.
    pub(super) fn push(&mut self, chunk: &[u8]) -> Bytes {
        let mut out = self.begin_chunk();
        self.checksum.update(chunk);
        for line in chunk.split_inclusive(|byte| *byte == b'\n') {
            deflate_alone(line, &mut out);
        }
        out.into()
    }

    /// Returns the last bytes of the stream.
    pub(super) fn finish(mut self) -> Bytes {
        let mut out = self.begin_chunk();
        out.extend(LAST_BLOCK);
        out.extend(self.checksum.sum().to_le_bytes());
        out.extend(self.checksum.amount().to_le_bytes());
        out.into()
    }
}

/// Compresses a whole response.
pub(super) fn whole(text: &[u8]) -> Bytes {
    let mut stream = GzipStream::default();
    let start = stream.push(text);
    [start, stream.finish()].concat().into()
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use super::*;

    fn noise(bytes: usize) -> String {
        hex::encode(Vec::from_iter((0..bytes).map(|_| rand::random::<u8>())))
    }

    #[test]
    fn a_plain_decoder_reads_the_stream() {
        for chunks in [
            vec![],
            vec!["a\nb".to_owned(), noise(300_000), "\n".to_owned()],
        ] {
            let mut stream = GzipStream::default();
            let mut sent = Vec::new();
            for chunk in &chunks {
                sent.extend(stream.push(chunk.as_bytes()));
            }
            sent.extend(stream.finish());
            let mut text = String::new();
            flate2::read::GzDecoder::new(sent.as_slice())
                .read_to_string(&mut text)
                .unwrap();
            assert_eq!(text, chunks.concat());
        }
    }

    #[test]
    fn a_line_that_repeats_another_is_no_shorter() {
        let secret = format!("{}\n", noise(500));
        let overhead = whole(b"").len();
        let once = whole(secret.as_bytes()).len() - overhead;
        let twice = whole(secret.repeat(2).as_bytes()).len() - overhead;
        assert_eq!(twice, 2 * once);
    }
}
