//! Ids of data directories. No other file of this crate reads entropy.

use std::hash::{BuildHasher, RandomState};

/// A number that no other call returns, on any machine. It is no secret. The standard library has its
/// keys from the kernel on every system that the tools run on.
pub(crate) fn unique_id() -> u128 {
    let keys = RandomState::new();
    u128::from(keys.hash_one(0)) << 64 | u128::from(keys.hash_one(1))
}
