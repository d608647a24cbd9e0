//! One member: its configuration, what outlives a crash, and its process.

use crate::disk::{MemoryDisk, Volume};
use crate::runtime::TurmoilRuntime;
use crate::{CLIENT_PORT, PEER_PORT};
use keel_core::Term;
use keel_core::node::AutoCompaction;
use keel_core::planner::FileOptions;
use keel_host::logger::{Level, LogFormat};
use keel_host::{Failure, Host, Logger, Stop};
use keel_server::config::{Listen, MemberConfig, QUOTA_DEFAULT};
use keel_server::identity::Authentication;
use keel_server::identity::passwords::{COSTS, PasswordThreads, Passwords};
use keel_server::{Config, Handle, Metrics, ServerParts, start_member};
use keel_wire::messages::initial_cluster::{InitialCluster, member_id};
use std::cell::RefCell;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::rc::{Rc, Weak};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

const CLUSTER_TOKEN: &str = "etcd-cluster";
/// Files are smaller than on a real disk, because each start copies them.
const FILE_BYTES: u64 = 4 << 20;

/// Runs password jobs at once, with constant entropy and date, so that equal runs stay equal.
pub const INLINE_PASSWORD_THREADS: PasswordThreads = PasswordThreads {
    run: |job| {
        job();
        Ok(())
    },
    secret: || Ok([7; 16]),
    date: || Duration::ZERO,
};

pub(crate) struct Member {
    config: Arc<MemberConfig>,
    seed: u64,
    sync_time: Duration,
    volume: Rc<RefCell<Volume>>,
    /// One for each start.
    logs: RefCell<Vec<Arc<Mutex<Vec<u8>>>>>,
    process: RefCell<Weak<Process>>,
}

/// Lives until the host crashes.
#[derive(Default)]
struct Process {
    handle: RefCell<Option<Handle>>,
    ready: Stop,
}

impl Member {
    pub(crate) fn new(
        mut config: MemberConfig,
        address: IpAddr,
        seed: u64,
        sync_time: Duration,
    ) -> Member {
        let any = match address {
            IpAddr::V4(_) => IpAddr::V4(Ipv4Addr::UNSPECIFIED),
            IpAddr::V6(_) => IpAddr::V6(Ipv6Addr::UNSPECIFIED),
        };
        let [listen_client, listen_peer] = [CLIENT_PORT, PEER_PORT].map(|port| {
            let addr = SocketAddr::new(any, port).into();
            vec![Listen { url: url(&config.node.name, port), addr }]
        });
        (config.listen_client, config.listen_peer) = (listen_client, listen_peer);
        Member {
            seed: seed ^ config.node.id.0,
            config: Arc::new(config),
            sync_time,
            volume: Rc::default(),
            logs: RefCell::default(),
            process: RefCell::default(),
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.config.node.name
    }

    /// The software of its host.
    pub(crate) fn start(self: &Rc<Member>) -> impl Future<Output = turmoil::Result> + use<> {
        let (member, process) = (Rc::clone(self), Rc::new(Process::default()));
        self.process.replace(Rc::downgrade(&process));
        async move {
            let (runtime, name) = (TurmoilRuntime::new(), member.name());
            tokio::select! {
                biased;
                () = runtime.panicked() => Err(format!("{name} has panicked").into()),
                ended = member.serve(runtime.clone(), &process) => {
                    Ok(ended.map_err(|why| format!("{name}: {why}"))?)
                }
            }
        }
    }

    async fn serve(&self, host: TurmoilRuntime, process: &Process) -> Result<(), Failure> {
        let (logger, log) = Logger::memory(Level::Info, LogFormat::Json, host.time().clone());
        self.logs.borrow_mut().push(log);
        let (starts, ready) = (self.logs.borrow().len() as u64, process.ready.clone());
        let parts = ServerParts {
            host,
            disk: MemoryDisk::mount(Rc::clone(&self.volume), self.sync_time),
            seed: self.seed ^ starts.reverse_bits(),
            logger,
            metrics: Metrics::new(),
            recorder: &|_, _| Ok(None),
            descriptors: None,
            ready: Box::new(move || ready.trigger()),
            stop: Stop::new(),
            cut: Stop::new(),
        };
        let place_shard = |_| Err(Failure::new("turmoil lets only one shard listen on a port"));
        let server = start_member(&self.config, parts, None, place_shard).await?;
        process.handle.replace(Some(server.handle.clone()));
        server.run().await
    }

    /// Whether it has reached a quorum since its start; `None` if it does not run.
    pub(crate) fn has_joined(&self) -> Option<bool> {
        self.process.borrow().upgrade().map(|process| process.ready.is_triggered())
    }

    /// Its term, if it takes itself for the leader.
    pub(crate) fn leads_in(&self) -> Option<Term> {
        let status = self.process.borrow().upgrade()?.handle.borrow().as_ref()?.status();
        (status.leader == status.id).then_some(status.term)
    }

    pub(crate) fn log(&self) -> String {
        let mut text = String::new();
        for log in &*self.logs.borrow() {
            text += &String::from_utf8_lossy(&log.lock().unwrap_or_else(PoisonError::into_inner));
        }
        text
    }
}

/// What etcd's flags give the members of a new cluster by default, but for the cost of a password's hash.
pub(crate) fn default_configs(names: &[String]) -> Vec<MemberConfig> {
    let listed: Vec<_> = names.iter().map(|it| format!("{it}={}", url(it, PEER_PORT))).collect();
    let initial = InitialCluster::parse(&listed.join(",")).expect("the names are host names");
    let cluster = initial.cluster(CLUSTER_TOKEN).expect("the names differ");
    let config = |name: &String| {
        let peer_urls = initial.urls_of(name).expect("each member is listed");
        let node = keel_core::Config {
            id: member_id(peer_urls, CLUSTER_TOKEN),
            cluster_id: cluster.id,
            name: name.clone(),
            client_urls: vec![url(name, CLIENT_PORT)],
            version: keel_server::api::CLUSTER_VERSION.to_owned(),
            heartbeat: Duration::from_millis(100),
            election: Duration::from_secs(1),
            pre_vote: true,
            snapshot_count: 10_000,
            catch_up_entries: 5000,
            append_bytes: keel_core::limits::APPEND_BYTES_MAX,
            lease_checkpoint: false,
            quota_bytes: QUOTA_DEFAULT,
            strict_reconfig: true,
            learners_max: 1,
            auto_compaction: AutoCompaction::Off,
        };
        let authentication = Authentication {
            passwords: Passwords::new(*COSTS.start(), INLINE_PASSWORD_THREADS),
            ..Authentication::new(INLINE_PASSWORD_THREADS)
        };
        MemberConfig::new(Config {
            advertise_peer_urls: peer_urls.to_vec(),
            files: FileOptions {
                segment_bytes: FILE_BYTES,
                state_bytes: FILE_BYTES,
                ..FileOptions::default()
            },
            ..Config::new(name.into(), node, cluster.clone(), authentication)
        })
    };
    names.iter().map(config).collect()
}

fn url(name: &str, port: u16) -> String {
    format!("http://{name}:{port}")
}
