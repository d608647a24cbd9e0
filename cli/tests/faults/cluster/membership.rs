//! Members are added and removed while clients write.

use keel_core::NodeId;
use keel_core::members::Member;
use keel_testing::calls::{UNTIL_CONNECTED, ask, call, get, put, retry, status};
use keel_testing::cluster::{CONNECTED, JoinAs, with_cluster};
use keel_testing::history::History;
use keel_testing::open_calls::channel;
use keel_testing::server::{Launch, Server, free_addr};
use keel_testing::tool::etcdutl;
use keel_testing::wait::{such_that, until_blocking};
use keel_testing::{assert_contains, files, ours};
use keel_wire::messages::members;
use keel_wire::messages::pb::etcdserverpb as pb;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;

#[test]
fn three_five_three_members_while_clients_write() {
    let extra = ["--snapshot-count=200", "--snapshot-catchup-entries=100"];
    with_cluster(3, &extra, async |cluster| {
        let history = History::begin(cluster.addrs(), 4);
        history.let_pass(CONNECTED).await;
        for first in [JoinAs::Learner, JoinAs::Voter] {
            cluster.add_member(&ours(), first).await;
            history.move_to(cluster.addrs());
            cluster.equal_meanwhile().await;
        }
        assert_eq!(cluster.members.len(), 5);
        history.let_pass(CONNECTED).await;
        for _ in 0..2 {
            let rest: Vec<String> = cluster.addrs().split_off(1);
            history.move_to(rest);
            cluster.remove_first_member().await;
            cluster.equal_meanwhile().await;
        }
        history.check(cluster.addr(2)).await;
        cluster.wait_until_equal().await;
    });
}

#[test]
fn a_removed_member_leaves_no_lines_of_metrics() {
    with_cluster(3, &[], async |cluster| {
        let label = format!("\"{}\"", NodeId(cluster.members[0].id().await));
        assert_contains(&cluster.members[1].page("/metrics"), &label);
        cluster.remove_first_member().await;
        for member in &cluster.members {
            until_blocking("no line names it", || {
                let page = member.page("/metrics");
                let lines = page.lines().filter(|line| line.contains(&label));
                such_that(lines.map(String::from).collect(), Vec::is_empty)
            });
            assert_contains(&member.page("/metrics"), "etcd_network_active_peers{");
        }
    });
}

#[test]
fn a_member_whose_disk_is_lost_is_refused_until_it_is_added_anew() {
    with_cluster(3, &[], async |cluster| {
        let history = History::begin(cluster.addrs(), 4);
        history.wait_for_more(100).await;
        let mut lost = cluster.members.pop().expect("three members");
        let id = lost.id().await;
        lost.kill();
        history.move_to(cluster.addrs());
        files::remove_dir_all(lost.data_dir());
        for state in ["new", "existing"] {
            let mut launch = lost.launch.clone();
            launch.state = state;
            let error = refused(launch);
            assert!(error.contains("has already been bootstrapped"), "{state}: {error}");
        }
        let addr = cluster.addrs()[0].clone();
        cluster.leader().await;
        retry(&addr, &pb::MemberRemoveRequest { id }, UNTIL_CONNECTED).await;
        history.wait_for_more(100).await;
        history.let_pass(CONNECTED).await;
        cluster.add_member(&ours(), JoinAs::Learner).await;
        history.move_to(cluster.addrs());
        history.wait_for_more(100).await;
        history.check(cluster.addr(2)).await;
        cluster.wait_until_equal().await;
    });
}

/// From a backup, or after a disk lost writes.
#[test]
fn a_member_with_an_old_copy_of_its_data_ends_and_says_so() {
    with_cluster(3, &[], async |cluster| {
        let mut member = cluster.members.pop().expect("three members");
        member.stop();
        let data = member.data_dir();
        let copy = data.with_file_name("copy");
        files::copy_dir(&data, &copy);
        member.revive().await;
        cluster.members.push(member);
        // Only a leader that stays remembers what the member has acknowledged.
        cluster.move_leader(0).await;
        let addr = cluster.addrs()[0].clone();
        for value in ["a", "b", "c"] {
            put(&addr, "k", value).await;
        }
        cluster.wait_until_equal().await;
        let mut member = cluster.members.pop().expect("three members");
        member.kill();
        files::remove_dir_all(&data);
        files::rename(&copy, &data);
        let words = refused(member.launch.clone());
        assert_contains(&words, "but its log ends at");
    });
}

/// It listens on both addresses until its peers know the new one.
#[test]
fn a_member_moves_to_another_peer_url_and_its_peers_follow() {
    with_cluster(3, &[], async |cluster| {
        let history = History::begin(cluster.addrs(), 4);
        let mut moving = cluster.members.pop().expect("three members");
        let (id, old, new) = (moving.id().await, moving.peer().to_owned(), free_addr());
        moving.launch.add_flags(&[format!("--listen-peer-urls=http://{old},http://{new}")]);
        moving.restart().await;
        let mut client = pb::cluster_client::ClusterClient::new(channel(cluster.addr(0)).await);
        for peer_ur_ls in [Vec::new(), vec![new.clone()]] {
            let refused = client.member_update(pb::MemberUpdateRequest { id, peer_ur_ls }).await;
            let why = refused.expect_err("an etcd could not parse it");
            assert_eq!(why.message(), "etcdserver: given member URLs are invalid");
        }
        let update = pb::MemberUpdateRequest { id, peer_ur_ls: vec![format!("http://{new}")] };
        ask(cluster.addr(0), &update).await;
        history.wait_for_more(50).await;

        moving.stop();
        let left = TcpListener::bind(&old).expect("nobody has it any more");
        left.set_nonblocking(true).expect("the socket is open");
        moving.launch.extra.pop();
        moving.launch.peer = new;
        moving.revive().await;
        // Without one of the others, a write succeeds only if the moved member gets it at the new
        // address.
        cluster.members[0].kill();
        history.move_to(vec![cluster.addrs()[1].clone(), moving.endpoint().to_owned()]);
        history.wait_for_more(100).await;
        let knocked = left.accept().map(|(_, whence)| whence);
        assert!(knocked.is_err(), "{knocked:?} asks for it where it was");
        cluster.members[0].revive().await;
        cluster.members.push(moving);
        history.check(cluster.addr(2)).await;
        cluster.wait_until_equal().await;
    });
}

#[test]
fn a_member_whose_majority_is_lost_for_ever_goes_on_alone() {
    with_cluster(3, &[], async |cluster| {
        let addr = cluster.addrs()[0].clone();
        put(&addr, "/kept", "v").await;
        cluster.wait_until_equal().await;
        cluster.members.truncate(1);
        let last = &mut cluster.members[0];
        last.launch.add_flags(&["--force-new-cluster"]);
        last.revive().await;
        let list = ask(&addr, &pb::MemberListRequest::default()).await;
        assert_eq!(list.members.len(), 1, "{list:?}");
        // The flag is needed once: afterwards the member starts as a cluster of one, and can grow
        // again.
        last.launch.extra.pop();
        last.revive().await;
        cluster.add_member(&ours(), JoinAs::Learner).await;
        assert_eq!(get(cluster.addr(1), "/kept").await.as_deref(), Some("v"));
        cluster.wait_until_equal().await;
    });
}

/// A peer that does not know the new member yet is asked again.
#[test]
fn a_new_member_waits_for_who_lags_behind() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    listener.set_nonblocking(true).expect("the socket is open");
    let lagging = format!("http://{}", listener.local_addr().expect("the listener is bound"));
    with_cluster(1, &[], async |cluster| {
        let mut launch = cluster.newcomer(&ours());
        let mine = format!("http://{}", launch.peer);
        launch.cluster = format!("old={lagging},{}={mine}", launch.name);
        let member = |url: &String| Member { peer_urls: vec![url.clone()], ..Member::default() };
        let mut listed = keel_core::members::Cluster::default();
        listed.members.insert(NodeId(1), member(&lagging));
        let before = members::list(&listed);
        listed.members.insert(NodeId(2), member(&mine));
        let lists = [before, members::list(&listed)];
        let _newcomer = Server::spawn(launch);
        let mut asked = 0;
        // Once the new member is listed, it opens a raft stream.
        while !answer(&listener, &lists[asked.min(1)]).starts_with("GET /raft/stream") {
            asked += 1;
        }
        assert!(asked > 1, "it asked {asked} times");
    });
}

/// Responds to one request with a member list; returns the request line.
fn answer(listener: &TcpListener, list: &str) -> String {
    let (mut stream, _) = until_blocking("the new member connects", || listener.accept());
    let mut line = String::new();
    BufReader::new(&stream).read_line(&mut line).expect("a request");
    let len = list.len();
    let head = format!("HTTP/1.1 200 OK\r\nX-Etcd-Cluster-Id: 7\r\nContent-Length: {len}\r\n");
    // A client with another request may have left.
    let _ = write!(stream, "{head}Connection: close\r\n\r\n{list}");
    line
}

/// Starts a member that must fail; returns its error.
fn refused(launch: Launch) -> String {
    let mut server = Server::spawn(launch);
    server.ended_blocking();
    // The log repeats the error.
    let words = server.log();
    words.split_inclusive('\n').filter(|line| !line.contains(r#""level":"fatal""#)).collect()
}

/// As after a restore: the first members of the new cluster meet those of the old one.
#[test]
fn a_cluster_is_replaced_on_its_own_hosts_one_member_at_a_time() {
    with_cluster(3, &[], async |cluster| {
        for member in &mut cluster.members {
            member.lose_data();
            member.launch.add_flags(&["--initial-cluster-token=another"]);
            member.respawn();
        }
        cluster.ready().await;
    });
}

#[test]
fn who_does_not_belong_is_told_so_in_a_line() {
    with_cluster(3, &[], async |cluster| {
        let all = cluster.members[0].launch.cluster.clone();
        for (written, state, extra, expected) in [
            (all.clone() + ",SELF", "existing", None, "names 4 members, but the cluster has 3"),
            (all.clone(), "existing", None, "couldn't find local name"),
            ("SELF,x=http://127.0.0.1:1".into(), "existing", None, "cannot fetch cluster info"),
            (
                String::from("SELF"),
                "new",
                Some("--initial-advertise-peer-urls=http://127.0.0.1:1"),
                "but missing from --initial-advertise-peer-urls=http://127.0.0.1:1",
            ),
        ] {
            let mut launch = cluster.newcomer(&ours());
            let myself = format!("{}=http://{}", launch.name, launch.peer);
            launch.cluster = written.replace("SELF", &myself);
            launch.state = state;
            launch.extra.extend(extra.map(String::from));
            let words = refused(launch);
            assert!(words.lines().count() == 1 && words.contains(expected), "{expected}: {words}");
        }
    });
}

/// With its own name and addresses, but for another cluster, or after its removal from this one.
#[test]
fn who_comes_back_and_does_not_belong_any_more_is_told_so_in_a_line() {
    with_cluster(3, &[], async |cluster| {
        let mut lost = cluster.members.pop().expect("three members");
        let status = status(lost.endpoint()).await;
        let pb::ResponseHeader { cluster_id, member_id, .. } =
            status.header.expect("a response has a header");
        lost.kill();
        let launch = lost.launch.clone();
        let (data, aside) = (launch.data_dir(), launch.dir.join("aside"));
        files::rename(&data, &aside);

        let mut fewer = launch.clone();
        fewer.cluster = launch.cluster.split_once(',').expect("three members").1.to_owned();
        let waiting = Server::spawn(fewer.clone());
        let another = format!("\"remote-cluster-id\":\"{cluster_id:x}\"");
        waiting.wait_for_log(&another).await;
        drop(waiting);
        files::remove_dir_all(&data);
        fewer.state = "existing";
        let validated = "etcd: error validating peerURLs: --initial-cluster names 2 members, but the \
                         cluster has 3; add this member with `etcdctl member add` first, and use \
                         the list that it prints\n";
        assert_eq!(refused(fewer), validated);

        let remove = pb::MemberRemoveRequest { id: member_id };
        cluster.leader().await;
        retry(cluster.addr(0), &remove, UNTIL_CONNECTED).await;
        // It was down during its removal, so the others have to tell it.
        files::remove_dir_all(&data);
        files::rename(&aside, &data);
        let words = refused(launch);
        let removed = "the member has been permanently removed from the cluster; start a new one \
                       with an empty data directory";
        assert_contains(&words, removed);
        assert_eq!(words.lines().count(), 1, "{words}");
    });
}

#[test]
fn a_removed_member_that_is_forced_to_go_on_names_the_way_to_its_data() {
    with_cluster(2, &["--strict-reconfig-check=false"], async |cluster| {
        // A leader has applied its own removal when it leaves.
        let leader = cluster.leader().await;
        let mut gone = cluster.members.remove(leader);
        put(gone.endpoint(), "/kept", "yes").await;
        let remove = pb::MemberRemoveRequest { id: gone.id().await };
        // It may leave before it responds.
        let _ = call(gone.endpoint(), &remove).await;
        gone.ended().await;
        gone.launch.add_flags(&["--force-new-cluster"]);
        let error = gone.respawn().refusal().await;
        let line = error.trim_end().lines().last().expect("it says why");
        let commands: Vec<&str> = line.split('`').skip(1).step_by(2).collect();
        assert_eq!(commands.len(), 2, "{error}");
        let home = gone.launch.dir.join("restored");
        files::create_dir_all(&home);
        for command in commands {
            let (_, words) = command.split_once(' ').expect("the command has arguments");
            etcdutl(&home).ok(&words.replace("NEW_DIR", "data"));
        }
        gone.launch.extra.pop();
        gone.launch.dir = home;
        gone.revive().await;
        assert_eq!(get(gone.endpoint(), "/kept").await.as_deref(), Some("yes"));
    });
}
