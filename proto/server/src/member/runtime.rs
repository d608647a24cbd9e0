//! What a runtime lends to a whole server, besides what every [`Host`] has: listeners, a timer whose
//! deadline moves, and a say in when tasks run.

use super::config::ListenAddress;
use keel_core::Instant;
use keel_host::{BoxedTask, Host, Logger, LoopBudget};
use keel_transport::admission::Supervisor;
pub use keel_transport::listener::Listener;
use std::io;

/// A runtime on which servers run.
pub trait ServerRuntime: Host {
    /// Accepts connections.
    type Listener: Listener;
    /// Wakes a loop at the deadline of its state machine.
    type Timer: DeadlineTimer + 'static;
    /// The timers of HTTP connections.
    type HttpTimer: hyper::rt::Timer + Clone + Send + Sync + 'static;

    /// Whether the executor interrupts a task that always finds work. On one that does not, the
    /// server's loops yield by themselves.
    const INTERRUPTS_LOOPS: bool;

    /// Listens on an address that other shards of this process may listen on, too.
    ///
    /// # Errors
    ///
    /// The system's error, most often that the address is in use.
    fn listen(&self, addr: &ListenAddress) -> impl Future<Output = io::Result<Self::Listener>>;

    /// A timer without a deadline.
    fn timer(&self) -> Self::Timer;

    /// The timers of HTTP connections.
    fn http_timer(&self) -> Self::HttpTimer;

    /// Whether HTTP responses have a date. It is the machine's, whatever the runtime's clock says.
    fn sends_dates(&self) -> bool {
        true
    }

    /// What a budget of memory has become, if it was derived from the limit of the process.
    fn memory_budget(&self, _first: usize) -> Option<usize> {
        None
    }

    /// Runs the reviews of a server with this budget, which has the process to itself. Without them its caps rest
    /// on estimates.
    fn supervise(&self, _supervisor: Supervisor, _budget: usize, _logger: &Logger) {}

    /// The runtime for a shard that serves clients, on whose thread this is called.
    #[must_use]
    fn on_shard(&self) -> Self {
        self.clone()
    }

    /// Spawns the task that accepts a listener's connections.
    fn spawn_acceptor(&self, task: BoxedTask) {
        self.spawn_boxed(task);
    }

    /// Spawns the task of a connection, from the task that accepts them.
    fn spawn_connection(&self, task: BoxedTask) {
        self.spawn_boxed(task);
    }
}

/// An accepted connection that is not yet served.
pub(super) type Socket<R> = <<R as ServerRuntime>::Listener as Listener>::Socket;

/// A timer whose deadline can be changed.
pub trait DeadlineTimer {
    /// Sets or removes the deadline.
    fn set(&mut self, due: Option<Instant>);

    /// Waits until the deadline, which must be set again afterwards; for ever if there is none.
    fn due(&mut self) -> impl Future<Output = ()>;
}

/// Lets a loop yield after so many turns, unless the runtime interrupts it.
pub(super) fn loop_budget<R: ServerRuntime>(turns_per_yield: usize) -> LoopBudget {
    LoopBudget::new((!R::INTERRUPTS_LOOPS).then_some(turns_per_yield))
}
