//! A host: its program, its flags, its disk and its process.

use keel_testing::http::http_get;
use keel_testing::server::{Launch, Server, free_addr};
use keel_testing::tool::{Tool, ToolOutput};
use keel_testing::{files, ours, releases};
use keel_wire::messages::autopilot::{STATUS_PATH, StatusPage};
use std::path::Path;

/// The sources restore a snapshot with the token of the first cluster, which brings back its ids.
const TOKEN: &str = "--initial-cluster-token=twins";
/// Idle members spend their CPU time on heartbeats. A shorter election timeout does not last on a busy machine.
const FLAGS: [&str; 5] = [
    TOKEN,
    "--heartbeat-interval=200",
    "--election-timeout=1000",
    "--unsafe-no-fsync",
    "--log-level=info",
];
const LINES_SHOWN: usize = 12;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Program {
    Etcd,
    Keel,
    /// keel, with the URLs of `--initial-cluster` as its `--autopilot-peers`, as one template for both would give.
    Autopilot,
}

/// A member's name and peer URL.
pub(super) type Peer = (String, String);

pub(super) struct Host {
    /// What it runs from its next start on.
    pub(super) program: Program,
    /// Its `--initial-cluster` from its next start on.
    pub(super) peers: Vec<Peer>,
    /// Its addresses, its directory and its `--initial-cluster-state`.
    pub(super) launch: Launch,
    /// Its newest process, running or not.
    server: Option<Server>,
}

impl Host {
    pub(super) fn new(name: &str, program: Program, dir: &Path) -> Host {
        let launch = Launch::at(name, &ours(), &dir.join(name), &free_addr(), &free_addr());
        files::create_dir_all(&launch.dir);
        Host { program, peers: Vec::new(), launch: launch.with_flags(&FLAGS), server: None }
    }

    pub(super) fn as_peer(&self) -> Peer {
        (self.launch.name.clone(), self.launch.peer_url())
    }

    /// Starts or restarts it, with further flags for this start only.
    pub(super) async fn start(&mut self, flags: &[&str]) {
        self.stop().await;
        let mut launch = self.launch.clone().with_flags(flags);
        launch.cluster = self.initial_cluster();
        match self.program {
            Program::Etcd => launch.binary.clone_from(&releases::newest().etcd),
            Program::Keel => {}
            Program::Autopilot => {
                let urls: Vec<_> = self.peers.iter().map(|(_, url)| url.as_str()).collect();
                let peers = format!("--autopilot-peers={}", urls.join(","));
                launch.add_flags(&[peers.as_str(), "--autopilot-name=twins"]);
            }
        }
        self.server = Some(Server::spawn(launch));
    }

    /// Starts it as it was started last.
    pub(super) fn boot(&mut self) {
        self.server.as_mut().expect("a host that boots again has run").respawn();
    }

    pub(super) async fn stop(&mut self) {
        if let Some(server) = &mut self.server {
            server.terminate().await;
        }
    }

    pub(super) fn kill(&mut self) {
        if let Some(server) = &mut self.server {
            server.kill();
        }
    }

    pub(super) fn runs(&mut self) -> bool {
        self.server.as_mut().is_some_and(|server| !server.has_ended())
    }

    pub(super) fn erase(&self) {
        if self.launch.data_dir().exists() {
            files::remove_dir_all(self.launch.data_dir());
        }
    }

    /// The etcdctl that came with its program.
    pub(super) fn etcdctl(&self) -> Tool {
        self.tool("etcdctl", &releases::newest().etcdctl).endpoints(&self.launch.client)
    }

    pub(super) fn restore(&self, snapshot: &Path) -> ToolOutput {
        let (name, url) = self.as_peer();
        self.tool("etcdutl", &releases::newest().etcdutl).run(&format!(
            "snapshot restore {} --data-dir={} --name={name} --initial-advertise-peer-urls={url} \
             --initial-cluster={} {TOKEN}",
            snapshot.display(),
            self.launch.data_dir().display(),
            self.initial_cluster(),
        ))
    }

    /// What it tells an operator: the last line of a process that has ended, or else what it waits for.
    pub(super) fn message(&mut self) -> String {
        if !self.runs() {
            return self.log().lines().last().unwrap_or_default().to_owned();
        }
        let page = || {
            let response = http_get(&self.launch.client, STATUS_PATH)?;
            serde_json::from_str::<StatusPage>(response.split_once("\r\n\r\n")?.1).ok()
        };
        if self.program == Program::Autopilot {
            return page().unwrap_or_default().activity;
        }
        let tells = |line: &&str| ["waiting for", "the alarm"].iter().any(|it| line.contains(it));
        self.log().lines().rfind(tells).unwrap_or_default().to_owned()
    }

    /// Its state and the end of its log, for a failure.
    pub(super) fn describe(&mut self) -> String {
        let state =
            if self.runs() { format!("runs: {}", self.message()) } else { "is down".into() };
        let (log, (name, url)) = (self.log(), self.as_peer());
        let lines: Vec<_> = log.lines().collect();
        let last = lines[lines.len().saturating_sub(LINES_SHOWN)..].join("\n");
        format!("--- {name} ({:?}, {url}) {state}\n{last}\n", self.program)
    }

    fn log(&self) -> String {
        self.server.as_ref().map(Server::log).unwrap_or_default()
    }

    fn tool(&self, name: &str, etcds: &Path) -> Tool {
        if self.program == Program::Etcd { Tool::new(etcds) } else { Tool::ours(name) }
    }

    fn initial_cluster(&self) -> String {
        let entries: Vec<_> =
            self.peers.iter().map(|(name, url)| format!("{name}={url}")).collect();
        entries.join(",")
    }
}
