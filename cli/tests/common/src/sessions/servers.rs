//! The servers for a client's session: one, a second one that is independent of it, and a member that
//! joins the first.

use super::job;
use crate::server::{Server, free_addr};
use crate::tool::Tool;
use crate::wait::{such_that, within_blocking};
use std::path::{Path, PathBuf};

pub(super) struct Servers {
    etcd: PathBuf,
    server: Server,
    other: Option<Server>,
    joiner: Joiner,
}

/// The member that joins the first server.
struct Joiner {
    client: String,
    peer: String,
    running: Option<Server>,
}

impl Joiner {
    fn new() -> Joiner {
        Joiner { client: free_addr(), peer: free_addr(), running: None }
    }
}

/// A single member elects itself at once, but again if its disk takes longer than this; then terms
/// would differ from run to run.
const ELECTION: &str = "--election-timeout=10000";

/// The prefix of a comment with flags for the server.
const FLAGS: &str = "# flags: ";

impl Servers {
    /// Starts new servers; the first one has the flags that the session sets.
    pub(super) fn start(etcd: &Path, session: &str) -> Servers {
        let flags = session.lines().filter_map(|line| line.strip_prefix(FLAGS));
        let flags = flags.flat_map(str::split_whitespace);
        let flags: Vec<&str> = std::iter::once(ELECTION).chain(flags).collect();
        let server = Server::start_with(etcd, &flags);
        // A server is healthy a moment before its cluster's version is decided, which is the last
        // entry that it adds to its log by itself.
        server.wait_for_version();
        // etcdctl gives a login 2 s.
        let other = session
            .contains("OTHER")
            .then(|| Server::start_with(etcd, &[ELECTION, "--bcrypt-cost=4"]));
        Servers { etcd: etcd.to_path_buf(), server, other, joiner: Joiner::new() }
    }

    pub(super) fn endpoint(&self) -> &str {
        self.server.endpoint()
    }

    /// Addresses, and their names in a session.
    pub(super) fn names(&self) -> Vec<(&str, &'static str)> {
        let mut names = vec![
            // The longest first, since others are parts of them.
            (self.joiner.peer.as_str(), "JOINERPEER"),
            (&self.joiner.client, "JOINER"),
            (self.server.endpoint(), "ENDPOINT"),
            (self.server.peer(), "PEER"),
        ];
        names.extend(self.other.as_ref().map(|other| (other.endpoint(), "OTHER")));
        names
    }

    /// Kills the server and starts it again.
    pub(super) fn restart(&mut self) {
        self.server.respawn().ready_blocking();
    }

    /// Waits until the cluster has the server's version again, after a downgrade.
    pub(super) fn settle(&self) {
        self.server.wait_for_version();
    }

    /// Prepares another member: one that was removed cannot return at once at the same address,
    /// since its id is derived from that and the current second.
    pub(super) fn another(&mut self) {
        self.joiner = Joiner::new();
    }

    /// Starts the member that was added last, and waits until it has a name and is up to date.
    pub(super) fn join(&mut self, tool: &Path) {
        let cluster =
            format!("default=http://{},joiner=http://{}", self.server.peer(), self.joiner.peer);
        let flags = [ELECTION, "--name=joiner", "--initial-cluster-state=existing"];
        let cluster = format!("--initial-cluster={cluster}");
        let flags = [&flags[..], &[&cluster]].concat();
        let started = Server::spawn_at(&self.etcd, &flags, &self.joiner.client, &self.joiner.peer);
        self.joiner.running = Some(started);
        let started = || self.members(tool).iter().all(|member| member[1] == "started");
        let applied =
            |status: &[Vec<String>]| matches!(status, [first, joiner] if first[12] == joiner[12]);
        within_blocking(job::TIMEOUT, started).expect("the new member publishes its name");
        within_blocking(job::TIMEOUT, || such_that(self.both(tool), |it| applied(it)))
            .expect("the new member catches up");
    }

    /// The member that is not the first server.
    pub(super) fn member(&self, tool: &Path) -> String {
        let own = format!("http://{}", self.server.peer());
        let members = self.members(tool);
        let mut others = members.iter().filter(|member| member[3] != own);
        let other = others.next().unwrap_or_else(|| panic!("no member was added: {members:?}"));
        other[0].clone()
    }

    /// The member that does not lead, once both know the leader.
    pub(super) fn follower(&self, tool: &Path) -> String {
        let follower = within_blocking(job::TIMEOUT, || {
            let status = self.both(tool);
            let (leading, following): (Vec<_>, Vec<_>) =
                status.iter().partition(|member| member[8] == "true");
            match (leading.as_slice(), following.as_slice()) {
                ([_], [follower]) => Ok(follower[1].clone()),
                _ => Err(format!("{status:?}")),
            }
        });
        follower.expect("one member leads and the other follows")
    }

    /// The status of both members.
    fn both(&self, tool: &Path) -> Vec<Vec<String>> {
        let both = format!("{},{}", self.server.endpoint(), self.joiner.client);
        output(tool, &both, &["endpoint", "status"])
    }

    fn members(&self, tool: &Path) -> Vec<Vec<String>> {
        output(tool, self.server.endpoint(), &["member", "list"])
    }
}

/// The client's output, as columns.
fn output(tool: &Path, endpoints: &str, words: &[&str]) -> Vec<Vec<String>> {
    let text = Tool::new(tool).endpoints(endpoints).run(words).stdout;
    text.lines().map(|line| line.split(", ").map(String::from).collect()).collect()
}
