//! Compression of an archive's objects with Zstandard. The core decides which objects are compressed.

use bytes::Bytes;
use keel_core::archive::{COMPRESSED_RUN_HEADER, DECOMPRESSED_BYTES_MAX};
use zstd::bulk::Compressor;
use zstd::zstd_safe::{self, CParameter};

/// The fastest regular level, since commits need the cores more.
const LEVEL: i32 = 1;

/// Compresses bytes into one frame of at most `room` bytes; `None` if they do not fit.
#[must_use]
pub fn compress(plain: &[u8], room: usize) -> Option<Vec<u8>> {
    let mut compressor = Compressor::new(LEVEL).ok()?;
    compressor.set_parameter(CParameter::ChecksumFlag(true)).ok()?;
    let mut frame = Vec::with_capacity(room);
    compressor.compress_to_buffer(plain, &mut frame).ok()?;
    Some(frame)
}

/// The content of a frame; `None` if it is damaged, or no frame. The output is allocated once, at the size that the
/// frame states, and is also the decoder's window. So no input takes more than [`DECOMPRESSED_BYTES_MAX`].
#[must_use]
pub fn decompress(frame: &[u8]) -> Option<Bytes> {
    let stated = zstd_safe::get_frame_content_size(frame).ok()??;
    let len = usize::try_from(stated).ok().filter(|len| *len <= DECOMPRESSED_BYTES_MAX)?;
    let mut plain = Vec::with_capacity(len);
    zstd_safe::decompress(&mut plain, frame).ok()?;
    Some(plain.into())
}

/// Decompresses a compressed log object, and returns any other object as it is.
///
/// # Errors
///
/// What is wrong with it.
pub fn decompress_run(object: Bytes) -> Result<Bytes, &'static str> {
    match object.strip_prefix(COMPRESSED_RUN_HEADER) {
        Some(frame) => decompress(frame).ok_or("its compressed bytes were changed or truncated"),
        None => Ok(object),
    }
}
