//! A log output that may stall, such as a pipe that is not read or a file on a frozen file system. A separate
//! thread writes the lines, so that no other thread waits.

use keel_host::Failure;
use std::collections::VecDeque;
use std::io::{self, Write};
use std::mem;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

/// The most bytes of pending lines. Lines that do not fit are dropped.
const PENDING_BYTES_MAX: usize = 1 << 20;

/// How long the end of the process waits for an output that has stalled.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// A log output that another thread writes to.
pub(super) struct QueuedSink(Arc<QueueState>);

#[derive(Default)]
struct QueueState {
    queue: Mutex<LineQueue>,
    changed: Condvar,
}

#[derive(Default)]
struct LineQueue {
    lines: VecDeque<Vec<u8>>,
    /// Size of all lines that are not written, including the one that is being written.
    bytes: usize,
    closed: bool,
}

impl QueueState {
    fn lock(&self) -> MutexGuard<'_, LineQueue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until every line is written, or until the timeout.
    fn drain(&self) {
        let waited =
            self.changed.wait_timeout_while(self.lock(), FLUSH_TIMEOUT, |queue| queue.bytes > 0);
        drop(waited);
    }

    /// Writes lines until the sink is dropped. Each line is one write, since a log rotator may
    /// switch files between two writes.
    fn write_to(&self, mut output: Box<dyn Write + Send>) {
        loop {
            let idle = |queue: &mut LineQueue| queue.lines.is_empty() && !queue.closed;
            let waited = self.changed.wait_while(self.lock(), idle);
            let lines = mem::take(&mut waited.unwrap_or_else(PoisonError::into_inner).lines);
            if lines.is_empty() {
                return;
            }
            for line in lines {
                // A closed pipe or a full disk must not stop the member.
                let _ = output.write_all(&line);
                self.lock().bytes -= line.len();
                self.changed.notify_all();
            }
        }
    }
}

impl QueuedSink {
    pub(super) fn start(output: Box<dyn Write + Send>) -> Result<QueuedSink, Failure> {
        let shared = Arc::new(QueueState::default());
        let writer = Arc::clone(&shared);
        let thread = thread::Builder::new().name(String::from("keel-log-lines"));
        let thread = thread.spawn(move || writer.write_to(output));
        thread.map_err(|error| Failure::new(format!("cannot start a thread: {error}")))?;
        Ok(QueuedSink(shared))
    }
}

impl Write for QueuedSink {
    /// Takes a whole line, or fails if too many bytes are pending.
    fn write(&mut self, line: &[u8]) -> io::Result<usize> {
        let mut queue = self.0.lock();
        if queue.bytes + line.len() > PENDING_BYTES_MAX {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        queue.bytes += line.len();
        queue.lines.push_back(line.to_vec());
        self.0.changed.notify_all();
        Ok(line.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.drain();
        Ok(())
    }
}

impl Drop for QueuedSink {
    fn drop(&mut self) {
        self.0.lock().closed = true;
        self.0.changed.notify_all();
        self.0.drain();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    /// An output that accepts one line each time the test allows it.
    struct StallingOutput {
        allowed: mpsc::Receiver<()>,
        read: mpsc::Sender<Vec<u8>>,
    }

    impl Write for StallingOutput {
        fn write(&mut self, line: &[u8]) -> io::Result<usize> {
            let allowed = self.allowed.recv().map_err(io::Error::other);
            allowed.and_then(|()| self.read.send(line.to_vec()).map_err(io::Error::other))?;
            Ok(line.len())
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    #[test]
    fn an_output_that_stalls_delays_nobody_and_loses_only_what_does_not_fit() {
        let (allow, allowed) = mpsc::channel();
        let (read, lines) = mpsc::channel();
        let mut sink =
            QueuedSink::start(Box::new(StallingOutput { allowed, read })).expect("a thread");
        let line = vec![b'x'; PENDING_BYTES_MAX / 4];
        let taken = (0..6).map(|_| sink.write_all(&line).is_ok()).collect::<Vec<_>>();
        assert_eq!(taken, [true, true, true, true, false, false]);
        for _ in 0..4 {
            allow.send(()).expect("it writes");
            assert_eq!(lines.recv().expect("it is written"), line);
        }
        sink.flush().expect("everything is written");
        sink.write_all(b"again").expect("there is room again");
        allow.send(()).expect("it writes");
        drop(sink);
        assert_eq!(lines.recv().expect("the end waits for the last line"), b"again");
    }
}
