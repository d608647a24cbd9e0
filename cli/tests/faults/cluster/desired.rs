//! What the operator asks of a cluster with the autopilot holds for all members: size, authentication, rollback.

use keel_testing::autopilot::Places;
use keel_testing::files::{self, temp_dir};
use keel_testing::http::{http_exchange, http_get};
use keel_testing::tool::Tool;
use keel_testing::{assert_contains, block_on};

/// Three places, of which the first runs alone.
async fn lone_member(flags: &[&str]) -> Places {
    let mut places = Places::new(3, 1);
    let usual = places.launches[0].extra.clone();
    let flags = flags.iter().chain(&["--autopilot-found-alone"]);
    places.launches[0].extra.extend(flags.map(|flag| String::from(*flag)));
    places.start_all().await;
    places.launches[0].extra = usual;
    places
}

fn give_password(places: &mut Places, nth: usize, content: &[u8]) {
    let path = places.dir.path().join("password");
    files::write(&path, content);
    places.launches[nth].add_flags(&["--bcrypt-cost=4"]);
    places.launches[nth].extra.push(format!("--autopilot-root-password-file={}", path.display()));
}

/// Asks as soon as the port is open, so the answer is the first that the member gives.
async fn assert_first_read_needs_a_user(places: &Places, nth: usize) {
    let body = r#"{"key":"aw==","serializable":true}"#;
    let request = format!(
        "POST /v3/kv/range HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    );
    let answer = places.until("it answers", || http_exchange(places.addr(nth), &request)).await;
    assert_contains(&answer, "user name is empty");
}

async fn run_as_root(places: &Places, words: &str) {
    let words = format!("--user=root:sésame {words}");
    places.until(&words, || places.ctl(&[0], &words).status.success()).await;
}

#[test]
fn a_bootstrap_serves_nobody_before_authentication_also_at_a_member_without_the_password() {
    block_on(async {
        let mut places = Places::new(3, 3);
        for nth in [0, 1] {
            give_password(&mut places, nth, "\u{feff}sésame\r\n".as_bytes());
        }
        for asked in [0, 2] {
            (0..3).for_each(|nth| places.start(nth));
            assert_first_read_needs_a_user(&places, asked).await;
            places.at_rest().await;
            run_as_root(&places, "put k v").await;
            assert!(!places.log(0).contains("sésame") && !places.log(0).contains("invisible"));
            (0..3).for_each(|nth| places.lose(nth));
        }
    });
}

#[test]
fn each_start_enables_authentication_and_root_keeps_its_password() {
    block_on(async {
        let mut places = lone_member(&[]).await;
        let utf16: Vec<u8> =
            "\u{feff}sésame\r\n".encode_utf16().flat_map(u16::to_le_bytes).collect();
        for content in [&utf16[..], b"another"] {
            places.kill(0);
            give_password(&mut places, 0, content);
            places.start(0);
            assert_first_read_needs_a_user(&places, 0).await;
            run_as_root(&places, "auth disable").await;
        }
    });
}

#[test]
fn an_invisible_character_stays_in_roots_password_and_gets_a_warning() {
    block_on(async {
        let mut places = lone_member(&[]).await;
        places.kill(0);
        give_password(&mut places, 0, "secret\u{a0}\n".as_bytes());
        places.start(0);
        assert_first_read_needs_a_user(&places, 0).await;
        let list = |user| places.etcdctl(&[0]).run(&[user, "user", "list"]);
        places.until("root logs in", || list("--user=root:secret\u{a0}").status.success()).await;
        list("--user=root:secret").fails();
        let warning = "invisible character in --autopilot-root-password-file";
        places.until("the member warns", || places.log(0).contains(warning)).await;
    });
}

#[test]
fn an_unusable_password_file_ends_the_start() {
    let dir = temp_dir();
    for (content, part) in [
        (None, "No such file"),
        (Some(&b"\r\n"[..]), "must not be empty"),
        (Some(b"root\nsecret\n"), "must be one line"),
        (Some(&[b'x'; 73]), "at most 72 bytes"),
        (Some(b"secret\xe9"), "UTF-8"),
    ] {
        if let Some(content) = content {
            files::write(dir.path().join("password"), content);
        }
        let flags =
            ["--autopilot-peers=http://127.0.0.1:0", "--autopilot-root-password-file=password"];
        let ports = [
            "--listen-peer-urls=unix://peer:0",
            "--listen-client-urls=unix://client:0",
            "--advertise-client-urls=unix://client:0",
        ];
        let error = Tool::ours("etcd").in_dir(dir.path()).args(&flags).fails(&ports);
        assert_contains(&error, part);
        assert!(!error.contains("secret"), "the password is shown: {error}");
    }
}

#[test]
fn neither_one_members_flags_nor_a_member_update_drops_a_member() {
    block_on(async {
        let mut places = Places::new(4, 3);
        let before = places.start_all().await;
        let update = |nth: usize| {
            let (id, url) = (places.listed(&before, 2).0, places.launches[nth].peer_url());
            places.ctl(&[0], &format!("member update {id} --peer-urls={url}"))
        };
        places.until("another URL is accepted", || update(3).status.success()).await;
        places.until("it is taken back", || update(2).status.success()).await;
        places.size = 1;
        places.roll(0..1).await;
        let page = places.waits_for(0, "the same peers in all members' flags").await;
        assert_eq!((page.size, page.voters), (3, 3));
        assert_eq!(places.listed(&page, 2).0, places.listed(&before, 2).0);
    });
}

#[test]
fn a_dead_learner_makes_way_for_the_next_member() {
    block_on(async {
        let mut places = lone_member(&[]).await;
        places.size = 3;
        places.launches[0]
            .extra
            .extend(["--heartbeat-interval=20", "--election-timeout=150"].map(String::from));
        places.roll(0..1).await;
        places
            .shows(0, "it has the new size", |page| {
                page.size == 3 && page.activity.contains("to answer")
            })
            .await;
        let add =
            format!("member add dead --learner --peer-urls={}", places.launches[1].peer_url());
        places.ctl(&[0], &add).ok();
        places.start(2);
        let page = places.shows(0, "it is added", |page| places.listed(page, 2).1 != "none").await;
        assert_eq!(places.listed(&page, 1).1, "none");
    });
}

#[test]
fn rollback_mode_survives_joins_and_a_recovery_unless_a_members_flag_ends_it() {
    let modes = |places: &Places| {
        let metrics = [0, 1, 2]
            .map(|nth| http_get(places.addr(nth), "/metrics").expect("a response arrives"));
        metrics.map(|text| text.contains("keel_way_back_open{etcd_version=\"3.6\"} 1"))
    };
    block_on(async {
        let mut places = lone_member(&["--way-back=3.6"]).await;
        places.launches[2].add_flags(&["--way-back=off"]);
        places.size = 3;
        places.roll(0..1).await;
        for is_recovery in [false, true] {
            if is_recovery {
                (1..3).for_each(|nth| places.lose(nth));
                places.shows(0, "it has survived", |page| page.best_survivor.is_some()).await;
                places.ctl(&[0], "autopilot recover --yes").ok();
            }
            places.start(1);
            places.shows(0, "it has joined", |page| page.voters == 2).await;
            places.start(2);
            places.at_rest().await;
            assert_eq!(modes(&places), [true, true, false], "recovery: {is_recovery}");
        }
    });
}
