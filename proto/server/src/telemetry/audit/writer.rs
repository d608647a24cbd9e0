//! The lines that wait, and the writer that takes them to the outputs.

use super::batch::PackedLines;
use super::keys::KeyList;
use super::line::AuditLine;
use super::text::DateText;
use crate::telemetry::Metrics;
use keel_core::Instant;
use keel_host::logger::{Level, SinkState};
use keel_host::{LogSink, Logger, Time, format_timestamp};
use prometheus::IntCounter;
use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::sync::oneshot;

/// The memory of the lines that are written together, apart from the last line, in bytes.
const BATCH_BYTES: usize = 64 * 1024;
/// The number of lines that move into a batch together.
const STAGED_MAX: usize = 32;
/// The most batches that wait to be written.
const BATCHES_MAX: usize = 128;
/// How long the end of the server waits for the last lines.
const FINISH_TIMEOUT: Duration = Duration::from_secs(2);

/// The side of the queue that calls use.
pub(super) struct AuditQueue {
    shared: Arc<SharedLines>,
    /// Resolves when the writer has ended.
    done: Mutex<Option<oneshot::Receiver<()>>>,
}

/// What both sides of the queue use.
struct SharedLines {
    waiting: Mutex<WaitingLines>,
    /// Signals a line to a writer that is idle, and the end.
    changed: Condvar,
    /// All lines that an output did not get.
    lost: IntCounter,
    /// Whether the server's log says that lines are lost.
    has_warned: AtomicBool,
    logger: Logger,
}

#[derive(Default)]
struct WaitingLines {
    batches: VecDeque<LineBatch>,
    /// The newest lines of the last batch. This memory stays in the processor's cache, while each write
    /// to that of a batch waits for a miss.
    staged: PackedLines,
    /// Memory for the next batch. The writer provides it, which spares calls the allocations.
    spare: PackedLines,
    /// The lines that found no room since the last batch began.
    missed: u64,
    /// The time of the newest line, even of one that found no room.
    latest: Instant,
    /// Whether the writer waits for a signal. While lines keep coming it needs none.
    is_writer_idle: bool,
    has_ended: bool,
}

/// Lines that are written together.
struct LineBatch {
    lines: PackedLines,
    /// The memory that they take.
    bytes: usize,
    /// The lines before these that found no room.
    missed: u64,
    /// When it began.
    time: Instant,
}

impl SharedLines {
    fn lock(&self) -> MutexGuard<'_, WaitingLines> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn lose(&self, lines: u64) {
        self.lost.inc_by(lines);
        if !self.has_warned.swap(true, Ordering::Relaxed) {
            let message = "the audit log loses lines: an output is full or too slow; \
                           keel_audit_lost_lines_total counts them";
            self.logger.warn(message, &[]);
        }
    }

    fn end(&self) {
        self.lock().has_ended = true;
        self.changed.notify_one();
    }
}

impl WaitingLines {
    /// Adds a line; returns whether there was room.
    fn add(&mut self, line: AuditLine, keys: KeyList<'_>) -> bool {
        self.latest = line.time;
        if self.batches.back().is_none_or(|batch| batch.bytes >= BATCH_BYTES) {
            if self.batches.len() >= BATCHES_MAX {
                self.missed += 1;
                return false;
            }
            self.begin_batch();
        }
        let batch = self.batches.back_mut().expect("one has begun");
        batch.bytes += line.memory_bytes() + keys.memory_bytes();
        self.staged.push(line, keys);
        if self.staged.len() == STAGED_MAX {
            self.unstage();
        }
        true
    }

    fn unstage(&mut self) {
        if let Some(batch) = self.batches.back_mut() {
            batch.lines.append(&mut self.staged);
        }
    }

    fn begin_batch(&mut self) {
        self.unstage();
        let lines = std::mem::take(&mut self.spare);
        let missed = std::mem::take(&mut self.missed);
        self.batches.push_back(LineBatch { lines, bytes: 0, missed, time: self.latest });
    }

    /// The oldest batch. Lines that were missed after the last one are told by an empty one.
    fn take(&mut self) -> Option<LineBatch> {
        self.unstage();
        if self.batches.is_empty() && self.missed > 0 {
            self.begin_batch();
        }
        self.batches.pop_front()
    }
}

impl AuditQueue {
    pub(super) fn new(
        time: impl Time,
        logger: &Logger,
        metrics: &Metrics,
    ) -> (AuditQueue, AuditWriter) {
        let (end, done) = oneshot::channel();
        let shared = Arc::new(SharedLines {
            waiting: Mutex::default(),
            changed: Condvar::new(),
            lost: metrics.audit_lines_lost().clone(),
            has_warned: AtomicBool::new(false),
            logger: logger.clone(),
        });
        let clocks = Box::new(move || ClockReading { now: time.now(), date: time.unix() });
        let writer = AuditWriter { shared: Arc::clone(&shared), clocks, end };
        (AuditQueue { shared, done: Mutex::new(Some(done)) }, writer)
    }

    /// Queues a line, or counts it as lost.
    pub(super) fn push(&self, line: AuditLine, keys: KeyList<'_>) {
        let mut waiting = self.shared.lock();
        if waiting.has_ended {
            return;
        }
        let had_room = waiting.add(line, keys);
        let wakes = std::mem::take(&mut waiting.is_writer_idle);
        drop(waiting);
        if !had_room {
            self.shared.lose(1);
        }
        if wakes {
            self.shared.changed.notify_one();
        }
    }

    pub(super) async fn finish(&self, time: &impl Time) {
        self.shared.end();
        let done = self.done.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some(done) = done {
            let _ = time.within(FINISH_TIMEOUT, done).await;
        }
    }
}

impl Drop for AuditQueue {
    /// A server whose start has failed leaves no writer behind.
    fn drop(&mut self) {
        self.shared.end();
    }
}

/// Writes the lines of an audit log, on a thread of its own.
pub struct AuditWriter {
    shared: Arc<SharedLines>,
    clocks: Box<dyn Fn() -> ClockReading + Send>,
    /// Dropped at the end.
    end: oneshot::Sender<()>,
}

/// Both clocks at one moment. It tells the date of a call, which then has to read only one of them.
#[derive(Clone, Copy)]
struct ClockReading {
    now: Instant,
    /// Since 1970.
    date: Duration,
}

impl ClockReading {
    /// The date of an earlier moment.
    fn date_of(self, time: Instant) -> Duration {
        self.date.saturating_sub(self.now.since(time))
    }
}

impl AuditWriter {
    /// Writes lines until the server ends. `pause` is called before each write, so that many lines are
    /// written together.
    pub fn run(self, outputs: Vec<LogSink>, pause: impl Fn()) {
        let mut outputs: Vec<SinkState> = outputs.into_iter().map(SinkState::new).collect();
        let (mut text, mut dates) = (String::new(), DateText::default());
        while self.wait_for_lines() {
            pause();
            while self.write_waiting(&mut outputs, &mut text, &mut dates)
                && !self.shared.lock().has_ended
            {
                pause();
            }
        }
        outputs.iter_mut().for_each(SinkState::flush);
        drop(self.end);
    }

    /// Returns `false` if there will be nothing more to write.
    fn wait_for_lines(&self) -> bool {
        let is_empty = |waiting: &WaitingLines| waiting.batches.is_empty() && waiting.missed == 0;
        let is_idle = |waiting: &mut WaitingLines| {
            waiting.is_writer_idle = is_empty(waiting) && !waiting.has_ended;
            waiting.is_writer_idle
        };
        let waiting = self.shared.changed.wait_while(self.shared.lock(), is_idle);
        !is_empty(&waiting.unwrap_or_else(PoisonError::into_inner))
    }

    /// Writes the batches that wait now; returns whether there were any.
    fn write_waiting(
        &self,
        outputs: &mut [SinkState],
        text: &mut String,
        dates: &mut DateText,
    ) -> bool {
        let waiting = self.shared.lock().batches.len();
        for written in 0..waiting.max(1) {
            let Some(mut batch) = self.shared.lock().take() else { return written > 0 };
            text.clear();
            text.shrink_to(4 * BATCH_BYTES);
            let clocks = (self.clocks)();
            for (line, keys) in batch.lines.iter() {
                line.write(text, keys, clocks.date_of(line.time), dates);
            }
            self.write(outputs, &batch, clocks.date_of(batch.time), text);
            batch.lines.clear();
            self.shared.lock().spare = batch.lines;
        }
        true
    }

    /// Writes the text of a batch that began at `date`, after a line with the number of those that were
    /// lost before.
    fn write(&self, outputs: &mut [SinkState], batch: &LineBatch, date: Duration, text: &str) {
        let lines = batch.lines.len() as u64;
        // The last line may have been cut off, so this one begins with a line break.
        let notice =
            |lost: u64| format!("\n{{\"time\":\"{}\",\"lost\":{lost}}}\n", format_timestamp(date));
        for output in outputs {
            output.lost += batch.missed;
            if !output.write(Level::Info, "", text, lines, notice) {
                self.shared.lose(lines);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::keys::{KeyDetail, NamedKeys};
    use super::super::line::RareFields;
    use super::super::{AuditLevel, AuditLog, CallRecord, CallRecorder, ClientInfo};
    use super::*;
    use crate::rpcs;
    use crate::telemetry::timing::Timing;
    use crate::telemetry::top::CallCounts;
    use keel_core::LeaseId;
    use keel_host::fixed::{FixedHost, now};
    use keel_transport::metrics::ObserverGuard;
    use std::io::{self, Write};

    /// An output that a test reads.
    #[derive(Clone, Default)]
    struct SharedText(Arc<Mutex<Vec<u8>>>);

    impl Write for SharedText {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            self.0.lock().expect("no test thread panics with it").write(bytes)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    /// Ends a log, and returns all that its writer writes.
    fn written(log: &AuditLog, writer: AuditWriter) -> String {
        let ended = now(log.finish(&FixedHost(Duration::ZERO)));
        assert!(ended.is_none(), "nobody has written yet");
        let text = SharedText::default();
        writer.run(vec![Box::new(text.clone())], || {});
        let text = text.0.lock().expect("no test thread panics with it").clone();
        String::from_utf8(text).expect("it is text")
    }

    #[test]
    fn a_put_has_one_line_whether_it_ends_or_is_dropped() {
        let time = FixedHost(Duration::ZERO);
        let (log, writer) =
            AuditLog::new(AuditLevel::Writes, time, &Logger::silent(), &Metrics::new());
        let (counts, timing) = (CallCounts::default(), Timing::still());
        let recorder = Arc::new(CallRecorder { audit: log.clone(), counts, timing });
        let rpc = rpcs::find_by_path("/etcdserverpb.KV/Put");
        let client = Arc::new(ClientInfo::new("10.0.0.7:51234", None));
        let begin = |key: &'static str| {
            let record = CallRecord::begin(rpc, &recorder, &client, Instant(0));
            record.add_put(key.as_bytes(), LeaseId(0), 0);
            ObserverGuard(record.observer())
        };
        begin("ended").0.as_ref().expect("a put has a line").ended(tonic::Code::Ok, "");
        drop(begin("dropped"));
        let text = written(&log, writer);
        let [ended, dropped] = text.lines().collect::<Vec<_>>()[..] else { panic!("{text}") };
        assert!(ended.contains(r#"[{"put":"ended"}],"code":"OK""#), "{ended}");
        assert!(dropped.contains(r#"[{"put":"dropped"}],"code":"Canceled""#), "{dropped}");
    }

    #[test]
    fn an_expired_lease_has_a_line_and_what_found_no_room_is_reported() {
        let time = FixedHost(Duration::from_secs(1_787_238_795));
        let (logger, metrics) = (Logger::silent(), Metrics::new());
        let level = AuditLevel::Writes;
        let (log, writer) = AuditLog::new(level, time, &logger, &metrics);
        log.lease_expired(LeaseId(0x1f));
        let mut queued = 1;
        while metrics.audit_lines_lost().get() == 0 {
            log.lease_expired(LeaseId(7));
            queued += 1;
        }
        let text = written(&log, writer);
        let lines: Vec<&str> = text.lines().filter(|line| !line.is_empty()).collect();
        let date = r#"{"time":"2026-08-20T15:13:15.000000Z","#;
        let expired = r#""method":"lease expired","lease":"000000000000001f"}"#;
        assert_eq!(lines[0], format!("{date}{expired}"));
        assert_eq!(lines[queued - 1], format!(r#"{date}"lost":1}}"#), "where it is missing");
        assert_eq!(lines.len(), queued, "one was lost, and one says so");
    }

    /// The keys of a line in a test: none to two, which tell its number.
    fn keys_of(nth: usize) -> NamedKeys {
        let mut keys = NamedKeys::default();
        for at in 0..nth % 3 {
            keys.add(None, nth.to_string().as_bytes(), &b"end"[..at * 3], KeyDetail::Nothing);
        }
        keys
    }

    #[test]
    fn lines_leave_in_their_order_and_with_their_keys_whenever_the_writer_takes_them() {
        let line = |nth: usize| AuditLine::of_expiry(Instant(nth as u64), LeaseId(7));
        let per_batch = BATCH_BYTES / line(0).memory_bytes();
        for every in [1, STAGED_MAX - 1, STAGED_MAX, STAGED_MAX + 1, per_batch, 3 * per_batch] {
            let (mut waiting, mut taken) = (WaitingLines::default(), Vec::new());
            for nth in 1..=2000 {
                assert!(waiting.add(line(nth), keys_of(nth).list()));
                if nth % every == 0 {
                    taken.extend(waiting.take());
                }
            }
            taken.extend(std::iter::from_fn(|| waiting.take()));
            let mut nth = 0;
            for batch in &taken {
                let mut bytes = 0;
                for (line, keys) in batch.lines.iter() {
                    nth += 1;
                    assert_eq!(line.time.0, nth as u64, "taken after each {every}");
                    assert!(keys.iter().eq(keys_of(nth).list().iter()), "line {nth}: {keys:?}");
                    bytes += line.memory_bytes() + keys.memory_bytes();
                }
                assert_eq!(batch.bytes, bytes);
            }
            assert_eq!(nth, 2000);
        }
    }

    #[test]
    fn a_line_that_has_waited_has_the_date_of_its_call() {
        let clocks = ClockReading { now: Instant(5_000_000_000), date: Duration::from_secs(100) };
        assert_eq!(clocks.date_of(Instant(3_500_000_000)), Duration::from_millis(98_500));
    }

    #[test]
    fn long_texts_of_clients_take_the_room_of_many_lines() {
        let long = "x".repeat(BATCH_BYTES);
        let fills: [fn(&mut RareFields, &mut NamedKeys, &str); 4] = [
            |rare, _, text| rare.user = Some(text.into()),
            |rare, _, text| rare.details.push(("role", text.into())),
            |rare, _, text| rare.message = text.into(),
            |_, keys, text| {
                for key in text.as_bytes().chunks(1024) {
                    keys.add(None, key, &[], KeyDetail::Nothing);
                }
            },
        ];
        for (nth, fill) in fills.into_iter().enumerate() {
            let mut waiting = WaitingLines::default();
            let lines = std::iter::repeat_with(|| {
                let (mut rare, mut keys) = Default::default();
                fill(&mut rare, &mut keys, &long);
                let rare = rare.boxed();
                let line = AuditLine { rare, ..AuditLine::of_expiry(Instant(0), LeaseId(7)) };
                waiting.add(line, keys.list())
            });
            // A line keeps only a quarter of these keys.
            assert!(lines.take_while(|had_room| *had_room).count() <= 4 * BATCHES_MAX, "{nth}");
        }
    }
}
