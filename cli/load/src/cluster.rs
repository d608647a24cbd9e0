//! A cluster whose members are processes.

use super::deadline::Deadline;
use super::process::{Launch, POLL_INTERVAL, Server, Usage};
use super::rpc::call;
use keel_wire::messages::pb::etcdserverpb as pb;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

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
        let launch = |(binary, number): (&PathBuf, usize)| {
            let launch = numbered_member(number, binary, dir)?.with_flags(extra);
            Ok(Launch { cpus: cpus.map(str::to_owned), ..launch })
        };
        binaries.iter().zip(1..).map(launch).collect()
    }

    /// Starts members from their descriptions, to which it adds `--initial-cluster`, and waits
    /// until all are healthy.
    pub async fn launch(dir: &Path, mut launches: Vec<Launch>) -> io::Result<Cluster> {
        set_initial_cluster(&mut launches);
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
        let launch = numbered_member(self.started, binary, &self.dir)?.with_flags(&self.extra);
        std::fs::create_dir_all(&launch.dir)?;
        Ok(launch.joining(&self.members.iter().map(Server::launched).collect::<Vec<_>>()))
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
    leader_among(&cluster.addrs()).await
}

/// Waits until the member at one of these addresses leads, and returns its index.
pub async fn leader_among(addrs: &[String]) -> io::Result<usize> {
    let deadline = Deadline::new(PATIENCE, POLL_INTERVAL);
    loop {
        for (nth, addr) in addrs.iter().enumerate() {
            let Ok(status) = call(addr, &pb::StatusRequest {}).await else { continue };
            let me = status.header.unwrap_or_default().member_id;
            if status.leader != 0 && status.leader == me {
                return Ok(nth);
            }
        }
        if !deadline.tick().await {
            return Err(io::Error::other("the cluster has no leader"));
        }
    }
}

/// The member `m1`, `m2` and so on, on free ports and in its own directory below `dir`.
pub fn numbered_member(number: usize, binary: &Path, dir: &Path) -> io::Result<Launch> {
    let name = format!("m{number}");
    Launch::on_free_ports(&name, binary, &dir.join(&name))
}

/// Gives each member an `--initial-cluster` that names them all.
pub fn set_initial_cluster(launches: &mut [Launch]) {
    let all = launches.iter().map(Launch::cluster_entry).collect::<Vec<_>>().join(",");
    for launch in launches {
        launch.cluster.clone_from(&all);
    }
}
