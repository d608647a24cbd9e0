//! Counts the versions that are read and written, by which the simulator tells how long a step takes. Like
//! mutants, the count exists only in builds with debug assertions.

#[cfg(debug_assertions)]
use {
    alloc::sync::Arc,
    core::sync::atomic::{AtomicU64, Ordering::Relaxed},
};

/// One count for a store and all its copies.
#[derive(Clone, Debug, Default)]
pub(super) struct VisitMeter(#[cfg(debug_assertions)] Arc<AtomicU64>);

impl VisitMeter {
    #[inline]
    pub(super) fn count(&self) {
        // No count needs to be exact between threads.
        #[cfg(debug_assertions)]
        self.0.store(self.0.load(Relaxed) + 1, Relaxed);
    }

    pub(super) fn read(&self) -> u64 {
        #[cfg(debug_assertions)]
        return self.0.load(Relaxed);
        #[cfg(not(debug_assertions))]
        0
    }
}

impl super::Store {
    /// The visits so far.
    pub(crate) fn visits(&self) -> u64 {
        self.state.history.meter.read()
    }
}
