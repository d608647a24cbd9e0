//! `etcd grpc-proxy start --experimental-leasing-prefix`: proxies that own keys.

use keel_testing::calls::{ask, get_request, put, put_request, txn_request};
use keel_testing::proxy::Proxy;
use keel_testing::server::Server;
use keel_testing::tool::etcdctl;
use keel_testing::{block_on, in_parallel, ours};

fn start(server: &Server, namespace: &str) -> Proxy {
    let flags = ["--experimental-leasing-prefix=owners/", &format!("--namespace={namespace}")];
    let proxy = Proxy::start("grpc-proxy", server.endpoint(), &flags);
    proxy.wait_for_log("began a leasing session");
    proxy
}

#[test]
fn an_owned_key_is_read_without_the_cluster_and_given_up_when_that_is_back() {
    let mut server = Server::start(&ours());
    let [owner, writer] = [(); 2].map(|()| start(&server, ""));
    let at = owner.endpoint.as_str();
    etcdctl(at).ok("put a 1");
    let lease = etcdctl(at).ok("lease grant 100");
    etcdctl(at).ok(&format!(
        "put leased 1 --lease={}",
        lease.split(' ').nth(1).expect("the output has the lease's id")
    ));
    let read =
        || ["a", "a --keys-only", "absent"].map(|words| etcdctl(at).ok(&format!("get {words}")));
    assert_eq!(read(), ["a\n1\n", "a\n\n", ""]);
    assert_eq!(etcdctl(at).ok("get leased"), "leased\n1\n");

    server.kill();
    assert_eq!(read(), ["a\n1\n", "a\n\n", ""]);
    in_parallel(&["leased", "a --prefix", "a --rev=2", "other"], |words| {
        let asked = etcdctl(at).run(&format!("get {words} --command-timeout=1s"));
        assert!(!asked.status.success(), "only the cluster knows {words}");
    });

    server.respawn().ready_blocking();
    etcdctl(&writer.endpoint).ok("put a 2 --command-timeout=30s");
    assert_eq!(etcdctl(at).ok("get a"), "a\n2\n");
}

#[test]
fn each_kind_of_write_takes_keys_from_their_owners_inside_the_namespace() {
    let server = Server::start(&ours());
    let proxies = [(); 2].map(|()| start(&server, "in/"));
    let [one, two] = proxies.each_ref().map(|proxy| proxy.endpoint.as_str());
    let owned = || server.ctl().ok("get in/owners/ --prefix --keys-only").replace("\n\n", " ");
    let read =
        |keys: [&str; 2]| keys.map(|key| etcdctl(one).ok(&format!("get {key} --print-value-only")));
    for (writer, [a, b], write, answer, then) in [
        (two, ["a1", "a2"], "put a1 new --prev-kv", "OK\na1\nold\n", ["new\n", "old\n"]),
        (one, ["b1", "b2"], "put b2 new", "OK\n", ["old\n", "new\n"]),
        (two, ["c1", "c2"], "del c1", "1\n", ["", "old\n"]),
        (two, ["d1", "d2"], "del d --prefix", "2\n", ["", ""]),
        (one, ["x1", "x2"], "del x --from-key", "2\n", ["", ""]),
    ] {
        for key in [a, b] {
            etcdctl(writer).ok(&format!("put {key} old"));
        }
        assert_eq!(read([a, b]), ["old\n"; 2]);
        assert!(owned().contains(&format!("in/owners/{a} in/owners/{b} ")), "{}", owned());
        assert_eq!(etcdctl(writer).ok(write), answer);
        assert_eq!(read([a, b]), then, "{write}");
    }
}

/// The cluster's limit is 128 operations, of which the guard takes one.
#[test]
fn a_large_transaction_takes_all_its_keys() {
    let server = Server::start(&ours());
    let [owner, writer] = [(); 2].map(|()| start(&server, ""));
    let read = || ["k000", "k126"].map(|key| etcdctl(&owner.endpoint).ok(&format!("get {key}")));
    assert_eq!(read(), ["", ""]);
    let txn = txn_request((0..127).map(|nth| put_request(&format!("k{nth:03}"), "new")).collect());
    let done = block_on(ask(&writer.endpoint, &txn));
    assert!(done.succeeded && done.responses.len() == 127);
    assert_eq!(read(), ["k000\nnew\n", "k126\nnew\n"]);
}

#[test]
fn no_read_is_older_than_a_write_that_was_answered_before_it() {
    let server = Server::start(&ours());
    let proxies = [(); 3].map(|()| start(&server, ""));
    let get = async |proxy: &Proxy, key: &str| {
        let read = ask(&proxy.endpoint, &get_request(key)).await;
        read.kvs.first().map_or(0, |kv| kv.mod_revision)
    };
    block_on(async {
        // A new key each time, so that readers try to own it while it is written.
        for round in 0..150 {
            let (key, [a, b, c]) = (format!("k{round}"), proxies.each_ref());
            let put = put(&proxies[round % 3].endpoint, &key, "new");
            let (_, _, revision, _) = tokio::join!(get(a, &key), get(b, &key), put, get(c, &key));
            assert_eq!(
                <[i64; 3]>::from(tokio::join!(get(a, &key), get(b, &key), get(c, &key))),
                [revision; 3]
            );
        }
    });
}
