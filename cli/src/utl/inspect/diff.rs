//! `inspect diff`: the differences between two revisions, or between two directories or databases.

use super::{
    InspectFormat, JsonList, LiveKeys, ONLY_SIMPLE, Page, StateArgs, base64, shown, state_at,
};
use crate::utl::archive::{Millis, parse_time};
use crate::utl::common::Common;
use bytes::Bytes;
use clap::Args;
use keel_core::Keys;
use keel_core::store::mvcc::record::{self, Fields};
use keel_tools::archive::catalog::ArchivePart;
use keel_tools::exit::ExitError;
use keel_tools::object_diff;
use serde_json::{Value, json};
use std::cmp::Ordering;
use std::path::{Path, PathBuf};

/// Arguments of `inspect diff`.
#[derive(Debug, Args)]
pub(crate) struct Diff {
    #[command(flatten)]
    at: StateArgs,
    /// Second data directory, database or archive; without it, two states of the first one are compared
    other: Option<PathBuf>,
    /// Time in the archive to compare with; by default the newest
    #[arg(long, value_parser = parse_time)]
    until: Option<Millis>,
    /// Revision to compare from; 0 means the latest
    #[arg(long, default_value_t = 0)]
    from: i64,
    /// Revision to compare to, in the second data directory or database if given; 0 means the
    /// latest
    #[arg(long, default_value_t = 0)]
    to: i64,
    /// Print what differs in Kubernetes' objects as YAML
    #[arg(long)]
    decode: bool,
}

/// How a key differs.
enum Change {
    Added(Bytes),
    Removed(Bytes),
    Changed(Bytes, Bytes),
}

pub(super) async fn run(
    common: &Common,
    form: InspectFormat,
    diff: &Diff,
) -> Result<(), ExitError> {
    let of_times = diff.at.at.or(diff.until).and(diff.at.archive());
    if diff.other.is_none() && diff.from == 0 && of_times.is_none() {
        return Err(ExitError::arguments("inspect diff requires a second path or --from"));
    }
    let before = diff.at.state(common).await?;
    let after = match diff.other.as_deref().or(of_times.map(Path::new)) {
        Some(other) => {
            let part = if other == diff.at.path { diff.at.part } else { ArchivePart::default() };
            state_at(common, other, None, part, diff.until).await?
        }
        None => before.clone(),
    };
    let named = |revision: i64, view: &keel_core::store::mvcc::KvView| {
        if revision == 0 { view.revision() } else { revision }
    };
    let (from, to) = (named(diff.from, &before.kv), named(diff.to, &after.kv));
    let mut pairs = KeyPairs {
        before: LiveKeys::new(&before.kv, Keys::All, diff.from),
        after: LiveKeys::new(&after.kv, Keys::All, diff.to),
        heads: (None, None),
    };
    pairs.heads = (pairs.before.next_record()?, pairs.after.next_record()?);
    match form {
        InspectFormat::Simple => {
            let mut page = Page::new();
            let mut counts = [0_u64; 3];
            while let Some(change) = pairs.next()? {
                let (nth, line) = describe(&change);
                counts[nth] += 1;
                match diff.decode.then_some(&change).and_then(changed_lines) {
                    Some(lines) => page.line(format_args!("{}\n{lines}", headline(&change)))?,
                    None => page.line(line)?,
                }
            }
            let [added, removed, changed] = counts;
            page.line(format_args!(
                "revision {from} to {to}: {added} keys added, {removed} removed, {changed} changed"
            ))?;
            page.turn()
        }
        InspectFormat::Json if diff.decode => Err(ExitError::arguments(ONLY_SIMPLE)),
        InspectFormat::Json => {
            let mut listed = JsonList::begin(json!({ "from": from, "to": to }), "differences")?;
            while let Some(change) = pairs.next()? {
                listed.push(&json(&change))?;
            }
            listed.end()
        }
    }
}

/// The keys of both sides, in order.
struct KeyPairs<'a> {
    before: LiveKeys<'a>,
    after: LiveKeys<'a>,
    heads: (Option<Bytes>, Option<Bytes>),
}

impl KeyPairs<'_> {
    /// The next difference.
    fn next(&mut self) -> Result<Option<Change>, ExitError> {
        loop {
            let order = match &self.heads {
                (None, None) => return Ok(None),
                (Some(_), None) => Ordering::Less,
                (None, Some(_)) => Ordering::Greater,
                (Some(before), Some(after)) => record::key_of(before).cmp(record::key_of(after)),
            };
            let mut step = (None, None);
            if order.is_le() {
                let next = self.before.next_record()?;
                step.0 = std::mem::replace(&mut self.heads.0, next);
            }
            if order.is_ge() {
                let next = self.after.next_record()?;
                step.1 = std::mem::replace(&mut self.heads.1, next);
            }
            return Ok(Some(match step {
                (Some(before), Some(after)) if before == after => continue,
                (Some(before), Some(after)) => Change::Changed(before, after),
                (Some(before), None) => Change::Removed(before),
                (None, Some(after)) => Change::Added(after),
                (None, None) => return Ok(None),
            }));
        }
    }
}

fn describe(change: &Change) -> (usize, String) {
    match change {
        Change::Added(after) => {
            let after = record::fields(after);
            (0, format!("+ {} = {} @{}", shown(after.key), shown(after.value), after.modified))
        }
        Change::Removed(before) => {
            let before = record::fields(before);
            (1, format!("- {} = {} @{}", shown(before.key), shown(before.value), before.modified))
        }
        Change::Changed(before, after) => {
            let (before, after) = (record::fields(before), record::fields(after));
            let values = if before.value == after.value {
                String::from("same value")
            } else {
                format!("{} -> {}", shown(before.value), shown(after.value))
            };
            let line = format!(
                "~ {} {values} @{} -> @{}",
                shown(after.key),
                before.modified,
                after.modified
            );
            (2, line)
        }
    }
}

/// The key and the revisions of an object.
fn headline(change: &Change) -> String {
    let (mark, before, after) = match change {
        Change::Added(after) => ('+', None, Some(after)),
        Change::Removed(before) => ('-', Some(before), None),
        Change::Changed(before, after) => ('~', Some(before), Some(after)),
    };
    let sides = [before, after].into_iter().flatten();
    let revisions = sides.clone().map(|side| format!("@{}", record::fields(side).modified));
    let revisions: Vec<String> = revisions.collect();
    let key = sides.last().map_or(&[][..], |side| record::key_of(side));
    format!("{mark} {} {}", shown(key), revisions.join(" -> "))
}

/// The lines of a Kubernetes object that differ, with some around them; `None` if it is something else.
fn changed_lines(change: &Change) -> Option<String> {
    let (before, after) = match change {
        Change::Added(after) => (None, Some(after)),
        Change::Removed(before) => (Some(before), None),
        Change::Changed(before, after) => (Some(before), Some(after)),
    };
    let [before, after] = [before, after].map(|side| side.map(|it| record::fields(it).value));
    object_diff::changed_lines(before, after)
}

fn json(change: &Change) -> Value {
    let side = |fields: &Fields<'_>| {
        json!({
            "value": base64(fields.value),
            "createRevision": fields.create,
            "modRevision": fields.modified,
            "version": fields.version,
            "lease": fields.lease.0,
        })
    };
    match change {
        Change::Added(after) => {
            let after = record::fields(after);
            json!({ "key": base64(after.key), "after": side(&after) })
        }
        Change::Removed(before) => {
            let before = record::fields(before);
            json!({ "key": base64(before.key), "before": side(&before) })
        }
        Change::Changed(before, after) => {
            let (before, after) = (record::fields(before), record::fields(after));
            json!({ "key": base64(after.key), "before": side(&before), "after": side(&after) })
        }
    }
}
