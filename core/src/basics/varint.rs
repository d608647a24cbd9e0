//! Protobuf's varints, in etcd's records and in the core's own formats. The core has no protobuf
//! library.

use alloc::vec::Vec;

/// Appends a number.
pub(crate) fn put(out: &mut Vec<u8>, mut value: u64) {
    while value >= 0x80 {
        out.push(value.to_le_bytes()[0] | 0x80);
        value >>= 7;
    }
    out.push(value.to_le_bytes()[0]);
}

/// Reads a number and removes it from the front; `None` if it is cut short or exceeds 64 bits.
pub(crate) fn take(rest: &mut &[u8]) -> Option<u64> {
    let mut value = 0;
    for shift in (0..64).step_by(7) {
        let (&byte, behind) = rest.split_first()?;
        *rest = behind;
        value |= u64::from(byte & 0x7f) << shift;
        if byte < 0x80 {
            // The tenth byte has room for one more bit only.
            return (shift < 63 || byte < 2).then_some(value);
        }
    }
    None
}

/// The encoded size of a number, in bytes.
pub(crate) fn size(value: u64) -> usize {
    let bits = 64 - (value | 1).leading_zeros() as usize;
    bits.div_ceil(7)
}

#[cfg(test)]
mod tests {
    use super::*;
    use alloc::vec;

    #[test]
    fn numbers_read_back_and_have_the_stated_size() {
        for shift in 0..64 {
            for value in [1 << shift, (1 << shift) - 1, u64::MAX >> shift] {
                let mut out = Vec::new();
                put(&mut out, value);
                assert_eq!(out.len(), size(value), "{value}");
                out.push(7);
                let mut rest = out.as_slice();
                assert_eq!((take(&mut rest), rest), (Some(value), &[7][..]));
            }
        }
    }

    #[test]
    fn what_is_cut_short_or_too_large_is_no_number() {
        let tenth = |byte| [[0xff; 9].as_slice(), &[byte]].concat();
        assert_eq!(take(&mut tenth(1).as_slice()), Some(u64::MAX));
        for bad in [tenth(2), tenth(0x81), vec![0x80], Vec::new()] {
            assert_eq!(take(&mut bad.as_slice()), None, "{bad:?}");
        }
    }
}
