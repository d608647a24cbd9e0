//! One ordinary use of each program whose own suite `cargo test` leaves out, or that has none.

use keel_testing::calls::{get, put};
use keel_testing::proxy::Proxy;
use keel_testing::server::Server;
use keel_testing::tool::Tool;
use keel_testing::{block_on, files, ours, runtimes};
use serde_json::{Value, json};

#[test]
fn each_available_runtime_serves_a_snapshot_that_etcdutl_has_restored() {
    for runtime in runtimes() {
        let mut server = Server::start_with(&ours(), &[runtime]);
        server.unhurried_ctl().ok("put greeting hello");
        server.unhurried_ctl().ok("snapshot save backup.db");
        server.stop_cleanly();
        files::remove_dir_all(server.data_dir());
        server.utl().ok("snapshot restore backup.db --data-dir=data");
        server.respawn().ready_blocking();
        assert_eq!(server.unhurried_ctl().ok("get greeting"), "greeting\nhello\n", "{runtime}");
    }
}

#[test]
fn both_proxies_pass_calls_on() {
    let server = Server::start(&ours());
    for command in ["gateway", "grpc-proxy"] {
        let proxy = Proxy::start(command, server.endpoint(), &[]);
        block_on(put(&proxy.endpoint, "through", command));
        assert_eq!(block_on(get(server.endpoint(), "through")).as_deref(), Some(command));
    }
}

#[test]
#[cfg_attr(not(target_os = "linux"), ignore = "needs Linux")]
fn the_benchmark_prints_a_table() {
    let (dir, server) = (files::temp_dir(), ours());
    // The flag's value is split at spaces, which the checkout's path may have.
    std::os::unix::fs::symlink(server, dir.path().join("etcd")).expect("a link can be made");
    let bench = Tool::ours("keel-bench").in_dir(dir.path());
    let table = bench.ok("--server=ours=./etcd --rounds=1 --seconds=1 put-1");
    assert!(table.contains("ours") && table.contains("put-1"), "{table}");
}

#[test]
fn the_bill_of_materials_leaves_out_what_only_tests_need() {
    let package = |name| json!({"id": name, "name": name, "version": "1.0.0"});
    let needs = |name, kind: Value| json!({"pkg": name, "dep_kinds": [{"kind": kind}]});
    let metadata = json!({
        "packages": [package("app"), package("shipped"), package("tested")],
        "resolve": {"nodes": [{"id": "app", "deps": [needs("shipped", Value::Null), needs("tested", "dev".into())]}]},
    });
    let bill = Tool::ours("keel-sbom").run_with_input("app", metadata.to_string().as_bytes()).ok();
    let bill: Value = serde_json::from_str(&bill).expect("it is JSON");
    let shipped = json!({"type": "library", "name": "shipped", "version": "1.0.0", "purl": "pkg:cargo/shipped@1.0.0"});
    assert_eq!(bill["components"], json!([shipped]));
}
