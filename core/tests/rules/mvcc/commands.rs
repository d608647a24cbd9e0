//! The commands of the key space's test scripts.
//!
//! ```text
//! put a=1 lease=7 prev                 also: ignore-value, ignore-lease; leases 1 to 9 exist
//! del a:c prev                         keys: `a`, `a:c` (from a, before c), `a:` (from), `:` (all)
//! get a:c rev=3 limit=2 order=descend by=mod keys-only count-only min-mod=2 max-create=5
//! txn [ value(a)=1 mod(b:d)<4 ] [ put a=2 ; get a ] [ txn [ ] [ del a ] [ ] ]
//! compact 4                            start it; `finish` completes it, `step 3` runs a part
//! hash 0, events 2, usage
//! keep before / at before get a        keep a view, and read from it later
//! reopen                               restore the store from its chunks and tail; a compaction
//!                                      continues
//! ```

use bytes::Bytes;
use keel_core::command::{
    Compare, Delete, Op, OpReply, Operand, Put, Range, RangeReply, Relation, SortOrder, SortTarget,
    Txn, TxnReply,
};
use keel_core::store::mvcc::{Compaction, KvView, RestoredStore, Store, record};
use keel_core::{Event, Keys, LeaseId};
use std::collections::BTreeMap;

pub(crate) struct State {
    store: Store,
    kept: BTreeMap<String, KvView>,
}

impl State {
    pub(crate) fn new() -> State {
        State { store: Store::new(), kept: BTreeMap::new() }
    }
}

pub(crate) fn run(state: &mut State, words: &[&str]) -> Vec<String> {
    let known = |lease: LeaseId| (1..=9).contains(&lease.0);
    match *words {
        ["put", pair, ref options @ ..] => match state.store.put(&put(pair, options), &known) {
            Ok(reply) => answer(reply.revision, reply.prev.iter().map(|prev| format_record(prev))),
            Err(refusal) => vec![format!("{refusal:?}")],
        },
        ["del", span, ref options @ ..] => {
            let reply = state.store.delete(&delete(span, options));
            let mut output =
                answer(reply.revision, reply.prevs.iter().map(|prev| format_record(prev)));
            output[0].push_str(&format!(" deleted {}", reply.deleted));
            output
        }
        ["get", span, ref options @ ..] => read(&state.store.view(), &range(span, options)),
        ["txn", ref rest @ ..] => {
            let mut rest = rest.iter().copied();
            let txn = txn(&mut rest);
            assert!(rest.next().is_none(), "a transaction ends with its third bracket");
            match state.store.txn(&txn, &known) {
                Ok(reply) => format_txn(&reply),
                Err(refusal) => vec![format!("{refusal:?}")],
            }
        }
        ["compact", revision] => match state.store.compact(number(revision)) {
            Ok(()) => Vec::new(),
            Err(refusal) => vec![format!("{refusal:?}")],
        },
        ["step", max] => vec![format!("{:?}", state.store.compact_step(number(max) as usize))],
        ["finish"] => loop {
            match state.store.compact_step(1) {
                Compaction::Working => {}
                end => return vec![format!("{end:?}")],
            }
        },
        ["hash", revision] => match state.store.view().hash(number(revision)) {
            Ok(hash) => {
                vec![format!("{:08x} up to {} from {}", hash.hash, hash.revision, hash.compacted)]
            }
            Err(refusal) => vec![format!("{refusal:?}")],
        },
        ["events", from] => match state.store.view().history(number(from)) {
            Ok(events) => events.map(|event| format_event(&event)).collect(),
            Err(refusal) => vec![format!("{refusal:?}")],
        },
        ["usage"] => {
            let usage = state.store.usage();
            vec![format!("{} keys, {} versions", usage.keys, usage.records)]
        }
        ["keep", name] => {
            state.kept.insert(name.into(), state.store.view());
            Vec::new()
        }
        ["at", name, "get", span, ref options @ ..] => {
            read(&state.kept[name], &range(span, options))
        }
        ["reopen"] => {
            state.store = reopened(&state.store);
            Vec::new()
        }
        ref other => panic!("no command of these scripts: {other:?}"),
    }
}

/// The store restored from a checkpoint of this one.
pub(crate) fn reopened(store: &Store) -> Store {
    let view = store.view();
    let restored = RestoredStore {
        chunks: view.chunks().map(|chunk| (chunk.number, chunk.bytes)).collect(),
        tail: view.tail(),
        dead: view.dead(),
        revision: view.revision(),
        compacted: view.compacted(),
    };
    Store::resume(restored, view.unfinished_compaction()).expect("what a store writes it reads")
}

fn answer(revision: i64, records: impl Iterator<Item = String>) -> Vec<String> {
    std::iter::once(format!("@{revision}")).chain(records).collect()
}

fn read(view: &KvView, range: &Range) -> Vec<String> {
    match view.range(range) {
        Ok(reply) => format_range(&reply),
        Err(refusal) => vec![format!("{refusal:?}")],
    }
}

fn format_range(reply: &RangeReply) -> Vec<String> {
    let mut output =
        answer(reply.revision, reply.records.iter().map(|record| format_record(record)));
    output[0].push_str(&format!(" count {}", reply.count));
    if reply.more {
        output[0].push_str(" more");
    }
    output
}

fn format_txn(reply: &TxnReply) -> Vec<String> {
    let branch = if reply.succeeded { "then" } else { "else" };
    let mut output = vec![format!("@{} {branch}", reply.revision)];
    for reply in &reply.replies {
        let lines = match reply {
            OpReply::Range(reply) => format_range(reply),
            OpReply::Put(reply) => {
                answer(reply.revision, reply.prev.iter().map(|prev| format_record(prev)))
            }
            OpReply::Delete(reply) => {
                let mut output =
                    answer(reply.revision, reply.prevs.iter().map(|prev| format_record(prev)));
                output[0].push_str(&format!(" deleted {}", reply.deleted));
                output
            }
            OpReply::Txn(reply) => format_txn(reply),
        };
        output.extend(lines.into_iter().map(|line| format!("  {line}")));
    }
    output
}

/// Formats a version: key, value, creation and modification revision, version and lease.
pub(crate) fn format_record(bytes: &[u8]) -> String {
    let fields = record::decode(bytes).expect("a record");
    let text = |bytes| String::from_utf8_lossy(bytes).into_owned();
    let (key, value) = (text(fields.key), text(fields.value));
    let mut line = format!(
        "{key}={value} created {} modified {} version {}",
        fields.create, fields.modified, fields.version
    );
    if fields.lease != LeaseId::NONE {
        line.push_str(&format!(" lease {}", fields.lease.0));
    }
    line
}

fn format_event(event: &Event) -> String {
    let Event { revision, tombstone, record, key, prev, .. } = event;
    let what = match tombstone {
        true => format!("del {}", String::from_utf8_lossy(key)),
        false => format!("put {}", format_record(record)),
    };
    let prev =
        prev.as_ref().map_or(String::new(), |prev| format!(" after {}", format_record(prev)));
    format!("{}.{} {what}{prev}", revision.main, revision.sub)
}

fn number(word: &str) -> i64 {
    word.parse().expect("a number")
}

fn bytes(word: &str) -> Bytes {
    Bytes::from(word.to_owned())
}

fn keys(word: &str) -> Keys {
    match word.split_once(':') {
        None => Keys::One(bytes(word)),
        Some(("", "")) => Keys::All,
        Some((from, "")) => Keys::From(bytes(from)),
        Some((from, to)) => Keys::Span { from: bytes(from), to: bytes(to) },
    }
}

fn put(pair: &str, options: &[&str]) -> Put {
    let (key, value) = pair.split_once('=').expect("a put is key=value");
    let mut put = Put { key: bytes(key), value: bytes(value), ..Put::default() };
    for option in options {
        match option.split_once('=').unwrap_or((option, "")) {
            ("lease", id) => put.lease = LeaseId(number(id)),
            ("prev", _) => put.prev_kv = true,
            ("ignore-value", _) => put.ignore_value = true,
            ("ignore-lease", _) => put.ignore_lease = true,
            other => panic!("no option of a put: {other:?}"),
        }
    }
    put
}

fn delete(span: &str, options: &[&str]) -> Delete {
    Delete { keys: keys(span), prev_kv: options.contains(&"prev") }
}

fn range(span: &str, options: &[&str]) -> Range {
    let mut range = Range::of(keys(span));
    for option in options {
        match option.split_once('=').unwrap_or((option, "")) {
            ("rev", n) => range.revision = number(n),
            ("limit", n) => range.limit = number(n),
            ("order", "ascend") => range.order = SortOrder::Ascend,
            ("order", "descend") => range.order = SortOrder::Descend,
            ("by", "key") => range.target = SortTarget::Key,
            ("by", "version") => range.target = SortTarget::Version,
            ("by", "create") => range.target = SortTarget::Create,
            ("by", "mod") => range.target = SortTarget::Mod,
            ("by", "value") => range.target = SortTarget::Value,
            ("keys-only", _) => range.keys_only = true,
            ("count-only", _) => range.count_only = true,
            ("min-mod", n) => range.min_mod = number(n),
            ("max-mod", n) => range.max_mod = number(n),
            ("min-create", n) => range.min_create = number(n),
            ("max-create", n) => range.max_create = number(n),
            other => panic!("no option of a get: {other:?}"),
        }
    }
    range
}

/// Parses a transaction: three lists in brackets, for the compares and the two branches.
fn txn<'a>(words: &mut impl Iterator<Item = &'a str>) -> Txn {
    assert_eq!(words.next(), Some("["), "conditions stand in brackets");
    let compares = words.by_ref().take_while(|word| *word != "]").map(compare).collect();
    Txn { compares, success: ops(words), failure: ops(words) }
}

fn ops<'a>(words: &mut impl Iterator<Item = &'a str>) -> Vec<Op> {
    assert_eq!(words.next(), Some("["), "operations stand in brackets");
    let (mut ops, mut op) = (Vec::new(), Vec::new());
    loop {
        match words.next().expect("a bracket is closed") {
            "txn" => ops.push(Op::Txn(txn(words))),
            end @ (";" | "]") => {
                match *std::mem::take(&mut op) {
                    [] => {}
                    ["put", pair, ref options @ ..] => ops.push(Op::Put(put(pair, options))),
                    ["del", span, ref options @ ..] => ops.push(Op::Delete(delete(span, options))),
                    ["get", span, ref options @ ..] => ops.push(Op::Range(range(span, options))),
                    ref other => panic!("no operation: {other:?}"),
                }
                if end == "]" {
                    return ops;
                }
            }
            word => op.push(word),
        }
    }
}

/// Parses a compare such as `mod(a:c)<4`.
fn compare(word: &str) -> Compare {
    let (target, rest) = word.split_once('(').expect("a condition is target(keys)=operand");
    let (span, rest) = rest.split_once(')').expect("its keys stand in parentheses");
    let (relation, operand) = rest.split_at(1);
    let relation = match relation {
        "=" => Relation::Equal,
        "!" => Relation::NotEqual,
        "<" => Relation::Less,
        ">" => Relation::Greater,
        other => panic!("no relation: {other}"),
    };
    let operand = match target {
        "version" => Operand::Version(number(operand)),
        "create" => Operand::Create(number(operand)),
        "mod" => Operand::Mod(number(operand)),
        "value" => Operand::Value(bytes(operand)),
        "lease" => Operand::Lease(number(operand)),
        other => panic!("no target: {other}"),
    };
    Compare { keys: keys(span), relation, operand }
}
