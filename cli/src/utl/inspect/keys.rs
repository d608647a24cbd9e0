//! `inspect keys`: which keys take up the space.

use super::{InspectFormat, LiveKeys, StateArgs};
use crate::utl::common::Common;
use bytes::Bytes;
use clap::Args;
use keel_core::Keys;
use keel_core::store::mvcc::{KvView, record};
use keel_tools::exit::ExitError;
use keel_tools::key_levels::behind_prefix;
use keel_tools::key_usage::{UsageCounter, UsageFormat, UsageReport, UsageRows, UsageSpace};
use keel_tools::listing::JsonBytes;
use keel_tools::progress;
use serde_json::json;
use std::ffi::OsString;

/// Arguments of `inspect keys`.
#[derive(Debug, Args)]
pub(crate) struct KeysBy {
    #[command(flatten)]
    at: StateArgs,
    /// Prefix of the keys to count
    #[arg(long, default_value = "")]
    prefix: OsString,
    #[command(flatten)]
    rows: UsageRows,
}

pub(super) async fn run(common: &Common, by: &KeysBy) -> Result<(), ExitError> {
    let format = match &common.write_out[..] {
        "table" => UsageFormat::Table,
        other => match InspectFormat::parse(other)? {
            InspectFormat::Simple => UsageFormat::Simple,
            InspectFormat::Json => UsageFormat::Json,
        },
    };
    let view = &by.at.state(common).await?.kv;
    let prefix = by.prefix.as_encoded_bytes();
    let mut counter = UsageCounter::new(prefix, &by.rows, true);
    count_history(view, prefix, &mut counter);
    count_living(view, prefix, &mut counter)?;
    let usage = counter.end();
    let report = UsageReport { usage, space: UsageSpace::Total, names: JsonBytes::Base64 };
    let (revision, compacted) = (view.revision(), view.compacted().max(0));
    let headline = format!("revision {revision}, compacted to {compacted}");
    report.print(format, &headline, json!({ "revision": revision, "compacted": compacted }))
}

fn count_history(view: &KvView, prefix: &[u8], counter: &mut UsageCounter) {
    let bar = progress::things(view.usage().records, "versions");
    for stored in view.records() {
        bar.inc(1);
        let key = record::key_of(&stored.record);
        if !key.starts_with(prefix) {
            continue;
        }
        let revision = stored.revision.main;
        if stored.tombstone {
            // Some releases keep a deletion at the compacted revision. A watch does not tell it.
            if revision > view.compacted() {
                counter.add_old(key, key.len() as u64);
            }
            continue;
        }
        let current = view.get(key).map(|current| record::fields(&current).modified);
        if current != Some(revision) {
            let value = record::fields(&stored.record).value;
            counter.add_old(key, (key.len() + value.len()) as u64);
        }
    }
    bar.finish_and_clear();
}

fn count_living(view: &KvView, prefix: &[u8], counter: &mut UsageCounter) -> Result<(), ExitError> {
    let from = Bytes::copy_from_slice(prefix);
    let keys = match behind_prefix(prefix) {
        end if end == [0] => Keys::From(from),
        end => Keys::Span { from, to: end.into() },
    };
    let bar = progress::things(view.usage().keys, "keys");
    let mut living = LiveKeys::new(view, keys, 0);
    while let Some(record) = living.next_record()? {
        bar.inc(1);
        let fields = record::fields(&record);
        let bytes = (fields.key.len() + fields.value.len()) as u64;
        counter.add_living(fields.key, bytes, fields.version);
    }
    bar.finish_and_clear();
    Ok(())
}
