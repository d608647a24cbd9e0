//! An archive that loses objects or members, and buckets as they are set up.

use crate::archive::{
    archive_url, archived_cluster, cluster_with_store, damage, objects, wait_for_revision,
};
use crate::mock_store::{MockStore, response};
use crate::with_dir;
use keel_testing::calls::put;
use keel_testing::cluster::Cluster;
use keel_testing::http::http_exchange;
use keel_testing::tool::etcdutl;
use keel_testing::wait::{TIMEOUT, until};
use keel_testing::{assert_contains, files};
use std::path::Path;
use std::time::Instant;

/// The age of the newest restorable moment, as a member reports it.
fn restorable_age(addr: &str) -> f64 {
    let page =
        http_exchange(addr, "GET /metrics HTTP/1.0\r\n\r\n").expect("the member has metrics");
    let value = page.lines().find_map(|it| it.strip_prefix("keel_archive_restorable_age_seconds "));
    value.expect("the page has the metric").parse().expect("the value is a number")
}

#[test]
fn a_deleted_archive_comes_back_and_the_last_member_completes_it() {
    with_dir(async |dir| {
        let mut cluster = archived_cluster(dir, 3).await;
        let (addrs, url) = (cluster.addrs(), archive_url(dir));
        let all_know = async || addrs.iter().all(|addr| restorable_age(addr) < 10.0);
        let first = put(&addrs[0], "key", "first").await;
        wait_for_revision(dir, first, &[]);
        until("all members know the age", all_know).await;
        files::rename(dir.join("archive"), dir.join("deleted"));
        wait_for_revision(dir, first, &[]);
        until("all members know the age again", all_know).await;
        assert!(
            etcdutl(dir).ok(&["archive", "verify", &url, "--max-age=1m"]).starts_with("intact: ")
        );

        let survivor = (cluster.leader().await + 1) % 3;
        let last = put(&addrs[survivor], "key", "last").await;
        for other in [2, 1] {
            cluster.members[(survivor + other) % 3].kill();
        }
        wait_for_revision(dir, last, &[]);
        cluster.members[survivor].kill();
        let error = etcdutl(dir).fails(&["archive", "verify", &url, "--max-age=1ms"]);
        assert_contains(&error, "old, more than --max-age");

        lost_manifests_are_named(dir);
    });
}

fn lost_manifests_are_named(dir: &Path) {
    let url = archive_url(dir);
    for manifest in objects(dir).iter().filter(|it| it.ends_with("manifest")) {
        files::remove_file(manifest);
    }
    let said = damage(dir, &url);
    assert!(
        said.contains("no complete checkpoint left") && said.contains("nothing of cluster"),
        "{said}"
    );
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
    cluster_with_store(dir, 1, "s3://bucket/a", &store.variables()).await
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
    with_dir(async |dir| {
        let store = MockStore::start(conflict_at_runs);
        let cluster = archive_in(dir, &store).await;
        let runs: Vec<_> = puts(&store, "/log/").take(3).collect();
        assert!(runs.len() == 3 && runs.iter().all(|run| *run == runs[0]), "{runs:?}");
        assert!(restorable_age(cluster.addr(0)).is_infinite());
    });
}

#[test]
fn a_bucket_gets_the_kind_of_request_that_it_takes() {
    with_dir(async |dir| {
        let store = MockStore::start_with_headers(lock_without_conditions);
        let _cluster = archive_in(dir, &store).await;
        let first = puts(&store, "/manifest").next().expect("the server uploads a manifest");
        assert!(first.contains(" x-amz-checksum-") && !first.contains(" if-none-match"), "{first}");
    });
}
