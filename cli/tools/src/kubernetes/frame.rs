//! Opens the frame in which an API server stores an object that it compresses, since Kubernetes 1.38.
//!
//! | bytes | content |
//! |---|---|
//! | 4 | `\0k8s` |
//! | 1 | the algorithm |
//! | 4 | the CRC-32C of all other bytes, little-endian |
//! | | the object as it is; or its length as a varint, and a raw DEFLATE stream |

use super::object::ObjectError;
use crc_fast::{CrcAlgorithm, Digest};
use flate2::{Decompress, FlushDecompress, Status};
use std::borrow::Cow;

const MAGIC: &[u8] = b"\0k8s";
const STORED: u8 = 0;
const DEFLATE: u8 = 1;

/// The most bytes that a frame may expand to. An API server neither writes nor reads more.
pub(super) const EXPANDED_MAX: usize = (1536 - 64) * 1024;

/// The content of a frame; `None` if the value is none.
pub(super) fn open(value: &[u8]) -> Option<Result<Cow<'_, [u8]>, ObjectError>> {
    value.strip_prefix(MAGIC).map(content)
}

fn content(after_magic: &[u8]) -> Result<Cow<'_, [u8]>, ObjectError> {
    let (&[algorithm, ref stated @ ..], body) =
        after_magic.split_first_chunk::<5>().ok_or(ObjectError::Truncated)?;
    if checksum(algorithm, body) != *stated {
        return Err(ObjectError::Checksum);
    }
    match algorithm {
        STORED => Ok(body.into()),
        DEFLATE => inflate(body).map(Cow::Owned),
        other => Err(ObjectError::UnknownCompression(other)),
    }
}

fn checksum(algorithm: u8, body: &[u8]) -> [u8; 4] {
    let mut digest = Digest::new(CrcAlgorithm::Crc32Iscsi);
    for part in [MAGIC, &[algorithm], body] {
        digest.update(part);
    }
    u32::try_from(digest.finalize()).expect("it has 32 bits").to_le_bytes()
}

fn inflate(mut body: &[u8]) -> Result<Vec<u8>, ObjectError> {
    let len = prost::encoding::decode_varint(&mut body).or(Err(ObjectError::MalformedDeflate))?;
    let room = usize::try_from(len).ok().filter(|len| *len <= EXPANDED_MAX);
    let mut content = vec![0; room.ok_or(ObjectError::ExpandsTooFar)?];
    let mut stream = Decompress::new(false);
    let status = stream.decompress(body, &mut content, FlushDecompress::Finish);
    let is_exact = matches!(status, Ok(Status::StreamEnd))
        && (stream.total_in(), stream.total_out()) == (body.len() as u64, len);
    is_exact.then_some(content).ok_or(ObjectError::MalformedDeflate)
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;
    use flate2::Compression;
    use flate2::write::DeflateEncoder;
    use std::io::Write;

    fn frame(algorithm: u8, body: &[u8]) -> Vec<u8> {
        [MAGIC, &[algorithm], &checksum(algorithm, body), body].concat()
    }

    /// The body of a frame that states a length, which may be wrong.
    fn deflated(len: usize, content: &[u8]) -> Vec<u8> {
        let mut body = Vec::new();
        prost::encoding::encode_varint(len as u64, &mut body);
        let mut encoder = DeflateEncoder::new(body, Compression::fast());
        encoder.write_all(content).and_then(|()| encoder.finish()).expect("there is memory")
    }

    pub(in crate::kubernetes) fn compressed(content: &[u8]) -> Vec<u8> {
        frame(DEFLATE, &deflated(content.len(), content))
    }

    #[test]
    fn a_frame_expands_to_its_stated_length_or_not_at_all() {
        use ObjectError::*;
        let (zeros, good) = (vec![0; EXPANDED_MAX + 1], deflated(100, &[0; 100]));
        let mut changed = frame(STORED, b"abc");
        changed[10] ^= 1;
        for (row, (value, expected)) in [
            (frame(DEFLATE, &good), Ok(100)),
            (frame(STORED, b"abc"), Ok(3)),
            (compressed(&zeros[1..]), Ok(EXPANDED_MAX)),
            (compressed(&zeros), Err(ExpandsTooFar)),
            (frame(DEFLATE, &deflated(usize::MAX, b"a")), Err(ExpandsTooFar)),
            (frame(DEFLATE, &deflated(100, &zeros)), Err(MalformedDeflate)),
            (frame(DEFLATE, &deflated(99, &[0; 100])), Err(MalformedDeflate)),
            (frame(DEFLATE, &deflated(101, &[0; 100])), Err(MalformedDeflate)),
            (frame(DEFLATE, &good[..good.len() - 1]), Err(MalformedDeflate)),
            (frame(DEFLATE, &[&good[..], b"more"].concat()), Err(MalformedDeflate)),
            (frame(DEFLATE, b""), Err(MalformedDeflate)),
            (frame(2, &good), Err(UnknownCompression(2))),
            (changed, Err(Checksum)),
            (b"\0k8s\x01".to_vec(), Err(Truncated)),
        ]
        .into_iter()
        .enumerate()
        {
            let content = open(&value).expect("it begins like a frame");
            assert_eq!(content.map(|content| content.len()), expected, "row {row}");
        }
    }
}
