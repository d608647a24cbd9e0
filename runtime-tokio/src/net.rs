//! The network that a server uses: the machine's TCP, or the simulator's.

use crate::timer::MovableTimer;
use hyper_util::rt::{TokioIo, TokioTimer};
use keel_host::tls::Connector;
use keel_host::{BoxedTask, Host, Logger};
use keel_machine::clock::Clock;
use keel_machine::net::{Connected, Net, TcpNet};
use keel_machine::usage::{self, Supervisor};
use keel_server::ServerRuntime;
use keel_server::config::ListenAddress;
use keel_wire::messages::urls::socket_path;
use std::io;
use std::net::{IpAddr, SocketAddr};

/// The tokio runtime as the server uses it: connections, time and tasks.
#[derive(Clone, Debug)]
pub struct TokioHost<N> {
    pub(crate) net: N,
    pub(crate) clock: Clock,
    /// TLS for connections that this side opens.
    pub(crate) tls: Option<Connector>,
    /// The address from which this side connects; `None` if the system chooses.
    pub(crate) local: Option<IpAddr>,
}

impl TokioHost<TcpNet> {
    /// The machine's network and clock, without TLS.
    #[must_use]
    pub fn machine() -> TokioHost<TcpNet> {
        TokioHost { net: TcpNet, clock: Clock::machine(), tls: None, local: None }
    }
}

impl<N: Net> Host for TokioHost<N> {
    type Stream = TokioIo<Connected<N>>;
    type Time = Clock;

    fn time(&self) -> &Clock {
        &self.clock
    }

    fn tls(&self) -> Option<&Connector> {
        self.tls.as_ref()
    }

    fn with_tls(self, tls: Option<Connector>) -> TokioHost<N> {
        TokioHost { tls, ..self }
    }

    async fn connect(&self, to: &str) -> io::Result<Self::Stream> {
        let stream = match self.local.filter(|_| socket_path(to).is_none()) {
            Some(local) => self.net.connect_from(local, to).await,
            None => self.net.connect(to).await,
        };
        Ok(TokioIo::new(stream?))
    }

    fn look_up(&self, place: &str) -> impl Future<Output = io::Result<SocketAddr>> {
        self.net.look_up(place)
    }

    fn spawn_boxed<T: 'static>(&self, task: BoxedTask<T>) {
        tokio::task::spawn_local(task);
    }
}

impl<N: Net> ServerRuntime for TokioHost<N> {
    type Listener = N::Listener;
    type Timer = MovableTimer;
    type HttpTimer = TokioTimer;

    const INTERRUPTS_LOOPS: bool = true;

    fn listen(&self, addr: &ListenAddress) -> impl Future<Output = io::Result<N::Listener>> {
        self.net.listen_on(addr)
    }

    fn memory_budget(&self, first: usize) -> Option<usize> {
        keel_machine::memory_limit::current_budget(first)
    }

    fn supervise(&self, supervisor: Supervisor, budget: usize, logger: &Logger) {
        usage::supervise(supervisor, keel_machine::memory_limit::is_share_of_limit(budget), logger);
    }

    fn timer(&self) -> MovableTimer {
        MovableTimer::new(self.clock.clone())
    }

    fn http_timer(&self) -> TokioTimer {
        TokioTimer::new()
    }

    fn sends_dates(&self) -> bool {
        self.clock.is_machine()
    }
}
