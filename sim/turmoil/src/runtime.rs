//! The server's runtime on a host of turmoil: its sockets, its clock and its tasks.

use crate::dialer::Dialer;
use crate::pause::{Pause, Port};
use futures_util::FutureExt;
use hyper_util::rt::{TokioIo, TokioTimer};
use keel_core::Instant;
use keel_host::tls::Connector;
use keel_host::{BoxedTask, Host, Stop, Time};
use keel_machine::clock::{Clock, ClockSpeed};
use keel_server::config::ListenAddress;
use keel_server::{DeadlineTimer, ServerRuntime};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::panic::AssertUnwindSafe;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use turmoil::net::{TcpListener, TcpStream};

/// The date at the start of a simulation, 2026-01-01. turmoil's own is the machine's unless a test sets it, and
/// would make the ids of leases differ between equal runs.
pub(crate) const EPOCH: Duration = Duration::from_secs(1_767_225_600);

#[derive(Clone)]
pub(crate) struct TurmoilRuntime {
    clock: Clock,
    tls: Option<Connector>,
    /// By `host:port`.
    dialers: Rc<RefCell<BTreeMap<String, Dialer>>>,
    panic: Stop,
    pause: Rc<Pause>,
}

impl TurmoilRuntime {
    pub(crate) fn new(pause: Rc<Pause>) -> TurmoilRuntime {
        let started = EPOCH + turmoil::sim_elapsed().expect("a member runs on a host");
        let clock = Clock::simulated(Arc::new(ExactClock { started }));
        TurmoilRuntime { clock, tls: None, dialers: Rc::default(), panic: Stop::new(), pause }
    }

    /// Waits until a task has panicked, which turmoil notices only with `--cfg tokio_unstable`.
    pub(crate) async fn panicked(&self) {
        self.panic.triggered().await;
    }
}

impl Host for TurmoilRuntime {
    type Stream = TokioIo<TcpStream>;
    type Time = Clock;

    fn time(&self) -> &Clock {
        &self.clock
    }

    fn tls(&self) -> Option<&Connector> {
        self.tls.as_ref()
    }

    fn with_tls(self, tls: Option<Connector>) -> TurmoilRuntime {
        TurmoilRuntime { tls, ..self }
    }

    async fn connect(&self, to: &str) -> io::Result<Self::Stream> {
        let new = || Dialer::new(to.to_owned());
        let dialer = self.dialers.borrow_mut().entry(to.to_owned()).or_insert_with(new).clone();
        dialer.connect().await.map(TokioIo::new)
    }

    async fn look_up(&self, place: &str) -> io::Result<SocketAddr> {
        Ok(turmoil::net::lookup_host(place).await?.next().ok_or(io::ErrorKind::NotFound)?)
    }

    fn spawn_boxed<T: 'static>(&self, task: BoxedTask<T>) {
        let (panic, pause) = (self.panic.clone(), Rc::clone(&self.pause));
        tokio::task::spawn_local(async move {
            if AssertUnwindSafe(pause.gate(task)).catch_unwind().await.is_err() {
                panic.trigger();
            }
        });
    }
}

impl ServerRuntime for TurmoilRuntime {
    type Listener = Port;
    type Timer = LoopTimer;
    type HttpTimer = TokioTimer;

    const INTERRUPTS_LOOPS: bool = true;

    async fn listen(&self, addr: &ListenAddress) -> io::Result<Port> {
        match addr {
            ListenAddress::Tcp(addr) => Ok(self.pause.port(TcpListener::bind(*addr).await?)),
            ListenAddress::Unix(_) => Err(io::ErrorKind::Unsupported.into()),
        }
    }

    fn timer(&self) -> LoopTimer {
        LoopTimer { clock: self.clock.clone(), due: None }
    }

    fn http_timer(&self) -> TokioTimer {
        TokioTimer::new()
    }

    fn sends_dates(&self) -> bool {
        false
    }
}

pub(crate) struct LoopTimer {
    clock: Clock,
    due: Option<Instant>,
}

impl DeadlineTimer for LoopTimer {
    fn set(&mut self, due: Option<Instant>) {
        self.due = due;
    }

    async fn due(&mut self) {
        match self.due {
            None => std::future::pending().await,
            Some(due) if due <= self.clock.now() => tokio::task::yield_now().await,
            Some(due) => self.clock.sleep_until(due).await,
        }
    }
}

/// A clock without drift.
#[derive(Debug)]
struct ExactClock {
    /// The date at the start of the process.
    started: Duration,
}

impl ClockSpeed for ExactClock {
    fn shows(&self, passed: Duration) -> Duration {
        passed
    }

    fn when(&self, shown: Duration) -> Duration {
        shown
    }

    fn unix(&self, passed: Duration) -> Duration {
        self.started + passed
    }
}
