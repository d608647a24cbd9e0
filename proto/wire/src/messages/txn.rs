//! The messages of transactions, which contain themselves.
//!
//! prost's generated decoders stop at 100 levels of messages, counted from the outermost one. That is
//! less than etcd allows, and a transaction that fits as a request need not fit inside a log entry. These
//! decoders count the levels of transactions alone, wherever the outermost one is.

use super::pb::etcdserverpb::{Compare, RequestOp, ResponseHeader, ResponseOp};
use super::pb::etcdserverpb::{request_op::Request, response_op::Response};
use bytes::{Buf, BufMut};
use prost::encoding::{self, DecodeContext, WireType, message};
use prost::{DecodeError, Message};

/// The most levels of a transaction, which bound the stack that it needs. etcd's default of
/// `--max-txn-ops` allows 128; a transaction that is a little deeper still gets etcd's error.
pub const TXN_LEVELS_MAX: usize = 256;

/// The field of `RequestOp` and `ResponseOp` that holds a nested transaction.
const NESTED: u32 = 4;

/// `etcdserverpb.TxnRequest`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TxnRequest {
    /// The conditions.
    pub compare: Vec<Compare>,
    /// The operations if all conditions hold.
    pub success: Vec<RequestOp>,
    /// The operations otherwise.
    pub failure: Vec<RequestOp>,
}

/// `etcdserverpb.TxnResponse`.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct TxnResponse {
    /// The header.
    pub header: Option<ResponseHeader>,
    /// Whether all conditions held.
    pub succeeded: bool,
    /// The result of each operation that ran.
    pub responses: Vec<ResponseOp>,
}

/// A field's number and wire type.
type FieldKey = (u32, WireType);

/// A message with lists of operations, each of which may be such a message again.
trait TxnMessage {
    type Op: Message + Default;

    /// Merges a field into a transaction at this level; the outermost one is at 1.
    fn merge_at(
        &mut self,
        level: usize,
        key: FieldKey,
        buf: &mut impl Buf,
    ) -> Result<(), DecodeError>;

    /// Makes an operation a transaction, unless it is one, and returns that.
    fn nested_in(op: &mut Self::Op) -> &mut Self;
}

impl Message for TxnRequest {
    fn encode_raw(&self, buf: &mut impl BufMut) {
        message::encode_repeated(1, &self.compare, buf);
        message::encode_repeated(2, &self.success, buf);
        message::encode_repeated(3, &self.failure, buf);
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buf: &mut impl Buf,
        _: DecodeContext,
    ) -> Result<(), DecodeError> {
        self.merge_at(1, (tag, wire_type), buf)
    }

    fn encoded_len(&self) -> usize {
        message::encoded_len_repeated(1, &self.compare)
            + message::encoded_len_repeated(2, &self.success)
            + message::encoded_len_repeated(3, &self.failure)
    }

    fn clear(&mut self) {
        *self = TxnRequest::default();
    }
}

impl TxnMessage for TxnRequest {
    type Op = RequestOp;

    fn merge_at(
        &mut self,
        level: usize,
        (tag, wire_type): FieldKey,
        buf: &mut impl Buf,
    ) -> Result<(), DecodeError> {
        let context = DecodeContext::default();
        match tag {
            1 => message::merge_repeated(wire_type, &mut self.compare, buf, context),
            2 => push_op::<Self>(&mut self.success, level, wire_type, buf),
            3 => push_op::<Self>(&mut self.failure, level, wire_type, buf),
            _ => encoding::skip_field(wire_type, tag, buf, context),
        }
    }

    fn nested_in(op: &mut RequestOp) -> &mut TxnRequest {
        if !matches!(op.request, Some(Request::RequestTxn(_))) {
            op.request = Some(Request::RequestTxn(TxnRequest::default()));
        }
        let Some(Request::RequestTxn(txn)) = &mut op.request else { unreachable!("it was set") };
        txn
    }
}

impl Message for TxnResponse {
    fn encode_raw(&self, buf: &mut impl BufMut) {
        message::encode_repeated(1, self.header.as_slice(), buf);
        if self.succeeded {
            encoding::bool::encode(2, &self.succeeded, buf);
        }
        message::encode_repeated(3, &self.responses, buf);
    }

    fn merge_field(
        &mut self,
        tag: u32,
        wire_type: WireType,
        buf: &mut impl Buf,
        _: DecodeContext,
    ) -> Result<(), DecodeError> {
        self.merge_at(1, (tag, wire_type), buf)
    }

    fn encoded_len(&self) -> usize {
        message::encoded_len_repeated(1, self.header.as_slice())
            + if self.succeeded { encoding::bool::encoded_len(2, &self.succeeded) } else { 0 }
            + message::encoded_len_repeated(3, &self.responses)
    }

    fn clear(&mut self) {
        *self = TxnResponse::default();
    }
}

impl TxnMessage for TxnResponse {
    type Op = ResponseOp;

    fn merge_at(
        &mut self,
        level: usize,
        (tag, wire_type): FieldKey,
        buf: &mut impl Buf,
    ) -> Result<(), DecodeError> {
        let context = DecodeContext::default();
        match tag {
            1 => message::merge(wire_type, self.header.get_or_insert_default(), buf, context),
            2 => encoding::bool::merge(wire_type, &mut self.succeeded, buf, context),
            3 => push_op::<Self>(&mut self.responses, level, wire_type, buf),
            _ => encoding::skip_field(wire_type, tag, buf, context),
        }
    }

    fn nested_in(op: &mut ResponseOp) -> &mut TxnResponse {
        if !matches!(op.response, Some(Response::ResponseTxn(_))) {
            op.response = Some(Response::ResponseTxn(TxnResponse::default()));
        }
        let Some(Response::ResponseTxn(txn)) = &mut op.response else { unreachable!("it was set") };
        txn
    }
}

/// Decodes an operation of a transaction at this level, and appends it to a list.
fn push_op<T: TxnMessage>(
    ops: &mut Vec<T::Op>,
    level: usize,
    wire_type: WireType,
    buf: &mut impl Buf,
) -> Result<(), DecodeError> {
    let mut op = T::Op::default();
    for_each_field(wire_type, buf, |(tag, wire_type), buf| match tag {
        NESTED if level >= TXN_LEVELS_MAX => Err(too_deep()),
        NESTED => {
            let txn = T::nested_in(&mut op);
            for_each_field(wire_type, buf, |key, buf| txn.merge_at(level + 1, key, buf))
        }
        _ => op.merge_field(tag, wire_type, buf, DecodeContext::default()),
    })?;
    ops.push(op);
    Ok(())
}

/// Goes through the fields of an embedded message; `merge` reads the value of each.
fn for_each_field<B: Buf>(
    wire_type: WireType,
    buf: &mut B,
    mut merge: impl FnMut(FieldKey, &mut B) -> Result<(), DecodeError>,
) -> Result<(), DecodeError> {
    encoding::check_wire_type(WireType::LengthDelimited, wire_type)?;
    encoding::merge_loop(&mut (), buf, DecodeContext::default(), |(), buf, _| {
        merge(encoding::decode_key(buf)?, buf)
    })
}

#[expect(deprecated, reason = "prost has no other way for a decoder to give a reason")]
fn too_deep() -> DecodeError {
    DecodeError::new(format!("transactions are nested deeper than {TXN_LEVELS_MAX} levels"))
}
