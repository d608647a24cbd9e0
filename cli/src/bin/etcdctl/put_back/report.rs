//! Lists what is put back, what has changed since, and what is new.

use super::PutBack;
use super::comparison::ComparedKey;
use super::past::PastState;
use crate::json::JsonObject;
use crate::output::{Output, OutputFormat};
use indicatif::ProgressBar;
use keel_tools::exit::ExitError;
use keel_tools::formats::{NO_FIELDS, NO_PROTOBUF, NO_TABLE, human, quoted};
use keel_tools::object_diff::changed_lines;
use keel_tools::stdout::print;
use keel_tools::{kubernetes, listing, progress};
use keel_wire::messages::pb::mvccpb::KeyValue;

pub(super) struct PutBackReport<'a> {
    args: &'a PutBack,
    output: Output,
    bar: ProgressBar,
    /// What is not printed yet.
    text: String,
    is_first: bool,
    counts: KeyCounts,
}

/// Numbers of keys.
#[derive(Default)]
struct KeyCounts {
    missing: u64,
    changed: u64,
    new: u64,
    equal: u64,
    /// Those that changed while the command ran.
    skipped: u64,
    /// Those that have been written, and had a lease.
    leased: u64,
}

impl PutBackReport<'_> {
    pub(super) fn new(output: Output, args: &PutBack) -> Result<PutBackReport<'_>, ExitError> {
        match output.format {
            OutputFormat::Json if args.decode => {
                return Err(ExitError::arguments("--decode is only for `--write-out=simple`"));
            }
            OutputFormat::Simple | OutputFormat::Json => {}
            OutputFormat::Fields => return Err(ExitError::feature(NO_FIELDS)),
            OutputFormat::Protobuf => return Err(ExitError::feature(NO_PROTOBUF)),
            OutputFormat::Table => return Err(ExitError::feature(NO_TABLE)),
        }
        Ok(PutBackReport {
            args,
            output,
            bar: ProgressBar::hidden(),
            text: String::new(),
            is_first: true,
            counts: KeyCounts::default(),
        })
    }

    /// Begins with the moment that comes back, which has `total` keys.
    pub(super) fn begin(&mut self, past: &PastState, total: u64) {
        self.bar = progress::things(total, "keys");
        let time = past.time.as_deref();
        self.text = match self.is_json() {
            false => match time {
                Some(time) => format!("revision {}, of {time}\n", past.revision),
                None => format!("revision {}\n", past.revision),
            },
            true => {
                let head = JsonObject::new().int("revision", past.revision);
                let head = head.text("time", time.unwrap_or_default());
                let head = head.raw("dry_run", self.args.dry_run.to_string()).done();
                format!("{},\"keys\":[", head.trim_end_matches('}'))
            }
        };
    }

    fn is_json(&self) -> bool {
        self.output.format == OutputFormat::Json
    }

    pub(super) fn add_equal(&mut self) {
        self.counts.equal += 1;
        self.bar.inc(1);
    }

    /// Prints keys that were dealt with. If they are not written, they changed meanwhile.
    pub(super) fn list(&mut self, keys: &[ComparedKey], is_written: bool) -> Result<(), ExitError> {
        for key in keys {
            let (state, count) = match (&key.then, &key.now) {
                _ if !is_written => ("skipped", &mut self.counts.skipped),
                (_, None) => ("missing", &mut self.counts.missing),
                (Some(_), Some(_)) => ("changed", &mut self.counts.changed),
                (None, Some(_)) => ("new", &mut self.counts.new),
            };
            *count += 1;
            let is_put = is_written && self.args.writes(key);
            let mut sides = [&key.then, &key.now].into_iter().flatten();
            self.counts.leased += u64::from(is_put && sides.any(|kv| kv.lease != 0));
            match self.is_json() {
                true => self.add_json(state, key, is_put),
                false => self.add_line(state, key),
            }
            self.bar.inc(u64::from(key.then.is_some()));
        }
        let text = std::mem::take(&mut self.text);
        self.bar.suspend(|| print(text.as_bytes()))
    }

    fn add_line(&mut self, state: &str, key: &ComparedKey) {
        let name = self.shown(key.key(), quoted);
        let what = match (&key.then, &key.now) {
            _ if state == "skipped" => String::from(": it changed while this command ran"),
            (Some(then), Some(now)) => format!(
                " at revision {}: {} then, {} now",
                now.mod_revision,
                self.value(then),
                self.value(now)
            ),
            (Some(then), None) => format!(": {}{}", self.value(then), lease(then)),
            (None, Some(now)) => {
                format!(" since revision {}: {}", now.create_revision, self.value(now))
            }
            (None, None) => String::new(),
        };
        self.text += &format!("{state:7} {name}{what}\n");
        if self.args.decode {
            self.text.extend(decoded(key).map(|lines| lines + "\n"));
        }
    }

    fn shown(&self, bytes: &[u8], text: impl Fn(&[u8]) -> String) -> String {
        match self.output.hex {
            true => String::from_utf8_lossy(&self.output.bytes(bytes)).into_owned(),
            false => text(bytes),
        }
    }

    /// The value if it is asked for, else its size.
    fn value(&self, kv: &KeyValue) -> String {
        match self.args.values {
            true => self.shown(&kv.value, listing::shown),
            false => human(i64::try_from(kv.value.len()).unwrap_or(i64::MAX)),
        }
    }

    fn add_json(&mut self, state: &str, key: &ComparedKey, is_put: bool) {
        let side = |object: JsonObject, name: &str, kv: &Option<KeyValue>| {
            let Some(kv) = kv else { return object };
            let value = if self.args.values { &kv.value[..] } else { &[] };
            let side = JsonObject::new()
                .int("create_revision", kv.create_revision)
                .int("mod_revision", kv.mod_revision)
                .int("lease", kv.lease)
                .raw("bytes", kv.value.len().to_string())
                .shown("value", value, self.output.bytes);
            object.raw(name, side.done())
        };
        let item = JsonObject::new().shown("key", key.key(), self.output.bytes);
        let item = item.text("state", state).raw("put", is_put.to_string());
        let item = side(side(item, "then", &key.then), "now", &key.now).done();
        let comma = if std::mem::take(&mut self.is_first) { "" } else { "," };
        self.text += &format!("{comma}\n{item}");
    }

    /// Prints the numbers. Returns how many keys were skipped.
    pub(super) fn end(mut self) -> Result<u64, ExitError> {
        self.bar.finish_and_clear();
        let KeyCounts { missing, changed, new, equal, skipped, leased } = self.counts;
        self.text += &if self.is_json() {
            let counts = [
                ("missing", missing),
                ("changed", changed),
                ("new", new),
                ("equal", equal),
                ("skipped", skipped),
            ];
            let add = |object: JsonObject, (name, count): (&str, u64)| {
                object.raw(name, count.to_string())
            };
            let counts = counts.into_iter().fold(JsonObject::new(), add).done();
            format!("\n],{}\n", counts.trim_start_matches('{'))
        } else {
            let put_back = if self.args.dry_run { "keys to put back" } else { "keys put back" };
            let changed_ones = match (self.args.overwrite, self.args.dry_run) {
                (false, _) => "changed since and left alone",
                (true, true) => "to overwrite",
                (true, false) => "overwritten",
            };
            format!(
                "{put_back}: {missing}, {changed_ones}: {changed}, equal: {equal}, new: {new}\n"
            )
        };
        print(self.text.as_bytes())?;
        if leased > 0 {
            eprintln!(
                "Keys that had a lease: {leased}. They come back without one, and do not expire."
            );
        }
        Ok(skipped)
    }
}

/// What a key's Kubernetes object would become: all of it, or its difference from the present one.
fn decoded(key: &ComparedKey) -> Option<String> {
    let then = &key.then.as_ref()?.value;
    match &key.now {
        Some(now) => changed_lines(Some(&now.value), Some(then)),
        None => kubernetes::object(then),
    }
}

fn lease(kv: &KeyValue) -> &'static str {
    if kv.lease == 0 { "" } else { ", had a lease" }
}
