//! Running clusters are migrated to keel member by member while clients write, from each release of
//! etcd and with restarts meanwhile; and they can be migrated back.

use crate::beside::Beside;
use crate::mixed::lead;
use crate::pages::ask;
use crate::snapshot::run;
use crate::with_release;
use keel_load::cluster::Cluster;
use keel_load::process::{Launch, Server};
use keel_testing::calls::{POLL_INTERVAL, TIMEOUT, equal_meanwhile, retry, wait_until_equal};
use keel_testing::history::History;
use keel_testing::ours;
use keel_testing::releases::Release;
use keel_wire::messages::pb::etcdserverpb as pb;
use std::fs;
use std::path::Path;
use std::time::Instant;

/// Small enough that logs lose their first entries, and that a member needs a snapshot after a
/// short absence; as flags of a release.
pub(crate) fn small(release: &str) -> Vec<String> {
    let catch_up = match release {
        "3.5" => "--experimental-snapshot-catchup-entries=50",
        _ => "--snapshot-catchup-entries=50",
    };
    vec![String::from("--snapshot-count=100"), String::from(catch_up)]
}

#[test]
fn a_running_cluster_of_3_5_becomes_ours_member_by_member() {
    // The whole cluster cannot go back: it has version 3.7 by then, and etcd goes back by one only.
    with_release("v3.5.37", async |etcd| drop(take_over(etcd, "3.5").await));
}

#[test]
fn a_running_cluster_of_3_6_becomes_ours_member_by_member_and_goes_home() {
    with_release("v3.6.18", async |etcd| {
        let mut taken = take_over(etcd, "3.6").await;
        let request = pb::DowngradeRequest {
            action: pb::downgrade_request::DowngradeAction::Enable.into(),
            version: "3.6".into(),
        };
        let addr = taken.cluster.addrs()[0].clone();
        let _: pb::DowngradeResponse =
            retry(&addr, "/etcdserverpb.Maintenance/Downgrade", &request).await;
        taken.all_go_home().await;
    });
}

#[test]
fn a_running_cluster_of_3_7_becomes_ours_member_by_member_and_goes_home() {
    with_release("v3.7.5", async |etcd| take_over(etcd, "3.7").await.all_go_home().await);
}

/// Keys of the v2 API are written through the same log, and keel does not support them.
#[test]
fn a_member_that_cannot_apply_an_entry_stops_and_names_it() {
    with_release("v3.5.37", async |etcd| {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let binaries = [etcd.etcd.clone(), etcd.etcd.clone(), ours()];
        let plan = Cluster::plan(dir.path(), &binaries, None, &[]);
        let mut plan = plan.expect("there are ports");
        plan[0].extra.push(String::from("--enable-v2"));
        let cluster = Cluster::launch(dir.path(), plan).await;
        let mut cluster = cluster.expect("members of both kinds form a cluster");
        lead(&cluster, 0).await;
        // Only a read, which leaves an entry in the log, too.
        let (status, _) = ask(&cluster.members[0].addr, "GET", "/v2/keys/?quorum=true", "");
        assert!(status.contains("200"), "{status}");
        equal_meanwhile(&cluster).await;
        let (status, _) = ask(&cluster.members[0].addr, "PUT", "/v2/keys/a?value=b", "");
        assert!(status.contains("201"), "{status}");
        let begun = Instant::now();
        while !cluster.members[2].has_ended().expect("it can be waited for") {
            assert!(begun.elapsed() < TIMEOUT, "it goes on without the entry");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let log = cluster.members[2].last_words();
        let line = log.lines().rfind(|line| line.contains("cannot be applied here"));
        let line = line.unwrap_or_else(|| panic!("{log}"));
        assert!(line.contains("entry ") && line.contains(" of term "), "{line}");
        assert!(line.contains("PUT \"/1/a\" of the v2 API"), "{line}");
    });
}

/// Three members that are migrated.
struct Takeover {
    etcd: &'static Release,
    /// `major.minor` of the etcd that they ran before.
    release: &'static str,
    cluster: Cluster,
    _dir: tempfile::TempDir,
}

/// Migrates a cluster from etcd to keel, under load.
async fn take_over(etcd: &'static Release, release: &'static str) -> Takeover {
    let dir = tempfile::tempdir().expect("a temporary directory");
    let binaries = vec![etcd.etcd.clone(); 3];
    let cluster = Cluster::start(dir.path(), &binaries, None, &small(release)).await;
    let cluster = cluster.expect("three members of etcd's start");
    let mut taken = Takeover { etcd, release, cluster, _dir: dir };
    let history = History::begin(taken.cluster.addrs(), 4);
    let beside = Beside::begin(taken.cluster.addrs()).await;
    history.wait_for_more(200).await;
    for nth in 0..3 {
        taken.becomes_ours(nth).await;
        history.wait_for_more(50).await;
        if nth < 2 {
            taken.etcds_publish_beside(nth, &history).await;
        }
        if nth == 1 {
            taken.goes_home(0).await;
            history.wait_for_more(50).await;
            taken.becomes_ours(0).await;
        }
        equal_meanwhile(&taken.cluster).await;
    }
    beside.finish().await;
    history.check(&taken.cluster.addrs()[0].clone()).await;
    taken.speaks("3.7.0").await;
    wait_until_equal(&taken.cluster).await;
    taken
}

impl Takeover {
    /// An etcd member publishes another name while a keel member leads, and again while it leads
    /// itself.
    async fn etcds_publish_beside(&mut self, ours: usize, history: &History) {
        let theirs = ours + 1;
        for leader in [ours, theirs] {
            lead(&self.cluster, leader).await;
            let publishes = if leader == ours { theirs } else { 2 };
            let member = &mut self.cluster.members[publishes];
            let launch = member.launched().clone();
            let name = format!("{}-again", launch.name);
            let cluster = launch.cluster.replace(&launch.name, &name);
            stop(member).await;
            begin(member, Launch { name: name.clone(), cluster, ..launch }).await;
            self.all_list(&name).await;
            history.wait_for_more(50).await;
        }
    }

    /// Waits until all members list the same members, each from its own state.
    async fn all_list(&self, name: &str) {
        let begun = Instant::now();
        loop {
            let mut lists = Vec::new();
            for addr in self.cluster.addrs() {
                let request = pb::MemberListRequest { linearizable: false };
                let list: pb::MemberListResponse =
                    retry(&addr, "/etcdserverpb.Cluster/MemberList", &request).await;
                lists.push(list.members);
            }
            let published = lists[0].iter().any(|member| member.name == name);
            if published && lists.iter().all(|list| *list == lists[0]) {
                return;
            }
            assert!(begun.elapsed() < TIMEOUT, "not all know of {name}: {lists:?}");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn becomes_ours(&mut self, nth: usize) {
        let member = &mut self.cluster.members[nth];
        stop(member).await;
        let launch = member.launched().clone();
        let extra = [small("3.7"), vec![String::from("--way-back=off")]].concat();
        begin(member, Launch { binary: ours(), extra, ..launch }).await;
    }

    async fn goes_home(&mut self, nth: usize) {
        let member = &mut self.cluster.members[nth];
        stop(member).await;
        let launch = member.launched().clone();
        take_home(&launch.dir.join("data"), self.release);
        let binary = self.etcd.etcd.clone();
        begin(member, Launch { binary, extra: small(self.release), ..launch }).await;
    }

    /// Migrates all members back, once the cluster has the version of the original etcd.
    async fn all_go_home(&mut self) {
        self.speaks(&format!("{}.0", self.release)).await;
        // A new history does not know what the previous one wrote.
        let (key, range_end) = ("/history/".into(), "/history0".into());
        let gone = pb::DeleteRangeRequest { key, range_end, ..Default::default() };
        let addr = self.cluster.addrs()[0].clone();
        let _: pb::DeleteRangeResponse = retry(&addr, "/etcdserverpb.KV/DeleteRange", &gone).await;
        let history = History::begin(self.cluster.addrs(), 4);
        for nth in 0..3 {
            history.wait_for_more(130).await;
            self.goes_home(nth).await;
            equal_meanwhile(&self.cluster).await;
        }
        history.check(&self.cluster.addrs()[2].clone()).await;
        wait_until_equal(&self.cluster).await;
    }

    /// Waits until the cluster's version is this one.
    async fn speaks(&self, version: &str) {
        let wanted = format!("\"etcdcluster\":\"{version}\"");
        let begun = Instant::now();
        for addr in self.cluster.addrs() {
            while !ask(&addr, "GET", "/version", "").1.iter().any(|line| line.contains(&wanted)) {
                assert!(begun.elapsed() < TIMEOUT, "the cluster does not come to {version}");
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
    }
}

/// Stops a member while its clients continue: etcd 3.6 waits without end for clients that send
/// nothing.
async fn stop(member: &mut Server) {
    member.signal("TERM").expect("it can be told");
    let begun = Instant::now();
    while !member.has_ended().expect("it can be waited for") {
        assert!(begun.elapsed() < TIMEOUT, "{} does not stop", member.name);
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Starts a stopped member in another way.
pub(crate) async fn begin(member: &mut Server, launch: Launch) {
    *member = Server::launch(launch).expect("it can be started");
    member.ready().await.expect("it is healthy");
}

/// Writes the data of a stopped keel member as files of an etcd release, in the same place.
pub(crate) fn take_home(data: &Path, release: &str) {
    let home = data.with_file_name("home");
    let (data_flag, home_flag) = (data.to_str().expect("a path"), home.to_str().expect("a path"));
    let utl = Path::new(env!("CARGO_BIN_EXE_etcdutl"));
    let words = ["migrate", "--target-version", release, "--data-dir", data_flag];
    run(utl, &[&words[..], &["--output-dir", home_flag]].concat());
    let before = data.with_file_name("as-keel");
    if before.exists() {
        fs::remove_dir_all(&before).expect("it is of no more use");
    }
    fs::rename(data, &before).expect("a rename");
    fs::rename(&home, data).expect("a rename");
}
