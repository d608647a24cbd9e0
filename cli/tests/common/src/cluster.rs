//! A cluster under test: its start, its leader, changes of its membership, and what its members agree on.

use crate::calls::{UNTIL_CAUGHT_UP, UNTIL_CONNECTED, ask, call, hash_kv, retry, status};
use crate::files::temp_dir;
use crate::server::{Launch, Server};
use crate::wait::{such_that, until};
use crate::{block_on, chosen_runtime, ours, runtimes};
use keel_load::cluster::{leader_among, numbered_member, set_initial_cluster};
use keel_wire::messages::pb::etcdserverpb as pb;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// How long the other members have to be connected before a membership change, in etcd and in keel.
pub const CONNECTED: Duration = Duration::from_secs(5);

/// How a member joins.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum JoinAs {
    /// As recommended: it catches up first, and only then votes.
    Learner,
    /// It votes from the start.
    Voter,
}

/// Servers that form a cluster.
pub struct Cluster {
    /// Its members. A test may take some out, to leave them out of the checks.
    pub members: Vec<Server>,
    dir: PathBuf,
    /// The flags for new members: those with which the first one began.
    flags: Vec<String>,
    /// Number of members so far: each has its own name and directory.
    named: usize,
}

/// Runs a test on a new cluster of keel members, on [mixed runtimes](mix_runtimes).
pub fn with_cluster(members: usize, flags: &[&str], test: impl AsyncFnOnce(&mut Cluster)) {
    let dir = temp_dir();
    let mut cluster = start_mixed(dir.path(), members, flags);
    block_on(test(&mut cluster));
}

fn start_mixed(dir: &Path, members: usize, flags: &[&str]) -> Cluster {
    let mut plan = Cluster::plan(dir, &vec![ours(); members], flags);
    mix_runtimes(plan.iter_mut());
    block_on(Cluster::launch(dir, plan))
}

impl Cluster {
    /// Starts a member with each program, below `dir`, and waits until all are healthy.
    pub async fn start(dir: &Path, binaries: &[PathBuf], flags: &[&str]) -> Cluster {
        Cluster::launch(dir, Cluster::plan(dir, binaries, flags)).await
    }

    /// What [`start`](Cluster::start) launches, without `--initial-cluster`. The members log only errors.
    pub fn plan(dir: &Path, binaries: &[PathBuf], flags: &[&str]) -> Vec<Launch> {
        binaries
            .iter()
            .zip(1..)
            .map(|(binary, number)| member(number, binary, dir).with_flags(flags))
            .collect()
    }

    /// Starts these members as one cluster, and waits until all are healthy.
    pub async fn launch(dir: &Path, mut plan: Vec<Launch>) -> Cluster {
        set_initial_cluster(&mut plan);
        let (flags, named) = (plan[0].extra.clone(), plan.len());
        let members = plan.into_iter().map(Server::spawn).collect();
        let mut cluster = Cluster { members, dir: dir.to_owned(), flags, named };
        cluster.ready().await;
        cluster
    }

    /// Waits until all members are healthy.
    pub async fn ready(&mut self) {
        for member in &mut self.members {
            member.ready().await;
        }
    }

    /// Stops one member after the other.
    pub fn stop(&mut self) {
        for member in &mut self.members {
            member.stop();
        }
    }

    /// A member's address for clients.
    pub fn addr(&self, nth: usize) -> &str {
        self.members[nth].endpoint()
    }

    /// All members' addresses for clients.
    pub fn addrs(&self) -> Vec<String> {
        self.members.iter().map(|member| member.endpoint().to_owned()).collect()
    }

    /// Waits until any member has logged a text.
    pub async fn wait_for_log(&self, text: &str) {
        let has_it = |member: &Server| member.log().contains(text);
        until(&format!("a member logs {text:?}"), async || self.members.iter().any(has_it)).await;
    }

    /// Waits for a leader, and returns its index.
    pub async fn leader(&self) -> usize {
        leader_among(&self.addrs()).await.expect("the members elect a leader")
    }

    /// Moves the leadership to a member.
    pub async fn move_leader(&self, to: usize) {
        let request = pb::MoveLeaderRequest { target_id: self.members[to].id().await };
        until(
            &format!("{} takes the leadership", self.members[to].launch.name),
            async || match self.leader().await {
                leader if leader == to => Ok(()),
                leader => Err(format!("{:?}", call(self.addr(leader), &request).await)),
            },
        )
        .await;
    }

    /// Prepares a member that is to join. The cluster has to be told of its peer URL before it starts.
    pub fn newcomer(&mut self, binary: &Path) -> Launch {
        self.named += 1;
        let others: Vec<_> = self.members.iter().map(|member| &member.launch).collect();
        member(self.named, binary, &self.dir).with_flags(&self.flags).joining(&others)
    }

    /// Adds a member, starts it, and waits until it serves as a voter.
    pub async fn add_member(&mut self, binary: &Path, first: JoinAs) {
        let (launch, is_learner) = (self.newcomer(binary), first == JoinAs::Learner);
        let add = pb::MemberAddRequest { peer_ur_ls: vec![launch.peer_url()], is_learner };
        let id = retry(self.addr(0), &add, UNTIL_CONNECTED)
            .await
            .member
            .expect("the response names the member")
            .id;
        let mut newcomer = Server::spawn(launch);
        if is_learner {
            retry(
                self.addr(0),
                &pb::MemberPromoteRequest { id },
                &[UNTIL_CAUGHT_UP, UNTIL_CONNECTED].concat(),
            )
            .await;
        }
        newcomer.ready().await;
        self.members.push(newcomer);
    }

    /// Removes the first member, which has to stop by itself.
    pub async fn remove_first_member(&mut self) {
        let mut gone = self.members.remove(0);
        let id = gone.id().await;
        until(&format!("{} is removed", gone.launch.name), async || {
            // The removal may take effect although its response is lost.
            let response = call(self.addr(0), &pb::MemberRemoveRequest { id }).await;
            let list = ask(self.addr(0), &pb::MemberListRequest::default()).await;
            such_that(response, |_| list.members.iter().all(|member| member.id != id)).map(drop)
        })
        .await;
        gone.ended().await;
        // It does not come back: its id cannot be used again.
        gone.respawn().ended().await;
    }

    /// Checks that all members have the same history up to the first one's current revision, while
    /// clients write.
    pub async fn equal_meanwhile(&self) {
        let revision = status(self.addr(0)).await.header.expect("a response has a header").revision;
        let mut hashes = Vec::new();
        for member in &self.members {
            let hash = hash_kv(member.endpoint(), revision).await;
            hashes.push((hash.hash, hash.compact_revision));
        }
        assert!(
            hashes.iter().all(|hash| *hash == hashes[0]),
            "expected equal hashes at revision {revision}: {hashes:?}"
        );
    }

    /// Waits until all members have the same revision and the same history. Returns the revision.
    pub async fn wait_until_equal(&self) -> i64 {
        let hashes = until("all members have the same revision, hash and compaction", async || {
            let mut hashes = Vec::new();
            for member in &self.members {
                let hash = hash_kv(member.endpoint(), 0).await;
                // Before 3.6 the revision is only in the response's header.
                let revision = hash.header.expect("a response has a header").revision;
                hashes.push((revision, hash.hash, hash.compact_revision));
            }
            such_that(hashes, |all| all.iter().all(|hash| *hash == all[0]))
        });
        hashes.await[0].0
    }
}

fn member(number: usize, binary: &Path, dir: &Path) -> Launch {
    numbered_member(number, binary, dir).expect("loopback has free ports")
}

/// Distributes keel members over the runtimes, unless `KEEL_RUNTIME` is set, and gives each another
/// number of shards, whatever the number of cores.
pub fn mix_runtimes<'a>(ours: impl Iterator<Item = &'a mut Launch>) {
    if chosen_runtime().is_some() {
        return;
    }
    for (nth, (launch, runtime)) in ours.zip(runtimes().into_iter().rev().cycle()).enumerate() {
        // As a variable, since a new member copies the first one's flags, and etcd has none for
        // this.
        let runtime = runtime.replace("--runtime", "ETCD_RUNTIME");
        launch.under = vec![String::from("env"), runtime, format!("GOMAXPROCS={}", nth + 1)];
    }
}
