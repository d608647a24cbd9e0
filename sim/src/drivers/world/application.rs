//! A user's own code as a client of the simulated cluster.

use super::net::{Wire, WorldNet};
use super::{World, on_a_thread};
use crate::clients::grpc::Testbed;
use crate::language::{Level, Scenario};
use crate::machine::member::name;
use crate::machine::random::Random;
use crate::run::{Report, Violation};
use keel_turmoil::Connector;
use keel_turmoil::internal::MemberNetwork;
use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::task::LocalSet;
use tonic::transport::{Channel, Endpoint};

/// How long an application may go on after the faults have ended.
const OVERTIME: Duration = Duration::from_secs(300);
/// More polls of an application at one instant are taken for a busy loop.
const POLLS_MAX: u32 = 100_000;

impl Scenario {
    /// Runs it in the simulator, with your code as one more client. Returns that code's result.
    ///
    /// New tests are better written with `keel-turmoil`, where the code of other libraries repeats too.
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
#[derive(Clone, Debug)]
pub struct SimulatedCluster {
    connector: Connector,
    members: Vec<String>,
}

impl SimulatedCluster {
    /// The names of all members, spare ones included: `n1`, `n2` and so on.
    #[must_use]
    pub fn members(&self) -> &[String] {
        &self.members
    }

    /// A channel with the timeouts, pings and limits of your own `endpoint`, and no others. Its URL names a member, as
    /// in `http://n1:2379`, or `any-member`. It connects at its first call.
    #[must_use]
    pub fn connect(&self, endpoint: Endpoint) -> Channel {
        self.connector.clone().into_channel(endpoint)
    }

    /// A channel to any member that accepts its connection. The seed decides which. It connects again after a ping has
    /// gone unanswered for a second, so it hides an application's lack of timeouts.
    #[must_use]
    pub fn channel(&self) -> Channel {
        self.connector.clone().into_watchful_channel(None)
    }

    /// A [channel](SimulatedCluster::channel) to one member, such as `n1`.
    ///
    /// # Panics
    ///
    /// If the scenario has no such member.
    #[must_use]
    #[track_caller]
    pub fn channel_to(&self, member: &str) -> Channel {
        let found = self.members.iter().any(|name| name == member);
        assert!(found, "there is no member {member:?}: use {}", self.members.join(", "));
        self.connector.clone().into_watchful_channel(Some(member))
    }
}

impl World {
    fn start_application(&mut self, application: impl AsyncFnOnce(SimulatedCluster) + 'static) {
        let net = WorldNet::of_clients(&self.context);
        let random = Rc::new(RefCell::new(Random::stream(net.knobs().seed, "application")));
        let members: Vec<String> = (0..self.machines.len()).map(name).collect();
        let (connector, serve) =
            Connector::on(ApplicationNet { net, members: members.clone(), random });
        let (cluster, running) = (SimulatedCluster { connector, members }, Rc::new(()));
        self.application = Some(Rc::downgrade(&running));
        self.scheduler.spawn_client(async move {
            let tasks = LocalSet::new();
            tasks.spawn_local(serve);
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

/// The world's network, as the application's connections see it.
#[derive(Clone)]
struct ApplicationNet {
    net: WorldNet,
    members: Vec<String>,
    random: Rc<RefCell<Random>>,
}

impl MemberNetwork for ApplicationNet {
    type Stream = Wire;

    fn names(&self) -> Vec<String> {
        self.members.clone()
    }

    fn any_member(&self) -> Vec<usize> {
        let mut members = self.net.endpoints();
        self.random.borrow_mut().shuffle(&mut members);
        members
    }

    async fn dial(&self, member: usize) -> io::Result<Wire> {
        self.net.dial(member).await
    }
}
