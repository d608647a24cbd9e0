//! A server process under load: started, pinned, measured and stopped.

use super::child::{OwnedProcess, Signal};
use super::deadline::Deadline;
use super::ports::ClaimedPorts;
use super::rpc::call;
use keel_wire::messages::pb::etcdserverpb as pb;
use std::ffi::OsStr;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Command, ExitStatus, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

/// How long a server may take to become healthy.
const START_TIMEOUT: Duration = Duration::from_secs(120);
/// Short, because the benchmark measures starts and elections.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// How to start a server.
#[derive(Clone, Debug)]
pub struct Launch {
    /// etcd's `--name`.
    pub name: String,
    /// Path of the program.
    pub binary: PathBuf,
    /// Directory for its data and its standard error.
    pub dir: PathBuf,
    /// The cores to pin it to, in taskset's format.
    pub cpus: Option<String>,
    /// `host:port` for clients.
    pub client: String,
    /// `host:port` for peers.
    pub peer: String,
    /// etcd's `--initial-cluster`; empty if the members are discovered.
    pub cluster: String,
    /// etcd's `--initial-cluster-state`.
    pub state: &'static str,
    /// Further arguments.
    pub extra: Vec<String>,
    /// Words before the program, such as `ip netns exec …`.
    pub under: Vec<String>,
}

impl Launch {
    /// A member of a new cluster at these addresses, without `--initial-cluster`.
    #[must_use]
    pub fn at(name: &str, binary: &Path, dir: &Path, client: &str, peer: &str) -> Launch {
        Launch {
            name: name.to_owned(),
            binary: binary.to_path_buf(),
            dir: dir.to_path_buf(),
            cpus: None,
            client: client.to_owned(),
            peer: peer.to_owned(),
            cluster: String::new(),
            state: "new",
            extra: Vec::new(),
            under: Vec::new(),
        }
    }

    /// A member of a new cluster on free ports, without `--initial-cluster`.
    pub fn on_free_ports(name: &str, binary: &Path, dir: &Path) -> io::Result<Launch> {
        Ok(Launch::at(name, binary, dir, &free_addr()?, &free_addr()?))
    }

    /// Makes it the only member of its cluster.
    #[must_use]
    pub fn alone(self) -> Launch {
        Launch { cluster: self.cluster_entry(), ..self }
    }

    /// Makes it join a running cluster of these members.
    #[must_use]
    pub fn joining(self, members: &[&Launch]) -> Launch {
        let all = members.iter().copied().chain([&self]).map(Launch::cluster_entry);
        Launch { cluster: all.collect::<Vec<_>>().join(","), state: "existing", ..self }
    }

    /// Adds flags. Of two with the same name, the later one counts.
    pub fn add_flags(&mut self, flags: &[impl AsRef<str>]) {
        for flag in flags {
            self.extra.push(flag.as_ref().to_owned());
        }
    }

    /// Like [`add_flags`](Launch::add_flags), by value.
    #[must_use]
    pub fn with_flags(mut self, flags: &[impl AsRef<str>]) -> Launch {
        self.add_flags(flags);
        self
    }

    /// Adds a command that runs the program, such as `env NAME=value`.
    #[must_use]
    pub fn wrapped_in(mut self, words: &[impl AsRef<str>]) -> Launch {
        for word in words {
            self.under.push(word.as_ref().to_owned());
        }
        self
    }

    /// Its data directory.
    #[must_use]
    pub fn data_dir(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// The file with the output of its newest process.
    #[must_use]
    pub fn log_file(&self) -> PathBuf {
        self.dir.join("stderr")
    }

    /// Its entry in `--initial-cluster`.
    pub(crate) fn cluster_entry(&self) -> String {
        format!("{}={}", self.name, self.peer_url())
    }

    /// Its peer URL, with TLS if it has a certificate for peers.
    #[must_use]
    pub fn peer_url(&self) -> String {
        let secures = |flag: &String| {
            flag.starts_with("--peer-cert-file") || flag.starts_with("--peer-auto-tls")
        };
        let scheme = if self.extra.iter().any(secures) { "https" } else { "http" };
        format!("{scheme}://{}", self.peer)
    }

    /// The command that starts it.
    #[must_use]
    pub fn command(&self) -> Command {
        let Launch { name, binary, cpus, client, cluster, state, extra, under, .. } = self;
        let (client, peer) = (format!("http://{client}"), self.peer_url());
        let mut words: Vec<&OsStr> = under.iter().map(OsStr::new).collect();
        if let Some(cpus) = cpus {
            words.extend(["taskset", "-c", cpus].map(OsStr::new));
        }
        words.push(binary.as_os_str());
        let mut command = Command::new(words[0]);
        if extra.iter().any(|flag| flag.starts_with("--runtime")) {
            // A flag that is set twice is an error, and etcd does not know this one.
            command.env_remove("ETCD_RUNTIME");
        }
        command.args(&words[1..]);
        if !cluster.is_empty() {
            command.args(["--initial-cluster", cluster]);
        }
        command
            .args(["--name", name, "--log-level", "error"])
            .arg("--data-dir")
            .arg(self.data_dir())
            .args(["--listen-client-urls", &client, "--advertise-client-urls", &client])
            .args(["--listen-peer-urls", &peer, "--initial-advertise-peer-urls", &peer])
            .args(["--initial-cluster-state", state])
            .args(extra);
        command
    }
}

/// A server that this tool started.
#[derive(Debug)]
pub struct Server {
    /// Its name in the table.
    pub name: String,
    /// `host:port` for clients.
    pub addr: String,
    launch: Launch,
    child: OwnedProcess,
}

/// The resources that a process has used so far.
#[derive(Clone, Copy, Debug, Default)]
pub struct Usage {
    /// User and system time, in seconds.
    pub cpu: f64,
    /// Resident memory, in bytes.
    pub resident: u64,
    /// The part of it that is anonymous, in bytes.
    pub anonymous: u64,
    /// Number of open files and sockets.
    pub descriptors: usize,
}

impl Usage {
    /// The usage of the process with this id.
    pub fn of(pid: u32) -> io::Result<Usage> {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;
        // The name in parentheses may contain anything; the numbers follow it.
        let fields: Vec<&str> =
            stat.rsplit(')').next().unwrap_or("").split_ascii_whitespace().collect();
        let ticks = |at: usize| fields.get(at).and_then(|f| f.parse::<f64>().ok()).unwrap_or(0.0);
        let cpu = (ticks(11) + ticks(12)) / 100.0;
        let status = fs::read_to_string(format!("/proc/{pid}/status"))?;
        let bytes = |name: &str| {
            let line = status.lines().find(|line| line.starts_with(name))?;
            Some(line.split_ascii_whitespace().nth(1)?.parse::<u64>().ok()? * 1024)
        };
        let resident = bytes("VmRSS:").unwrap_or(0);
        let anonymous = bytes("RssAnon:").unwrap_or(0);
        let descriptors = fs::read_dir(format!("/proc/{pid}/fd"))?.count();
        Ok(Usage { cpu, resident, anonymous, descriptors })
    }
}

impl Server {
    /// Starts `binary` on free ports with its data in `dir`, pinned to `cpus` if given, and waits
    /// until it is healthy.
    pub async fn start(
        name: &str,
        binary: &Path,
        dir: &Path,
        cpus: Option<&str>,
        extra: &[String],
    ) -> io::Result<Server> {
        let mut launch = Launch::on_free_ports("bench", binary, dir)?.with_flags(extra).alone();
        launch.cpus = cpus.map(str::to_owned);
        let mut server = Server::launch(launch)?;
        name.clone_into(&mut server.name);
        server.ready().await?;
        Ok(server)
    }

    /// Starts a member without waiting for it.
    pub fn launch(launch: Launch) -> io::Result<Server> {
        Server::launch_with(launch.command(), launch)
    }

    /// The same with a changed [command](Launch::command), for this start only.
    pub fn launch_with(command: Command, launch: Launch) -> io::Result<Server> {
        let child = spawn(command, &launch)?;
        let (name, addr) = (launch.name.clone(), launch.client.clone());
        Ok(Server { name, addr, launch, child })
    }

    /// How it was started.
    #[must_use]
    pub fn launched(&self) -> &Launch {
        &self.launch
    }

    /// Stops it gracefully and starts it again; returns how long the start took.
    pub async fn restart(&mut self) -> io::Result<Duration> {
        self.stop()?;
        let begun = Instant::now();
        self.revive().await?;
        Ok(begun.elapsed())
    }

    /// Kills it, as a power cut would, and waits until it is gone.
    pub fn kill(&mut self) -> io::Result<()> {
        self.child.kill()
    }

    /// Starts it again on its directory after [`stop`](Server::stop) or [`kill`](Server::kill), and
    /// waits until it is healthy.
    pub async fn revive(&mut self) -> io::Result<()> {
        self.relaunch()?;
        self.ready().await
    }

    /// Starts it again without waiting for it.
    pub fn relaunch(&mut self) -> io::Result<()> {
        self.child = spawn(self.launch.command(), &self.launch)?;
        Ok(())
    }

    /// Sends it a signal by its name: `STOP`, `CONT`, `TERM`.
    pub fn signal(&self, name: &str) -> io::Result<()> {
        let pid = self.child.id().to_string();
        Command::new("kill").args(["-s", name, &pid]).status().map(drop)
    }

    /// Whether it has ended by itself.
    pub fn has_ended(&mut self) -> io::Result<bool> {
        Ok(self.child.try_wait()?.is_some())
    }

    /// What it wrote to standard error.
    #[must_use]
    pub fn last_words(&self) -> String {
        fs::read_to_string(self.launch.log_file()).unwrap_or_default()
    }

    /// Waits until it is healthy.
    pub async fn ready(&mut self) -> io::Result<()> {
        let deadline = Deadline::new(START_TIMEOUT, POLL_INTERVAL);
        loop {
            if let Some(status) = self.child.try_wait()? {
                let log = self.last_words();
                return Err(io::Error::other(format!("{} ended: {status}\n{log}", self.name)));
            }
            if healthy(&self.addr).await.unwrap_or(false) {
                return Ok(());
            }
            if !deadline.tick().await {
                return Err(io::Error::other(format!(
                    "{} is not healthy after two minutes",
                    self.name
                )));
            }
        }
    }

    /// Its process.
    #[must_use]
    pub fn process(&self) -> &OwnedProcess {
        &self.child
    }

    /// Its exit status, if it has ended.
    pub fn exit_status(&mut self) -> io::Result<Option<ExitStatus>> {
        self.child.try_wait()
    }

    /// Its process id.
    #[must_use]
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Its resource usage so far.
    pub fn usage(&self) -> io::Result<Usage> {
        Usage::of(self.child.id())
    }

    /// Stops it gracefully and waits for its end.
    pub fn stop(&mut self) -> io::Result<()> {
        self.child.signal(Signal::TERM);
        self.child.wait_blocking().map(drop)
    }
}

fn spawn(mut command: Command, launch: &Launch) -> io::Result<OwnedProcess> {
    fs::create_dir_all(&launch.dir)?;
    let log = fs::File::create(launch.log_file())?;
    OwnedProcess::spawn(command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log))
}

/// A loopback address that is not in use, and was not returned before, in this process or in another one
/// that still runs.
pub fn free_addr() -> io::Result<String> {
    static PORTS: Mutex<ClaimedPorts> = Mutex::new(ClaimedPorts::new());
    let port = PORTS.lock().unwrap_or_else(PoisonError::into_inner).take()?;
    Ok(format!("127.0.0.1:{port}"))
}

/// One `GET /health` over HTTP/1.1, or a linearizable read at a port that only has gRPC.
async fn healthy(addr: &str) -> io::Result<bool> {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    // A server of HTTP/2 begins with such a frame.
    const FRAME_TYPE_AT: usize = 3;
    const SETTINGS: u8 = 4;
    let mut socket = tokio::net::TcpStream::connect(addr).await?;
    socket.write_all(b"GET /health HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n").await?;
    let mut answer = Vec::new();
    // A server of HTTP/2 resets the connection after its first frame.
    let ended = socket.read_to_end(&mut answer).await;
    if answer.get(FRAME_TYPE_AT) == Some(&SETTINGS) {
        let read = pb::RangeRequest { key: "health".into(), ..Default::default() };
        return Ok(call(addr, &read).await.is_ok());
    }
    ended?;
    Ok(answer.windows(6).any(|w| w == b"\"true\""))
}
