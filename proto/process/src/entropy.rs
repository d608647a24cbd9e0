//! Entropy from the kernel. No other file of this crate reads it.

use keel_host::Failure;
#[cfg(target_os = "linux")]
use rustix::rand::{GetRandomFlags, getrandom};
use std::io;

/// A random seed for the core. Each start of each member gets a different one.
///
/// # Errors
///
/// The kernel gives no entropy.
pub fn seed() -> Result<u64, Failure> {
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

#[cfg(not(target_os = "linux"))]
pub(crate) fn random_bytes() -> io::Result<[u8; 16]> {
    let mut bytes = [0; 16];
    io::Read::read_exact(&mut std::fs::File::open("/dev/urandom")?, &mut bytes)?;
    Ok(bytes)
}
