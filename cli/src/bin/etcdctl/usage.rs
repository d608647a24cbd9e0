//! `usage`: which keys take up the space of a cluster.

use super::client::CtlClient;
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
        count_history(client, &range, &store, &mut counter).await?;
    }
    count_living(pages, first, &mut counter).await?;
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

async fn count_history(
    client: &CtlClient,
    range: &KeyRange,
    store: &StoreFacts,
    counter: &mut UsageCounter,
) -> Result<(), ExitError> {
    let compacted = store.compacted.unwrap_or_default();
    let version = store.status.as_ref().map(|status| &status.version[..]);
    let mut history = KeyHistory::new(client, range, (compacted, store.revision), version);
    let bar = progress::things((store.revision - compacted).unsigned_abs(), "revisions");
    while let Some(events) = history.next().await? {
        for event in &events {
            if let Some(old) = &event.prev_kv {
                counter.add_old(&old.key, (old.key.len() + old.value.len()) as u64);
            }
            if let (mvccpb::event::EventType::Delete, Some(kv)) = (event.r#type(), &event.kv) {
                counter.add_old(&kv.key, kv.key.len() as u64);
            }
        }
        let last = events.last().map_or(compacted, key_history::revision);
        bar.set_position((last - compacted).unsigned_abs());
    }
    bar.finish_and_clear();
    Ok(())
}

async fn count_living(
    mut pages: KeyPages<'_>,
    first: Option<pb::RangeResponse>,
    counter: &mut UsageCounter,
) -> Result<(), ExitError> {
    let bar = progress::things(pages.total.unsigned_abs(), "keys");
    let mut page = first;
    while let Some(keys) = page {
        for kv in &keys.kvs {
            let size = (kv.key.len() + kv.value.len()) as u64;
            counter.add_living(&kv.key, size, kv.version);
        }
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
        let errors = self.status.as_ref().map_or(&[][..], |status| &status.errors);
        let is_raised = |alarm: &&str| errors.iter().any(|error| error.contains(alarm));
        ["NOSPACE", "CORRUPT"].into_iter().filter(is_raised).collect()
    }

    fn is_full(&self) -> bool {
        self.alarms().contains(&"NOSPACE")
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
        let size = self.status.as_ref().map_or(0, |status| status.db_size.unsigned_abs());
        let mut text = String::from("The alarm NOSPACE refuses writes. To clear it:\n");
        let mut revision = self.revision.to_string();
        if living.is_some_and(|living| living > size / 2) {
            text += "  # Live keys take most of the space: raise --quota-backend-bytes, or\n";
            text += "  etcdctl del --prefix PREFIX -w fields   # prints the REVISION\n";
            revision = String::from("REVISION");
        }
        text += &format!("  etcdctl compaction --physical {revision}\n");
        text += "  etcdctl defrag --cluster                # only an etcd needs it\n";
        text += "  etcdctl alarm disarm\n";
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
