//! `inspect history`: all stored versions of a key, or of the keys with a prefix.

use super::{InspectFormat, JsonList, ONLY_SIMPLE, Page, StateArgs, base64, shown};
use crate::utl::archive::{Millis, Walk, WalkStep, parse_time, shown_user};
use crate::utl::common::Common;
use clap::Args;
use keel_core::LeaseId;
use keel_core::archive::Timeline;
use keel_core::store::mvcc::{KvView, Stored, record};
use keel_tools::archive::moment;
use keel_tools::exit::ExitError;
use keel_tools::formats::quoted;
use keel_tools::{kubernetes, progress};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::hash::{BuildHasher, RandomState};

/// Arguments of `inspect history`.
#[derive(Debug, Args)]
pub(crate) struct History {
    #[command(flatten)]
    at: StateArgs,
    /// Key to show
    key: String,
    /// Show all keys with a matching prefix
    #[arg(long)]
    prefix: bool,
    /// Show all changes in the archive since this time; by default its start
    #[arg(long, value_parser = parse_time)]
    since: Option<Millis>,
    /// Print Kubernetes' objects as YAML
    #[arg(long)]
    decode: bool,
}

/// What an archive knows about a version.
struct VersionOrigin<'a> {
    line: Timeline,
    /// `None` for a version that is older than the checkpoint that was read.
    time: Option<u64>,
    user: Option<&'a str>,
}

/// Where versions are printed.
enum VersionOutput {
    Text(Page),
    Json(JsonList),
}

struct VersionList<'a> {
    args: &'a History,
    output: VersionOutput,
    is_empty: bool,
    /// While it is empty: the key that is most like the one that was asked for.
    nearest: Option<Vec<u8>>,
}

pub(super) async fn run(
    common: &Common,
    form: InspectFormat,
    history: &History,
) -> Result<(), ExitError> {
    if history.decode && form == InspectFormat::Json {
        return Err(ExitError::arguments(ONLY_SIMPLE));
    }
    if let Some(url) = history.at.archive() {
        return of_archive(common, form, history, url).await;
    }
    if history.since.is_some() {
        return Err(ExitError::arguments("--since needs the URL of an archive"));
    }
    let state = history.at.state(common).await?;
    let (view, key) = (&state.kv, history.key.as_bytes());
    let (newest, compacted) = (view.revision(), view.compacted());
    let head = json!({ "key": base64(key), "revision": newest, "compacted": compacted });
    let mut list = VersionList::new(history, form, head)?;
    list.say(format_args!("{} at revision {newest}, compacted to {compacted}", shown(key)))?;
    list.say("  revision    create  version  value")?;
    let bar = progress::things(view.usage().records, "versions");
    for stored in view.records().inspect(|_| bar.inc(1)).filter(|it| history.wants(it)) {
        list.add(&stored, None)?;
    }
    bar.finish_and_clear();
    list.look_near(view);
    list.end()
}

/// The changes in all lines of an archive: also those that were compacted since.
async fn of_archive(
    common: &Common,
    form: InspectFormat,
    history: &History,
    url: &str,
) -> Result<(), ExitError> {
    let mut list =
        VersionList::new(history, form, json!({ "key": base64(history.key.as_bytes()) }))?;
    list.say("time                      user            revision    create  version  value")?;
    let StateArgs { at: until, ref part, .. } = history.at;
    let walk = Walk { archive: part.at(url), line: part.line, since: history.since, until };
    // The checkpoint of a restored cluster repeats versions of the line before it.
    let (mut listed, hasher) = (BTreeSet::new(), RandomState::new());
    let identity = |it: &Stored| (it.revision, hasher.hash_one(&it.record[..]));
    let mut entered = None;
    let walked = walk.run(common, |step| match step {
        WalkStep::Begin { state, is_one_of_several } => {
            let (line, view) = (state.line, state.replay.view().kv);
            entered = Some((line, is_one_of_several));
            if is_one_of_several {
                let (time, revision) = (moment::shown(state.time), view.revision());
                list.say(format_args!("timeline {line}, from {time} (revision {revision}):"))?;
            }
            view.records()
                .filter(|it| {
                    history.wants(it) && (!is_one_of_several || listed.insert(identity(it)))
                })
                .try_for_each(|it| {
                    list.add(&it, Some(VersionOrigin { line, time: None, user: None }))
                })
        }
        WalkStep::Entry(entry) => {
            let (line, is_one_of_several) =
                entered.expect("a walk begins a line before its entries");
            let (time, user) = (Some(entry.time), entry.user.as_deref());
            for event in entry.events.iter().filter(|event| history.wants_key(&event.key)) {
                let (revision, tombstone) = (event.revision, event.tombstone);
                let stored = Stored { revision, tombstone, record: event.record.clone() };
                listed.extend(is_one_of_several.then(|| identity(&stored)));
                list.add(&stored, Some(VersionOrigin { line, time, user }))?;
            }
            Ok(())
        }
        WalkStep::End(state) => {
            list.look_near(&state.replay.view().kv);
            Ok(())
        }
    });
    match (walked.await, &mut list.output) {
        (Ok(()), _) => list.end(),
        // What comes before the damage may be all that is needed.
        (Err(error), VersionOutput::Text(page)) if !list.is_empty => page.turn().and(Err(error)),
        (Err(error), _) => Err(error),
    }
}

impl History {
    fn wants(&self, stored: &Stored) -> bool {
        !stored.record.is_empty() && self.wants_key(record::key_of(&stored.record))
    }

    fn wants_key(&self, key: &[u8]) -> bool {
        key == self.key.as_bytes() || self.prefix && key.starts_with(self.key.as_bytes())
    }
}

impl VersionList<'_> {
    fn new(args: &History, form: InspectFormat, head: Value) -> Result<VersionList<'_>, ExitError> {
        let output = match form {
            InspectFormat::Simple => VersionOutput::Text(Page::new()),
            InspectFormat::Json => VersionOutput::Json(JsonList::begin(head, "versions")?),
        };
        Ok(VersionList { args, output, is_empty: true, nearest: None })
    }

    /// Prints a line that only the text has.
    fn say(&mut self, line: impl std::fmt::Display) -> Result<(), ExitError> {
        match &mut self.output {
            VersionOutput::Text(page) => page.line(line),
            VersionOutput::Json(_) => Ok(()),
        }
    }

    fn add(&mut self, stored: &Stored, origin: Option<VersionOrigin<'_>>) -> Result<(), ExitError> {
        self.is_empty = false;
        match (&mut self.output, origin) {
            (VersionOutput::Text(page), None) => page.line(line(stored, self.args)),
            (VersionOutput::Text(page), Some(VersionOrigin { time, user, .. })) => {
                let time = time.map_or_else(|| String::from("-"), moment::shown);
                let user = shown_user(user);
                page.line(format_args!("{time:<25} {user:<12} {}", line(stored, self.args)))
            }
            (VersionOutput::Json(list), origin) => {
                let mut version = json(stored);
                if self.args.prefix {
                    version["key"] = base64(record::key_of(&stored.record));
                }
                if let Some(VersionOrigin { line, time, user }) = origin {
                    version["line"] = json!(line.to_string());
                    version["time"] = json!(time.map(moment::shown));
                    version["user"] = json!(user);
                }
                list.push(&version)
            }
        }
    }

    /// If nothing was found so far, looks for the key that shares the longest beginning with the wanted one.
    fn look_near(&mut self, view: &KvView) {
        if !self.is_empty {
            return;
        }
        let shared =
            |key: &[u8]| self.args.key.bytes().zip(key).take_while(|(a, b)| a == *b).count();
        // A short beginning, such as `/`, says nothing.
        let mut longest = self.nearest.as_deref().map_or(self.args.key.len() / 2, shared);
        for stored in view.records().filter(|stored| !stored.record.is_empty()) {
            let key = record::key_of(&stored.record);
            if shared(key) > longest {
                (longest, self.nearest) = (shared(key), Some(key.to_vec()));
            }
        }
    }

    fn end(self) -> Result<(), ExitError> {
        match self.output {
            VersionOutput::Text(mut page) => page.turn()?,
            VersionOutput::Json(list) => list.end()?,
        }
        if !self.is_empty {
            return Ok(());
        }
        let wanted = self.args.key.as_bytes();
        let what = if self.args.prefix { "a key that begins with" } else { "the key" };
        let advice = match self.nearest {
            Some(key) if key.starts_with(wanted) => {
                String::from(": keys begin with it, add --prefix")
            }
            Some(key) => format!(": the nearest key is {}", quoted(&key)),
            None => String::new(),
        };
        Err(ExitError::new(format!("there is no version of {what} {}{advice}", quoted(wanted))))
    }
}

fn line(stored: &Stored, args: &History) -> String {
    let at = stored.revision.main;
    let (key, equals) = match args.prefix {
        true => (quoted(record::key_of(&stored.record)) + " ", "= "),
        false => (String::new(), ""),
    };
    if stored.tombstone {
        return format!("{at:>10}                    {key}deleted");
    }
    let fields = record::fields(&stored.record);
    let lease = match fields.lease {
        LeaseId::NONE => String::new(),
        LeaseId(lease) => format!(" lease {lease:x}"),
    };
    let (create, version) = (fields.create, fields.version);
    let value = match args.decode.then_some(fields.value).and_then(kubernetes::object) {
        Some(yaml) => format!("a Kubernetes object{lease}\n{yaml}"),
        None => format!("{}{lease}", shown(fields.value)),
    };
    format!("{at:>10} {create:>9} {version:>8}  {key}{equals}{value}")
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
