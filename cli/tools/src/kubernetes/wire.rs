//! The fields of a protobuf message.

use super::object::ObjectError;

/// The value of a field, as far as its encoding tells.
#[derive(Clone, Copy, Debug)]
pub(super) enum WireValue<'a> {
    Varint(u64),
    Fixed64(u64),
    /// A text, bytes or a message.
    Bytes(&'a [u8]),
    /// No field of Kubernetes' has this encoding.
    Fixed32,
}

/// Reads the fields of a message one by one, with their numbers.
pub(super) struct WireFields<'a>(pub(super) &'a [u8]);

impl<'a> WireFields<'a> {
    /// The next field; `None` after the last.
    pub(super) fn next(&mut self) -> Result<Option<(u64, WireValue<'a>)>, ObjectError> {
        if self.0.is_empty() {
            return Ok(None);
        }
        let tag = self.varint()?;
        let value = match tag & 7 {
            0 => WireValue::Varint(self.varint()?),
            1 => {
                let bytes = self.take(8)?.first_chunk().ok_or(ObjectError::Truncated)?;
                WireValue::Fixed64(u64::from_le_bytes(*bytes))
            }
            2 => {
                let length = usize::try_from(self.varint()?).unwrap_or(usize::MAX);
                WireValue::Bytes(self.take(length)?)
            }
            5 => {
                self.take(4)?;
                WireValue::Fixed32
            }
            _ => return Err(ObjectError::Malformed),
        };
        Ok(Some((tag >> 3, value)))
    }

    fn take(&mut self, length: usize) -> Result<&'a [u8], ObjectError> {
        let (taken, rest) = self.0.split_at_checked(length).ok_or(ObjectError::Truncated)?;
        self.0 = rest;
        Ok(taken)
    }

    fn varint(&mut self) -> Result<u64, ObjectError> {
        let has_end = self.0.iter().any(|byte| *byte < 0x80);
        let error = if has_end { ObjectError::Malformed } else { ObjectError::Truncated };
        prost::encoding::decode_varint(&mut self.0).map_err(|_| error)
    }
}
