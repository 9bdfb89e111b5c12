//! Reads text files as editors and shells save them.

use std::{
    fs::File,
    io::{self, Read as _},
    path::Path,
};

/// The size limit of a file, which keeps a wrong path such as `/dev/zero` from using up the memory.
const MAX_BYTES: usize = 1 << 20;

/// Reads a file of at most 1 MiB, and [decodes](decode) it.
pub fn read(path: &Path) -> io::Result<String> {
    read_at_most(File::open(path)?, MAX_BYTES)
}

/// Reads a text of at most `limit` bytes, which are whole MiB, and [decodes](decode) it.
pub fn read_at_most(source: impl io::Read, limit: usize) -> io::Result<String> {
    let mut bytes = Vec::new();
    source.take(limit as u64 + 1).read_to_end(&mut bytes)?;
    if bytes.len() > limit {
        return Err(io::Error::other(format!(
            "file too large: the limit is {} MiB",
            limit >> 20
        )));
    }
    decode(&bytes).map_err(|why| io::Error::new(io::ErrorKind::InvalidData, why))
}

/// Fails for a file that is missing, is no text or may never end, such as `/dev/zero`, before a library's reader gets it.
pub fn check(path: &Path) -> io::Result<()> {
    use std::os::unix::fs::FileTypeExt as _;
    let kind = std::fs::metadata(path)?.file_type();
    if (kind.is_char_device() && path != Path::new("/dev/null")) || kind.is_block_device() {
        return Err(io::Error::other("it is a device, and not a file"));
    }
    // A pipe can be read only once.
    if kind.is_file() {
        decode(&std::fs::read(path)?).map_err(io::Error::other)?;
    }
    Ok(())
}

/// Decodes UTF-8, or UTF-16 with a byte order mark. The result has no byte order marks at the start of a line, where `cat` leaves them, and its lines end
/// with a line feed.
pub(crate) fn decode(bytes: &[u8]) -> Result<String, String> {
    let (text, _, is_malformed) = encoding_rs::UTF_8.decode(bytes);
    if is_malformed {
        let line = 1 + text
            .lines()
            .take_while(|line| !line.contains(char::REPLACEMENT_CHARACTER))
            .count();
        return Err(format!(
            "line {line} is neither UTF-8 nor UTF-16; save the file as UTF-8"
        ));
    }
    if text.contains('\0') {
        return Err("the file has NUL characters; save it as UTF-8".to_owned());
    }
    Ok(text
        .trim_start_matches('\u{feff}')
        .replace("\r\n", "\n")
        .replace('\r', "\n")
        .replace("\n\u{feff}", "\n"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_way_to_save_a_text_gives_the_same_text() {
        for text in [
            "a: ü\nb\n",
            "\u{feff}a: ü\r\nb\r\n",
            "a: ü\rb\r",
            "\u{feff}a: ü\n\u{feff}b\n",
        ] {
            let utf16 = |bytes: fn(u16) -> [u8; 2]| {
                format!("\u{feff}{text}")
                    .encode_utf16()
                    .flat_map(bytes)
                    .collect::<Vec<_>>()
            };
            for bytes in [
                text.as_bytes().to_vec(),
                utf16(u16::to_le_bytes),
                utf16(u16::to_be_bytes),
            ] {
                assert_eq!(decode(&bytes).unwrap(), "a: ü\nb\n", "{bytes:?}");
            }
        }
    }

    #[test]
    fn other_encodings_are_named() {
        for (bytes, cause) in [
            (&b"a\nb: \xfc\n"[..], "line 2"),
            (b"\xff\xfea", "UTF-16"),
            (b"a\0:\0", "save it as UTF-8"),
            (b"\xff\xfe\0\0a\0\0\0", "NUL"),
        ] {
            assert!(decode(bytes).unwrap_err().contains(cause), "{bytes:?}");
        }
        assert!(
            read(Path::new("/dev/zero"))
                .unwrap_err()
                .to_string()
                .contains("too large")
        );
        assert!(check(Path::new("/dev/zero")).is_err());
    }
}
