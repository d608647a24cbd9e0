//! Members are added and removed while clients write.

use crate::with_cluster;
use keel_core::NodeId;
use keel_core::members::Member;
use keel_load::process::{Launch, Server, free_addr};
use keel_testing::calls::{
    POLL_INTERVAL, TIMEOUT, call, equal_meanwhile, put_request, retry, wait_until_equal,
};
use keel_testing::history::History;
use keel_testing::members::{CONNECTED, JoinAs, add_member, member_id, remove_first_member};
use keel_testing::open_calls::channel;
use keel_testing::ours;
use keel_wire::messages::members;
use keel_wire::messages::pb::etcdserverpb as pb;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::process::Command;
use std::time::Instant;

#[test]
fn three_five_three_members_while_clients_write() {
    let extra = ["--snapshot-count=200", "--snapshot-catchup-entries=100"];
    with_cluster(3, &extra, async |cluster| {
        let history = History::begin(cluster.addrs(), 4);
        history.let_pass(CONNECTED).await;
        for first in [JoinAs::Learner, JoinAs::Voter] {
            add_member(cluster, &ours(), first).await;
            history.move_to(cluster.addrs());
            equal_meanwhile(cluster).await;
        }
        assert_eq!(cluster.members.len(), 5);
        history.let_pass(CONNECTED).await;
        for _ in 0..2 {
            let rest: Vec<String> = cluster.addrs().split_off(1);
            history.move_to(rest);
            remove_first_member(cluster).await;
            equal_meanwhile(cluster).await;
        }
        let addr = cluster.addrs()[2].clone();
        history.check(&addr).await;
        wait_until_equal(cluster).await;
    });
}

#[test]
fn a_member_whose_disk_is_lost_is_refused_until_it_is_added_anew() {
    with_cluster(3, &[], async |cluster| {
        let history = History::begin(cluster.addrs(), 4);
        history.wait_for_more(100).await;
        let mut lost = cluster.members.pop().expect("three members");
        let id = member_id(&lost).await;
        lost.kill().expect("it lives");
        history.move_to(cluster.addrs());
        std::fs::remove_dir_all(lost.launched().dir.join("data")).expect("it has data");
        for state in ["new", "existing"] {
            let mut launch = lost.launched().clone();
            launch.state = state;
            let error = refused(launch);
            assert!(error.contains("has already been bootstrapped"), "{state}: {error}");
        }
        let addr = cluster.addrs()[0].clone();
        let _: pb::MemberRemoveResponse =
            retry(&addr, "/etcdserverpb.Cluster/MemberRemove", &pb::MemberRemoveRequest { id })
                .await;
        history.wait_for_more(100).await;
        history.let_pass(CONNECTED).await;
        add_member(cluster, &ours(), JoinAs::Learner).await;
        history.move_to(cluster.addrs());
        history.wait_for_more(100).await;
        let addr = cluster.addrs()[2].clone();
        history.check(&addr).await;
        wait_until_equal(cluster).await;
    });
}

/// From a backup, or after a disk lost writes.
#[test]
fn a_member_with_an_old_copy_of_its_data_ends_and_says_so() {
    with_cluster(3, &[], async |cluster| {
        let mut member = cluster.members.pop().expect("three members");
        member.stop().expect("it stops when it is asked");
        let data = member.launched().dir.join("data");
        let copy = data.with_file_name("copy");
        let copied = Command::new("cp").arg("--recursive").args([&data, &copy]).status();
        assert!(copied.is_ok_and(|status| status.success()), "there is room");
        member.revive().await.expect("it starts again");
        cluster.members.push(member);
        let addr = cluster.addrs()[0].clone();
        for value in ["a", "b", "c"] {
            let put = put_request("k", value);
            let _: pb::PutResponse = retry(&addr, "/etcdserverpb.KV/Put", &put).await;
        }
        wait_until_equal(cluster).await;
        let mut member = cluster.members.pop().expect("three members");
        member.kill().expect("it lives");
        std::fs::remove_dir_all(&data).expect("it has data");
        std::fs::rename(&copy, &data).expect("nobody is there");
        let words = refused(member.launched().clone());
        assert!(words.contains("but its log ends at"), "{words}");
    });
}

/// It listens on both addresses until its peers know the new one.
#[test]
fn a_member_moves_to_another_peer_url_and_its_peers_follow() {
    with_cluster(3, &[], async |cluster| {
        let history = History::begin(cluster.addrs(), 4);
        let mut moving = cluster.members.pop().expect("three members");
        let (id, mut launch) = (member_id(&moving).await, moving.launched().clone());
        let (old, new) = (launch.peer.clone(), free_addr().expect("there are ports"));
        launch.extra.push(format!("--listen-peer-urls=http://{old},http://{new}"));
        moving.stop().expect("it stops when it is asked");
        moving = Server::launch(launch.clone()).expect("it can be started");
        moving.ready().await.expect("it listens at both");
        let mut client = pb::cluster_client::ClusterClient::new(channel(&cluster.addrs()[0]).await);
        for peer_ur_ls in [Vec::new(), vec![new.clone()]] {
            let refused = client.member_update(pb::MemberUpdateRequest { id, peer_ur_ls }).await;
            let why = refused.expect_err("an etcd could not parse it");
            assert_eq!(why.message(), "etcdserver: given member URLs are invalid");
        }
        let update = pb::MemberUpdateRequest { id, peer_ur_ls: vec![format!("http://{new}")] };
        let _: pb::MemberUpdateResponse =
            retry(&cluster.addrs()[0], "/etcdserverpb.Cluster/MemberUpdate", &update).await;
        history.wait_for_more(50).await;

        moving.stop().expect("it stops when it is asked");
        let left = TcpListener::bind(&old).expect("nobody has it any more");
        left.set_nonblocking(true).expect("it is open");
        launch.extra.pop();
        launch.peer = new;
        moving = Server::launch(launch).expect("it can be started");
        moving.ready().await.expect("it listens at the new one");
        // Without one of the others, a write succeeds only if the moved member gets it at the new
        // address.
        cluster.members[0].kill().expect("it lives");
        history.move_to(vec![cluster.addrs()[1].clone(), moving.addr.clone()]);
        history.wait_for_more(100).await;
        let knocked = left.accept().map(|(_, whence)| whence);
        assert!(knocked.is_err(), "{knocked:?} asks for it where it was");
        cluster.members[0].revive().await.expect("it starts again");
        cluster.members.push(moving);
        history.check(&cluster.addrs()[2].clone()).await;
        wait_until_equal(cluster).await;
    });
}

#[test]
fn a_member_whose_majority_is_lost_for_ever_goes_on_alone() {
    with_cluster(3, &[], async |cluster| {
        let addr = cluster.addrs()[0].clone();
        let put = put_request("/kept", "v");
        let _: pb::PutResponse = retry(&addr, "/etcdserverpb.KV/Put", &put).await;
        wait_until_equal(cluster).await;
        let mut lost = cluster.members.split_off(1);
        for member in &mut lost {
            member.kill().expect("it lives");
        }
        let mut last = cluster.members.pop().expect("one is left");
        last.kill().expect("it lives");
        let mut launch = last.launched().clone();
        launch.extra.push(String::from("--force-new-cluster"));
        drop(last);
        let mut alone = Server::launch(launch).expect("it can be started");
        alone.ready().await.expect("it is healthy by itself");
        let list: pb::MemberListResponse =
            retry(&addr, "/etcdserverpb.Cluster/MemberList", &pb::MemberListRequest::default())
                .await;
        assert_eq!(list.members.len(), 1, "{list:?}");
        // The flag is needed once: afterwards the member starts as a cluster of one, and can grow
        // again.
        alone.kill().expect("it lives");
        let mut launch = alone.launched().clone();
        launch.extra.pop();
        cluster.members.push(Server::launch(launch).expect("it can be started"));
        cluster.members[0].ready().await.expect("it is healthy");
        add_member(cluster, &ours(), JoinAs::Learner).await;
        let addr = cluster.addrs()[1].clone();
        let range = pb::RangeRequest { key: "/kept".into(), ..Default::default() };
        let range: pb::RangeResponse = retry(&addr, "/etcdserverpb.KV/Range", &range).await;
        assert_eq!(range.count, 1);
        wait_until_equal(cluster).await;
    });
}

/// A peer that does not know the new member yet is asked again.
#[test]
fn a_new_member_waits_for_who_lags_behind() {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    listener.set_nonblocking(true).expect("it is open");
    let lagging = format!("http://{}", listener.local_addr().expect("it is bound"));
    with_cluster(1, &[], async |cluster| {
        let mut launch = cluster.newcomer(&ours()).expect("there are ports");
        let mine = format!("http://{}", launch.peer);
        launch.cluster = format!("old={lagging},{}={mine}", launch.name);
        let member = |url: &String| Member { peer_urls: vec![url.clone()], ..Member::default() };
        let mut listed = keel_core::members::Cluster::default();
        listed.members.insert(NodeId(1), member(&lagging));
        let before = members::list(&listed);
        listed.members.insert(NodeId(2), member(&mine));
        let lists = [before, members::list(&listed)];
        let _newcomer = Server::launch(launch).expect("it can be started");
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
    let begun = Instant::now();
    let mut stream = loop {
        if let Ok((stream, _)) = listener.accept() {
            break stream;
        }
        assert!(begun.elapsed() < TIMEOUT, "nobody asks");
        std::thread::sleep(POLL_INTERVAL);
    };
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
    let mut server = Server::launch(launch).expect("it can be started");
    let begun = Instant::now();
    while !server.has_ended().expect("it can be waited for") {
        assert!(begun.elapsed() < TIMEOUT, "it does not end");
        std::thread::sleep(POLL_INTERVAL);
    }
    // The log repeats the error.
    let words = server.last_words();
    words.split_inclusive('\n').filter(|line| !line.contains(r#""level":"fatal""#)).collect()
}

fn wait_for_words(server: &Server, words: &str) {
    let begun = Instant::now();
    while !server.last_words().contains(words) {
        assert!(begun.elapsed() < TIMEOUT, "{}", server.last_words());
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// As after a restore: the first members of the new cluster meet those of the old one.
#[test]
fn a_cluster_is_replaced_on_its_own_hosts_one_member_at_a_time() {
    with_cluster(3, &[], async |cluster| {
        for member in &mut cluster.members {
            member.kill().expect("it lives");
            let mut launch = member.launched().clone();
            std::fs::remove_dir_all(launch.dir.join("data")).expect("it has data");
            launch.extra.push(String::from("--initial-cluster-token=another"));
            *member = Server::launch(launch).expect("it can be started");
        }
        for member in &mut cluster.members {
            member.ready().await.expect("they form a cluster");
        }
    });
}

#[test]
fn who_does_not_belong_is_told_so_in_a_line() {
    with_cluster(3, &[], async |cluster| {
        let all = cluster.members[0].launched().cluster.clone();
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
            let mut launch = cluster.newcomer(&ours()).expect("there are ports");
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
        let status: pb::StatusResponse =
            retry(&lost.addr, "/etcdserverpb.Maintenance/Status", &pb::StatusRequest {}).await;
        let pb::ResponseHeader { cluster_id, member_id, .. } = status.header.expect("a header");
        lost.kill().expect("it lives");
        let launch = lost.launched().clone();
        let (data, aside) = (launch.dir.join("data"), launch.dir.join("aside"));
        std::fs::rename(&data, &aside).expect("it has data");

        let mut fewer = launch.clone();
        fewer.cluster = launch.cluster.split_once(',').expect("three members").1.to_owned();
        let waiting = Server::launch(fewer.clone()).expect("it can be started");
        let another = format!("\"remote-cluster-id\":\"{cluster_id:x}\"");
        wait_for_words(&waiting, &another);
        drop(waiting);
        std::fs::remove_dir_all(&data).expect("it has made one");
        fewer.state = "existing";
        let validated = "etcd: error validating peerURLs: --initial-cluster names 2 members, but the \
                         cluster has 3; add this member with `etcdctl member add` first, and use \
                         the list that it prints\n";
        assert_eq!(refused(fewer), validated);

        let remove = pb::MemberRemoveRequest { id: member_id };
        let _: pb::MemberRemoveResponse =
            retry(&cluster.addrs()[0], "/etcdserverpb.Cluster/MemberRemove", &remove).await;
        // It was down during its removal, so the others have to tell it.
        std::fs::remove_dir_all(&data).expect("who was refused has made one");
        std::fs::rename(&aside, &data).expect("nobody is there");
        let words = refused(launch);
        let removed = "the member has been permanently removed from the cluster; start a new one \
                       with an empty data directory";
        assert!(words.contains(removed), "{words}");
        assert_eq!(words.lines().count(), 1, "{words}");
    });
}

#[test]
fn a_removed_member_that_is_forced_to_go_on_names_the_way_to_its_data() {
    with_cluster(2, &["--strict-reconfig-check=false"], async |cluster| {
        // A leader has applied its own removal when it leaves.
        let leader = keel_load::cluster::leader(cluster).await.expect("one leads");
        let mut gone = cluster.members.remove(leader);
        let put = put_request("/kept", "yes");
        let _: pb::PutResponse = retry(&gone.addr, "/etcdserverpb.KV/Put", &put).await;
        let remove = pb::MemberRemoveRequest { id: member_id(&gone).await };
        // It may leave before it responds.
        let _: Result<pb::MemberRemoveResponse, _> =
            call(&gone.addr, "/etcdserverpb.Cluster/MemberRemove", &remove).await;
        let begun = Instant::now();
        while !gone.has_ended().expect("it can be waited for") {
            assert!(begun.elapsed() < TIMEOUT, "a removed member does not stop");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let launch = gone.launched().clone();
        let forced = Launch { extra: vec![String::from("--force-new-cluster")], ..launch.clone() };
        let mut forced = Server::launch(forced).expect("it can be started");
        let error = forced.ready().await.expect_err("its id is permanently lost").to_string();
        let line = error.trim_end().lines().last().expect("it says why");
        let commands: Vec<&str> = line.split('`').skip(1).step_by(2).collect();
        assert_eq!(commands.len(), 2, "{error}");
        let home = launch.dir.join("restored");
        std::fs::create_dir(&home).expect("there is room");
        for command in commands {
            let words = command.split(' ').skip(1).map(|word| word.replace("NEW_DIR", "data"));
            let mut etcdutl = Command::new(env!("CARGO_BIN_EXE_etcdutl"));
            let done = etcdutl.args(words).current_dir(&home).output().expect("it can be started");
            assert!(done.status.success(), "{command}: {done:?}");
        }
        let mut back = Server::launch(Launch { dir: home, ..launch }).expect("it can be started");
        back.ready().await.expect("it is a cluster of its own");
        let range = pb::RangeRequest { key: "/kept".into(), ..Default::default() };
        let range: pb::RangeResponse = retry(&back.addr, "/etcdserverpb.KV/Range", &range).await;
        assert_eq!(range.count, 1);
    });
}
