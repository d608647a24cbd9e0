//! Real keel members as hosts in your own [`turmoil::Sim`].
//!
//! ```
//! use keel_turmoil::Cluster;
//! use keel_turmoil::pb::etcdserverpb::{PutRequest, kv_client::KvClient};
//! use std::time::Duration;
//! use tonic::transport::Endpoint;
//!
//! let mut sim = turmoil::Builder::new().rng_seed(1).build();
//! let cluster = Cluster::builder(["keel-1", "keel-2", "keel-3"]).seed(1).add_to(&mut sim);
//! sim.client("application", async move {
//!     cluster.ready().await;
//!     let endpoint = Endpoint::from_static("http://keel-1:2379").timeout(Duration::from_secs(5));
//!     let put = PutRequest { key: "greeting".into(), ..Default::default() };
//!     KvClient::new(cluster.connect(endpoint)).put(put).await?;
//!     Ok(())
//! });
//! sim.run()?;
//! # turmoil::Result::Ok(())
//! ```
//!
//! Each member is the production server, and serves clients on port 2379. turmoil's `partition`, `hold`, `crash` and
//! `bounce` act on it as on any host. Its disk outlives a crash, and loses what was not synced. A member that fails or
//! panics fails the simulation.
//!
//! | to | use |
//! |---|---|
//! | add members to a simulation | [`Cluster::builder`], and the [`ClusterBuilder`] that it returns |
//! | wait until they serve | [`Cluster::ready`] |
//! | connect the code under test | [`Cluster::connect`], or a [`Connector`] if a library makes the channel |
//! | call them from the test itself | [`Cluster::channel`], and the clients in [`pb`] |
//! | cause the faults that turmoil lacks | [`Cluster::pause`], [`Cluster::set_sync_time`], [`Cluster::wipe_disk`] |
//! | see what they do | [`Cluster::leader`], [`Cluster::log`] |
//!
//! Build with `--cfg tokio_unstable`. Without it, turmoil neither seeds tokio nor notices the panic of a spawned task,
//! and [`ClusterBuilder::add_to`] prints a warning. The feature `flags` adds etcd's flags, with the server's parser.

mod builder;
mod connector;
mod dialer;
mod disk;
#[cfg(feature = "flags")]
mod flags;
mod log;
mod member;
mod pause;
mod runtime;

pub use builder::ClusterBuilder;
pub use connector::Connector;
/// etcd's messages, and tonic's clients for its services.
pub use keel_wire::messages::pb;

/// What `keel-sim` shares with this crate. It may change in any version.
#[doc(hidden)]
pub mod internal {
    pub use crate::connector::MemberNetwork;
    pub use crate::member::INLINE_PASSWORD_THREADS;
}

use dialer::MemberDialers;
use member::Member;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::fmt;
use std::io::{self, Write};
use std::rc::Rc;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;
use tonic::transport::{Channel, Endpoint};

const CLIENT_PORT: u16 = 2379;
const PEER_PORT: u16 = 2380;
const READY_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The members in a simulation. Clone it for each host that needs it.
#[derive(Clone)]
pub struct Cluster {
    members: Rc<[Rc<Member>]>,
    /// The member at which the next connector begins.
    next_member: Rc<Cell<usize>>,
}

impl Cluster {
    /// Begins a cluster with one member for each of these host names.
    ///
    /// # Panics
    ///
    /// If there is no name, if one stands twice, or if one is not a host name.
    #[track_caller]
    pub fn builder(names: impl IntoIterator<Item: Into<String>>) -> ClusterBuilder {
        ClusterBuilder::new(&Vec::from_iter(names.into_iter().map(Into::into)))
    }

    /// The names of the members.
    #[must_use]
    pub fn names(&self) -> Vec<&str> {
        self.members.iter().map(|member| member.name()).collect()
    }

    /// Waits until a majority runs, each running member has joined it, and one [leads](Cluster::leader). That takes
    /// about two seconds after a start or a leader's crash. It knows nothing of partitions, after which clients must retry.
    /// A paused member counts as one that does not run.
    pub async fn ready(&self) {
        let is_ready = || {
            let running: Vec<bool> = self.members.iter().filter_map(|it| it.has_joined()).collect();
            2 * running.len() > self.members.len() && !running.contains(&false)
        };
        while self.leader().is_none() || !is_ready() {
            tokio::time::sleep(READY_POLL_INTERVAL).await;
        }
    }

    /// A channel with the timeouts, pings and limits of your own `endpoint`, and no others. Its URL names a member, as
    /// in `http://keel-1:2379`, or `any-member`, for which the members take turns.
    ///
    /// It connects at its first call. Make it once and clone it: only one channel's attempts to connect keep to
    /// turmoil's limits.
    ///
    /// # Panics
    ///
    /// As [`Cluster::connector`] does.
    #[must_use]
    #[track_caller]
    pub fn connect(&self, endpoint: Endpoint) -> Channel {
        self.connector().into_channel(endpoint)
    }

    /// The connector of [`Cluster::connect`], for a library that makes its own channel. Equal runs can differ on such
    /// a channel, because h2 forgets a cancelled call by the machine's clock.
    ///
    /// # Panics
    ///
    /// If it is not called by a host of the simulation, or if it is called in a task of `tokio::spawn`. Any task of
    /// that host may use the connector, and no other host.
    #[must_use]
    #[track_caller]
    pub fn connector(&self) -> Connector {
        self.connector_from(
            self.next_member.replace((self.next_member.get() + 1) % self.members.len()),
        )
    }

    #[track_caller]
    fn connector_from(&self, first: usize) -> Connector {
        assert!(turmoil::in_simulation(), "make a channel inside `Sim::client` or `Sim::host`");
        let (connector, serve) = Connector::on(MemberDialers::new(&self.names(), first));
        tokio::task::spawn_local(serve);
        connector
    }

    /// A channel to any member for a test's own setup and checks. It pings every second during a call, and leaves a
    /// member that is silent for another. So it hides an application's lack of timeouts: give that
    /// [`Cluster::connect`] instead.
    ///
    /// # Panics
    ///
    /// As [`Cluster::connector`] does.
    #[must_use]
    #[track_caller]
    pub fn channel(&self) -> Channel {
        self.connector().into_watchful_channel(None)
    }

    /// A [channel](Cluster::channel) that stays with one member.
    ///
    /// # Panics
    ///
    /// If there is no such member, and as [`Cluster::connector`] does.
    #[must_use]
    #[track_caller]
    pub fn channel_to(&self, member: &str) -> Channel {
        let member = self.member(member).name();
        self.connector_from(0).into_watchful_channel(Some(member))
    }

    /// Freezes a member's process, as SIGSTOP does. Its clock goes on, and its connections stay open and silent.
    /// [`Cluster::resume`] or a crash ends the pause.
    ///
    /// # Panics
    ///
    /// If there is no such member, or if it has crashed.
    #[track_caller]
    pub fn pause(&self, member: &str) {
        self.member(member).pause();
    }

    /// Lets a paused member go on.
    ///
    /// # Panics
    ///
    /// If there is no such member.
    #[track_caller]
    pub fn resume(&self, member: &str) {
        self.member(member).resume();
    }

    /// Empties the disk of a member that has crashed. With `--self-repair` its next start copies the state of the
    /// others. Without that flag the start fails, as etcd's does, and so does the simulation.
    ///
    /// # Panics
    ///
    /// If there is no such member, or if it runs.
    #[track_caller]
    pub fn wipe_disk(&self, member: &str) {
        self.member(member).wipe_disk();
    }

    /// Sets how long one member's disk takes for a sync, also for one that is under way.
    ///
    /// # Panics
    ///
    /// If there is no such member.
    #[track_caller]
    pub fn set_sync_time(&self, member: &str, sync_time: Duration) {
        self.member(member).set_sync_time(sync_time);
    }

    /// The running member that leads in the highest term, for a test that aims a fault at it.
    #[must_use]
    pub fn leader(&self) -> Option<&str> {
        let leaders = self.members.iter().filter_map(|it| Some((it.leads_in()?, it.name())));
        leaders.max().map(|(_, name)| name)
    }

    /// What a member has logged in all its starts, as lines of JSON. The lines `injected a fault` are this crate's.
    ///
    /// # Panics
    ///
    /// If there is no such member.
    #[must_use]
    #[track_caller]
    pub fn log(&self, member: &str) -> String {
        self.member(member).log()
    }

    #[track_caller]
    fn member(&self, name: &str) -> &Member {
        let Some(member) = self.members.iter().find(|member| member.name() == name) else {
            panic!("there is no member {name:?}: use one of {self:?}");
        };
        member
    }
}

impl fmt::Debug for Cluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.names()).finish()
    }
}

/// Prints a warning once per process. It bypasses the capture of a test's output, which hides it if the test passes.
fn warn_once(text: &str) {
    static PRINTED: Mutex<BTreeSet<String>> = Mutex::new(BTreeSet::new());
    if PRINTED.lock().unwrap_or_else(PoisonError::into_inner).insert(text.to_owned()) {
        // A closed output must not fail a test.
        let _ = writeln!(io::stderr(), "keel-turmoil: {text}");
    }
}
