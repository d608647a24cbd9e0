//! Entries that Go's decoders take and prost's do not. etcd writes a client's request into its log with
//! all unknown fields, and before it checks a permission, so every member must be able to apply them.

use super::names::escape;
use crate::messages::pb::DESCRIPTORS;
use crate::messages::txn::TXN_LEVELS_MAX;
use prost::Message;
use prost::encoding::encode_varint;
use prost_types::field_descriptor_proto::Type;
use prost_types::{DescriptorProto, FileDescriptorSet};
use std::collections::BTreeMap;
use std::sync::LazyLock;

/// Protobuf's wire types.
const VARINT: u64 = 0;
const FIXED_64: u64 = 1;
const DELIMITED: u64 = 2;
const GROUP_START: u64 = 3;
const GROUP_END: u64 = 4;
const FIXED_32: u64 = 5;

/// The messages of the schema, by the names that fields call them.
static MESSAGES: LazyLock<BTreeMap<String, DescriptorProto>> = LazyLock::new(|| {
    let schema = FileDescriptorSet::decode(DESCRIPTORS).expect("the schema was compiled with us");
    let files = schema.file.iter();
    let all = files.flat_map(|file| file.message_type.iter().map(move |message| (file, message)));
    all.map(|(file, it)| (format!(".{}.{}", file.package(), it.name()), it.clone())).collect()
});

/// An entry with only the fields of the schema, and its texts [escaped](super::names). `None` if it is
/// no protobuf message.
pub(super) fn of_entry(entry: &[u8]) -> Option<Vec<u8>> {
    // Each level of a transaction is two messages.
    of_message(entry, ".etcdserverpb.InternalRaftRequest", 2 * TXN_LEVELS_MAX + 2)
}

fn of_message(mut rest: &[u8], name: &str, depth: usize) -> Option<Vec<u8>> {
    let (schema, depth) = (MESSAGES.get(name)?, depth.checked_sub(1)?);
    let (mut known, mut open_groups) = (Vec::new(), 0_usize);
    while !rest.is_empty() {
        let key = take_varint(&mut rest)?;
        let (value, body) = take_value(&mut rest, key & 7)?;
        let field = schema.field.iter().find(|field| u64::try_from(field.number()) == Ok(key >> 3));
        let body = match (key & 7, field.map(|field| (field.r#type(), field.type_name()))) {
            (GROUP_START, _) => {
                open_groups += 1;
                continue;
            }
            (GROUP_END, _) => {
                open_groups = open_groups.checked_sub(1)?;
                continue;
            }
            _ if open_groups > 0 => continue,
            (DELIMITED, Some((Type::Message, name))) => of_message(body, name, depth)?,
            (DELIMITED, Some((Type::String, _))) => escape(body).into_bytes(),
            (DELIMITED, Some((Type::Bytes, _))) => body.to_vec(),
            (VARINT, Some((Type::Bool | Type::Enum | Type::Int64 | Type::Uint64, _))) => Vec::new(),
            // To Go, a known number with another wire type is an unknown field, too.
            _ => continue,
        };
        encode_varint(key, &mut known);
        encode_varint(if key & 7 == VARINT { value } else { body.len() as u64 }, &mut known);
        known.extend(body);
    }
    (open_groups == 0).then_some(known)
}

/// Takes what follows a key from the front: a number, or bytes.
fn take_value<'a>(rest: &mut &'a [u8], wire_type: u64) -> Option<(u64, &'a [u8])> {
    let len = match wire_type {
        VARINT => return Some((take_varint(rest)?, &[])),
        DELIMITED => usize::try_from(take_varint(rest)?).ok()?,
        FIXED_64 => 8,
        FIXED_32 => 4,
        GROUP_START | GROUP_END => 0,
        _ => return None,
    };
    Some((0, rest.split_off(..len)?))
}

/// Takes a number of up to ten bytes from the front. Go drops the bits beyond 64, which prost refuses.
fn take_varint(rest: &mut &[u8]) -> Option<u64> {
    let last = rest.iter().take(10).position(|byte| byte & 0x80 == 0)?;
    let bytes = rest.split_off(..=last)?;
    Some(bytes.iter().rev().fold(0, |value, byte| value << 7 | u64::from(byte & 0x7f)))
}
