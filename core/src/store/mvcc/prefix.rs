//! The common prefix of the keys in a leaf.

use alloc::sync::Arc;
use core::ops::Deref;

/// The maximum length of a prefix that is stored in the leaf itself. It uses space that the
/// allocator would leave unused.
const SHORT: usize = 62;

/// A common prefix. Leaves are copied more often than their prefixes change, so copying a short one
/// needs no reference counting.
#[derive(Clone, Debug)]
pub(super) enum Prefix {
    Short { len: u8, bytes: [u8; SHORT] },
    Long(Arc<[u8]>),
}

impl Prefix {
    pub(super) fn of(shared: &[u8]) -> Prefix {
        match u8::try_from(shared.len()) {
            Ok(len) if shared.len() <= SHORT => {
                let mut bytes = [0; SHORT];
                bytes[..shared.len()].copy_from_slice(shared);
                Prefix::Short { len, bytes }
            }
            _ => Prefix::Long(Arc::from(shared)),
        }
    }
}

impl Deref for Prefix {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Prefix::Short { len, bytes } => &bytes[..usize::from(*len)],
            Prefix::Long(bytes) => bytes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn it_is_the_bytes_that_it_was_made_of() {
        for len in [0, 1, SHORT - 1, SHORT, SHORT + 1, 255, 256, 1000] {
            let bytes: alloc::vec::Vec<u8> = (0..=255).cycle().take(len).collect();
            assert_eq!(*Prefix::of(&bytes), *bytes);
        }
    }
}
