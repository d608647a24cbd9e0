//! The bounded queue between the driver and the recorder's thread, which takes all items at once.

use keel_core::node::recording::{RecordingWriter, Writer};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Condvar, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

/// The most bytes of inputs in the queue, whatever the recording's size.
const WAITING_MAX: usize = 64 << 20;
/// Bytes at which the thread does not wait for more.
const WAKE_BYTES: usize = 256 << 10;
/// How long the thread waits for more items. If the process is killed, up to this much time is
/// lost.
const BATCH_DELAY: Duration = Duration::from_millis(20);
/// How long the end of the process waits for the thread.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(5);
/// Pause between attempts to lock the queue after a panic, and their number.
const PANIC_LOCK_RETRY_DELAY: Duration = Duration::from_millis(1);
const PANIC_LOCK_ATTEMPTS: u32 = 1000;

/// A part of the recording.
#[derive(Debug)]
pub(super) enum Item {
    /// Inputs that continue the recording.
    Inputs(Writer),
    /// The node's state after `steps` steps: the recording begins again here.
    State { steps: u64, state: Writer },
}

/// The queue, shared by the driver, the thread and the panic hook.
#[derive(Debug)]
pub(super) struct Queue {
    max: usize,
    waiting: Mutex<QueuedItems>,
    /// The first wakes the thread, and the second those that wait for it.
    work_ready: Condvar,
    work_done: Condvar,
    wants_state: AtomicBool,
}

#[derive(Debug, Default)]
struct QueuedItems {
    items: Vec<Item>,
    weight: usize,
    /// Inputs that are not part of an item yet.
    inputs: Writer,
    /// Inputs were dropped, and are until a new state begins the recording again.
    gap: bool,
    /// No more items will come: the thread writes the rest and ends.
    closed: bool,
    /// The thread is writing the items that it took.
    busy: bool,
    /// The thread has ended.
    thread_ended: bool,
}

impl QueuedItems {
    fn weight(&self) -> usize {
        self.weight + self.inputs.len()
    }

    fn is_empty(&self) -> bool {
        self.items.is_empty() && self.inputs.is_empty()
    }

    fn close_inputs(&mut self) {
        if !self.inputs.is_empty() {
            let inputs = std::mem::take(&mut self.inputs);
            self.weight += inputs.len();
            self.items.push(Item::Inputs(inputs));
        }
    }
}

impl Queue {
    /// An empty queue for a recording of `recording` bytes.
    pub(super) fn new(recording: u64) -> Queue {
        let quarter = usize::try_from(recording / 4).unwrap_or(usize::MAX);
        Queue {
            max: quarter.min(WAITING_MAX),
            waiting: Mutex::default(),
            work_ready: Condvar::new(),
            work_done: Condvar::new(),
            wants_state: AtomicBool::new(false),
        }
    }

    fn lock(&self) -> MutexGuard<'_, QueuedItems> {
        self.waiting.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Appends inputs, unless they would have to be dropped.
    pub(super) fn push_inputs(&self, put: impl FnOnce(&mut Writer)) {
        let mut waiting = self.lock();
        if waiting.thread_ended || waiting.closed {
            return;
        }
        if waiting.gap {
            // The writer must still count the step.
            put(&mut Writer::new());
            return;
        }
        let before = waiting.weight();
        put(&mut waiting.inputs);
        self.wake(&mut waiting, before);
    }

    /// Begins the recording, or begins it again, with a state.
    pub(super) fn push_state(&self, steps: u64, put: impl FnOnce(&mut Writer)) {
        let mut state = Writer::new();
        put(&mut state);
        let mut waiting = self.lock();
        self.wants_state.store(false, Ordering::Relaxed);
        if waiting.thread_ended || waiting.closed {
            return;
        }
        let before = waiting.weight();
        waiting.close_inputs();
        // Only one state waits at a time, and it does not count: one with a long log would begin a gap,
        // which asks for the next state.
        waiting.items.push(Item::State { steps, state });
        waiting.gap = false;
        self.wake(&mut waiting, before);
    }

    /// Wakes the thread if there is work for it. If the queue is too long, a gap begins.
    fn wake(&self, waiting: &mut QueuedItems, before: usize) {
        let now = waiting.weight();
        waiting.gap |= now > self.max;
        if before == 0 || before < WAKE_BYTES && now >= WAKE_BYTES {
            self.work_ready.notify_one();
        }
    }

    /// Whether the thread has asked for a state. It is checked after every turn of the driver, so
    /// it must be cheap.
    pub(super) fn wants_state(&self) -> bool {
        self.wants_state.load(Ordering::Relaxed)
    }

    /// Asks the driver for a state, unless one is in the queue already.
    pub(super) fn request_state(&self) {
        let waiting = self.lock();
        let comes = waiting.items.iter().any(|item| matches!(item, Item::State { .. }));
        self.wants_state.store(!comes, Ordering::Relaxed);
    }

    /// Whether inputs were dropped since the last state.
    pub(super) fn has_gap(&self) -> bool {
        self.lock().gap
    }

    /// Waits for items and takes all of them. Returns `None` once the queue is closed and empty.
    pub(super) fn take(&self) -> Option<Vec<Item>> {
        let mut waiting = self.lock();
        while waiting.is_empty() && !waiting.closed {
            waiting = self.work_ready.wait(waiting).unwrap_or_else(PoisonError::into_inner);
        }
        if waiting.weight() < WAKE_BYTES && !waiting.closed {
            let more = self.work_ready.wait_timeout(waiting, BATCH_DELAY);
            waiting = more.unwrap_or_else(PoisonError::into_inner).0;
        }
        waiting.close_inputs();
        if waiting.items.is_empty() {
            waiting.thread_ended = true;
            self.work_done.notify_all();
            return None;
        }
        waiting.weight = 0;
        waiting.busy = true;
        Some(std::mem::take(&mut waiting.items))
    }

    /// The items that were taken last have been written.
    pub(super) fn mark_written(&self) {
        self.lock().busy = false;
        self.work_done.notify_all();
    }

    /// The thread ends after an error: later inputs are ignored.
    pub(super) fn abandon(&self) {
        let mut waiting = self.lock();
        *waiting = QueuedItems { thread_ended: true, ..QueuedItems::default() };
        self.work_done.notify_all();
    }

    /// Closes the queue, and waits with a timeout until everything is written.
    pub(super) fn close(&self) {
        self.finish(self.lock());
    }

    /// Closes the queue without writing what waits in it.
    pub(super) fn discard(&self) {
        let mut waiting = self.lock();
        *waiting = QueuedItems { thread_ended: waiting.thread_ended, ..QueuedItems::default() };
        self.finish(waiting);
    }

    /// Records a panic. The panicking thread may hold the lock itself, so this does not block on
    /// it.
    pub(super) fn panic(&self, words: &str) {
        for _ in 0..PANIC_LOCK_ATTEMPTS {
            if let Ok(mut waiting) = self.waiting.try_lock() {
                if !waiting.thread_ended && !waiting.gap {
                    RecordingWriter::panic(words, &mut waiting.inputs);
                }
                return self.finish(waiting);
            }
            std::thread::sleep(PANIC_LOCK_RETRY_DELAY);
        }
    }

    fn finish(&self, mut waiting: MutexGuard<'_, QueuedItems>) {
        waiting.closed = true;
        self.work_ready.notify_one();
        let unfinished = |waiting: &mut QueuedItems| !waiting.thread_ended;
        // After the timeout the process ends without the rest.
        drop(self.work_done.wait_timeout_while(waiting, CLOSE_TIMEOUT, unfinished));
    }
}
