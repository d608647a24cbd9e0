//! The SHA-256 that follows the database in a snapshot file.

use super::Damage;
use bytes::Bytes;
use ring::digest::{Context, SHA256};
use std::fmt;

/// A database has whole sectors; the remainder of a snapshot file is the trailer.
const SECTOR: usize = 512;
/// The size of the trailer, in bytes.
pub(super) const LEN: usize = 32;

/// Computes the trailer: takes every byte of the database in order.
#[derive(Clone)]
pub struct Trailer(Context);

impl Default for Trailer {
    fn default() -> Trailer {
        Trailer(Context::new(&SHA256))
    }
}

impl fmt::Debug for Trailer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Trailer").finish_non_exhaustive()
    }
}

impl Trailer {
    /// Begins without any bytes.
    #[must_use]
    pub fn new() -> Trailer {
        Trailer::default()
    }

    /// Adds bytes.
    pub fn update(&mut self, piece: &[u8]) {
        self.0.update(piece);
    }

    /// The trailer for all added bytes: 32 bytes.
    #[must_use]
    pub fn finish(self) -> Bytes {
        Bytes::copy_from_slice(self.0.finish().as_ref())
    }
}

/// Whether a file of this length has a trailer.
#[must_use]
pub fn has_trailer(len: usize) -> bool {
    len % SECTOR == LEN
}

/// Checks the trailer of a snapshot file and returns the database without it. A file without a
/// trailer is a plain copy of a database, and results in `None`: the caller decides whether to
/// accept it, as in etcd.
pub fn strip(file: &[u8]) -> Result<Option<&[u8]>, Damage> {
    if !has_trailer(file.len()) {
        return Ok(None);
    }
    let (db, trailer) = file.split_at(file.len() - LEN);
    let mut sum = Trailer::new();
    sum.update(db);
    if sum.finish() != trailer {
        return Err(Damage { at: db.len() as u64, why: "the sha256 does not match the data" });
    }
    Ok(Some(db))
}
