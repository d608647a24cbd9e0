//! `inspect history`: all stored versions of a key.

use super::{InspectFormat, JsonList, ONLY_SIMPLE, Page, StateArgs, base64, shown};
use crate::archive::{KeyChange, Millis, changes_of_key, parse_time};
use crate::common::Common;
use clap::Args;
use keel_core::LeaseId;
use keel_core::mvcc::{Stored, record};
use keel_tools::exit::ExitError;
use keel_tools::{kubernetes, progress};
use serde_json::{Value, json};

/// Arguments of `inspect history`.
#[derive(Debug, Args)]
pub(crate) struct History {
    #[command(flatten)]
    at: StateArgs,
    /// Key to show
    key: String,
    /// Time in the archive from which on all changes are wanted; by default its begin
    #[arg(long, value_parser = parse_time)]
    since: Option<Millis>,
    /// Print Kubernetes' objects as YAML
    #[arg(long)]
    decode: bool,
}

pub(super) async fn run(
    common: &Common,
    form: InspectFormat,
    history: &History,
) -> Result<(), ExitError> {
    if let Some(url) = history.at.archive() {
        return of_archive(common, form, history, url).await;
    }
    if history.since.is_some() {
        return Err(ExitError::arguments("--since needs the URL of an archive"));
    }
    let state = history.at.state(common).await?;
    let view = &state.kv;
    let key = history.key.as_bytes();
    let bar = progress::things(view.usage().records, "versions");
    let versions = view.records().inspect(|_| bar.inc(1));
    let versions = versions
        .filter(|stored| !stored.record.is_empty() && record::key_of(&stored.record) == key);
    match form {
        InspectFormat::Simple => {
            let mut page = Page::new();
            let (newest, compacted) = (view.revision(), view.compacted());
            page.line(format_args!(
                "{} at revision {newest}, compacted to {compacted}",
                shown(key)
            ))?;
            page.line("  revision    create  version  value")?;
            for stored in versions {
                page.line(line(&stored, history.decode))?;
            }
            bar.finish_and_clear();
            page.turn()
        }
        InspectFormat::Json if history.decode => Err(ExitError::arguments(ONLY_SIMPLE)),
        InspectFormat::Json => {
            let head = json!({
                "key": base64(key),
                "revision": view.revision(),
                "compacted": view.compacted(),
            });
            let mut listed = JsonList::begin(head, "versions")?;
            for stored in versions {
                listed.push(&json(&stored))?;
            }
            bar.finish_and_clear();
            listed.end()
        }
    }
}

/// The changes in an archive: also those that were compacted since.
async fn of_archive(
    common: &Common,
    form: InspectFormat,
    history: &History,
    url: &str,
) -> Result<(), ExitError> {
    let (key, times) = (history.key.as_bytes(), (history.since, history.at.at));
    match form {
        InspectFormat::Simple => {
            let mut page = Page::new();
            page.line(
                "time                      user            revision    create  version  value",
            )?;
            changes_of_key(common, url, key, times, |change| {
                let KeyChange { stored, time, user } = &change;
                let (time, user) = (time.as_deref().unwrap_or("-"), user.as_deref().unwrap_or("-"));
                page.line(format_args!("{time:<25} {user:<12} {}", line(stored, history.decode)))
            })
            .await?;
            page.turn()
        }
        InspectFormat::Json if history.decode => Err(ExitError::arguments(ONLY_SIMPLE)),
        InspectFormat::Json => {
            let mut listed = JsonList::begin(json!({ "key": base64(key) }), "versions")?;
            changes_of_key(common, url, key, times, |change| {
                let mut version = json(&change.stored);
                version["time"] = json!(change.time);
                version["user"] = json!(change.user);
                listed.push(&version)
            })
            .await?;
            listed.end()
        }
    }
}

fn line(stored: &Stored, decode: bool) -> String {
    let at = stored.revision.main;
    if stored.tombstone {
        return format!("{at:>10}                    deleted");
    }
    let fields = record::fields(&stored.record);
    let lease = match fields.lease {
        LeaseId::NONE => String::new(),
        LeaseId(lease) => format!(" lease {lease:x}"),
    };
    let (create, version) = (fields.create, fields.version);
    let value = match Some(fields.value).filter(|_| decode).and_then(kubernetes::object) {
        Some(yaml) => format!("a Kubernetes object{lease}\n{yaml}"),
        None => format!("{}{lease}", shown(fields.value)),
    };
    format!("{at:>10} {create:>9} {version:>8}  {value}")
}

fn json(stored: &Stored) -> Value {
    let (revision, sub) = (stored.revision.main, stored.revision.sub);
    if stored.tombstone {
        return json!({ "revision": revision, "sub": sub, "deleted": true });
    }
    let fields = record::fields(&stored.record);
    json!({
        "revision": revision,
        "sub": sub,
        "createRevision": fields.create,
        "version": fields.version,
        "lease": fields.lease.0,
        "value": base64(fields.value),
    })
}
