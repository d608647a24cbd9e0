//! A server process under load: started, pinned, measured and stopped.

use super::ports::ClaimedPorts;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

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
    /// The only member of a new cluster, on free ports.
    #[doc(hidden)]
    pub fn alone(binary: &Path, dir: &Path, extra: &[String]) -> io::Result<Launch> {
        let (client, peer) = (free_addr()?, free_addr()?);
        Ok(Launch {
            name: String::from("bench"),
            binary: binary.to_path_buf(),
            dir: dir.to_path_buf(),
            cpus: None,
            client,
            cluster: format!("bench=http://{peer}"),
            peer,
            state: "new",
            extra: extra.to_vec(),
            under: Vec::new(),
        })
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
    #[doc(hidden)]
    #[must_use]
    pub fn command(&self) -> Command {
        let Launch { name, binary, dir, cpus, client, cluster, state, extra, under, .. } = self;
        let (client, peer) = (format!("http://{client}"), self.peer_url());
        let mut words = under.clone();
        if let Some(cpus) = cpus {
            words.extend(["taskset", "-c", cpus].map(String::from));
        }
        words.push(binary.display().to_string());
        let mut command = Command::new(&words[0]);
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
            .arg(dir.join("data"))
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
    child: Child,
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
    #[doc(hidden)]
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
        let launch = Launch { cpus: cpus.map(str::to_owned), ..Launch::alone(binary, dir, extra)? };
        let mut server = Server::launch(launch)?;
        name.clone_into(&mut server.name);
        server.ready().await?;
        Ok(server)
    }

    /// Starts a member without waiting for it.
    pub fn launch(launch: Launch) -> io::Result<Server> {
        let child = spawn(&launch)?;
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
        self.child.kill()?;
        self.child.wait()?;
        Ok(())
    }

    /// Starts it again on its directory after [`stop`](Server::stop) or [`kill`](Server::kill), and
    /// waits until it is healthy.
    pub async fn revive(&mut self) -> io::Result<()> {
        self.relaunch()?;
        self.ready().await
    }

    /// Starts it again without waiting for it.
    pub fn relaunch(&mut self) -> io::Result<()> {
        self.child = spawn(&self.launch)?;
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
        fs::read_to_string(self.launch.dir.join("stderr")).unwrap_or_default()
    }

    /// Waits until it is healthy.
    pub async fn ready(&mut self) -> io::Result<()> {
        let begun = Instant::now();
        while begun.elapsed() < Duration::from_secs(120) {
            if let Some(status) = self.child.try_wait()? {
                let log = self.last_words();
                return Err(io::Error::other(format!("{} ended: {status}\n{log}", self.name)));
            }
            if healthy(&self.addr).await.unwrap_or(false) {
                return Ok(());
            }
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        Err(io::Error::other(format!("{} is not healthy after two minutes", self.name)))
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
        self.signal("TERM")?;
        self.child.wait()?;
        Ok(())
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        // It may have ended already: then there is nothing to kill.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

fn spawn(launch: &Launch) -> io::Result<Child> {
    launch
        .command()
        .stdin(Stdio::null())
        .stdout(Stdio::null())
        .stderr(fs::File::create(launch.dir.join("stderr"))?)
        .spawn()
}

/// A loopback address that is not in use, and was not returned before, in this process or in another one
/// that still runs.
pub fn free_addr() -> io::Result<String> {
    static PORTS: Mutex<ClaimedPorts> = Mutex::new(ClaimedPorts::new());
    let port = PORTS.lock().unwrap_or_else(PoisonError::into_inner).take()?;
    Ok(format!("127.0.0.1:{port}"))
}

/// One `GET /health` over HTTP/1.1.
async fn healthy(addr: &str) -> io::Result<bool> {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let mut socket = tokio::net::TcpStream::connect(addr).await?;
    socket.write_all(b"GET /health HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n").await?;
    let mut answer = Vec::new();
    socket.read_to_end(&mut answer).await?;
    Ok(answer.windows(6).any(|w| w == b"\"true\""))
}
