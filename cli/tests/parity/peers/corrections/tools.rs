//! `etcdctl` and `etcdutl`.

use super::with_both;
use keel_testing::calls::{ask, get, put, put_request, range_request, status, txn_request};
use keel_testing::files;
use keel_testing::wait::until;
use keel_wire::messages::pb::etcdserverpb as pb;

/// Waits for a key with a lease below `name/`, and revokes that.
async fn revoke_session(addr: &str) {
    let lease = async || {
        let keys = ask(addr, &range_request("name/", "name0")).await.kvs;
        keys.iter().map(|key| key.lease).find(|lease| *lease != 0)
    };
    ask(addr, &pb::LeaseRevokeRequest { id: until("a session has a key", lease).await }).await;
}

#[test]
fn a_command_that_loses_its_lock_is_terminated_and_fails() {
    with_both(async |it| {
        let server = it.start(&[]).await;
        // With the long lease, the command ends before a renewal has found the loss.
        for (ttl, timeout, ends_by_itself) in [
            ("--ttl=9", "--command-timeout=60s", !it.are_ours()),
            ("--ttl=900", "--command-timeout=60s", true),
            ("--ttl=900", "--command-timeout=0s", true),
        ] {
            let script = "touch held; echo begun; while [ -e held ]; do sleep 0.1; done";
            let words = [timeout, "lock", ttl, "name", "--", "sh", "-c", script];
            let mut lock = it.ctl(&server).spawn(&words);
            lock.wait_for("begun");
            revoke_session(server.endpoint()).await;
            if ends_by_itself {
                files::remove_file(it.dir.path().join("held"));
            }
            lock.wait().says(it.either(1, 0), it.either("the lock was lost", ""));
        }
    });
}

#[test]
fn a_candidate_whose_lease_has_ended_is_not_elected() {
    with_both(async |it| {
        let server = it.start(&[]).await;
        put(server.endpoint(), "name/first", "").await;
        let mut candidate = it.ctl(&server).spawn("elect name second -w json");
        revoke_session(server.endpoint()).await;
        it.ctl(&server).ok("del name/first");
        match it.are_ours() {
            true => assert_eq!(candidate.wait().says(1, "session expired").stdout, ""),
            false => candidate.wait_for("header"),
        }
    });
}

#[test]
fn a_mirror_takes_a_key_that_changes_twice_in_a_revision() {
    with_both(async |it| {
        let server = it.start(&[]).await;
        let addr = server.endpoint();
        put(addr, "source/key", "old").await;
        let (key, range_end) = ("source/".into(), "\0".into());
        let delete = pb::DeleteRangeRequest { key, range_end, prev_kv: false };
        let request = Some(pb::request_op::Request::RequestDeleteRange(delete));
        let mut txn = txn_request(vec![put_request("source/key", "new")]);
        txn.success.insert(0, pb::RequestOp { request });
        ask(addr, &txn).await;
        let words = format!("make-mirror --prefix=source/ --dest-prefix=copy/ --rev=2 {addr}");
        let mut mirror = it.ctl(&server).spawn(&words);
        let is_copied = async || get(addr, "copy/key").await.as_deref() == Some("new");
        match it.are_ours() {
            true => until("the key is copied", is_copied).await,
            false => _ = mirror.wait().says(1, "duplicate key"),
        }
    });
}

#[test]
fn a_restore_with_a_bump_does_not_lower_the_term() {
    with_both(async |it| {
        let mut server = it.start(&[]).await;
        it.ctl(&server).ok("snapshot save old.db");
        server.restart().await;
        let before = status(server.endpoint()).await.raft_term;
        server.lose_data();
        let (dir, peer) = (server.data_dir(), server.peer());
        it.tool("etcdutl").ok(&format!(
            "snapshot restore old.db --bump-revision=1000000000 --mark-compacted --data-dir={} \
             --initial-cluster=default=http://{peer} --initial-advertise-peer-urls=http://{peer}",
            dir.display()
        ));
        server.revive().await;
        assert_eq!(status(server.endpoint()).await.raft_term >= before, it.are_ours());
    });
}
