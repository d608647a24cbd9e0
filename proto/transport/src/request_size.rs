//! What a request takes once it is decoded, measured before that: it waits for memory in its smallest form.

use crate::frequent::PREFIX;
use flate2::read::GzDecoder;
use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use std::io::Read;

/// A request whose execution takes no more than this never waits for memory.
pub const SMALL_EXECUTION_BYTES: usize = 16 * 1024;

/// The memory of one operation or compare of a transaction, with its part of the response.
pub const OP_BYTES: usize = 1024;

/// The decoder refuses transactions that are nested deeper.
const DEPTH_MAX: usize = 50;

/// The memory besides the message itself: its entry, its operations, and up to `most` bytes that it inflates to.
pub(crate) fn execution_bytes(framed: &[u8], is_txn: bool, most: usize) -> usize {
    let Some(([is_compressed, ..], mut message)) = framed.split_first_chunk::<PREFIX>() else {
        return 0;
    };
    let mut inflated = Vec::new();
    if *is_compressed != 0 {
        // The decoder will tell the client what is wrong.
        let _ = GzDecoder::new(message).take(most as u64).read_to_end(&mut inflated);
        message = &inflated;
    }
    let ops = if is_txn { count_ops(message, DEPTH_MAX) } else { 0 };
    inflated.len() + message.len() + ops * OP_BYTES
}

/// The compares and operations of an encoded `TxnRequest`, with those of the transactions in it.
fn count_ops(txn: &[u8], depth: usize) -> usize {
    const COMPARE: u32 = 1;
    const REQUEST_TXN: u32 = 4;
    let nested = |op| -> usize {
        let txns = delimited_fields(op).filter(|(number, _)| *number == REQUEST_TXN);
        txns.map(|(_, txn)| count_ops(txn, depth - 1)).sum()
    };
    let count = |(number, op)| if number == COMPARE || depth == 0 { 1 } else { 1 + nested(op) };
    delimited_fields(txn).map(count).sum()
}

/// The numbers and contents of the fields that have a length, as far as the message is valid.
fn delimited_fields(mut message: &[u8]) -> impl Iterator<Item = (u32, &[u8])> {
    std::iter::from_fn(move || {
        while !message.is_empty() {
            let (number, kind) = decode_key(&mut message).ok()?;
            if kind == WireType::LengthDelimited {
                let len = usize::try_from(decode_varint(&mut message).ok()?).ok()?;
                return Some((number, message.split_off(..len)?));
            }
            skip_field(kind, number, &mut message, DecodeContext::default()).ok()?;
        }
        None
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use flate2::read::GzEncoder;
    use keel_wire::messages::pb::etcdserverpb as pb;
    use prost::Message;

    #[test]
    fn nested_operations_and_inflated_bytes_count() {
        let inner = pb::TxnRequest { compare: vec![Default::default(); 9], ..Default::default() };
        let op = pb::RequestOp { request: Some(pb::request_op::Request::RequestTxn(inner)) };
        let txn = pb::TxnRequest { failure: vec![op; 3], ..Default::default() }.encode_to_vec();
        let (plain, mut packed) = ([&[0; PREFIX], &txn[..]].concat(), vec![1; PREFIX]);
        GzEncoder::new(&txn[..], Default::default()).read_to_end(&mut packed).expect("in memory");
        assert_eq!(execution_bytes(&plain, true, 1000), txn.len() + 30 * OP_BYTES);
        assert_eq!(execution_bytes(&packed, true, 1000), 2 * txn.len() + 30 * OP_BYTES);
        assert_eq!(execution_bytes(&packed, false, 10), 20);
        for cut in 0..plain.len() {
            assert!(execution_bytes(&plain[..cut], true, 1000) < 21 * OP_BYTES);
        }
    }
}
