//! Clusters that look after themselves: their members always get the same command line, but for the size.

use age::secrecy::ExposeSecret;
use keel_core::membership::autopilot::REVISION_BUMP;
use keel_testing::autopilot::{Places, Writer};
use keel_testing::certificates::Authority;
use keel_testing::server::free_addr;
use keel_testing::terminal::Terminal;
use keel_testing::tool::etcdutl;
use keel_testing::wait::such_that;
use keel_testing::{block_on, files, in_parallel};
use serde_json::Value;
use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::unix::net::UnixDatagram;

const BUMP: i64 = REVISION_BUMP.cast_signed();

fn has_put_files_aside(places: &Places, nth: usize) -> bool {
    let mut files = fs::read_dir(places.data(nth)).expect("it has a directory").flatten();
    files.any(|file| file.file_name().to_string_lossy().starts_with("member.damaged-"))
        // The copy may be pruned by now.
        || places.log(nth).contains("quarantined this member's files")
}

#[test]
fn a_cluster_is_founded_when_all_are_there_in_whichever_order() {
    in_parallel(&[[2, 1, 0], [0, 2, 1]], |&[first, second, last]| {
        block_on(async {
            let mut places = Places::new(3, 3);
            let writer = Writer::begin(&places);
            let silent = format!("waiting for {} to answer", places.launches[last].peer_url());
            for nth in [first, second] {
                places.start(nth);
            }
            places.waits_for(first, &silent).await;
            assert!(places.answers(first, "/livez") && !places.answers(first, "/readyz"));
            let status = places.ctl(&[last, first], "autopilot status");
            status.says(11, "No cluster answers.");
            status.says(11, &silent);
            places.ctl(&[first], "autopilot recover --yes").says(1, "no member with data");
            // The agreement survives a stop.
            places.stop(first).await;
            places.start(first);
            places.start(last);
            places.at_rest().await;
            writer.goes_on(&places).await;
            writer.check(&places).await;
        });
    });
}

#[test]
fn the_status_has_each_format_and_an_exit_code_for_each_condition() {
    block_on(async {
        let mut places = Places::new(4, 3);
        let page = places.start_all().await;
        for (format, code, part) in [
            ("simple", 0, "tolerates 1 failure. Healthy voters: 3 of 3. Desired members: 3."),
            ("table", 0, &format!("│ {} │", places.launches[2].peer_url())),
            ("fields", 0, "\"FailureTolerance\" : 1"),
            ("json", 0, &format!("\"cluster\":\"{}\"", page.cluster)),
            ("protobuf", 4, "protobuf not supported"),
        ] {
            places.ctl(&[0, 1, 2], &format!("autopilot status -w {format}")).says(code, part);
        }
        places.kill(2);
        places.shows(0, "it misses one", |page| page.failure_tolerance == Some(0)).await;
        places.ctl(&[2, 0], "autopilot status").says(10, "tolerates no failure.");
        places.ctl(&[0], "autopilot recover --yes").says(1, "nothing to recover");
        places.ctl(&[2], "autopilot status").says(2, "does not answer");
        places.kill(1);
        places.waits_for(0, "etcdctl autopilot recover").await;
        places.ctl(&[0], "autopilot status").says(11, "has no healthy quorum.");
        places.launch(3, places.launches[3].clone());
        places.until("a plain server serves", || places.answers(3, "/readyz")).await;
        places.ctl(&[2, 3], "autopilot status").says(1, "runs without the autopilot");
    });
}

#[test]
fn a_lost_volume_is_replaced_by_a_new_member_also_the_leaders() {
    block_on(async {
        let mut places = Places::new(3, 3);
        let writer = Writer::begin(&places);
        let mut before = places.start_all().await;
        for role in ["voter", "leader"] {
            writer.goes_on(&places).await;
            let lost = (0..3).find(|nth| places.listed(&before, *nth).1 == role).expect(role);
            places.lose(lost);
            places.start(lost);
            let after = places.at_rest().await;
            assert_eq!(after.cluster, before.cluster);
            assert_ne!(places.listed(&after, lost).0, places.listed(&before, lost).0);
            before = after;
        }
        writer.check(&places).await;
    });
}

#[test]
fn a_replaced_host_that_boots_again_makes_no_majority() {
    block_on(async {
        let mut places = Places::new(3, 3);
        places.start_all().await;
        let old = places.dir.path().join("old");
        places.kill(2);
        files::rename(places.data(2), &old);
        places.start(2);
        places.at_rest().await;
        // The second member and the old host both lack this write.
        places.stop(1).await;
        places.wait_for_output(0, "put k acknowledged", "OK").await;
        places.kill(0);
        places.lose(2);
        files::rename(&old, places.data(2));
        (1..3).for_each(|nth| places.start(nth));
        places.waits_for(2, "a quorum to confirm").await;
        places.start(0);
        // Its successor may only be slow to boot, so the operator decides.
        places.waits_for(2, "start this one on an empty data directory").await;
        places.lose(2);
        places.start(2);
        places.at_rest().await;
        places.ctl(&[2], "get k").says(0, "k acknowledged");
    });
}

#[test]
fn new_hosts_that_cannot_call_the_old_one_back_wait_and_name_it() {
    block_on(async {
        let mut places = Places::new(3, 1);
        places.launches[0].add_flags(&["--autopilot-found-alone"]);
        places.start_all().await;
        places.etcdctl(&[0]).ok("put k old");
        places.stop(0).await;
        // As behind a firewall, nothing answers at its peer URL.
        places.launches[0].add_flags(&[format!("--listen-peer-urls=http://{}", free_addr())]);
        places.start_among(0, &[1, 2]);
        places.wait_for_output(0, "get k", "old").await;
        (1..3).for_each(|nth| places.start_among(nth, &[1, 2]));
        let caller = format!("{}, which has been heard", places.launches[0].peer_url());
        for nth in 1..3 {
            places.waits_for(nth, &caller).await;
            places.ctl(&[nth], "autopilot status").says(11, &caller);
        }
        places.stop(0).await;
        places.launches[0].extra.pop();
        places.start_among(0, &[1, 2]);
        places.wait_for_output(2, "get k", "old").await;
    });
}

#[test]
fn of_five_one_that_is_lost_is_replaced_and_one_that_is_down_is_not() {
    block_on(async {
        let mut places = Places::new(5, 5);
        let writer = Writer::begin(&places);
        let before = places.start_all().await;
        writer.goes_on(&places).await;
        places.kill(1);
        places.lose(3);
        places.start(3);
        places.until("it is ready", || places.answers(3, "/readyz")).await;
        places
            .shows(0, "four of five are healthy", |it| (it.healthy_voters, it.voters) == (4, 5))
            .await;
        places.start(1);
        let after = places.at_rest().await;
        assert_ne!(places.listed(&after, 3).0, places.listed(&before, 3).0);
        assert_eq!(places.listed(&after, 1).0, places.listed(&before, 1).0);
        writer.check(&places).await;
    });
}

#[test]
fn rollouts_grow_and_shrink_a_cluster() {
    block_on(async {
        let mut places = Places::new(5, 1);
        let writer = Writer::begin(&places);
        places.start(0);
        places.waits_for(0, "--autopilot-found-alone").await;
        places.stop(0).await;
        places.add_flags(&["--autopilot-found-alone"]);
        let cluster = places.start_all().await.cluster;
        for size in [3, 5, 3, 1] {
            let before = std::mem::replace(&mut places.size, size);
            (before..size).for_each(|nth| places.start(nth));
            if size > before {
                places.shows(0, "it has grown", |page| page.healthy_voters == size).await;
            }
            places.roll(0..before).await;
            assert_eq!(places.at_rest().await.cluster, cluster);
            for nth in size..before {
                places.shows(nth, "it has left", |_| has_put_files_aside(&places, nth)).await;
                assert!(places.runs(nth) && !places.answers(nth, "/readyz"));
                places.stop(nth).await;
            }
            writer.goes_on(&places).await;
        }
        writer.check(&places).await;
    });
}

#[test]
fn the_volume_of_a_removed_member_is_put_aside_and_it_joins_anew() {
    block_on(async {
        let mut places = Places::new(4, 4);
        // The leader waits 60 election timeouts for the member that is down.
        places.add_flags(&["--election-timeout=300"]);
        let writer = Writer::begin(&places);
        let before = places.start_all().await;
        writer.goes_on(&places).await;
        places.stop(3).await;
        places.size = 3;
        places.roll(0..3).await;
        places.at_rest().await;
        places.size = 4;
        places.start(3);
        let after =
            places.shows(3, "its flags bring it back", |page| page.healthy_voters == 4).await;
        assert_ne!(places.listed(&after, 3).0, places.listed(&before, 3).0);
        assert!(has_put_files_aside(&places, 3));
        writer.check(&places).await;
    });
}

#[test]
fn a_410_from_a_stranger_at_a_peers_address_removes_nobody() {
    block_on(async {
        let mut places = Places::new(3, 3);
        places.start_all().await;
        places.stop(2).await;
        let stranger = TcpListener::bind(&places.launches[2].peer).expect("the port is free");
        stranger.set_nonblocking(true).expect("it is a socket");
        for header in ["", "X-Etcd-Cluster-Id: 7\r\n"] {
            // Two members read two streams each. A reader that believes the answer does not ask again.
            for _ in 0..5 {
                places.until("a stream is requested", || answer_gone(&stranger, header)).await;
            }
        }
        drop(stranger);
        places.start(2);
        places.at_rest().await;
        assert!(!(0..3).any(|nth| has_put_files_aside(&places, nth)));
    });
}

/// Answers a waiting request with "410 Gone"; `Some` if it was for a raft stream.
fn answer_gone(listener: &TcpListener, header: &str) -> Option<()> {
    let (mut socket, _) = listener.accept().ok()?;
    let lines = BufReader::new(&socket).lines().map_while(Result::ok);
    let head: String = lines.take_while(|line| !line.is_empty()).collect();
    write!(socket, "HTTP/1.1 410 Gone\r\n{header}Content-Length: 0\r\n\r\n").ok()?;
    head.starts_with("GET /raft/stream/").then_some(())
}

#[test]
fn a_lost_majority_is_recovered_with_consent_and_an_old_member_joins_anew() {
    block_on(async {
        let mut places = Places::new(3, 3);
        places.add_flags(&["--runtime=tokio"]);
        places.launches.iter_mut().for_each(|launch| launch.under.clear());
        let writer = Writer::begin(&places);
        let old = places.start_all().await.cluster;
        writer.goes_on(&places).await;
        let revision = writer.check(&places).await;
        places.kill(2);
        places.lose(0);
        places.start(0);
        for nth in [0, 1] {
            places.shows(nth, "it knows the survivor", |page| page.best_survivor.is_some()).await;
        }
        // The member that is asked has no state.
        let unconfirmed = places.ctl(&[0], "autopilot recover");
        unconfirmed.says(1, "m2 has the newest log");
        unconfirmed.says(1, "nothing was changed: add --yes");
        for (typed, is_consent) in [("y", false), ("recover", true)] {
            assert_eq!(places.page(1).expect("a response arrives").cluster, old);
            let mut terminal = Terminal::start(places.etcdctl(&[0]).command("autopilot recover"));
            assert!(terminal.wait_for(&["to continue: "]));
            terminal.type_line(typed);
            let (text, status) = terminal.wait();
            assert_eq!(status.success(), is_consent, "{text}");
        }
        places.ctl(&[1], "put new cluster").says(0, "OK");
        places.start(2);
        assert_ne!(places.at_rest().await.cluster, old);
        assert!(places.runs(1) && has_put_files_aside(&places, 2));
        assert!(places.log(2).contains("replaced by a recovery"), "{}", places.log(2));
        assert!(writer.check(&places).await > revision + BUMP);
    });
}

#[test]
fn a_record_does_not_outlast_a_time_without_the_autopilot() {
    block_on(async {
        let mut places = Places::new(3, 3);
        places.start_all().await;
        places.stop(2).await;
        files::write(
            places.data(2).join("keel.autopilot"),
            "id 63\nserved true\nvoid-files true\n",
        );
        places.launch(2, places.launches[2].clone());
        places.wait_for_output(2, "put k v", "OK").await;
        places.stop(2).await;
        places.start(2);
        places.at_rest().await;
        assert!(!places.data(2).join("member.damaged-1").exists());
    });
}

#[test]
fn an_old_consent_recovers_nothing_and_old_or_copied_volumes_are_put_aside() {
    block_on(async {
        let mut places = Places::new(3, 3);
        let (writer, old) = (Writer::begin(&places), places.dir.path().join("old"));
        let cluster = places.start_all().await.cluster;
        (0..3).for_each(|nth| places.kill(nth));
        files::copy_dir(&places.data(1), &old);
        files::write(places.data(0).join("keel.autopilot"), "recover at 1 s\n");
        places.start(0);
        assert_eq!(places.waits_for(0, "a quorum").await.cluster, cluster);
        (1..3).for_each(|nth| places.start(nth));
        for (volume, nth) in [(old.clone(), 2), (old, 1)] {
            let page = places.at_rest().await;
            // Only a leader that stays remembers what a member has acknowledged.
            places.ctl(&[0, 1, 2], &format!("move-leader {}", places.listed(&page, 0).0));
            writer.goes_on(&places).await;
            places.lose(nth);
            files::copy_dir(&volume, &places.data(nth));
            places.start(nth);
            places.until("it sees it", || has_put_files_aside(&places, nth)).await;
        }
        assert_eq!(places.at_rest().await.cluster, cluster);
        writer.check(&places).await;
    });
}

/// The rings, and the sockets in them, must not outlive the program that is replaced.
#[test]
fn a_member_on_glommio_starts_again_in_its_process_and_tells_systemd() {
    let glommio = "--runtime=glommio";
    block_on(async {
        let mut places = Places::new(3, 3);
        let socket = places.dir.path().join("notify");
        let systemd = UnixDatagram::bind(&socket).expect("the file can be created");
        systemd.set_nonblocking(true).expect("the socket is open");
        places.add_flags(&[glommio]);
        places.launches.iter_mut().for_each(|launch| launch.under.clear());
        places.launches[0].under =
            vec!["env".into(), format!("NOTIFY_SOCKET={}", socket.display())];
        let writer = Writer::begin(&places);
        places.start_all().await;
        writer.goes_on(&places).await;
        writer.check(&places).await;
        for nth in [1, 2] {
            places.lose(nth);
            places.start(nth);
        }
        places.shows(0, "it has survived", |page| page.best_survivor.is_some()).await;
        places.ctl(&[0], "autopilot recover --yes -w json").says(0, "\"failureTolerance\":");
        places.at_rest().await;
        assert!(places.runs(0));
        for _start in 0..2 {
            let mut message = [0; 7];
            places.until("systemd is told", || systemd.recv(&mut message).ok()).await;
            assert_eq!(&message, b"READY=1");
        }
        writer.check(&places).await;
        places.stop(0).await;
    });
}

#[test]
fn members_that_are_all_empty_restore_the_newest_cluster_of_the_archive_with_consent() {
    #[expect(deprecated, reason = "X25519 keys are what `age-keygen` makes by default")]
    let key = age::x25519::Identity::generate();
    block_on(async {
        let mut places = Places::new(3, 3);
        let dir = places.dir.path().to_owned();
        let (url, identity) = (format!("file://{}/archive", dir.display()), dir.join("key"));
        files::write(&identity, key.to_string().expose_secret());
        let recipients = format!("--archive-recipients={}", key.to_public());
        places.add_flags(&[&format!("--archive-url={url}"), &recipients, "--archive-interval=1s"]);
        let loses_all = async |places: &mut Places, cluster: &str, revision: i64| {
            let probe = format!("archive restore {url} --cluster={cluster} --revision={revision}");
            let utl = etcdutl(&dir).args(&probe).args("--identity=key");
            let holds = || such_that(utl.run(&["--data-dir", cluster]), |it| it.status.success());
            places.until("the archive has followed", holds).await;
            (0..3).for_each(|nth| places.lose(nth));
        };
        let writer = Writer::begin(&places);
        let first = places.start_all().await.cluster;
        writer.goes_on(&places).await;
        writer.check(&places).await;
        let revision = mark(&places, "first");
        loses_all(&mut places, &first, revision).await;
        let founder = (0..3).min_by_key(|nth| places.launches[*nth].peer_url()).expect("three");
        let with_key = format!("--archive-identity={}", identity.display());
        for (lacks, flag) in
            [("--autopilot-restore", "--autopilot-restore"), ("--archive-identity", &with_key)]
        {
            (0..3).for_each(|nth| places.start(nth));
            places.waits_for(founder, lacks).await;
            (0..3).for_each(|nth| places.kill(nth));
            places.add_flags(&[flag]);
        }
        let second = places.start_all().await.cluster;
        assert!(second != first && writer.check(&places).await >= revision + BUMP);
        let revision = mark(&places, "second");
        loses_all(&mut places, &second, revision).await;
        places.start_all().await;
        places.ctl(&[2], "get mark").says(0, "mark second");
        writer.check(&places).await;
    });
}

/// Writes a key; returns its revision.
fn mark(places: &Places, value: &str) -> i64 {
    let put = places.ctl(&[0], &format!("put mark {value} -w json")).ok();
    let revision = serde_json::from_str::<Value>(&put).expect(&put)["header"]["revision"].as_i64();
    revision.expect("a put has a revision")
}

#[test]
fn only_the_peers_credentials_count_and_users_play_no_part() {
    block_on(async {
        let mut places = Places::new(4, 3);
        let [authority, other] =
            ["ca", "other"].map(|name| Authority::new(places.dir.path(), name));
        let ([cert, key], [strange_cert, strange_key]) =
            (authority.sign("peer", 1), other.sign("stranger", 2));
        places.add_flags(&authority.peer_flags(&[cert.clone(), key.clone()]));
        // Unoptimised handshakes can outlast the usual timeouts on a busy machine.
        places.add_flags(&["--bcrypt-cost=4", "--election-timeout=1500"]);
        let writer = Writer::begin(&places);
        places.start_all().await;
        writer.goes_on(&places).await;
        writer.check(&places).await;
        for words in ["user add root:pw", "user grant-role root root", "auth enable"] {
            places.ctl(&[0], words).exits_with(0);
        }
        places.lose(1);
        places.start(1);
        places.at_rest().await;

        // It trusts the members, and they do not trust it.
        let strange =
            [format!("--peer-cert-file={strange_cert}"), format!("--peer-key-file={strange_key}")];
        places.launches[3].extra.extend(strange);
        places.size = 4;
        places.start(3);
        places.size = 3;
        places.waits_for(3, "to answer").await;
        assert_eq!(places.listed(&places.at_rest().await, 3), ("", "none"));
        places.kill(3);

        for nth in [1, 2] {
            places.lose(nth);
            places.start(nth);
        }
        places.shows(0, "it has survived", |page| page.best_survivor.is_some()).await;
        let recover = format!("autopilot recover --yes --peer-cacert={}", authority.file());
        places.ctl(&[0], &recover).says(2, "--peer-cert");
        let credentials = [("ETCDCTL_PEER_CERT", cert), ("ETCDCTL_PEER_KEY", key)];
        let output = places.etcdctl(&[0]).envs(&credentials).run(&recover);
        assert!(output.status.success() && !output.stderr.contains("unrecognized"), "{output:?}");
        places.at_rest().await;
        places.ctl(&[2], "get a").says(1, "user name is empty");
        places.ctl(&[2], "--user=root:pw auth disable").exits_with(0);
        writer.check(&places).await;
    });
}
