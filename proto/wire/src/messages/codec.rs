//! How a server's messages are framed: tonic's codec with smaller buffers.
//!
//! tonic begins every call with two buffers of 8 KiB: far more than most requests and responses
//! need, and too large for the allocator's fast paths.

use bytes::{Buf, Bytes};
use prost::Message;
use std::marker::PhantomData;
use tonic::Status;
use tonic::codec::{BufferSettings, DecodeBuf, Decoder, EncodeBuf, Encoder};
use tonic_prost::ProstCodec;

/// Initial size of a call's buffers, in bytes; they grow with their message.
const BUFFER: usize = 512;

/// Encoded bytes after which a stream's messages are sent.
const YIELD: usize = 32 * 1024;

/// The codec of a stream.
#[derive(Clone, Copy, Debug)]
pub struct Codec<T, U>(PhantomData<(T, U)>);

impl<T, U> Default for Codec<T, U> {
    fn default() -> Codec<T, U> {
        Codec(PhantomData)
    }
}

impl<T, U> tonic::codec::Codec for Codec<T, U>
where
    T: Message + Send + 'static,
    U: Message + Default + Send + 'static,
{
    type Encode = T;
    type Decode = U;
    type Encoder = <ProstCodec<T, U> as tonic::codec::Codec>::Encoder;
    type Decoder = <ProstCodec<T, U> as tonic::codec::Codec>::Decoder;

    fn encoder(&mut self) -> Self::Encoder {
        ProstCodec::<T, U>::raw_encoder(BufferSettings::new(BUFFER, YIELD))
    }

    fn decoder(&mut self) -> Self::Decoder {
        ProstCodec::<T, U>::raw_decoder(BufferSettings::new(BUFFER, YIELD))
    }
}

/// A message of any type, to be sent.
pub(super) struct AnyMessage(Box<dyn FnOnce(&mut EncodeBuf<'_>) + Send>);

impl AnyMessage {
    pub(super) fn new(message: impl Message + 'static) -> AnyMessage {
        AnyMessage(Box::new(move |out| message.encode_raw(out)))
    }
}

/// The codec of unary calls, which is the same whatever their messages are. It leaves requests encoded.
#[derive(Clone, Copy, Debug)]
pub(super) struct ErasedCodec;

impl tonic::codec::Codec for ErasedCodec {
    type Encode = AnyMessage;
    type Decode = Bytes;
    type Encoder = ErasedCodec;
    type Decoder = ErasedCodec;

    fn encoder(&mut self) -> ErasedCodec {
        ErasedCodec
    }

    fn decoder(&mut self) -> ErasedCodec {
        ErasedCodec
    }
}

impl Encoder for ErasedCodec {
    type Item = AnyMessage;
    type Error = Status;

    fn encode(&mut self, message: AnyMessage, out: &mut EncodeBuf<'_>) -> Result<(), Status> {
        message.0(out);
        Ok(())
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER, YIELD)
    }
}

impl Decoder for ErasedCodec {
    type Item = Bytes;
    type Error = Status;

    fn decode(&mut self, message: &mut DecodeBuf<'_>) -> Result<Option<Bytes>, Status> {
        Ok(Some(message.copy_to_bytes(message.remaining())))
    }

    fn buffer_settings(&self) -> BufferSettings {
        BufferSettings::new(BUFFER, YIELD)
    }
}
