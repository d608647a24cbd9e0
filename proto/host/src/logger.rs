//! The log that operators read: etcd's line format, level filter and outputs.
//!
//! A line is one JSON object with zap's keys in zap's order, or the same in columns.
//! `server/notes.rs` turns the core's notes into lines.

use super::Time;
use super::date::format_timestamp;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fmt::{self, Write as _};
use std::io::{self, Write};
use std::panic::Location;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// The level of a line, with zap's names.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Details for the analysis of one problem.
    Debug,
    /// Normal operation.
    Info,
    /// Something that an operator should look at.
    Warn,
    /// An operation failed.
    Error,
    /// The server stops because an invariant is broken (zap's `dpanic` and `panic`).
    Panic,
    /// The server stops because it cannot go on.
    Fatal,
}

/// The format of lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogFormat {
    /// One JSON object per line.
    Json,
    /// Columns separated by tabs.
    Console,
}

/// Returns the time since 1970.
type LogDate = Box<dyn Fn() -> Duration + Send + Sync>;

/// The server's logger; clones share its outputs.
#[derive(Clone)]
pub struct Logger {
    inner: Arc<LoggerState>,
}

struct LoggerState {
    level: Level,
    format: LogFormat,
    date: LogDate,
    writer: Mutex<LogWriter>,
}

/// An output for lines. Most outputs are a [`Write`], which gets each line with one `write_all`.
pub trait WriteLine: Send {
    /// Takes a whole line, which ends with its only line break. `caller` is `dir/file.rs:line`.
    ///
    /// # Errors
    ///
    /// The line is lost.
    fn write_line(&mut self, level: Level, caller: &str, line: &str) -> io::Result<()>;

    /// Waits until the lines are written.
    ///
    /// # Errors
    ///
    /// The output's error.
    fn flush_lines(&mut self) -> io::Result<()>;
}

impl<W: Write + Send> WriteLine for W {
    fn write_line(&mut self, _: Level, _: &str, line: &str) -> io::Result<()> {
        self.write_all(line.as_bytes())
    }

    fn flush_lines(&mut self) -> io::Result<()> {
        self.flush()
    }
}

/// An output of a logger.
pub type LogSink = Box<dyn WriteLine>;

struct LogWriter {
    outputs: Vec<SinkState>,
    sampler: Sampler,
}

/// An output, and how many lines in a row it has failed to take.
pub struct SinkState {
    sink: LogSink,
    /// Lines that were lost since the last one that was written.
    pub lost: u64,
}

impl SinkState {
    /// An output that has lost nothing.
    pub fn new(sink: LogSink) -> SinkState {
        SinkState { sink, lost: 0 }
    }

    /// Writes `count` lines; if lines were lost before them, first `notice` with their number. What
    /// cannot be written is lost: a full disk, a closed pipe or a stalled reader must not stop a
    /// member. Returns whether the lines were written.
    pub fn write(
        &mut self,
        level: Level,
        caller: &str,
        lines: &str,
        count: u64,
        notice: impl Fn(u64) -> String,
    ) -> bool {
        let sink = &mut self.sink;
        if self.lost > 0 && sink.write_line(Level::Warn, caller, &notice(self.lost)).is_ok() {
            self.lost = 0;
        }
        let written = self.lost == 0 && sink.write_line(level, caller, lines).is_ok();
        if !written {
            self.lost += count;
        }
        written
    }

    /// Waits until the lines are written. What the output does not take is lost, as with every line.
    pub fn flush(&mut self) {
        let _ = self.sink.flush_lines();
    }
}

fn writer(sinks: Vec<LogSink>) -> Mutex<LogWriter> {
    let outputs = sinks.into_iter().map(SinkState::new).collect();
    Mutex::new(LogWriter { outputs, sampler: Sampler::default() })
}

/// Thins out repeated lines, as etcd's logger does: of equal lines within a second it passes the
/// first hundred and then every hundredth.
#[derive(Debug, Default)]
struct Sampler {
    second: u64,
    seen: BTreeMap<(Level, String), u64>,
}

impl Sampler {
    fn takes(&mut self, second: u64, level: Level, msg: &str) -> bool {
        if second != self.second {
            self.second = second;
            self.seen.clear();
        }
        let seen = self.seen.entry((level, String::from(msg))).or_default();
        *seen += 1;
        *seen <= 100 || seen.is_multiple_of(100)
    }
}

/// An output that a test reads.
struct MemorySink(Arc<Mutex<Vec<u8>>>);

impl Write for MemorySink {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).extend_from_slice(bytes);
        Ok(bytes.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        Ok(())
    }
}

/// The fields of a line, besides level and message.
pub type Fields<'a> = &'a [(&'a str, Value)];

impl Logger {
    /// A logger that writes lines of this level and above to all outputs.
    #[must_use]
    pub fn new(level: Level, format: LogFormat, time: impl Time, sinks: Vec<LogSink>) -> Logger {
        let writer = writer(sinks);
        let date = Box::new(move || time.unix());
        Logger { inner: Arc::new(LoggerState { level, format, date, writer }) }
    }

    /// A logger whose lines a test can read.
    #[must_use]
    pub fn memory(
        level: Level,
        format: LogFormat,
        time: impl Time,
    ) -> (Logger, Arc<Mutex<Vec<u8>>>) {
        let lines = Arc::new(Mutex::new(Vec::new()));
        let sink = Box::new(MemorySink(Arc::clone(&lines)));
        (Logger::new(level, format, time, vec![sink]), lines)
    }

    /// A logger without outputs.
    #[must_use]
    pub fn silent() -> Logger {
        let writer = writer(Vec::new());
        let date = Box::new(|| Duration::ZERO);
        let (level, format) = (Level::Fatal, LogFormat::Json);
        Logger { inner: Arc::new(LoggerState { level, format, date, writer }) }
    }

    /// Whether lines of this level are written: to be checked before fields are built at a cost.
    #[must_use]
    pub fn takes(&self, level: Level) -> bool {
        level >= self.inner.level
    }

    /// Writes a line at debug level.
    #[track_caller]
    pub fn debug(&self, msg: &str, fields: Fields<'_>) {
        self.line(Level::Debug, None, msg, fields);
    }

    /// Writes a line at info level.
    #[track_caller]
    pub fn info(&self, msg: &str, fields: Fields<'_>) {
        self.line(Level::Info, None, msg, fields);
    }

    /// Writes a line at warn level.
    #[track_caller]
    pub fn warn(&self, msg: &str, fields: Fields<'_>) {
        self.line(Level::Warn, None, msg, fields);
    }

    /// Writes a line at error level.
    #[track_caller]
    pub fn error(&self, msg: &str, fields: Fields<'_>) {
        self.line(Level::Error, None, msg, fields);
    }

    /// Writes a line at panic level, which ends nothing by itself.
    #[track_caller]
    pub fn panic(&self, msg: &str, fields: Fields<'_>) {
        self.line(Level::Panic, None, msg, fields);
    }

    /// Writes a line at fatal level, which ends nothing by itself.
    #[track_caller]
    pub fn fatal(&self, msg: &str, fields: Fields<'_>) {
        self.line(Level::Fatal, None, msg, fields);
    }

    /// Writes a line as the logger `raft`, whose messages etcd's tests look for.
    #[track_caller]
    pub fn raft(&self, level: Level, msg: &str) {
        self.line(level, Some("raft"), msg, &[]);
    }

    /// Flushes all outputs.
    pub fn flush(&self) {
        let mut writer = self.inner.writer.lock().unwrap_or_else(PoisonError::into_inner);
        writer.outputs.iter_mut().for_each(SinkState::flush);
    }

    /// Writes a line if its level is enabled.
    #[track_caller]
    fn line(&self, level: Level, logger: Option<&str>, msg: &str, fields: Fields<'_>) {
        if !self.takes(level) {
            return;
        }
        let unix = (self.inner.date)();
        let mut writer = self.inner.writer.lock().unwrap_or_else(PoisonError::into_inner);
        if !writer.sampler.takes(unix.as_secs(), level, msg) {
            return;
        }
        let ts = format_timestamp(unix);
        let caller = caller_location(Location::caller());
        let format = match self.inner.format {
            LogFormat::Json => json,
            LogFormat::Console => console,
        };
        let line = format(level, &ts, logger, &caller, msg, fields);
        let notice = |lost: u64| {
            let fields = [("lines", lost.into())];
            format(Level::Warn, &ts, None, &caller, "log lines were lost", &fields)
        };
        for output in &mut writer.outputs {
            output.write(level, &caller, &line, 1, notice);
        }
    }
}

impl fmt::Debug for Logger {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Journal").field("level", &self.inner.level).finish_non_exhaustive()
    }
}

/// zap's name of a level.
fn name(level: Level) -> &'static str {
    match level {
        Level::Debug => "debug",
        Level::Info => "info",
        Level::Warn => "warn",
        Level::Error => "error",
        Level::Panic => "panic",
        Level::Fatal => "fatal",
    }
}

/// `dir/file.rs:line`, as zap shortens a caller.
fn caller_location(location: &Location<'_>) -> String {
    let file = location.file();
    let short = file.rmatch_indices('/').nth(1).map_or(file, |(at, _)| &file[at + 1..]);
    format!("{short}:{}", location.line())
}

fn json(
    level: Level,
    ts: &str,
    logger: Option<&str>,
    caller: &str,
    msg: &str,
    fields: Fields<'_>,
) -> String {
    let mut line = format!(r#"{{"level":"{}","ts":"{ts}""#, name(level));
    let mut put = |key: &str, value: Value| {
        // A `Value` prints as JSON, and writing into a string cannot fail.
        let _ = write!(line, r#",{}:{value}"#, Value::from(key));
    };
    if let Some(logger) = logger {
        put("logger", Value::from(logger));
    }
    put("caller", Value::from(caller));
    put("msg", Value::from(msg));
    for (key, value) in fields {
        put(key, value.clone());
    }
    line.push_str("}\n");
    line
}

fn console(
    level: Level,
    ts: &str,
    logger: Option<&str>,
    caller: &str,
    msg: &str,
    fields: Fields<'_>,
) -> String {
    let mut line = format!("{ts}\t{}\t", name(level));
    if let Some(logger) = logger {
        line.push_str(logger);
        line.push('\t');
    }
    line.push_str(caller);
    line.push('\t');
    line.push_str(&msg.replace('\n', "\\n"));
    if !fields.is_empty() {
        line.push_str("\t{");
        for (at, (key, value)) in fields.iter().enumerate() {
            let comma = if at == 0 { "" } else { ", " };
            // Writing into a string cannot fail.
            let _ = write!(line, "{comma}{}: {value}", Value::from(*key));
        }
        line.push('}');
    }
    line.push('\n');
    line
}

/// A duration as Go prints it in a field: `1.5ms`, `2m0s`.
#[must_use]
pub fn go_duration(span: Duration) -> String {
    let nanos = span.as_nanos();
    let fraction = |whole: u128, unit: u128, name: &str| {
        let mut text = format!("{}.{:0width$}", whole / unit, whole % unit, width = digits(unit));
        text.truncate(text.trim_end_matches('0').trim_end_matches('.').len());
        text + name
    };
    match nanos {
        0 => String::from("0s"),
        1..1_000 => format!("{nanos}ns"),
        1_000..1_000_000 => fraction(nanos, 1_000, "µs"),
        1_000_000..1_000_000_000 => fraction(nanos, 1_000_000, "ms"),
        _ => {
            let (minutes, rest) = (span.as_secs() / 60, nanos % 60_000_000_000);
            let seconds = fraction(rest, 1_000_000_000, "s");
            match (minutes / 60, minutes % 60) {
                (0, 0) => seconds,
                (0, minutes) => format!("{minutes}m{seconds}"),
                (hours, minutes) => format!("{hours}h{minutes}m{seconds}"),
            }
        }
    }
}

/// How many zeros a power of ten has.
fn digits(unit: u128) -> usize {
    unit.ilog10() as usize
}

#[cfg(test)]
mod tests {
    use super::*;
    use keel_core::Instant;
    use std::future::{Pending, pending};

    /// A clock that stands still at a date.
    #[derive(Clone)]
    struct FixedTime(Duration);

    impl Time for FixedTime {
        type Sleep = Pending<()>;

        fn now(&self) -> Instant {
            Instant(0)
        }

        fn unix(&self) -> Duration {
            self.0
        }

        fn sleep_until(&self, _: Instant) -> Pending<()> {
            pending()
        }
    }

    fn written(level: Level, format: LogFormat, write: impl Fn(&Logger)) -> String {
        let (logger, lines) =
            Logger::memory(level, format, FixedTime(Duration::from_secs(1_787_238_795)));
        write(&logger);
        let bytes = lines.lock().expect("no test thread panics with it").clone();
        String::from_utf8(bytes).expect("lines are text")
    }

    /// An output that takes nothing while it is full.
    struct FullPipe(Arc<Mutex<(bool, Vec<u8>)>>);

    impl Write for FullPipe {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let mut pipe = self.0.lock().expect("no test thread panics with it");
            match pipe.0 {
                true => Err(io::ErrorKind::WouldBlock.into()),
                false => pipe.1.write(bytes),
            }
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn lines_that_an_output_did_not_take_are_counted_in_the_log() {
        let pipe = Arc::new(Mutex::new((false, Vec::new())));
        let sink = Box::new(FullPipe(Arc::clone(&pipe)));
        let time = FixedTime(Duration::ZERO);
        let logger = Logger::new(Level::Info, LogFormat::Json, time, vec![sink]);
        for (full, msg) in [(false, "a"), (true, "b"), (true, "c"), (false, "d"), (false, "e")] {
            pipe.lock().expect("no test thread panics with it").0 = full;
            logger.info(msg, &[]);
        }
        let lines = pipe.lock().expect("no test thread panics with it").1.clone();
        let lines = String::from_utf8(lines).expect("lines are text");
        let lines = lines.lines().map(|line| serde_json::from_str(line).expect(line));
        let logged = lines.map(|line: Value| format!("{}{}", line["msg"], line["lines"]));
        let due = ["\"a\"null", "\"log lines were lost\"2", "\"d\"null", "\"e\"null"];
        assert_eq!(logged.collect::<Vec<_>>(), due);
    }

    #[test]
    fn a_line_is_json_with_zaps_keys_in_zaps_order() {
        let lines = written(Level::Info, LogFormat::Json, |logger| {
            logger.info("a \"quoted\"\nmessage", &[("local-member-id", Value::from("8e9e"))]);
            logger.raft(Level::Warn, "8e9e became follower at term 1");
        });
        let keys = [
            "\"level\":",
            "\"ts\":",
            "\"caller\":\"src/logger.rs:",
            "\"msg\":",
            "\"local-member-id\":",
        ];
        let first = lines.lines().next().expect("two lines");
        let places: Vec<_> = keys.iter().map(|key| first.find(key).expect(key)).collect();
        assert!(places.is_sorted(), "{first}");
        for line in lines.lines() {
            let value: Value = serde_json::from_str(line).expect(line);
            for key in ["level", "ts", "caller", "msg"] {
                assert!(
                    value[key].as_str().is_some_and(|text| !text.is_empty()),
                    "{key} of {line}"
                );
            }
        }
        assert!(lines.contains(r#"Z","logger":"raft","caller":"#), "{lines}");
    }

    #[test]
    fn lines_below_the_level_are_dropped() {
        let lines = written(Level::Warn, LogFormat::Json, |logger| {
            logger.debug("one", &[]);
            logger.info("two", &[]);
            logger.warn("three", &[]);
            logger.error("four", &[]);
        });
        let levels: Vec<&str> = lines.lines().map(|line| &line[10..14]).collect();
        assert_eq!(levels, ["warn", "erro"]);
    }

    #[test]
    fn what_repeats_is_thinned_out() {
        let lines = written(Level::Info, LogFormat::Json, |logger| {
            for _ in 0..1000 {
                logger.info("again", &[]);
                logger.warn("again", &[]);
            }
        });
        assert_eq!(lines.matches(r#""level":"info""#).count(), 109);
        assert_eq!(lines.matches(r#""level":"warn""#).count(), 109);
    }

    #[test]
    fn the_console_has_columns() {
        let lines = written(Level::Info, LogFormat::Console, |logger| {
            logger.info("updated storage version", &[("storage-version", Value::from("3.7"))]);
        });
        assert!(
            lines.ends_with("\tupdated storage version\t{\"storage-version\": \"3.7\"}\n"),
            "{lines}"
        );
        assert_eq!(lines.matches('\t').count(), 4);
    }

    #[test]
    fn spans_look_as_go_prints_them() {
        let table = [
            (0, "0s"),
            (999, "999ns"),
            (1_500, "1.5µs"),
            (1_215_398, "1.215398ms"),
            (100_000_000, "100ms"),
            (1_000_000_000, "1s"),
            (7_250_000_000, "7.25s"),
            (60_000_000_000, "1m0s"),
            (7_200_000_000_000, "2h0m0s"),
        ];
        for (nanos, expected) in table {
            assert_eq!(go_duration(Duration::from_nanos(nanos)), expected);
        }
    }
}
