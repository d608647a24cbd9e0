//! `archive changes`: what was deleted or changed below a prefix, when and by whom, and the command that
//! puts it back.

use super::super::common::Common;
use super::catalog::ArchiveArgs;
use super::moment::{Millis, parse_time, shown};
use super::walk::{Walk, WalkStep, shown_user};
use clap::Args;
use keel_core::LeaseId;
use keel_core::archive::Timeline;
use keel_core::store::mvcc::{KvView, record};
use keel_tools::archive::timelines::parse_timeline;
use keel_tools::archive::{AppliedEntry, Position};
use keel_tools::exit::ExitError;
use keel_tools::formats::quoted;
use keel_tools::key_levels::behind_prefix;
use keel_tools::listing::{JsonList, Page, base64};
use keel_tools::live_keys::LiveKeys;
use keel_wire::messages::convert::keys;
use serde_json::json;

const LAGS: &str = "newer changes may not be archived yet; if one is missing, run this again after --archive-interval";

/// Arguments of `archive changes`.
#[derive(Debug, Args)]
pub(in super::super) struct Changes {
    #[command(flatten)]
    archive: ArchiveArgs,
    /// Prefix of the keys; by default all keys
    #[arg(default_value = "", hide_default_value = true)]
    prefix: String,
    /// Time from which changes are listed, such as "2h ago"; by default the archive's start
    #[arg(long, value_parser = parse_time)]
    since: Option<Millis>,
    /// Time up to which changes are listed; by default the archive's end
    #[arg(long, value_parser = parse_time)]
    until: Option<Millis>,
    /// Timeline of the archive; by default all
    #[arg(long, value_parser = parse_timeline)]
    line: Option<Timeline>,
    /// List only deletions
    #[arg(long)]
    deleted: bool,
}

/// A moment as `put-back` takes it.
#[derive(Clone, Copy, PartialEq, Eq)]
struct TimelineRevision {
    line: Timeline,
    revision: i64,
}

/// A key that lost its value.
struct KeyChange<'a> {
    key: &'a [u8],
    is_deleted: bool,
    had_lease: bool,
    time: u64,
    user: Option<&'a str>,
    /// `None` if it is not in the log, but a difference between two lines.
    revision: Option<i64>,
    /// The last moment with the old value.
    before: TimelineRevision,
}

/// Changes that follow the same moment.
#[derive(Clone, Copy)]
struct ChangeGroup {
    before: TimelineRevision,
    time: u64,
    keys: u64,
}

/// Where changes are printed.
enum ChangeOutput {
    Text(Page),
    Json(JsonList),
}

struct ChangeList<'a> {
    args: &'a Changes,
    output: ChangeOutput,
    /// The line that is being read.
    line: Option<Timeline>,
    /// The keys at the end of the line before it.
    former: Option<(Timeline, KvView)>,
    deleted: u64,
    changed: u64,
    first_change: Option<ChangeGroup>,
    first_deletion: Option<ChangeGroup>,
    last_deletion: Option<ChangeGroup>,
    largest_deletion: Option<ChangeGroup>,
}

pub(super) async fn run(common: &Common, args: &Changes) -> Result<(), ExitError> {
    let mut list = ChangeList::new(args, common.wants_json()?)?;
    let Changes { since, until, line, .. } = *args;
    let walk = Walk { archive: args.archive.clone(), line, since, until };
    let mut end = None;
    let walked = walk.run(common, |step| match step {
        WalkStep::Begin { state, .. } => list.begin_line(state),
        WalkStep::Entry(entry) => list.add_entry(entry),
        WalkStep::End(state) => {
            end = Some(state.time);
            list.former = Some((state.line, state.replay.view().kv));
            Ok(())
        }
    });
    match (walked.await, &mut list.output) {
        (Ok(()), _) => {
            if let Some(end) = end.filter(|_| until.is_none()) {
                common.logger.warn(LAGS, &[("ends-at", shown(end).into())]);
            }
            list.end(common)
        }
        // What comes before the damage may be all that is needed.
        (Err(error), ChangeOutput::Text(page)) => page.turn().and(Err(error)),
        (Err(error), ChangeOutput::Json(_)) => Err(error),
    }
}

impl ChangeList<'_> {
    fn new(args: &Changes, json: bool) -> Result<ChangeList<'_>, ExitError> {
        let head = json!({ "prefix": base64(args.prefix.as_bytes()) });
        Ok(ChangeList {
            args,
            output: match json {
                true => ChangeOutput::Json(JsonList::begin(head, "changes")?),
                false => ChangeOutput::Text(Page::new()),
            },
            line: None,
            former: None,
            deleted: 0,
            changed: 0,
            first_change: None,
            first_deletion: None,
            last_deletion: None,
            largest_deletion: None,
        })
    }

    /// No log has what a lost disk, a restore or a gap did to the keys, so two states are compared.
    fn begin_line(&mut self, state: &Position) -> Result<(), ExitError> {
        self.line = Some(state.line);
        let Some((line, former)) = self.former.take() else { return Ok(()) };
        let (now, before) =
            (state.replay.view().kv, TimelineRevision { line, revision: former.revision() });
        let prefix = self.args.prefix.as_bytes();
        let below = keys(prefix.to_vec().into(), behind_prefix(prefix).into());
        let mut records = LiveKeys::new(&former, below, 0);
        while let Some(record) = records.next_record()? {
            let then = record::fields(&record);
            let now = now.get(then.key);
            if now.as_ref().is_some_and(|now| record::fields(now).value == then.value) {
                continue;
            }
            self.add(&KeyChange {
                key: then.key,
                is_deleted: now.is_none(),
                had_lease: then.lease != LeaseId::NONE,
                time: state.time,
                user: None,
                revision: None,
                before,
            })?;
        }
        Ok(())
    }

    fn add_entry(&mut self, entry: &AppliedEntry) -> Result<(), ExitError> {
        let line = self.line.expect("a walk begins a line before its entries");
        for event in &entry.events {
            let is_new = !event.tombstone && record::fields(&event.record).version == 1;
            if is_new || !event.key.starts_with(self.args.prefix.as_bytes()) {
                continue;
            }
            self.add(&KeyChange {
                key: &event.key,
                is_deleted: event.tombstone,
                had_lease: event.lease_before != LeaseId::NONE,
                time: entry.time,
                user: entry.user.as_deref(),
                revision: Some(event.revision.main),
                before: TimelineRevision { line, revision: event.revision.main - 1 },
            })?;
        }
        Ok(())
    }

    fn add(&mut self, change: &KeyChange<'_>) -> Result<(), ExitError> {
        let is_early = self.args.since.is_some_and(|since| change.time < since.0);
        if is_early || self.args.deleted && !change.is_deleted {
            return Ok(());
        }
        let is_first = self.first_change.is_none();
        self.count(change);
        match &mut self.output {
            ChangeOutput::Json(list) => list.push(&change.json()),
            ChangeOutput::Text(page) => {
                if is_first {
                    page.line("time                      user             revision  change   key")?;
                }
                page.line(change.text())
            }
        }
    }

    fn count(&mut self, change: &KeyChange<'_>) {
        let mut group = ChangeGroup { before: change.before, time: change.time, keys: 1 };
        self.first_change.get_or_insert(group);
        if !change.is_deleted {
            self.changed += 1;
            return;
        }
        self.deleted += 1;
        self.first_deletion.get_or_insert(group);
        let same = self.last_deletion.filter(|last| last.before == group.before);
        group.keys += same.map_or(0, |last| last.keys);
        self.last_deletion = Some(group);
        if group.keys > self.largest_deletion.map_or(1, |largest| largest.keys) {
            self.largest_deletion = Some(group);
        }
    }

    fn end(self, common: &Common) -> Result<(), ExitError> {
        let mut page = match self.output {
            ChangeOutput::Json(list) => return list.end(),
            ChangeOutput::Text(page) => page,
        };
        page.line(format_args!("deleted: {}, changed: {}", self.deleted, self.changed))?;
        let mut advise = |what: &str, group: ChangeGroup, more: &str| {
            let command = put_back_command(common, self.args, group.before);
            let time = shown(group.time);
            page.line(format_args!("To undo {what} ({time}):\n  {command}{more} --dry-run"))
        };
        match (self.first_deletion, self.first_change) {
            (Some(first), _) => advise("the deletions from the first one on", first, "")?,
            (None, Some(first)) => {
                advise("the changes from the first one on", first, " --overwrite")?
            }
            (None, None) => {}
        }
        if let Some((largest, first)) = self.largest_deletion.zip(self.first_deletion)
            && largest.before != first.before
        {
            advise(&format!("the largest deletion, of {} keys", largest.keys), largest, "")?;
        }
        page.turn()
    }
}

impl KeyChange<'_> {
    fn kind(&self) -> &'static str {
        if self.is_deleted { "deleted" } else { "changed" }
    }

    fn text(&self) -> String {
        let (time, user, kind) = (shown(self.time), shown_user(self.user), self.kind());
        let revision =
            self.revision.map_or_else(|| String::from("new timeline"), |it| it.to_string());
        let lease = if self.had_lease && self.is_deleted { ", had a lease" } else { "" };
        format!("{time:<25} {user:<12} {revision:>12}  {kind}  {}{lease}", quoted(self.key))
    }

    fn json(&self) -> serde_json::Value {
        json!({
            "time": shown(self.time),
            "user": self.user,
            "revision": self.revision,
            "change": self.kind(),
            "key": base64(self.key),
            "hadLease": self.had_lease,
            "before": { "line": self.before.line.to_string(), "revision": self.before.revision },
        })
    }
}

/// The command that puts the keys back as they were at a moment.
fn put_back_command(common: &Common, args: &Changes, at: TimelineRevision) -> String {
    let (url, prefix) = (shell_word(&args.archive.url), shell_word(&args.prefix));
    let TimelineRevision { line, revision } = at;
    let mut command =
        format!("etcdctl put-back {url} {prefix} --prefix --line={line} --revision={revision}");
    command.extend(args.archive.cluster.map(|cluster| format!(" --cluster={cluster}")));
    let files = common.identity_files.iter().map(|path| shell_word(&path.to_string_lossy()));
    command.extend(files.map(|file| format!(" --identity {file}")));
    command
}

/// A text as one word of a shell.
fn shell_word(text: &str) -> String {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "/:._-+=@".contains(c);
    match !text.is_empty() && text.chars().all(is_plain) {
        true => text.to_owned(),
        false => format!("'{}'", text.replace('\'', r"'\''")),
    }
}
