//! Work that is too long for one step, such as reading a million keys.
//!
//! It is written as an `async` function, which the compiler turns into a state machine. No executor
//! is involved: the only thing that it ever waits for is its next step.

use crate::basics::limits::{STEP_BYTES_PER_KEY, STEP_KEYS};
use alloc::boxed::Box;
use alloc::sync::Arc;
use core::pin::{Pin, pin};
use core::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use core::task::{Context, Poll, Waker};

/// An `async` function that calls itself.
pub(crate) type Recursive<'a, T> = Pin<Box<dyn Future<Output = T> + Send + Sync + 'a>>;

/// Work in progress, whose steps each visit about [`STEP_KEYS`] keys.
pub struct Steps<T> {
    work: Recursive<'static, T>,
    memory: Arc<AtomicUsize>,
}

impl<T> Steps<T> {
    pub(crate) fn of<F>(work: impl FnOnce(Pace) -> F) -> Steps<T>
    where
        F: Future<Output = T> + Send + Sync + 'static,
    {
        let memory = Arc::new(AtomicUsize::new(0));
        let pace = Pace { memory: Some(Arc::clone(&memory)), ..Pace::of(STEP_KEYS) };
        Steps { work: Box::pin(work(pace)), memory }
    }

    /// The same work with another result.
    pub(crate) fn map<U>(self, then: impl FnOnce(T) -> U + Send + Sync + 'static) -> Steps<U>
    where
        T: 'static,
    {
        Steps { work: Box::pin(async move { then(self.work.await) }), memory: self.memory }
    }

    /// Runs one step. Returns the result after the last one, which no further step may follow.
    pub fn step(&mut self) -> Option<T> {
        match self.work.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Ready(result) => Some(result),
            Poll::Pending => None,
        }
    }

    /// Runs all remaining steps.
    pub fn finish(mut self) -> T {
        loop {
            if let Some(result) = self.step() {
                return result;
            }
        }
    }

    /// The bytes that the work and its result hold after the next step, as far as they grow with
    /// the number of keys. Whoever lacks them can wait, or drop the work.
    #[must_use]
    pub fn memory(&self) -> usize {
        self.memory.load(Relaxed)
    }
}

impl<T> core::fmt::Debug for Steps<T> {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        f.write_str("Steps")
    }
}

/// Runs work in one step.
pub fn at_once<T>(work: impl AsyncFnOnce(&mut Pace) -> T) -> T {
    let mut pace = Pace::of(usize::MAX);
    match pin!(work(&mut pace)).poll(&mut Context::from_waker(Waker::noop())) {
        Poll::Ready(result) => result,
        Poll::Pending => unreachable!("its step has no end"),
    }
}

/// Ends a step when it has done its share.
#[derive(Debug)]
pub struct Pace {
    /// The keys that a step may visit, and those that are left for this one.
    share: usize,
    left: usize,
    /// `None` if nobody asks.
    memory: Option<Arc<AtomicUsize>>,
}

impl Pace {
    /// For work that its caller polls itself. After so many keys it is pending once, and wakes nobody.
    #[must_use]
    pub fn of(share: usize) -> Pace {
        Pace { share, left: share, memory: None }
    }

    /// Counts a key, of whose version so many bytes are read or written.
    pub async fn visit(&mut self, bytes: usize) {
        self.left = self.left.saturating_sub(1 + bytes / STEP_BYTES_PER_KEY);
        if self.left == 0 {
            self.end_step().await;
        }
    }

    /// Announces memory before it is allocated. Less than a step's keys take goes without saying.
    pub(crate) async fn allocate(&mut self, bytes: usize) {
        let Some(memory) = &self.memory else { return };
        memory.fetch_add(bytes, Relaxed);
        if bytes > STEP_KEYS * 64 {
            self.end_step().await;
        }
    }

    /// Notes that announced memory is free again.
    pub(crate) fn free(&self, bytes: usize) {
        if let Some(memory) = &self.memory {
            memory.fetch_sub(bytes, Relaxed);
        }
    }

    /// Pauses until the next step, unless there is only one.
    pub(crate) async fn end_step(&mut self) {
        if self.share == usize::MAX {
            return;
        }
        let mut has_paused = false;
        core::future::poll_fn(|_| match core::mem::replace(&mut has_paused, true) {
            true => Poll::Ready(()),
            false => Poll::Pending,
        })
        .await;
        self.left = self.share;
    }
}

/// Counts visits, by which the simulator tells how long a step takes. Its clones share the count. Like mutants, the
/// count exists only in builds with debug assertions.
#[derive(Clone, Debug, Default)]
pub struct VisitMeter(#[cfg(debug_assertions)] Arc<core::sync::atomic::AtomicU64>);

impl VisitMeter {
    #[inline]
    pub(crate) fn count(&self) {
        // No count needs to be exact between threads.
        #[cfg(debug_assertions)]
        self.0.store(self.0.load(Relaxed) + 1, Relaxed);
    }

    /// The visits so far.
    #[must_use]
    pub fn read(&self) -> u64 {
        #[cfg(debug_assertions)]
        return self.0.load(Relaxed);
        #[cfg(not(debug_assertions))]
        0
    }
}
