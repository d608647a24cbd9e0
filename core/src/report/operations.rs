//! The operations on the key space, as etcd's metrics count them.

/// The number of executed operations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Operations {
    /// Reads of a range: requested ones, compares of a transaction, and those of previous versions.
    pub ranges: u64,
    /// Written keys.
    pub puts: u64,
    /// Deletions, each of a key or a range.
    pub deletes: u64,
    /// Transactions with more than one of these.
    pub txns: u64,
    /// The size of the written keys and their values in bytes.
    pub put_bytes: u64,
}
