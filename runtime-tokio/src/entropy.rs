//! Entropy from the kernel. No other file of this crate reads it.

use std::hash::{BuildHasher, RandomState};
#[cfg(target_os = "linux")]
use {
    keel_proto::server::Failure,
    rustix::rand::{GetRandomFlags, getrandom},
    std::io,
};

/// A number that no other call returns, on any machine. It is no secret. The standard library has its
/// keys from the kernel on every system that the tools run on.
pub(crate) fn unique_id() -> u128 {
    let keys = RandomState::new();
    u128::from(keys.hash_one(0)) << 64 | u128::from(keys.hash_one(1))
}

/// A random seed for the core. Each start of each member gets a different one.
#[cfg(target_os = "linux")]
pub(crate) fn seed() -> Result<u64, Failure> {
    let secret = random_bytes()
        .map_err(|error| Failure::new(format!("cannot read entropy from the kernel: {error}")))?;
    Ok(u128::from_ne_bytes(secret) as u64)
}

/// Random bytes that cannot be predicted.
#[cfg(target_os = "linux")]
pub(crate) fn random_bytes() -> io::Result<[u8; 16]> {
    let mut bytes = [0; 16];
    let got = getrandom(&mut bytes, GetRandomFlags::empty())?;
    // The kernel returns up to 256 bytes in one call.
    assert_eq!(got, bytes.len(), "the kernel gave a part of sixteen bytes");
    Ok(bytes)
}
