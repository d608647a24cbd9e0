//! The encoding of the core's types in recordings.
//!
//! Numbers are varints, lists start with their length, and enum variants with a tag. Each type
//! lists its fields once, in `code!` next to its definition. A new field that is not listed does
//! not compile, so a recording is always complete. The encoding has no versions: a recording can be
//! replayed only by the code that made it, which its header names.
//!
//! This module knows none of those types, so that they need not know each other.

use crate::basics::varint;
use alloc::boxed::Box;
use alloc::collections::{BTreeMap, BTreeSet, VecDeque};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::{Buf, Bytes};
use core::any::Any;
use core::fmt::Debug;
use core::time::Duration;

/// Buffers from this size on are shared with the writer instead of copied.
const SHARED_MIN: usize = 1024;

/// A type that can be recorded.
pub trait Code: Sized {
    /// Appends the encoded value.
    fn encode(&self, out: &mut Writer);
    /// Reads a value and removes it from the front; `None` if the bytes are invalid.
    fn decode(from: &mut Reader) -> Option<Self>;
}

/// A buffer for encoded values that is cheap to fill: large buffers are shared instead of copied,
/// and a store is held as a view. It is encoded only when the bytes are requested, which can happen
/// on another thread.
#[derive(Debug, Default)]
pub struct Writer {
    bytes: Vec<u8>,
    /// The shared parts, each with the position in `bytes` before which it belongs.
    shared: Vec<(usize, Shared)>,
    weight: usize,
}

#[derive(Debug)]
enum Shared {
    Bytes(Bytes),
    Deferred(Box<dyn Deferred>),
}

/// A large value that never changes, and is encoded only when its bytes are requested.
pub(crate) trait Deferred: Debug + Send + Sync {
    /// Passes the bytes to `each` in pieces, until that fails.
    fn pieces(&self, each: &mut dyn FnMut(&[u8]) -> Result<(), ()>) -> Result<(), ()>;
}

impl Writer {
    /// An empty buffer.
    #[must_use]
    pub fn new() -> Writer {
        Writer::default()
    }

    /// Whether nothing was written.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.bytes.is_empty() && self.shared.is_empty()
    }

    /// The number of bytes, without those of stores.
    #[must_use]
    pub fn len(&self) -> usize {
        self.bytes.len() + self.weight
    }

    pub(crate) fn u8(&mut self, byte: u8) {
        self.bytes.push(byte);
    }

    pub(crate) fn u64(&mut self, value: u64) {
        varint::put(&mut self.bytes, value);
    }

    pub(crate) fn fixed(&mut self, value: u64) {
        self.bytes.extend_from_slice(&value.to_le_bytes());
    }

    pub(crate) fn slice(&mut self, bytes: &[u8]) {
        self.u64(bytes.len() as u64);
        self.bytes.extend_from_slice(bytes);
    }

    fn share(&mut self, bytes: &Bytes) {
        if bytes.len() < SHARED_MIN {
            return self.slice(bytes);
        }
        self.u64(bytes.len() as u64);
        self.weight += bytes.len();
        self.shared.push((self.bytes.len(), Shared::Bytes(bytes.clone())));
    }

    pub(crate) fn defer(&mut self, value: impl Deferred + 'static) {
        self.shared.push((self.bytes.len(), Shared::Deferred(Box::new(value))));
    }

    /// Passes the bytes to `each` in pieces.
    ///
    /// # Errors
    ///
    /// Stops at the first error of `each` and returns it.
    pub fn pieces<E>(&self, each: &mut impl FnMut(&[u8]) -> Result<(), E>) -> Result<(), E> {
        let mut from = 0;
        for (at, shared) in &self.shared {
            each(&self.bytes[from..*at])?;
            from = *at;
            match shared {
                Shared::Bytes(bytes) => each(bytes)?,
                Shared::Deferred(value) => {
                    let mut error = None;
                    let _ = value.pieces(&mut |piece| each(piece).map_err(|it| error = Some(it)));
                    error.map_or(Ok(()), Err)?;
                }
            }
        }
        each(&self.bytes[from..])
    }

    /// All bytes in one buffer.
    #[must_use]
    pub fn to_bytes(&self) -> Bytes {
        let mut all = Vec::with_capacity(self.len());
        let copied: Result<(), core::convert::Infallible> = self.pieces(&mut |piece| {
            all.extend_from_slice(piece);
            Ok(())
        });
        match copied {
            Ok(()) => Bytes::from(all),
        }
    }
}

/// Reads encoded values from untrusted bytes.
#[derive(Clone, Debug)]
pub struct Reader {
    rest: Bytes,
    /// What the decoder of some type needs from outside the core.
    context: Arc<dyn Any + Send + Sync>,
}

impl Reader {
    pub(crate) fn with_context(bytes: Bytes, context: impl Any + Send + Sync) -> Reader {
        Reader { rest: bytes, context: Arc::new(context) }
    }

    pub(crate) fn context<T: Any>(&self) -> &T {
        self.context.downcast_ref().expect("a reader has the context that its types need")
    }

    /// Whether all bytes were read.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.rest.is_empty()
    }

    /// The number of remaining bytes.
    #[must_use]
    pub fn len(&self) -> usize {
        self.rest.len()
    }

    pub(crate) fn take(&mut self, count: usize) -> Option<Bytes> {
        (count <= self.rest.len()).then(|| self.rest.split_to(count))
    }

    pub(crate) fn u8(&mut self) -> Option<u8> {
        Some(self.take(1)?[0])
    }

    pub(crate) fn u64(&mut self) -> Option<u64> {
        let mut rest = &self.rest[..];
        let value = varint::take(&mut rest)?;
        self.rest.advance(self.rest.len() - rest.len());
        Some(value)
    }

    pub(crate) fn fixed(&mut self) -> Option<u64> {
        self.take(8)?.as_ref().try_into().ok().map(u64::from_le_bytes)
    }

    /// Reads the length of a list. Fails if the remaining bytes cannot hold that many items of at
    /// least one byte.
    pub(crate) fn count(&mut self) -> Option<usize> {
        usize::try_from(self.u64()?).ok().filter(|count| *count <= self.rest.len())
    }

    pub(crate) fn slice(&mut self) -> Option<Bytes> {
        let len = self.count()?;
        self.take(len)
    }
}

/// Implements [`Code`] for a type by listing its fields. Fields `with nothing in` them must be
/// empty when the value is recorded, and are empty when it is restored.
macro_rules! code {
    (
        struct $name:ident { $($field:ident),* $(,)? }
        $(with nothing in $($void:ident),*)?
    ) => {
        impl $crate::basics::code::Code for $name {
            fn encode(&self, out: &mut $crate::basics::code::Writer) {
                let $name { $($field,)* $($($void: _),*)? } = self;
                $($crate::basics::code::Code::encode($field, out);)*
            }

            fn decode(from: &mut $crate::basics::code::Reader) -> Option<Self> {
                $(let $field = $crate::basics::code::Code::decode(from)?;)*
                Some($name { $($field,)* $($($void: Default::default()),*)? })
            }
        }
    };
    (newtype $($name:ident),* $(,)?) => {
        $(impl $crate::basics::code::Code for $name {
            fn encode(&self, out: &mut $crate::basics::code::Writer) {
                $crate::basics::code::Code::encode(&self.0, out);
            }

            fn decode(from: &mut $crate::basics::code::Reader) -> Option<Self> {
                $crate::basics::code::Code::decode(from).map($name)
            }
        })*
    };
    (enum $name:ident {
        $($tag:literal $variant:ident $({ $($field:ident),* $(,)? })? $(( $($place:ident),* ))?),*
        $(,)?
    }) => {
        impl $crate::basics::code::Code for $name {
            fn encode(&self, out: &mut $crate::basics::code::Writer) {
                match self {
                    $($name::$variant $({ $($field),* })? $(( $($place),* ))? => {
                        out.u8($tag);
                        $($($crate::basics::code::Code::encode($field, out);)*)?
                        $($($crate::basics::code::Code::encode($place, out);)*)?
                    })*
                }
            }

            fn decode(from: &mut $crate::basics::code::Reader) -> Option<Self> {
                Some(match from.u8()? {
                    $($tag => {
                        $($(let $field = $crate::basics::code::Code::decode(from)?;)*)?
                        $($(let $place = $crate::basics::code::Code::decode(from)?;)*)?
                        $name::$variant $({ $($field),* })? $(( $($place),* ))?
                    })*
                    _ => return None,
                })
            }
        }
    };
}

impl Code for () {
    fn encode(&self, _: &mut Writer) {}

    fn decode(_: &mut Reader) -> Option<()> {
        Some(())
    }
}

impl Code for u8 {
    fn encode(&self, out: &mut Writer) {
        out.u8(*self);
    }

    fn decode(from: &mut Reader) -> Option<u8> {
        from.u8()
    }
}

impl Code for bool {
    fn encode(&self, out: &mut Writer) {
        out.u8(u8::from(*self));
    }

    fn decode(from: &mut Reader) -> Option<bool> {
        match from.u8()? {
            0 => Some(false),
            1 => Some(true),
            _ => None,
        }
    }
}

impl Code for u64 {
    fn encode(&self, out: &mut Writer) {
        out.u64(*self);
    }

    fn decode(from: &mut Reader) -> Option<u64> {
        from.u64()
    }
}

impl Code for u32 {
    fn encode(&self, out: &mut Writer) {
        out.u64(u64::from(*self));
    }

    fn decode(from: &mut Reader) -> Option<u32> {
        u32::try_from(from.u64()?).ok()
    }
}

impl Code for usize {
    fn encode(&self, out: &mut Writer) {
        out.u64(*self as u64);
    }

    fn decode(from: &mut Reader) -> Option<usize> {
        usize::try_from(from.u64()?).ok()
    }
}

impl Code for i32 {
    fn encode(&self, out: &mut Writer) {
        i64::from(*self).encode(out);
    }

    fn decode(from: &mut Reader) -> Option<i32> {
        i32::try_from(i64::decode(from)?).ok()
    }
}

impl Code for i64 {
    fn encode(&self, out: &mut Writer) {
        out.u64(self.cast_unsigned());
    }

    fn decode(from: &mut Reader) -> Option<i64> {
        from.u64().map(u64::cast_signed)
    }
}

impl Code for Duration {
    fn encode(&self, out: &mut Writer) {
        out.u64(self.as_secs());
        out.u64(u64::from(self.subsec_nanos()));
    }

    fn decode(from: &mut Reader) -> Option<Duration> {
        let (seconds, nanos) = (from.u64()?, u32::decode(from)?);
        (nanos < 1_000_000_000).then(|| Duration::new(seconds, nanos))
    }
}

impl Code for Bytes {
    fn encode(&self, out: &mut Writer) {
        out.share(self);
    }

    fn decode(from: &mut Reader) -> Option<Bytes> {
        from.slice()
    }
}

impl Code for String {
    fn encode(&self, out: &mut Writer) {
        out.slice(self.as_bytes());
    }

    fn decode(from: &mut Reader) -> Option<String> {
        core::str::from_utf8(&from.slice()?).ok().map(String::from)
    }
}

impl<T: Code> Code for Option<T> {
    fn encode(&self, out: &mut Writer) {
        self.is_some().encode(out);
        if let Some(value) = self {
            value.encode(out);
        }
    }

    fn decode(from: &mut Reader) -> Option<Option<T>> {
        if bool::decode(from)? { T::decode(from).map(Some) } else { Some(None) }
    }
}

impl<T: Code> Code for Box<T> {
    fn encode(&self, out: &mut Writer) {
        T::encode(self, out);
    }

    fn decode(from: &mut Reader) -> Option<Box<T>> {
        T::decode(from).map(Box::new)
    }
}

impl<T: Code> Code for Arc<T> {
    fn encode(&self, out: &mut Writer) {
        T::encode(self, out);
    }

    fn decode(from: &mut Reader) -> Option<Arc<T>> {
        T::decode(from).map(Arc::new)
    }
}

impl<A: Code, B: Code> Code for (A, B) {
    fn encode(&self, out: &mut Writer) {
        self.0.encode(out);
        self.1.encode(out);
    }

    fn decode(from: &mut Reader) -> Option<(A, B)> {
        Some((A::decode(from)?, B::decode(from)?))
    }
}

impl<A: Code, B: Code, C: Code> Code for (A, B, C) {
    fn encode(&self, out: &mut Writer) {
        self.0.encode(out);
        self.1.encode(out);
        self.2.encode(out);
    }

    fn decode(from: &mut Reader) -> Option<(A, B, C)> {
        Some((A::decode(from)?, B::decode(from)?, C::decode(from)?))
    }
}

/// Implements [`Code`] for collections: the length, then the items in order.
macro_rules! collections {
    ($($name:ident<$($item:ident $(: $bound:ident)?),*> as $each:ty;)*) => {
        $(impl<$($item: Code $(+ $bound)?),*> Code for $name<$($item),*> {
            fn encode(&self, out: &mut Writer) {
                out.u64(self.len() as u64);
                for item in self {
                    item.encode(out);
                }
            }

            fn decode(from: &mut Reader) -> Option<Self> {
                let count = from.count()?;
                (0..count).map(|_| <$each>::decode(from)).collect()
            }
        })*
    };
}

collections! {
    Vec<T> as T;
    VecDeque<T> as T;
    BTreeSet<T: Ord> as T;
}

impl<K: Code + Ord, V: Code> Code for BTreeMap<K, V> {
    fn encode(&self, out: &mut Writer) {
        out.u64(self.len() as u64);
        for (key, value) in self {
            key.encode(out);
            value.encode(out);
        }
    }

    fn decode(from: &mut Reader) -> Option<Self> {
        let count = from.count()?;
        (0..count).map(|_| <(K, V)>::decode(from)).collect()
    }
}
