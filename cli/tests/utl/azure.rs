//! Azure's store holds snapshots and archives, too.

use crate::restore::run;
use crate::utl;
use keel_load::cluster::Cluster;
use keel_testing::azurite::Azurite;
use keel_testing::calls::{POLL_INTERVAL, TIMEOUT, put_request, retry};
use keel_testing::{ours, program};
use keel_wire::messages::pb::etcdserverpb as pb;
use std::process::Command;
use std::time::Instant;

#[test]
fn snapshots_and_archives_go_through_azure() {
    let Some(store) = Azurite::start() else { return };
    run(async |dir| {
        let url = "az://backups/archive";
        let flags = [format!("--archive-url={url}"), String::from("--archive-interval=1s")];
        let mut launches =
            Cluster::plan(dir, &[ours()], None, &flags).expect("there are free ports");
        let variables = store.variables().map(|(name, value)| format!("{name}={value}"));
        launches[0].under = ["env", "-i"].map(String::from).into_iter().chain(variables).collect();
        let mut cluster = Cluster::launch(dir, launches).await.expect("it starts");
        let addr = cluster.addrs()[0].clone();
        // More than one part of an upload.
        for nth in 0..9 {
            let request = put_request(&format!("key{nth}"), &"x".repeat(1 << 20));
            let _: pb::PutResponse = retry(&addr, "/etcdserverpb.KV/Put", &request).await;
        }
        let output = |name: &str, words: &str| {
            let mut tool = Command::new(program(name));
            tool.args(words.split(' ')).current_dir(dir).env_clear().envs(store.variables());
            tool.output().expect("our own tool can be run")
        };
        let tool = |name: &str, words: &str| {
            let output = output(name, words);
            let stderr = String::from_utf8_lossy(&output.stderr);
            assert!(output.status.success(), "{name} {words}: {stderr}");
            String::from_utf8_lossy(&output.stdout).into_owned()
        };
        let (begun, first) = (Instant::now(), format!("archive restore {url} --data-dir first"));
        while !output("etcdutl", &first).status.success() {
            assert!(begun.elapsed() < TIMEOUT, "the server begins no archive");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let request = put_request("last", "one");
        let _: pb::PutResponse = retry(&addr, "/etcdserverpb.KV/Put", &request).await;
        tool("etcdctl", &format!("--endpoints {addr} snapshot save az://backups/a.db"));
        // What was written last is archived before the member has stopped.
        cluster.members[0].stop().expect("it stops");
        tool("etcdutl", "snapshot restore az://backups/a.db --data-dir saved");
        tool("etcdutl", &format!("archive restore {url} --data-dir archived"));
        assert_eq!(utl(dir, &["hashkv", "archived"]), utl(dir, &["hashkv", "saved"]));
        let verified = tool("etcdutl", &format!("archive verify {url}"));
        assert!(verified.starts_with("intact: "), "{verified}");
        let pruned = tool("etcdutl", &format!("archive prune {url} --retention=0s --force"));
        assert!(pruned.starts_with("deleted objects: "), "{pruned}");
        let status = tool("etcdutl", &format!("archive status {url}"));
        assert!(status.contains(", 1 checkpoint, "), "{status}");
    });
}
