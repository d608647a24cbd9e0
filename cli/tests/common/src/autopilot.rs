//! Members with the autopilot, handled as a supervisor does: processes and volumes come and go, and no command
//! changes the membership.

use crate::calls::{ask, call, put_request, range_request};
use crate::cluster::{Cluster, mix_runtimes};
use crate::files::{self, temp_dir};
use crate::http::http_get;
use crate::ours;
use crate::server::{Launch, Server, show_log};
use crate::tool::{Tool, ToolOutput, etcdctl};
use crate::wait::{Observation, TIMEOUT, fail, such_that, within};
use keel_wire::messages::autopilot::{STATUS_PATH, StatusPage};
use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;
use tempfile::TempDir;

/// The autopilot's pace follows from these.
const QUICK: [&str; 3] = ["--heartbeat-interval=50", "--election-timeout=500", "--log-level=info"];

/// Addresses and volumes, each with or without a process.
pub struct Places {
    /// The size that members declare from their next start on.
    pub size: usize,
    /// How each is started, without the autopilot's flags.
    pub launches: Vec<Launch>,
    servers: Vec<Option<Server>>,
    /// Has the volumes.
    pub dir: TempDir,
}

impl Places {
    /// So many places on both runtimes, of which the first `size` are declared.
    pub fn new(count: usize, size: usize) -> Places {
        let dir = temp_dir();
        let mut launches = Cluster::plan(dir.path(), &vec![ours(); count], &QUICK);
        mix_runtimes(launches.iter_mut());
        Places { size, launches, servers: (0..count).map(|_| None).collect(), dir }
    }

    /// Gives all members further flags, from their next start on.
    pub fn add_flags(&mut self, flags: &[impl AsRef<str>]) {
        for launch in &mut self.launches {
            launch.add_flags(flags);
        }
    }

    /// Starts the declared members, and waits until their cluster is at rest.
    pub async fn start_all(&mut self) -> StatusPage {
        (0..self.size).for_each(|nth| self.start(nth));
        self.at_rest().await
    }

    /// Starts a member without waiting for it.
    pub fn start(&mut self, nth: usize) {
        let urls: Vec<_> = self.launches.iter().map(Launch::peer_url).collect();
        let mut launch = self.launches[nth].clone();
        launch.extra.push(format!("--autopilot-peers={}", urls.join(",")));
        launch.extra.push(format!("--autopilot-size={}", self.size));
        self.launch(nth, launch);
    }

    /// The same with these places as its peers.
    pub fn start_among(&mut self, nth: usize, peers: &[usize]) {
        let urls: Vec<_> = peers.iter().map(|it| self.launches[*it].peer_url()).collect();
        let flag = format!("--autopilot-peers={}", urls.join(","));
        self.launch(nth, self.launches[nth].clone().with_flags(&[flag]));
    }

    /// Starts any program at a place.
    pub fn launch(&mut self, nth: usize, launch: Launch) {
        assert!(self.servers[nth].is_none(), "{} runs", launch.name);
        self.servers[nth] = Some(Server::spawn(launch));
    }

    /// Asks a member to stop, and waits for its end.
    pub async fn stop(&mut self, nth: usize) {
        self.servers[nth].take().expect("a member that is stopped was started").terminate().await;
    }

    /// Kills a member.
    pub fn kill(&mut self, nth: usize) {
        self.servers[nth].take().expect("a member that is killed was started").assert_runs();
    }

    /// Kills a member, and deletes its volume.
    pub fn lose(&mut self, nth: usize) {
        self.kill(nth);
        files::remove_dir_all(self.data(nth));
    }

    /// Restarts the members that run, the last one first, each when the one before is ready or not declared.
    pub async fn roll(&mut self, members: std::ops::Range<usize>) {
        for nth in members.rev() {
            self.stop(nth).await;
            self.start(nth);
            let is_back = || match nth < self.size {
                true => self.answers(nth, "/readyz"),
                false => self.page(nth).is_some_and(|page| !page.cluster.is_empty()),
            };
            self.until("the restarted member is back", is_back).await;
        }
    }

    /// Whether the process that was started there still runs.
    pub fn runs(&mut self, nth: usize) -> bool {
        let server = self.servers[nth].as_mut();
        server.is_some_and(|server| !server.has_ended())
    }

    /// A member's address for clients.
    pub fn addr(&self, nth: usize) -> &str {
        &self.launches[nth].client
    }

    /// A member's data directory.
    pub fn data(&self, nth: usize) -> PathBuf {
        self.launches[nth].data_dir()
    }

    /// What the newest process at a place has logged.
    pub fn log(&self, nth: usize) -> String {
        fs::read_to_string(self.launches[nth].log_file()).unwrap_or_default()
    }

    /// Whether a page of a member has the status 200.
    pub fn answers(&self, nth: usize, path: &str) -> bool {
        http_get(self.addr(nth), path).is_some_and(|response| response.starts_with("HTTP/1.1 200"))
    }

    /// The autopilot's page of a member, if it answers.
    pub fn page(&self, nth: usize) -> Option<StatusPage> {
        let response = http_get(self.addr(nth), STATUS_PATH)?;
        serde_json::from_str(response.split_once("\r\n\r\n")?.1).ok()
    }

    /// Waits until a member's page says something.
    pub async fn shows(
        &self,
        nth: usize,
        what: &str,
        says: impl Fn(&StatusPage) -> bool,
    ) -> StatusPage {
        self.until(what, || self.page(nth).filter(&says)).await
    }

    /// Waits until a member's activity contains a text.
    pub async fn waits_for(&self, nth: usize, text: &str) -> StatusPage {
        self.shows(nth, text, |page| page.activity.contains(text)).await
    }

    /// Waits until all declared members are ready, and say that their cluster is as declared.
    pub async fn at_rest(&self) -> StatusPage {
        let rests = |nth| {
            let page = self.page(nth)?;
            let is_whole = [page.size, page.voters, page.healthy_voters] == [self.size; 3];
            (is_whole && page.activity.is_empty() && self.answers(nth, "/readyz")).then_some(page)
        };
        let all = || (0..self.size).map(rests).collect::<Option<Vec<_>>>()?.pop();
        self.until("the cluster is at rest", all).await
    }

    /// The id that a page lists at a place, and its role.
    pub fn listed<'a>(&self, page: &'a StatusPage, nth: usize) -> (&'a str, &'a str) {
        let url = self.launches[nth].peer_url();
        let member = page.members.iter().find(|member| member.url == url);
        member.map_or(("", "none"), |member| (&member.id, &member.role))
    }

    /// Like [`until`](crate::wait::until), and a failure shows the autopilot's page of each member.
    pub async fn until<O: Observation>(&self, what: &str, mut poll: impl FnMut() -> O) -> O::Value {
        within(TIMEOUT, async || poll()).await.unwrap_or_else(|seen| {
            for (nth, launch) in self.launches.iter().enumerate() {
                eprintln!("{}: {:?}", launch.name, self.page(nth));
                // A running member shows its log when it is dropped.
                if self.servers[nth].is_none() {
                    show_log(
                        &launch.name,
                        &std::fs::read_to_string(launch.log_file()).unwrap_or_default(),
                    );
                }
            }
            fail(what, &seen)
        })
    }

    /// etcdctl for these members.
    pub fn etcdctl(&self, members: &[usize]) -> Tool {
        etcdctl(&members.iter().map(|nth| self.addr(*nth)).collect::<Vec<_>>().join(","))
    }

    /// Runs etcdctl for these members.
    pub fn ctl(&self, members: &[usize], words: &str) -> ToolOutput {
        self.etcdctl(members).run(words)
    }

    /// Repeats a command of etcdctl at a member until it prints a text.
    pub async fn wait_for_output(&self, nth: usize, words: &str, part: &str) {
        let prints = || such_that(self.ctl(&[nth], words), |it| it.printed().contains(part));
        self.until(&format!("`etcdctl {words}` prints {part:?}"), prints).await;
    }
}

/// Clients that write new keys, slowly, and remember those that were acknowledged.
#[derive(Clone, Default)]
pub struct Writer {
    acknowledged: Rc<RefCell<BTreeSet<String>>>,
    is_stopped: Rc<Cell<bool>>,
}

impl Writer {
    /// One client for each place, whether a member is there or not.
    pub fn begin(places: &Places) -> Writer {
        let writer = Writer::default();
        for launch in &places.launches {
            tokio::task::spawn_local(writer.clone().write_to(launch.client.clone()));
        }
        writer
    }

    async fn write_to(self, addr: String) {
        for turn in (0..).take_while(|_| !self.is_stopped.get()) {
            let key = format!("/written/{addr}/{turn}");
            let put = put_request(&key, "");
            if call(&addr, &put).await.is_ok() {
                self.acknowledged.borrow_mut().insert(key);
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    }

    /// Waits for further acknowledgements.
    pub async fn goes_on(&self, places: &Places) {
        let wanted = self.acknowledged.borrow().len() + 10;
        let has_more = || self.acknowledged.borrow().len() >= wanted;
        places.until("writes are acknowledged", has_more).await;
    }

    /// Stops writing, and checks that each declared member has every key that was acknowledged. Returns the
    /// revision.
    pub async fn check(&self, places: &Places) -> i64 {
        self.is_stopped.set(true);
        let acknowledged = self.acknowledged.borrow().clone();
        assert!(!acknowledged.is_empty(), "nothing was written");
        let (all, mut revision) = (range_request("/written/", "/written0"), 0);
        for addr in (0..places.size).map(|nth| places.addr(nth)) {
            let found = ask(addr, &all).await;
            let keys = found.kvs.iter().map(|kv| String::from_utf8_lossy(&kv.key).into_owned());
            let lost = &acknowledged - &keys.collect();
            assert!(lost.is_empty(), "{addr} lacks {lost:?}");
            revision = found.header.expect("a response has a header").revision;
        }
        revision
    }
}
