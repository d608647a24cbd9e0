//! A user's own code as a client of the simulated cluster.
//!
//! tonic's channels are `Send`, and the world's sockets are not. So a channel asks the clients' host
//! for each connection, and gets a pipe that a task there relays.

use super::net::{Wire, WorldNet};
use super::{World, on_a_thread};
use crate::clients::grpc::Testbed;
use crate::language::{Level, Scenario};
use crate::machine::member::name;
use crate::machine::random::Random;
use crate::run::{Report, Violation};
use http::Uri;
use hyper_util::rt::TokioIo;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::DuplexStream;
use tokio::sync::{mpsc, oneshot};
use tokio::task::{LocalSet, spawn_local};
use tonic::codegen::{BoxFuture, Service};
use tonic::transport::{Channel, Endpoint};

/// How long an application may go on after the faults have ended.
const OVERTIME: Duration = Duration::from_secs(300);
/// The timeout for connecting to one member, and the interval and the timeout of pings.
const CONNECTION_TIMEOUT: Duration = Duration::from_secs(1);
const PIPE_BYTES: usize = 64 << 10;
/// More polls of an application at one instant are taken for a busy loop.
const POLLS_MAX: u32 = 100_000;

impl Scenario {
    /// Runs it in the simulator, with your code as one more client. Returns that code's result.
    ///
    /// The application starts at `0s`, before the first election. It runs on tokio with simulated time,
    /// and may spawn tasks. The same scenario gives the same run as long as the application is
    /// deterministic: no threads, real I/O or system clock, no iteration over a `HashMap`, and `biased;`
    /// in each `select!`. Time passes only while all tasks wait, so a loop that polls must sleep.
    ///
    /// The scenario's `clients` measure the availability beside it, on keys such as `k0` and `leased 1 0`;
    /// with `clients 0` the store is yours alone. Its `watchers` and the checks of the clients' history
    /// are off, since they would have to know every write. An application that enables
    /// authentication needs `clients 0`.
    ///
    /// # Panics
    ///
    /// If the scenario is of another level than `world`, if any task panics, or if the application does not finish:
    /// because the cluster breaks an invariant before, or five simulated minutes after the end of the run.
    #[track_caller]
    pub fn run_application<F>(
        &self,
        application: impl FnOnce(SimulatedCluster) -> F + Send + 'static,
    ) -> (F::Output, Report)
    where
        F: Future<Output: Send> + 'static,
    {
        assert!(self.level == Level::World, "only the level world runs an application");
        let mut scenario = self.clone();
        scenario.knobs.watchers = 0;
        let (finish, mut output) = oneshot::channel();
        let application = async move |cluster| drop(finish.send(application(cluster).await));
        let (report, _) =
            on_a_thread(&scenario, None, false, |world| world.start_application(application));
        match (output.try_recv(), &report.violation) {
            (Ok(output), violation)
                if violation.as_ref().is_none_or(|it| it.invariant != "assertion") =>
            {
                (output, report)
            }
            (_, Some(violation)) => panic!("seed {}: {violation}", self.knobs.seed),
            (_, None) => panic!("seed {}: the application has panicked", self.knobs.seed),
        }
    }
}

/// An application's access to the cluster of [`Scenario::run_application`].
///
/// A channel connects at its first call, and again after its connection broke or a ping went unanswered
/// for a second. It neither retries calls nor limits their time.
#[derive(Clone, Debug)]
pub struct SimulatedCluster {
    dials: mpsc::UnboundedSender<DialRequest>,
    members: Vec<String>,
}

impl SimulatedCluster {
    /// The names of all members, spare ones included: `n1`, `n2` and so on.
    #[must_use]
    pub fn members(&self) -> &[String] {
        &self.members
    }

    /// A channel to any member that accepts its connection. The seed decides which.
    #[must_use]
    pub fn channel(&self) -> Channel {
        self.lazy_channel(None)
    }

    /// A channel to one member, such as `n1`.
    ///
    /// # Panics
    ///
    /// If the scenario has no such member.
    #[must_use]
    #[track_caller]
    pub fn channel_to(&self, member: &str) -> Channel {
        let found = self.members.iter().position(|name| name == member);
        assert!(found.is_some(), "there is no member {member:?}: use {}", self.members.join(", "));
        self.lazy_channel(found)
    }

    fn lazy_channel(&self, member: Option<usize>) -> Channel {
        Endpoint::from_static("http://keel")
            .http2_keep_alive_interval(CONNECTION_TIMEOUT)
            .keep_alive_timeout(CONNECTION_TIMEOUT)
            .connect_with_connector_lazy(PipeConnector { dials: self.dials.clone(), member })
    }
}

struct DialRequest {
    /// `None` for any member.
    member: Option<usize>,
    reply: oneshot::Sender<io::Result<DuplexStream>>,
}

struct PipeConnector {
    dials: mpsc::UnboundedSender<DialRequest>,
    member: Option<usize>,
}

impl Service<Uri> for PipeConnector {
    type Response = TokioIo<DuplexStream>;
    type Error = io::Error;
    type Future = BoxFuture<Self::Response, io::Error>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<io::Result<()>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, _: Uri) -> Self::Future {
        let (reply, pipe) = oneshot::channel();
        // A request that nobody takes drops its reply.
        let _ = self.dials.send(DialRequest { member: self.member, reply });
        Box::pin(async {
            pipe.await.map_err(|_| io::Error::other("the simulation has ended"))?.map(TokioIo::new)
        })
    }
}

impl World {
    fn start_application(&mut self, application: impl AsyncFnOnce(SimulatedCluster) + 'static) {
        let (dials, requests) = mpsc::unbounded_channel();
        let cluster =
            SimulatedCluster { dials, members: (0..self.machines.len()).map(name).collect() };
        let (net, running) = (WorldNet::of_clients(&self.context), Rc::new(()));
        self.application = Some(Rc::downgrade(&running));
        self.scheduler.spawn_client(async move {
            let tasks = LocalSet::new();
            tasks.spawn_local(serve_dials(net, requests));
            fail_if_spinning(tasks.run_until(application(cluster))).await;
            drop(running);
            // The relays stand still from here on, so tasks that are left over cannot keep the cluster busy.
            std::future::pending().await
        });
    }

    /// Runs until the application has finished, if there is one.
    pub(super) fn await_application(&mut self) -> Result<(), Violation> {
        let end = self.context.now.get().after(OVERTIME);
        while self.application.as_ref().is_some_and(|running| running.strong_count() > 0) {
            if self.context.now.get() >= end {
                let what = format!("it has not finished {OVERTIME:?} after the end of the run");
                return Err(Violation::new("application", what));
            }
            self.step(end)?;
        }
        Ok(())
    }
}

/// A busy loop stops simulated time, and with it every limit of the run. Tasks of `tokio::spawn` are
/// polled elsewhere, and escape this.
async fn fail_if_spinning(application: impl Future<Output = ()>) {
    let mut application = pin!(application);
    let (mut last, mut polls) = (tokio::time::Instant::now(), 0);
    let counted = poll_fn(|cx| {
        let now = tokio::time::Instant::now();
        (last, polls) = (now, if now == last { polls + 1 } else { 0 });
        assert!(polls < POLLS_MAX, "the application spins, so no time passes: sleep in its loop");
        application.as_mut().poll(cx)
    });
    counted.await;
}

async fn serve_dials(net: WorldNet, mut requests: mpsc::UnboundedReceiver<DialRequest>) {
    let mut random = Random::stream(net.knobs().seed, "application");
    while let Some(DialRequest { member, reply }) = requests.recv().await {
        let mut members = member.map_or_else(|| net.endpoints(), |member| vec![member]);
        random.shuffle(&mut members);
        let net = net.clone();
        spawn_local(async move {
            let mut wire = match dial_first(&net, members).await {
                Ok(wire) => wire,
                Err(error) => return drop(reply.send(Err(error))),
            };
            let (theirs, mut ours) = tokio::io::duplex(PIPE_BYTES);
            drop(reply.send(Ok(theirs)));
            // The channel sees a broken connection as the end of its pipe.
            let _ = tokio::io::copy_bidirectional(&mut ours, &mut wire).await;
        });
    }
}

async fn dial_first(net: &WorldNet, members: Vec<usize>) -> io::Result<Wire> {
    let mut last_error = io::ErrorKind::NotFound.into();
    for member in members {
        last_error = match tokio::time::timeout(CONNECTION_TIMEOUT, net.dial(member)).await {
            Ok(Ok(wire)) => return Ok(wire),
            Ok(Err(error)) => error,
            Err(elapsed) => elapsed.into(),
        };
    }
    Err(last_error)
}
