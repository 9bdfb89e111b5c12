//! The protobuf wire format: a message is a sequence of numbered fields.

/// A field's value by wire type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WireValue<'a> {
    /// Integers and booleans.
    Varint(u64),
    /// Strings, bytes and messages.
    Bytes(&'a [u8]),
    /// The bytes of a double, little-endian.
    Double([u8; 8]),
    /// A 32-bit fixed value, which no Kubernetes field uses.
    Fixed32,
}

/// The reason why bytes are not a valid message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum WireError {
    #[error("malformed protobuf body: a message ends in the middle of a field")]
    Truncated,
    #[error("malformed protobuf body: a varint is cut off, or has more than 64 bits")]
    Varint,
    #[error("malformed protobuf body: a field has the unknown wire type {0}")]
    UnknownType(u64),
}

/// Reads the fields of a message in the order in which they are written.
pub(super) struct FieldReader<'a> {
    rest: &'a [u8],
}

impl<'a> FieldReader<'a> {
    pub(super) fn new(message: &'a [u8]) -> Self {
        Self { rest: message }
    }

    /// Returns the next field's number and value, or `None` at the end.
    pub(super) fn next(&mut self) -> Result<Option<(u64, WireValue<'a>)>, WireError> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let key = self.read_varint()?;
        let value = match key & 7 {
            0 => WireValue::Varint(self.read_varint()?),
            1 => WireValue::Double(self.take(8)?.try_into().map_err(|_| WireError::Truncated)?),
            2 => {
                let length =
                    usize::try_from(self.read_varint()?).map_err(|_| WireError::Truncated)?;
                WireValue::Bytes(self.take(length)?)
            }
            5 => self.take(4).map(|_| WireValue::Fixed32)?,
            other => return Err(WireError::UnknownType(other)),
        };
        Ok(Some((key >> 3, value)))
    }

    /// Returns the next varint of a packed list, or `None` at the end.
    pub(crate) fn next_packed(&mut self) -> Result<Option<u64>, WireError> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        self.read_varint().map(Some)
    }

    fn read_varint(&mut self) -> Result<u64, WireError> {
        prost::encoding::decode_varint(&mut self.rest).map_err(|_| WireError::Varint)
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], WireError> {
        let (taken, rest) = self
            .rest
            .split_at_checked(length)
            .ok_or(WireError::Truncated)?;
        self.rest = rest;
        Ok(taken)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_fields_and_rejects_malformed_input() {
        type Read<'a> = Result<Option<(u64, WireValue<'a>)>, WireError>;
        let table: [(&str, &[u8], Read<'_>); 8] = [
            ("nothing", &[], Ok(None)),
            (
                "a number",
                &[0x08, 0x96, 0x01],
                Ok(Some((1, WireValue::Varint(150)))),
            ),
            (
                "a text",
                &[0x12, 2, b'h', b'i', 9],
                Ok(Some((2, WireValue::Bytes(b"hi")))),
            ),
            (
                "eight bytes",
                &[0x19, 1, 2, 3, 4, 5, 6, 7, 8],
                Ok(Some((3, WireValue::Double([1, 2, 3, 4, 5, 6, 7, 8])))),
            ),
            (
                "a short text",
                &[0x12, 3, b'h', b'i'],
                Err(WireError::Truncated),
            ),
            ("half a number", &[0x08, 0x96], Err(WireError::Varint)),
            ("a group", &[0x0b], Err(WireError::UnknownType(3))),
            (
                "a long number",
                &[0x08, 255, 255, 255, 255, 255, 255, 255, 255, 255, 255, 1],
                Err(WireError::Varint),
            ),
        ];
        for (name, bytes, want) in table {
            assert_eq!(FieldReader::new(bytes).next(), want, "{name}");
        }
    }
}
