//! A cluster whose members are processes.

use super::http2::{Method, once};
use super::process::{Launch, Server, Usage, free_addr};
use keel_wire::messages::pb::etcdserverpb as pb;
use prost::Message;
use std::io;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Delay between two questions for the leader.
const PAUSE: Duration = Duration::from_millis(5);
/// Timeout for an election, after which the cluster counts as broken.
const PATIENCE: Duration = Duration::from_secs(30);

/// A cluster that this tool started.
#[derive(Debug)]
pub struct Cluster {
    /// Its members.
    pub members: Vec<Server>,
    dir: PathBuf,
    extra: Vec<String>,
    /// Number of members started so far: each has its own name and directory.
    started: usize,
}

impl Cluster {
    /// Starts a member with each program, on loopback, with its data in a directory below `dir`,
    /// and waits until all are healthy.
    pub async fn start(
        dir: &Path,
        binaries: &[PathBuf],
        cpus: Option<&str>,
        extra: &[String],
    ) -> io::Result<Cluster> {
        Cluster::launch(dir, Cluster::plan(dir, binaries, cpus, extra)?).await
    }

    /// What [`start`](Cluster::start) launches, without `--initial-cluster`.
    pub fn plan(
        dir: &Path,
        binaries: &[PathBuf],
        cpus: Option<&str>,
        extra: &[String],
    ) -> io::Result<Vec<Launch>> {
        let addrs = || -> io::Result<_> { Ok((free_addr()?, free_addr()?)) };
        let addrs: Vec<(String, String)> =
            binaries.iter().map(|_| addrs()).collect::<Result<_, _>>()?;
        let launches = binaries.iter().zip(addrs).enumerate();
        let launch = |(nth, (binary, (client, peer))): (usize, (&PathBuf, _))| Launch {
            name: format!("m{}", nth + 1),
            binary: binary.clone(),
            dir: dir.join(format!("m{}", nth + 1)),
            cpus: cpus.map(str::to_owned),
            client,
            peer,
            cluster: String::new(),
            state: "new",
            extra: extra.to_vec(),
            under: Vec::new(),
        };
        Ok(launches.map(launch).collect())
    }

    /// Starts members from their descriptions, to which it adds `--initial-cluster`, and waits
    /// until all are healthy.
    pub async fn launch(dir: &Path, mut launches: Vec<Launch>) -> io::Result<Cluster> {
        let all: Vec<String> =
            launches.iter().map(|one| format!("{}={}", one.name, one.peer_url())).collect();
        for launch in &mut launches {
            launch.cluster = all.join(",");
            std::fs::create_dir_all(&launch.dir)?;
        }
        let extra = launches.first().map(|one| one.extra.clone()).unwrap_or_default();
        let started = launches.len();
        let members = launches.into_iter().map(Server::launch).collect::<Result<_, _>>()?;
        let mut cluster = Cluster { members, dir: dir.to_path_buf(), extra, started };
        for member in &mut cluster.members {
            member.ready().await?;
        }
        Ok(cluster)
    }

    /// Stops one member after the other.
    pub fn stop(&mut self) -> io::Result<()> {
        self.members.iter_mut().try_for_each(Server::stop)
    }

    /// Prepares a member that is to join. The cluster has to be told of its peer URL before it
    /// starts.
    pub fn newcomer(&mut self, binary: &Path) -> io::Result<Launch> {
        self.started += 1;
        let name = format!("m{}", self.started);
        let dir = self.dir.join(&name);
        std::fs::create_dir_all(&dir)?;
        let peer = free_addr()?;
        let mut all: Vec<String> = self
            .members
            .iter()
            .map(|one| format!("{}={}", one.name, one.launched().peer_url()))
            .collect();
        let mut launch = Launch {
            name,
            binary: binary.to_path_buf(),
            dir,
            cpus: None,
            client: free_addr()?,
            peer,
            cluster: String::new(),
            state: "existing",
            extra: self.extra.clone(),
            under: Vec::new(),
        };
        all.push(format!("{}={}", launch.name, launch.peer_url()));
        launch.cluster = all.join(",");
        Ok(launch)
    }

    /// The client addresses of its members.
    #[must_use]
    pub fn addrs(&self) -> Vec<String> {
        self.members.iter().map(|member| member.addr.clone()).collect()
    }

    /// The sum of its members' resource usage.
    pub fn usage(&self) -> io::Result<Usage> {
        let mut sum = Usage::default();
        for member in &self.members {
            let one = member.usage()?;
            sum.cpu += one.cpu;
            sum.resident += one.resident;
            sum.anonymous += one.anonymous;
            sum.descriptors += one.descriptors;
        }
        Ok(sum)
    }
}

/// The index of the member that leads.
pub async fn leader(cluster: &Cluster) -> io::Result<usize> {
    let begun = Instant::now();
    let method = Method::new("/etcdserverpb.Maintenance/Status");
    while begun.elapsed() < PATIENCE {
        for (nth, member) in cluster.members.iter().enumerate() {
            let Ok(answer) = once(&member.addr, &method, &[]).await else { continue };
            let status = pb::StatusResponse::decode(answer).map_err(io::Error::other)?;
            let me = status.header.unwrap_or_default().member_id;
            if status.leader != 0 && status.leader == me {
                return Ok(nth);
            }
        }
        tokio::time::sleep(PAUSE).await;
    }
    Err(io::Error::other("the cluster has no leader"))
}
