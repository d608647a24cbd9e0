//! Running clusters are migrated to keel member by member while clients write, from each release of
//! etcd and with restarts meanwhile; and they can be migrated back.

use crate::beside::Beside;
use crate::pages::ask;
use crate::{switch, with_release};
use keel_testing::calls::{self};
use keel_testing::cluster::Cluster;
use keel_testing::files::{self, temp_dir};
use keel_testing::history::History;
use keel_testing::releases::Release;
use keel_testing::server::Server;
use keel_testing::tool::Tool;
use keel_testing::wait::{such_that, until};
use keel_testing::{assert_contains, ours};
use keel_wire::messages::pb::etcdserverpb as pb;
use std::path::Path;

/// Small enough that logs lose their first entries, and that a member needs a snapshot after a
/// short absence; as flags of a release.
pub(crate) fn small(release: &str) -> [&'static str; 2] {
    let catch_up = match release {
        "3.5" => "--experimental-snapshot-catchup-entries=50",
        _ => "--snapshot-catchup-entries=50",
    };
    ["--snapshot-count=100", catch_up]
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
        calls::ask(&addr, &request).await;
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
        let dir = temp_dir();
        let binaries = [etcd.etcd.clone(), etcd.etcd.clone(), ours()];
        let mut plan = Cluster::plan(dir.path(), &binaries, &[]);
        plan[0].add_flags(&["--enable-v2"]);
        let mut cluster = Cluster::launch(dir.path(), plan).await;
        cluster.move_leader(0).await;
        // Only a read, which leaves an entry in the log, too.
        let (status, _) = ask(cluster.members[0].endpoint(), "GET", "/v2/keys/?quorum=true", "");
        assert_contains(&status, "200");
        cluster.equal_meanwhile().await;
        let (status, _) = ask(cluster.members[0].endpoint(), "PUT", "/v2/keys/a?value=b", "");
        assert_contains(&status, "201");
        cluster.members[2].ended().await;
        let log = cluster.members[2].log();
        let line = log.lines().rfind(|line| line.contains("cannot be applied here"));
        let line = line.unwrap_or_else(|| panic!("expected that the entry is named: {log}"));
        assert!(line.contains("entry ") && line.contains(" of term "), "{line}");
        assert_contains(line, "PUT \"/1/a\" of the v2 API");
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
    let dir = temp_dir();
    let binaries = vec![etcd.etcd.clone(); 3];
    let cluster = Cluster::start(dir.path(), &binaries, &small(release)).await;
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
        taken.cluster.equal_meanwhile().await;
    }
    beside.finish().await;
    history.check(taken.cluster.addr(0)).await;
    taken.speaks("3.7.0").await;
    taken.cluster.wait_until_equal().await;
    taken
}

impl Takeover {
    /// An etcd member publishes another name while a keel member leads, and again while it leads
    /// itself.
    async fn etcds_publish_beside(&mut self, ours: usize, history: &History) {
        let theirs = ours + 1;
        for leader in [ours, theirs] {
            self.cluster.move_leader(leader).await;
            let publishes = if leader == ours { theirs } else { 2 };
            let member = &mut self.cluster.members[publishes];
            let name = format!("{}-again", member.launch.name);
            member.terminate().await;
            member.launch.cluster = member.launch.cluster.replace(&member.launch.name, &name);
            member.launch.name.clone_from(&name);
            member.revive().await;
            self.all_list(&name).await;
            history.wait_for_more(50).await;
        }
    }

    /// Waits until all members list the same members, each from its own state.
    async fn all_list(&self, name: &str) {
        until(&format!("all members list {name}"), async || {
            let mut lists = Vec::new();
            for addr in self.cluster.addrs() {
                let request = pb::MemberListRequest { linearizable: false };
                let list = calls::ask(&addr, &request).await;
                lists.push(list.members);
            }
            let published = lists[0].iter().any(|member| member.name == name);
            such_that(lists, |lists| published && lists.iter().all(|list| *list == lists[0]))
        })
        .await;
    }

    async fn becomes_ours(&mut self, nth: usize) {
        let member = &mut self.cluster.members[nth];
        // The clients go on meanwhile: etcd 3.6 waits without end for those that send nothing.
        member.terminate().await;
        switch(member, &ours(), &[&small("3.7")[..], &["--way-back=off"]].concat()).ready().await;
    }

    async fn goes_home(&mut self, nth: usize) {
        let member = &mut self.cluster.members[nth];
        member.terminate().await;
        take_home(&member.data_dir(), self.release);
        switch(member, &self.etcd.etcd, &small(self.release)).ready().await;
    }

    /// Migrates all members back, once the cluster has the version of the original etcd.
    async fn all_go_home(&mut self) {
        self.speaks(&format!("{}.0", self.release)).await;
        // A new history does not know what the previous one wrote.
        let (key, range_end) = ("/history/".into(), "/history0".into());
        let gone = pb::DeleteRangeRequest { key, range_end, ..Default::default() };
        let addr = self.cluster.addrs()[0].clone();
        calls::ask(&addr, &gone).await;
        let history = History::begin(self.cluster.addrs(), 4);
        for nth in 0..3 {
            history.wait_for_more(130).await;
            self.goes_home(nth).await;
            self.cluster.equal_meanwhile().await;
        }
        history.check(self.cluster.addr(2)).await;
        self.cluster.wait_until_equal().await;
    }

    /// Waits until the cluster's version is this one.
    async fn speaks(&self, version: &str) {
        let wanted = format!("\"etcdcluster\":\"{version}\"");
        let has_it = |member: &Server| member.page("/version").contains(&wanted);
        let all_have_it = async || self.cluster.members.iter().all(has_it);
        until(&format!("the cluster has version {version}"), all_have_it).await;
    }
}

/// Writes the data of a stopped keel member as files of an etcd release, in the same place.
pub(crate) fn take_home(data: &Path, release: &str) {
    let home = data.with_file_name("home");
    let migrate = Tool::ours("etcdutl").args(&["migrate", "--target-version", release]);
    migrate.ok(&[
        format!("--data-dir={}", data.display()),
        format!("--output-dir={}", home.display()),
    ]);
    let before = data.with_file_name("as-keel");
    if before.exists() {
        files::remove_dir_all(&before);
    }
    files::rename(data, &before);
    files::rename(&home, data);
}
