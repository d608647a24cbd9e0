//! `usage`: which keys take up the space of a cluster.

use super::client::CtlClient;
use super::cluster_state::alarms::{AlarmKind, space_cure};
use super::endpoint::DENIED;
use super::key_history::{self, CHEAP, KeyHistory, KeyRange};
use super::key_pages::{KeyPages, prefix_of};
use super::output::{Output, OutputFormat};
use super::top;
use clap::Args as ClapArgs;
use keel_tools::exit::ExitError;
use keel_tools::formats::{NO_FIELDS, NO_PROTOBUF, human};
use keel_tools::key_usage::{UsageCounter, UsageFormat, UsageReport, UsageRows, UsageSpace};
use keel_tools::progress;
use keel_wire::messages::pb::{etcdserverpb as pb, mvccpb};
use prost::Message;
use serde_json::{Value, json};
use std::ffi::OsString;

/// Arguments of `usage`.
#[derive(Debug, ClapArgs)]
pub(crate) struct UsageArgs {
    /// Prefix of the keys to count; without one, all are counted
    #[arg(value_name = "PREFIX")]
    words: Vec<OsString>,
    /// Linearizable (l) or serializable (s) read
    #[arg(long, default_value = "l")]
    consistency: String,
    /// Whether to count old versions: always, never, or auto unless that would delay an etcd's writes
    #[arg(long, default_value = "auto")]
    history: String,
    #[command(flatten)]
    rows: UsageRows,
    /// Print keys and prefixes that are UTF-8 as text; needs the output format json
    #[arg(long)]
    text: bool,
}

pub(super) async fn run(
    client: &CtlClient,
    output: Output,
    args: UsageArgs,
) -> Result<(), ExitError> {
    let prefix = prefix_of("usage", &args.words)?;
    let output = output.with_text(args.text)?;
    let format = match output.format {
        OutputFormat::Simple => UsageFormat::Simple,
        OutputFormat::Table => UsageFormat::Table,
        OutputFormat::Json => UsageFormat::Json,
        OutputFormat::Fields => return Err(ExitError::feature(NO_FIELDS)),
        OutputFormat::Protobuf => return Err(ExitError::feature(NO_PROTOBUF)),
    };
    let choice = HistoryChoice::parse(&args.history)?;
    let mut pages = KeyPages::new(client, &prefix, &args.consistency, false)?;
    let status = status(client).await?;
    // It tells the revision of all that follows.
    let first =
        pages.next_with_values().await.map_err(|failed| explained(failed, status.as_ref()))?;
    let revision = pages.header.revision;
    let range = KeyRange::of_prefix(&prefix);
    let compacted = match choice {
        HistoryChoice::Never => None,
        _ => Some(key_history::compacted(client, &range).await?),
    };
    let store = StoreFacts { revision, compacted, status };
    let is_counted = match choice {
        HistoryChoice::Auto => is_history_cheap(client, &store).await,
        _ => choice == HistoryChoice::Always,
    };
    let mut counter = UsageCounter::new(&prefix, &args.rows, is_counted);
    if is_counted {
        each_old_version(client, &range, &store, |kv| counter.add_old(&kv.key, size(kv))).await?;
    }
    each_living_key(pages, first, |kv| counter.add_living(&kv.key, size(kv), kv.version)).await?;
    let usage = counter.end();
    // What a prefix holds says nothing about the rest of the store.
    let living = prefix.is_empty().then(|| usage.living_bytes());
    let report = UsageReport { usage, space: store.space(), names: output.bytes };
    report.print(format, &store.headline(), store.json())?;
    if choice == HistoryChoice::Auto && !is_counted {
        eprintln!("\n{}", store.uncounted_history(living));
    }
    if store.is_full() {
        eprintln!("\n{}", store.cure(living));
    }
    Ok(())
}

/// How the data of a store divides into current keys and history.
pub(super) struct SpaceShares {
    pub(super) revision: i64,
    pub(super) compacted: i64,
    /// The space in use, if the user may know it.
    pub(super) in_use: Option<i64>,
    pub(super) living: VersionTotals,
    /// `None` if reading the history would delay an etcd's writes.
    pub(super) history: Option<VersionTotals>,
}

/// The sums over some versions of keys.
#[derive(Clone, Copy, Default)]
pub(super) struct VersionTotals {
    pub(super) versions: u64,
    /// Their keys and values, as `usage` shows them.
    pub(super) bytes: u64,
    /// What they take in a database, where a small version takes many times its key and value.
    pub(super) stored_bytes: u64,
}

impl VersionTotals {
    /// The revision and the header that etcd's database has for each version, in bytes.
    const OVERHEAD: u64 = 17 + 16;

    fn add(&mut self, kv: &mvccpb::KeyValue) {
        self.versions += 1;
        self.bytes += size(kv);
        self.stored_bytes += kv.encoded_len() as u64 + VersionTotals::OVERHEAD;
    }
}

/// Counts all keys as `usage --consistency s` does, and keeps only the totals.
pub(super) async fn space_shares(client: &CtlClient) -> Result<SpaceShares, ExitError> {
    let mut pages = KeyPages::new(client, b"", "s", false)?;
    let (status, range) = (status(client).await?, KeyRange::of_prefix(b""));
    let first = pages.next_with_values().await?;
    let (revision, compacted) =
        (pages.header.revision, key_history::compacted(client, &range).await?);
    let store = StoreFacts { revision, compacted: Some(compacted), status };
    let mut history = is_history_cheap(client, &store).await.then(VersionTotals::default);
    if let Some(history) = &mut history {
        each_old_version(client, &range, &store, |kv| history.add(kv)).await?;
    }
    let mut living = VersionTotals::default();
    each_living_key(pages, first, |kv| living.add(kv)).await?;
    let in_use = store.status.map(|status| status.db_size_in_use);
    Ok(SpaceShares { revision, compacted, in_use, living, history })
}

fn size(kv: &mvccpb::KeyValue) -> u64 {
    (kv.key.len() + kv.value.len()) as u64
}

/// Whether old versions are counted.
#[derive(Clone, Copy, PartialEq, Eq)]
enum HistoryChoice {
    Auto,
    Always,
    Never,
}

impl HistoryChoice {
    fn parse(word: &str) -> Result<HistoryChoice, ExitError> {
        match word {
            "auto" => Ok(HistoryChoice::Auto),
            "always" => Ok(HistoryChoice::Always),
            "never" => Ok(HistoryChoice::Never),
            other => Err(ExitError::feature(format!("unknown history flag {other:?}"))),
        }
    }
}

/// Whether the history can be read without delaying writes: a full store takes none, and only an etcd stalls.
async fn is_history_cheap(client: &CtlClient, store: &StoreFacts) -> bool {
    store.history_length() <= CHEAP || store.is_full() || top::is_keel(client).await
}

/// Says what to do without all rights, or without a quorum.
fn explained(failed: ExitError, status: Option<&pb::StatusResponse>) -> ExitError {
    let advice = if failed.line == DENIED {
        "name a prefix that the user may read, as in `etcdctl usage /app/`"
    } else if status.is_some_and(|status| status.leader == 0) {
        "the member has no leader; `--consistency s` counts what it has"
    } else {
        return failed;
    };
    ExitError { line: format!("{}: {advice}", failed.line), ..failed }
}

/// Goes through the versions that the next compaction removes.
async fn each_old_version(
    client: &CtlClient,
    range: &KeyRange,
    store: &StoreFacts,
    mut count: impl FnMut(&mvccpb::KeyValue),
) -> Result<(), ExitError> {
    let compacted = store.compacted.unwrap_or_default();
    let version = store.status.as_ref().map(|status| &status.version[..]);
    let mut history = KeyHistory::new(client, range, (compacted, store.revision), version);
    let bar = progress::things((store.revision - compacted).unsigned_abs(), "revisions");
    while let Some(events) = history.next().await? {
        for event in &events {
            if let Some(old) = &event.prev_kv {
                count(old);
            }
            if let (mvccpb::event::EventType::Delete, Some(kv)) = (event.r#type(), &event.kv) {
                count(kv);
            }
        }
        let last = events.last().map_or(compacted, key_history::revision);
        bar.set_position((last - compacted).unsigned_abs());
    }
    bar.finish_and_clear();
    Ok(())
}

async fn each_living_key(
    mut pages: KeyPages<'_>,
    first: Option<pb::RangeResponse>,
    mut count: impl FnMut(&mvccpb::KeyValue),
) -> Result<(), ExitError> {
    let bar = progress::things(pages.total.unsigned_abs(), "keys");
    let mut page = first;
    while let Some(keys) = page {
        keys.kvs.iter().for_each(&mut count);
        bar.inc(keys.kvs.len() as u64);
        page = pages.next_with_values().await?;
    }
    bar.finish_and_clear();
    Ok(())
}

/// The size of the database, as a member tells it; `None` if the user may not know it. Members before
/// etcd 3.6 do not tell the quota.
async fn status(client: &CtlClient) -> Result<Option<pb::StatusResponse>, ExitError> {
    let request = pb::StatusRequest::default();
    match client.short(client.maintenance().await?.status(request)).await {
        Ok(status) => Ok(Some(status)),
        Err(failed) if failed.line == DENIED => Ok(None),
        Err(failed) => Err(failed),
    }
}

/// What is known of the store as a whole.
struct StoreFacts {
    /// The revision that is read.
    revision: i64,
    /// The compacted revision, if it was asked for.
    compacted: Option<i64>,
    status: Option<pb::StatusResponse>,
}

impl StoreFacts {
    /// In revisions.
    fn history_length(&self) -> i64 {
        self.revision - self.compacted.unwrap_or_default()
    }

    /// The names of the alarms that are raised.
    fn alarms(&self) -> Vec<&'static str> {
        let raised = self.status.as_ref().map(AlarmKind::raised).unwrap_or_default();
        raised.into_keys().map(AlarmKind::name).collect()
    }

    fn is_full(&self) -> bool {
        self.alarms().contains(&AlarmKind::NoSpace.name())
    }

    /// Says that the figures lack the history, and how much that may be.
    fn uncounted_history(&self, living: Option<u64>) -> String {
        let mut text = format!("The history of {} revisions is not counted", self.history_length());
        if let Some((status, living)) = self.status.as_ref().zip(living) {
            let rest = (status.db_size_in_use - living.cast_signed()).max(0);
            text += &format!(", and takes up to {}", human(rest));
        }
        text + ".\n`--history always` counts it, which delays etcd's writes by up to a second."
    }

    /// The steps after which a full store takes writes again.
    fn cure(&self, living: Option<u64>) -> String {
        let size = self.status.as_ref().map_or(0, |status| status.db_size);
        let mut text = String::from("The alarm NOSPACE refuses writes. To clear it:\n");
        for line in space_cure(self.revision, size, living) {
            text += &format!("  {line}\n");
        }
        text + "--auto-compaction-retention keeps the history from filling the store."
    }

    fn space(&self) -> UsageSpace {
        match &self.status {
            Some(status) if status.db_size_quota > 0 => {
                UsageSpace::Quota(status.db_size_quota.unsigned_abs())
            }
            Some(status) => UsageSpace::DbSize(status.db_size.unsigned_abs()),
            None => UsageSpace::Total,
        }
    }

    fn headline(&self) -> String {
        let mut line = format!("revision {}", self.revision);
        if let Some(compacted) = self.compacted {
            line += &format!(", compacted to {compacted}");
        }
        if let Some(status) = &self.status {
            let (size, used) = (human(status.db_size), human(status.db_size_in_use));
            line += &format!(", db size {size}, in use {used}");
            if status.db_size_quota > 0 {
                line += &format!(", quota {}", human(status.db_size_quota));
            }
        }
        for alarm in self.alarms() {
            line += &format!(", alarm {alarm}");
        }
        line
    }

    fn json(&self) -> Value {
        let mut head = json!({ "revision": self.revision });
        if let Some(compacted) = self.compacted {
            head["compacted"] = compacted.into();
        }
        if let Some(status) = &self.status {
            head["dbSize"] = status.db_size.into();
            head["dbSizeInUse"] = status.db_size_in_use.into();
            head["dbSizeQuota"] = status.db_size_quota.into();
        }
        if !self.alarms().is_empty() {
            head["alarms"] = self.alarms().into();
        }
        head
    }
}
