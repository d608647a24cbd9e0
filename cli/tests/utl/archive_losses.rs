//! An archive that loses objects or members, and buckets as they are set up.

use crate::archive::{archived_cluster, damage, objects, put, url, wait_for_revision};
use crate::mock_store::{MockStore, response};
use crate::restore::run;
use crate::{utl, utl_fails};
use keel_load::cluster::{Cluster, leader};
use keel_testing::calls::{TIMEOUT, wait_until};
use keel_testing::ours;
use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::path::Path;
use std::time::Instant;

/// The age of the newest restorable moment, as a member reports it.
fn restorable_age(addr: &str) -> f64 {
    let (mut stream, mut page) = (TcpStream::connect(addr).expect("it listens"), String::new());
    stream.write_all(b"GET /metrics HTTP/1.0\r\n\r\n").expect("it reads");
    stream.read_to_string(&mut page).expect("it responds");
    let value = page.lines().find_map(|it| it.strip_prefix("keel_archive_restorable_age_seconds "));
    value.expect("it has the metric").parse().expect("a number")
}

#[test]
fn a_deleted_archive_comes_back_and_the_last_member_completes_it() {
    run(async |dir| {
        let mut cluster = archived_cluster(dir, 3).await;
        let (addrs, url) = (cluster.addrs(), url(dir));
        let all_know = || addrs.iter().all(|addr| restorable_age(addr) < 10.0);
        let first = put(&addrs[0], "key", "first").await;
        wait_for_revision(dir, first).await;
        wait_until("all members know the age", all_know).await;
        fs::rename(dir.join("archive"), dir.join("deleted")).expect("it is there");
        wait_for_revision(dir, first).await;
        wait_until("all members know the age again", all_know).await;
        assert!(utl(dir, &["archive", "verify", &url, "--max-age=1m"]).starts_with("intact: "));

        let survivor = (leader(&cluster).await.expect("there is a leader") + 1) % 3;
        let last = put(&addrs[survivor], "key", "last").await;
        for other in [2, 1] {
            cluster.members[(survivor + other) % 3].kill().expect("it runs");
        }
        wait_for_revision(dir, last).await;
        cluster.members[survivor].kill().expect("it runs");
        let error = utl_fails(dir, &["archive", "verify", &url, "--max-age=1ms"]);
        assert!(error.contains("old, more than --max-age"), "{error}");

        for manifest in objects(dir).iter().filter(|it| it.ends_with("manifest")) {
            fs::remove_file(manifest).expect("it is there");
        }
        let said = damage(dir, &url);
        assert!(
            said.contains("no complete checkpoint left") && said.contains("nothing of cluster"),
            "{said}"
        );
    });
}

/// An empty store that has a conflict at each run, and stores nothing.
fn conflict_at_runs(request: &str) -> Option<String> {
    match request.starts_with("PUT ") {
        true if request.contains("/log/") => response("409 Conflict", "", ""),
        true => response("200 OK", "ETag: \"1\"\r\n", ""),
        false => response("200 OK", "", "<ListBucketResult></ListBucketResult>"),
    }
}

/// An empty store with Object Lock, and without conditional requests.
fn lock_without_conditions(request: &str) -> Option<String> {
    const LOCK: &str = "<Error><Code>InvalidRequest</Code><Message>Content-MD5 OR x-amz-checksum- HTTP \
                        header is required</Message></Error>";
    match request.starts_with("PUT ") {
        true if request.contains(" if-none-match") => response("501 Not Implemented", "", ""),
        true if !request.contains(" x-amz-checksum-") => response("400 Bad Request", "", LOCK),
        true => response("200 OK", "ETag: \"1\"\r\n", ""),
        false => response("200 OK", "", "<ListBucketResult></ListBucketResult>"),
    }
}

/// Starts a server that archives in a store.
async fn archive_in(dir: &Path, store: &MockStore) -> Cluster {
    let flags = ["--archive-url=s3://bucket/a", "--archive-interval=1s"].map(String::from);
    let mut launches = Cluster::plan(dir, &[ours()], None, &flags).expect("there are free ports");
    let variables = store.variables().map(|(name, value)| format!("{name}={value}"));
    launches[0].under = ["env", "-i"].map(String::from).into_iter().chain(variables).collect();
    Cluster::launch(dir, launches).await.expect("it starts")
}

/// The requests that write objects with a part of a name, for a limited time.
fn puts<'a>(store: &'a MockStore, part: &'a str) -> impl Iterator<Item = String> + 'a {
    let end = Instant::now() + TIMEOUT;
    let next =
        move || store.requests.recv_timeout(end.checked_duration_since(Instant::now())?).ok();
    std::iter::from_fn(next).filter(move |it| it.starts_with("PUT ") && it.contains(part))
}

#[test]
fn a_run_is_sent_again_after_a_conflict_that_left_none() {
    run(async |dir| {
        let store = MockStore::start(conflict_at_runs);
        let cluster = archive_in(dir, &store).await;
        let runs: Vec<_> = puts(&store, "/log/").take(3).collect();
        assert!(runs.len() == 3 && runs.iter().all(|run| *run == runs[0]), "{runs:?}");
        assert!(restorable_age(&cluster.addrs()[0]).is_infinite());
    });
}

#[test]
fn a_bucket_gets_the_kind_of_request_that_it_takes() {
    run(async |dir| {
        let store = MockStore::start_with_headers(lock_without_conditions);
        let _cluster = archive_in(dir, &store).await;
        let first = puts(&store, "/manifest").next().expect("it gets as far as a manifest");
        assert!(first.contains(" x-amz-checksum-") && !first.contains(" if-none-match"), "{first}");
    });
}
