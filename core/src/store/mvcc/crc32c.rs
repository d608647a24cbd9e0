//! CRC-32C, the checksum of etcd's hashes, and the checksum of two byte strings from those of each.

use crc::CRC_32_ISCSI;

/// Polynomials over GF(2) are reflected, as in the checksum: the highest bit is the constant term.
const POLYNOMIAL: u32 = CRC_32_ISCSI.poly.reverse_bits();
const ONE: u32 = 1 << 31;

/// For each byte of a length and each of its values, the factor that moves a checksum so many bytes ahead.
static SHIFTS: [[u32; 256]; 4] = shifts();

/// A running checksum.
#[derive(Clone)]
pub(super) struct Crc32c {
    #[cfg(feature = "hardware-crc")]
    digest: crc_fast::Digest,
    #[cfg(not(feature = "hardware-crc"))]
    digest: crc::Digest<'static, u32, crc::Table<16>>,
}

impl Crc32c {
    #[cfg(feature = "hardware-crc")]
    pub(super) fn new() -> Crc32c {
        Crc32c { digest: crc_fast::Digest::new(crc_fast::CrcAlgorithm::Crc32Iscsi) }
    }

    #[cfg(not(feature = "hardware-crc"))]
    pub(super) fn new() -> Crc32c {
        use crc::{Crc, Table};
        static TABLES: Crc<u32, Table<16>> = Crc::<u32, Table<16>>::new(&CRC_32_ISCSI);
        Crc32c { digest: TABLES.digest() }
    }

    pub(super) fn update(&mut self, bytes: &[u8]) {
        self.digest.update(bytes);
    }

    pub(super) fn value(&self) -> u32 {
        #[cfg(feature = "hardware-crc")]
        return self.digest.finalize() as u32;
        #[cfg(not(feature = "hardware-crc"))]
        self.digest.clone().finalize()
    }
}

/// Continues a checksum over `len` bytes whose own is `next`.
pub(super) fn combine(crc: u32, next: u32, len: u32) -> u32 {
    let digits = SHIFTS.iter().zip(len.to_le_bytes()).filter(|(_, digit)| *digit != 0);
    digits.fold(crc, |crc, (shifts, digit)| multiply(crc, shifts[usize::from(digit)])) ^ next
}

const fn shifts() -> [[u32; 256]; 4] {
    let (mut all, mut unit, mut place) = ([[ONE; 256]; 4], ONE >> u8::BITS, 0);
    while place < all.len() {
        let mut digit = 1;
        while digit < 256 {
            all[place][digit] = multiply(all[place][digit - 1], unit);
            digit += 1;
        }
        unit = multiply(all[place][255], unit);
        place += 1;
    }
    all
}

/// The product modulo [`POLYNOMIAL`], by Horner's rule.
const fn multiply(left: u32, right: u32) -> u32 {
    let (mut product, mut bit) = (0, 0);
    while bit < u32::BITS {
        let times_x = (product >> 1) ^ ((product & 1) * POLYNOMIAL);
        product = times_x ^ (((left >> bit) & 1) * right);
        bit += 1;
    }
    product
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn checksums_combine_at_lengths_of_every_magnitude() {
        for len in [0, 1, 255, 256, 257, 0xffff, 0x1_0000, 0x0102_0304] {
            let (mut whole, mut next) = (Crc32c::new(), Crc32c::new());
            whole.update(b"123456789");
            let (first, bytes) = (whole.value(), alloc::vec![0xa7; len as usize]);
            assert_eq!(first, CRC_32_ISCSI.check);
            whole.update(&bytes);
            next.update(&bytes);
            assert_eq!(combine(first, next.value(), len), whole.value(), "{len} bytes");
        }
    }
}
