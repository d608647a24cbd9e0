//! One member: its configuration, what outlives a crash, and its process.

use crate::disk::{MemoryDisk, Volume};
use crate::log::MemberLog;
use crate::pause::Pause;
use crate::runtime::TurmoilRuntime;
use crate::{CLIENT_PORT, PEER_PORT};
use keel_core::node::begin_anew;
use keel_core::storage::planner::FileOptions;
use keel_core::{Checkpoint, Term};
use keel_host::logger::go_duration;
use keel_host::{Failure, Host, Stop};
use keel_server::config::{CLUSTER_TOKEN_DEFAULT, Listen};
use keel_server::identity::Authentication;
use keel_server::identity::passwords::{COSTS, PasswordThreads, Passwords};
use keel_server::{Config, Handle, Metrics, ServerParts};
use keel_wire::messages::initial_cluster::{InitialCluster, member_id};
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};
use std::pin::pin;
use std::rc::{Rc, Weak};
use std::sync::Arc;
use std::time::Duration;

/// How often a host looks after its process, also while that is paused.
const HOST_TICK: Duration = Duration::from_millis(10);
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
    name: String,
    /// The configuration of the next start.
    pub(crate) config: RefCell<Config>,
    /// The flags that it has been given.
    #[cfg(feature = "flags")]
    pub(crate) tuning: RefCell<keel_process::parser::tuning::Tuning>,
    seed: u64,
    starts: Cell<u64>,
    volume: Rc<RefCell<Volume>>,
    log: Rc<MemberLog>,
    process: RefCell<Weak<Process>>,
}

/// Lives until the host crashes, or the server ends.
struct Process {
    handle: RefCell<Option<Handle>>,
    ready: Stop,
    pause: Rc<Pause>,
    has_ended: Cell<bool>,
    log: Rc<MemberLog>,
}

impl Drop for Process {
    fn drop(&mut self) {
        // The end of the whole simulation drops its hosts from outside.
        if !self.has_ended.get() && turmoil::in_simulation() {
            self.log.fault("crash", &[]);
        }
    }
}

impl Member {
    pub(crate) fn new(
        mut config: Config,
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
        let mut volume = Volume::default();
        volume.set_sync_time(sync_time);
        Member {
            name: config.node.name.clone(),
            seed: seed ^ config.node.id.0,
            config: RefCell::new(config),
            #[cfg(feature = "flags")]
            tuning: RefCell::default(),
            starts: Cell::new(0),
            volume: Rc::new(RefCell::new(volume)),
            log: Rc::default(),
            process: RefCell::default(),
        }
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    /// Gives it the files that `etcdutl snapshot restore` would.
    pub(crate) fn restore(&self, state: &Checkpoint) {
        let config = self.config.borrow();
        let options =
            FileOptions { cluster: config.cluster.id, node: config.node.id, ..config.files };
        self.volume.borrow_mut().install(options, begin_anew(state, config.cluster.clone()));
    }

    /// The software of its host.
    pub(crate) fn start(self: &Rc<Member>) -> impl Future<Output = turmoil::Result> + use<> {
        let (handle, ready, pause, has_ended) = Default::default();
        let process = Process { handle, ready, pause, has_ended, log: Rc::clone(&self.log) };
        let (member, process) = (Rc::clone(self), Rc::new(process));
        self.process.replace(Rc::downgrade(&process));
        async move {
            let ended = member.run(&process).await;
            process.has_ended.set(true);
            ended
        }
    }

    async fn run(&self, process: &Process) -> turmoil::Result {
        let (runtime, name) = (TurmoilRuntime::new(Rc::clone(&process.pause)), self.name());
        let mut serve = pin!(process.pause.gate(self.serve(runtime.clone(), process)));
        let serve = poll_fn(|cx| {
            self.log.set_date(runtime.time().unix());
            serve.as_mut().poll(cx)
        });
        let tick = async {
            loop {
                tokio::time::sleep(HOST_TICK).await;
                process.pause.accept_if_paused();
            }
        };
        tokio::select! {
            biased;
            () = runtime.panicked() => Err(format!("{name} has panicked").into()),
            ended = serve => Ok(ended.map_err(|why| format!("{name}: {why}"))?),
            never = tick => never,
        }
    }

    async fn serve(&self, host: TurmoilRuntime, process: &Process) -> Result<(), Failure> {
        self.starts.set(self.starts.get() + 1);
        let (config, ready) = (Arc::new(self.config.borrow().clone()), process.ready.clone());
        let parts = ServerParts {
            logger: self.log.logger(host.time().clone()),
            host,
            disk: Box::new(MemoryDisk::mount(Rc::clone(&self.volume))),
            seed: self.seed ^ self.starts.get().reverse_bits(),
            metrics: Metrics::new(),
            recorder: &|_, _| Ok(None),
            descriptors: None,
            ready: Box::new(move || ready.trigger()),
            stop: Stop::new(),
            cut: Stop::new(),
        };
        let place_shard = |_| Err(Failure::new("turmoil lets only one shard listen on a port"));
        let server = keel_server::start(&config, parts, None, place_shard).await?;
        process.handle.replace(Some(server.handle.clone()));
        server.run().await
    }

    #[track_caller]
    pub(crate) fn pause(&self) {
        let Some(process) = self.process.borrow().upgrade() else {
            panic!("{} does not run, so it cannot be paused: `bounce` it first", self.name);
        };
        if process.pause.begin() {
            self.log.fault("pause", &[]);
        }
    }

    pub(crate) fn resume(&self) {
        if self.process.borrow().upgrade().is_some_and(|process| process.pause.end()) {
            self.log.fault("resume", &[]);
        }
    }

    #[track_caller]
    pub(crate) fn wipe_disk(&self) {
        let runs = self.process.borrow().strong_count() > 0;
        assert!(!runs, "{} runs, so its disk cannot be wiped: `crash` it first", self.name);
        self.volume.borrow_mut().wipe();
        self.log.fault("wipe-disk", &[]);
    }

    pub(crate) fn set_sync_time(&self, sync_time: Duration) {
        self.volume.borrow_mut().set_sync_time(sync_time);
        self.log.fault("slow-disk", &[("sync-time", go_duration(sync_time).into())]);
    }

    /// Its process, unless that is paused.
    fn active_process(&self) -> Option<Rc<Process>> {
        self.process.borrow().upgrade().filter(|process| !process.pause.is_on())
    }

    /// Whether it has reached a quorum since its start; `None` if it does not run.
    pub(crate) fn has_joined(&self) -> Option<bool> {
        self.active_process().map(|process| process.ready.is_triggered())
    }

    /// Its term, if it takes itself for the leader.
    pub(crate) fn leads_in(&self) -> Option<Term> {
        let status = self.active_process()?.handle.borrow().as_ref()?.status();
        (status.leader == status.id).then_some(status.term)
    }

    pub(crate) fn log(&self) -> String {
        self.log.text()
    }
}

/// What etcd's flags give the members of a new cluster by default, but for the cost of a password's hash.
pub(crate) fn default_configs(names: &[String]) -> Vec<Config> {
    let listed: Vec<_> = names.iter().map(|it| format!("{it}={}", url(it, PEER_PORT))).collect();
    let initial = InitialCluster::parse(&listed.join(",")).expect("the names are host names");
    let cluster = initial.cluster(CLUSTER_TOKEN_DEFAULT).expect("the names differ");
    let config = |name: &String| {
        let peer_urls = initial.urls_of(name).expect("each member is listed");
        let id = member_id(peer_urls, CLUSTER_TOKEN_DEFAULT);
        let client_urls = vec![url(name, CLIENT_PORT)];
        let node = keel_core::Config {
            name: name.clone(),
            client_urls,
            ..keel_core::Config::new(id, cluster.id)
        };
        let authentication = Authentication {
            passwords: Passwords::new(*COSTS.start(), INLINE_PASSWORD_THREADS),
            ..Authentication::new(INLINE_PASSWORD_THREADS)
        };
        Config {
            advertise_peer_urls: peer_urls.to_vec(),
            files: FileOptions {
                segment_bytes: FILE_BYTES,
                state_bytes: FILE_BYTES,
                ..FileOptions::default()
            },
            ..Config::new(name.into(), node, cluster.clone(), authentication)
        }
    };
    names.iter().map(config).collect()
}

fn url(name: &str, port: u16) -> String {
    format!("http://{name}:{port}")
}
