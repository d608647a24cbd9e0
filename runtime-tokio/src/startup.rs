//! The thread that has the clients' ports until the member is ready, whichever runtime that has. See
//! [`keel_server::early_ports`].

use crate::net::TokioHost;
use keel_host::{BoxedTask, Failure, Logger};
use keel_machine::net::{MachineListener, Net, TcpNet};
use keel_process::{claim_ports, executor};
use keel_server::early_ports::{
    AdoptedPort, OpenPort, Startup, connections_per_port, may_ask_for_page,
};
use keel_server::{Config, Listener, Traffic};
use rustix::net::{RecvFlags, recv};
use rustix::process::{Resource, getrlimit};
use std::collections::VecDeque;
use std::io;
use std::net::{SocketAddr, TcpStream};
use std::os::fd::OwnedFd;
use std::sync::mpsc::sync_channel;
use std::thread::{self, JoinHandle};
use std::time::Duration;
use tokio::io::Interest;
use tokio::sync::{mpsc, oneshot};
use tokio::task::{AbortHandle, JoinSet, LocalSet};

/// How much of a connection is looked at: a whole TLS record.
const PEEK_BYTES: usize = 17 * 1024;

/// The pause after a failed accept: a lack of file descriptors, for example, passes.
const ACCEPT_PAUSE: Duration = Duration::from_millis(10);

/// How long a client waits at a member that `--autopilot-peers` leaves out. That one may never serve, and a balancer may
/// still send it clients just after its removal. gRPC would keep such a connection for 20 s.
const UNDECLARED_PATIENCE: Duration = Duration::from_millis(500);

/// Answers health pages and metrics for a member that starts. Dropping it closes the ports that the
/// member has not taken.
#[derive(Debug)]
pub struct StartupThread {
    startup: Startup,
    thread: Option<JoinHandle<()>>,
}

impl StartupThread {
    /// Waits until no other process has the server's ports, and opens those for clients and metrics.
    ///
    /// # Errors
    ///
    /// Names the address that cannot be used.
    pub fn start(config: &Config, logger: &Logger) -> Result<StartupThread, Failure> {
        let _claim = claim_ports(config, logger)?;
        config.tls.log_to(logger);
        let (startup, handover) = Startup::new();
        let (runtime, (report, opened)) = (executor()?, sync_channel(1));
        let (config, logger, shared) = (config.clone(), logger.clone(), startup.clone());
        let work = async move || {
            let ports = open(&config, &logger, &shared).await;
            // The receiver waits for this.
            let _ = report.send(ports.as_ref().map(drop).map_err(Failure::clone));
            tokio::select! {
                biased;
                () = shared.closed() => {}
                () = attend(ports.unwrap_or_default(), handover) => {}
            }
        };
        let body = move || LocalSet::new().block_on(&runtime, work());
        let thread = thread::Builder::new().name(String::from("keel-startup")).spawn(body);
        let thread =
            thread.map_err(|error| Failure::new(format!("cannot start a thread: {error}")))?;
        let started = StartupThread { startup, thread: Some(thread) };
        opened.recv().map_err(|_| Failure::new("the ports for clients were not opened"))??;
        Ok(started)
    }

    /// What the member shares with this thread.
    #[must_use]
    pub fn startup(&self) -> Startup {
        self.startup.clone()
    }
}

impl Drop for StartupThread {
    fn drop(&mut self) {
        self.startup.close();
        if let Some(thread) = self.thread.take() {
            // A panic was reported when it happened.
            let _ = thread.join();
        }
    }
}

/// Opens all ports. Each comes with the task that serves its pages.
async fn open(
    config: &Config,
    logger: &Logger,
    startup: &Startup,
) -> Result<Vec<(MachineListener, Sorter, BoxedTask)>, Failure> {
    let most = connections_per_port(config, getrlimit(Resource::Nofile).current);
    let (host, mut ports) = (TokioHost::machine(), Vec::new());
    for (traffic, listen) in config.listeners() {
        let listener = TcpNet.listen_on(&listen.addr).await;
        let listener = listener.map_err(|error| listen.refused(traffic.flag(), &error))?;
        let (pages, arrivals) = mpsc::channel(1);
        let server =
            startup.serve_pages(&host, config, (traffic, listen), most, logger, arrivals)?;
        let (is_secure, startup) = (listen.is_secure(), startup.clone());
        let dismisses = traffic != Traffic::Metrics && is_undeclared(config);
        let sorter = Sorter { traffic, is_secure, most, dismisses, startup, pages };
        ports.push((listener, sorter, server));
    }
    Ok(ports)
}

/// Peers that DNS names are not known yet.
fn is_undeclared(config: &Config) -> bool {
    let declared = config.autopilot.as_ref().map(|it| &it.peers).filter(|it| !it.is_empty());
    declared.is_some_and(|it| !config.advertise_peer_urls.iter().any(|url| it.contains(url)))
}

/// Has the ports until the member is ready, and ends with the last connection that it serves itself.
async fn attend(
    ports: Vec<(MachineListener, Sorter, BoxedTask)>,
    handover: oneshot::Sender<Vec<OpenPort>>,
) {
    let (mut servers, mut acceptors) = (JoinSet::new(), Vec::new());
    for (listener, sorter, server) in ports {
        servers.spawn_local(server);
        acceptors.push(tokio::task::spawn_local(sorter.accept_until_ready(listener)));
    }
    let mut open = Vec::new();
    for acceptor in acceptors {
        // The member reports that it got no ports.
        let Ok(Ok(port)) = acceptor.await else { return };
        open.push(port);
    }
    // The member may have ended.
    let _ = handover.send(open);
    servers.join_all().await;
}

/// Sorts the connections of one port into those that are served and those that wait.
#[derive(Clone)]
struct Sorter {
    traffic: Traffic,
    is_secure: bool,
    /// The most connections that wait.
    most: usize,
    /// Whether they wait only for [`UNDECLARED_PATIENCE`].
    dismisses: bool,
    startup: Startup,
    /// Takes those that are served.
    pages: mpsc::Sender<(TcpStream, SocketAddr)>,
}

impl Sorter {
    async fn accept_until_ready(self, mut listener: MachineListener) -> io::Result<OpenPort> {
        let (mut tasks, mut by_age) = (JoinSet::new(), VecDeque::<AbortHandle>::new());
        let mut waiting = Vec::new();
        loop {
            let accepted = tokio::select! {
                biased;
                () = self.startup.ready() => break,
                Some(ended) = tasks.join_next() => {
                    waiting.extend(ended.ok().flatten());
                    continue;
                }
                accepted = listener.accept() => accepted,
            };
            let Ok((socket, peer)) = accepted else {
                tokio::time::sleep(ACCEPT_PAUSE).await;
                continue;
            };
            by_age.retain(|task| !task.is_finished());
            by_age.push_back(tasks.spawn_local(self.clone().sort(socket, peer)));
            // No number of waiting clients keeps a probe out. The oldest one connects again.
            if by_age.len() > self.most {
                by_age.pop_front().inspect(AbortHandle::abort);
            }
        }
        while let Some(ended) = tasks.join_next().await {
            waiting.extend(ended.ok().flatten());
        }
        let (file, socket) = match listener {
            MachineListener::Tcp(listener) => (None, listener.into_std()?.into()),
            MachineListener::Unix(file, listener) => (Some(file), listener.into_std()?.into()),
        };
        Ok(OpenPort { file, socket, waiting })
    }

    /// Returns the connection if it still waits when the member is ready.
    async fn sort(self, socket: TcpStream, peer: SocketAddr) -> Option<(OwnedFd, SocketAddr)> {
        let socket = tokio::net::TcpStream::from_std(socket).ok()?;
        let place = tokio::select! {
            biased;
            () = self.startup.ready() => return Some((socket.into_std().ok()?.into(), peer)),
            place = async {
                self.page_request(&socket).await.ok()?;
                self.pages.reserve().await.ok()
            } => place?,
            () = tokio::time::sleep(UNDECLARED_PATIENCE), if self.dismisses => return None,
        };
        place.send((socket.into_std().ok()?, peer));
        None
    }

    /// Waits until a client may have asked for a page. Fails when it has gone.
    async fn page_request(&self, socket: &tokio::net::TcpStream) -> io::Result<()> {
        let peek = || {
            let mut bytes = [0; PEEK_BYTES];
            let (len, _) = recv(socket, &mut bytes, RecvFlags::PEEK)?;
            match may_ask_for_page(self.traffic, self.is_secure, &bytes[..len]) {
                true => Ok(()),
                // The socket then counts as readable only when more has arrived.
                false => Err(io::ErrorKind::WouldBlock.into()),
            }
        };
        loop {
            let has_gone = socket.ready(Interest::READABLE).await?.is_read_closed();
            match socket.try_io(Interest::READABLE, peek) {
                Err(error) if error.kind() == io::ErrorKind::WouldBlock && !has_gone => {}
                result => return result,
            }
        }
    }
}

/// Makes a port that of a shard on tokio.
pub(crate) fn adopt(port: OpenPort) -> io::Result<AdoptedPort<TokioHost<TcpNet>>> {
    let OpenPort { file, socket, waiting } = port;
    let listener = match file {
        None => MachineListener::Tcp(tokio::net::TcpListener::from_std(socket.into())?),
        Some(file) => {
            MachineListener::Unix(file, tokio::net::UnixListener::from_std(socket.into())?)
        }
    };
    Ok((listener, waiting.into_iter().map(|(socket, peer)| (socket.into(), peer)).collect()))
}
