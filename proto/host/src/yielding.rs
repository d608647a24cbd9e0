//! Lets other tasks run, on any executor.
//!
//! An executor polls its sockets only after some dozens of tasks, and all of these may be busy
//! ones. So the work between two yields takes about ten microseconds, not a millisecond: otherwise
//! a request would wait for sixty of those.

/// Lets the executor's other tasks run once.
pub async fn yield_now() {
    futures_lite::future::yield_now().await;
}

/// Lets the executor also poll its sockets, which costs a system call: for work that is too short to be interrupted
/// otherwise, but comes again and again, as the pages of a large read do.
pub async fn yield_to_sockets() {
    IS_YIELDING_TO_SOCKETS.set(true);
    // On another executor than tokio, this wakes the task at once.
    tokio::task::yield_now().await;
}

thread_local! {
    static IS_YIELDING_TO_SOCKETS: std::cell::Cell<bool> = const { std::cell::Cell::new(false) };
}

/// Tells the waker of such an executor whether its caller is [`yield_to_sockets`].
#[must_use]
pub fn take_yield_to_sockets() -> bool {
    IS_YIELDING_TO_SOCKETS.take()
}

/// Counts the turns of a loop that may always find work, and yields to the thread's other tasks
/// after some of them, on runtimes where nothing else interrupts it.
#[derive(Debug)]
pub struct LoopBudget {
    turns: usize,
    turns_per_yield: Option<usize>,
}

impl LoopBudget {
    /// With `None` if the executor interrupts the loop.
    pub fn new(turns_per_yield: Option<usize>) -> LoopBudget {
        LoopBudget { turns: 0, turns_per_yield }
    }

    /// Called once in each turn.
    #[inline]
    pub async fn spend(&mut self) {
        self.turns = self.turns.wrapping_add(1);
        if self.turns_per_yield.is_some_and(|turns| self.turns.is_multiple_of(turns)) {
            yield_now().await;
        }
    }
}
