//! Real keel members as hosts in your own [`turmoil::Sim`].
//!
//! ```
//! use keel_turmoil::Cluster;
//! use keel_turmoil::pb::etcdserverpb::{PutRequest, kv_client::KvClient};
//!
//! let mut sim = turmoil::Builder::new().rng_seed(1).build();
//! let cluster = Cluster::builder(["keel-1", "keel-2", "keel-3"]).seed(1).add_to(&mut sim);
//! sim.client("application", async move {
//!     cluster.ready().await;
//!     let put = PutRequest { key: "greeting".into(), ..Default::default() };
//!     KvClient::new(cluster.channel()).put(put).await?;
//!     Ok(())
//! });
//! sim.run()?;
//! # turmoil::Result::Ok(())
//! ```
//!
//! Each member is the production server with etcd's default settings, and serves clients on port 2379. turmoil's
//! `partition`, `hold`, `crash` and `bounce` act on it as on any host. Its disk outlives a crash, and loses what
//! was not synced. A member that fails or panics ends the simulation with an error.

mod channel;
mod dialer;
mod disk;
mod member;
mod runtime;

/// etcd's messages, and tonic's clients for its services.
pub use keel_wire::messages::pb;
#[doc(hidden)]
pub use member::INLINE_PASSWORD_THREADS;

use channel::MemberConnector;
use keel_server::config::MemberConfig;
use member::Member;
use std::cell::Cell;
use std::fmt;
use std::net::Ipv4Addr;
use std::rc::Rc;
use std::time::Duration;
use tonic::transport::Channel;
use turmoil::Sim;

const CLIENT_PORT: u16 = 2379;
const PEER_PORT: u16 = 2380;
const READY_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The members in a simulation. Clone it for each host that needs it.
#[derive(Clone)]
pub struct Cluster {
    members: Rc<[Rc<Member>]>,
    /// The member at which the next channel begins.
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
        let names: Vec<String> = names.into_iter().map(Into::into).collect();
        assert!(!names.is_empty(), "a cluster needs a member: give it a host name");
        for (at, name) in names.iter().enumerate() {
            let is_plain = name.chars().all(|c| c.is_ascii_alphanumeric() || "-_.".contains(c));
            let is_name = is_plain && !name.is_empty() && name.parse::<Ipv4Addr>().is_err();
            assert!(is_name, "{name:?} is no host name, such as \"keel-1\"");
            assert!(!names[..at].contains(name), "two members have the name {name:?}");
        }
        let configs = member::default_configs(&names);
        ClusterBuilder { configs, seed: 0, sync_time: Duration::from_millis(1) }
    }

    /// Waits until a majority runs, each running member has joined it, and one [leads](Cluster::leader). That takes
    /// about two seconds after a start or a leader's crash. It knows nothing of partitions, after which clients must retry.
    pub async fn ready(&self) {
        let is_ready = || {
            let running: Vec<bool> = self.members.iter().filter_map(|it| it.has_joined()).collect();
            2 * running.len() > self.members.len() && !running.contains(&false)
        };
        while self.leader().is_none() || !is_ready() {
            tokio::time::sleep(READY_POLL_INTERVAL).await;
        }
    }

    /// A channel that moves to the next member when its connection fails. Successive channels begin at
    /// different members. Make it once and clone it: only one channel's attempts to connect keep to turmoil's limits.
    ///
    /// It connects at its first call. During a call it pings every second, and drops a connection that does not answer
    /// within another, because turmoil never resends what a partition has lost. It neither retries calls nor limits
    /// their time.
    ///
    /// # Panics
    ///
    /// If it is not called by a host of the simulation. Only that host may use the channel.
    #[must_use]
    #[track_caller]
    pub fn channel(&self) -> Channel {
        let first = self.next_member.replace((self.next_member.get() + 1) % self.members.len());
        let (before, rest) = self.members.split_at(first);
        MemberConnector::new(rest.iter().chain(before).map(|member| member.name())).into_channel()
    }

    /// A [channel](Cluster::channel) that stays with one member.
    ///
    /// # Panics
    ///
    /// If there is no such member, or if it is not called by a host of the simulation.
    #[must_use]
    #[track_caller]
    pub fn channel_to(&self, member: &str) -> Channel {
        MemberConnector::new([self.member(member).name()]).into_channel()
    }

    /// The running member that leads in the highest term, for a test that aims a fault at it.
    #[must_use]
    pub fn leader(&self) -> Option<&str> {
        let leaders = self.members.iter().filter_map(|it| Some((it.leads_in()?, it.name())));
        leaders.max().map(|(_, name)| name)
    }

    /// The names of the members.
    #[must_use]
    pub fn names(&self) -> Vec<&str> {
        self.members.iter().map(|member| member.name()).collect()
    }

    /// What a member has logged in all its starts, as lines of JSON.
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
        f.debug_list().entries(self.members.iter().map(|member| member.name())).finish()
    }
}

/// The settings of a [`Cluster`].
#[derive(Debug)]
#[must_use = "`add_to` starts the members"]
pub struct ClusterBuilder {
    configs: Vec<MemberConfig>,
    seed: u64,
    sync_time: Duration,
}

impl ClusterBuilder {
    /// Seeds what the members draw, such as election timeouts. turmoil does not share its own seed with hosts.
    pub fn seed(self, seed: u64) -> ClusterBuilder {
        ClusterBuilder { seed, ..self }
    }

    /// Sets how long a disk takes for a sync, by default a millisecond. A crash in that time loses the write.
    pub fn sync_time(self, sync_time: Duration) -> ClusterBuilder {
        ClusterBuilder { sync_time, ..self }
    }

    /// Changes the configuration of each member, which is counted from zero.
    #[doc(hidden)]
    pub fn configure(self, change: impl Fn(usize, MemberConfig) -> MemberConfig) -> ClusterBuilder {
        let configs = self.configs.into_iter().enumerate().map(|(at, config)| change(at, config));
        ClusterBuilder { configs: configs.collect(), ..self }
    }

    /// Adds a host for each member. They start with the simulation's next step.
    pub fn add_to(self, sim: &mut Sim<'_>) -> Cluster {
        let add = |config: MemberConfig| {
            let address = sim.lookup(config.node.name.as_str());
            let member = Rc::new(Member::new(config, address, self.seed, self.sync_time));
            let hosted = Rc::clone(&member);
            sim.host(member.name(), move || hosted.start());
            member
        };
        Cluster { members: self.configs.into_iter().map(add).collect(), next_member: Rc::default() }
    }
}
