//! `etcd grpc-proxy start`: where clients do not see what the cluster itself would show.

use keel_testing::certificates::Authority;
use keel_testing::files::temp_dir;
use keel_testing::http::http_get;
use keel_testing::proxy::Proxy;
use keel_testing::server::{Server, Signal, free_addr};
use keel_testing::tool::{Tool, etcdctl};
use keel_testing::wait::{such_that, until_blocking};
use keel_testing::{assert_contains, ours, strs};
use std::time::Duration;

#[test]
fn what_was_read_is_read_again_until_somebody_changes_it_here() {
    let mut server = Server::start(&ours());
    let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[]);
    let at = proxy.endpoint.as_str();
    let read =
        |words: &str| etcdctl(at).ok(&format!("get {words} --consistency=s --print-value-only"));
    etcdctl(at).ok("put a 1");
    assert_eq!([read("a"), read("a --prefix")], ["1\n", "1\n"]);
    etcdctl(at).ok("put a 2");
    assert_eq!([read("a"), read("a --prefix")], ["2\n", "2\n"], "it was forgotten");

    server.kill();
    assert_eq!([read("a"), read("a --prefix")], ["2\n", "2\n"], "nobody is asked");
    let asked = etcdctl(at).run("get a --command-timeout=1s");
    assert!(!asked.status.success(), "only the cluster knows what is newest");
    let health = http_get(at, "/health").expect("the page is served");
    assert_contains(&health, "{\"health\":\"false\",\"reason\":\"GET ERROR:");
    let metrics = http_get(at, "/proxy/metrics").expect("the page is served");
    assert_contains(&metrics, "\netcd_grpc_proxy_cache_hits_total 2\n");
    assert_contains(&metrics, "\netcd_grpc_proxy_cache_keys_total 2\n");

    server.respawn().ready_blocking();
    assert_eq!(etcdctl(at).ok("get a --print-value-only"), "2\n", "it finds the cluster again");
    for page in ["/health", "/proxy/health"] {
        let health = http_get(at, page).expect("the page is served");
        assert!(health.ends_with("{\"health\":\"true\",\"reason\":\"\"}"), "{health}");
    }
    let metrics = http_get(at, "/metrics").expect("the page is served");
    assert!(metrics.contains("\netcd_server_has_leader 1\n"), "the cluster's own: {metrics}");
}

#[test]
fn a_change_that_bypasses_the_proxy_shows_soon_and_a_hung_cluster_does_not() {
    let server = Server::start(&ours());
    let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[]);
    // The proxy waits longer for a cluster that was slow before.
    let patient = etcdctl(&proxy.endpoint).args("--dial-timeout=60s --command-timeout=60s");
    let read = || patient.ok("get a --consistency=s --print-value-only");
    server.ctl().ok("put a 1");
    assert_eq!(read(), "1\n");
    server.ctl().ok("del a");
    until_blocking("the proxy has noticed", || read().is_empty());

    server.signal(Signal::STOP);
    // From then on the cached response is stale, so a longer sleep changes nothing.
    std::thread::sleep(Duration::from_secs(1));
    assert_eq!(read(), "");
}

#[test]
fn the_metrics_port_serves_no_keys() {
    let (server, metrics) = (Server::start(&ours()), free_addr());
    let flag = format!("--metrics-addr=http://{metrics}");
    let proxy = Proxy::start("grpc-proxy", server.endpoint(), &[&flag]);
    proxy.wait_for_log("started gRPC proxy");
    etcdctl(&proxy.endpoint).ok("put secret 1");
    for words in ["get secret", "put secret 2"] {
        etcdctl(&metrics).fails(words);
    }
    assert_eq!(etcdctl(&proxy.endpoint).ok("get secret --print-value-only"), "1\n");
    let page = http_get(&metrics, "/metrics").expect("the page is served");
    assert_contains(&page, "\netcd_server_has_leader 1\n");
}

#[test]
fn a_namespace_is_all_that_its_clients_see() {
    let server = Server::start(&ours());
    let inner = Proxy::start("grpc-proxy", server.endpoint(), &["--namespace=in/"]);
    let (inside, outside) = (inner.endpoint.as_str(), server.endpoint());
    etcdctl(outside).ok("put b outside");
    etcdctl(inside).ok("put a inside");
    assert_eq!(etcdctl(inside).ok("get a --from-key"), "a\ninside\n");
    assert_eq!(etcdctl(outside).ok("get a --from-key"), "b\noutside\nin/a\ninside\n");
    let lease = etcdctl(inside).ok("lease grant 100");
    let lease = lease.split(' ').nth(1).expect("the output has the lease's id");
    etcdctl(inside).ok(&format!("put c leased --lease={lease}"));
    etcdctl(outside).ok(&format!("put d leased --lease={lease}"));
    let keys = etcdctl(inside).ok(&format!("lease timetolive {lease} --keys"));
    assert!(keys.ends_with("attached keys([c])\n"), "{keys}");
    assert_eq!(etcdctl(inside).ok("del a --from-key"), "2\n");
    assert_eq!(etcdctl(outside).ok("get a --from-key --keys-only"), "b\n\nd\n\n");
}

#[test]
fn proxies_with_a_prefix_are_the_members() {
    let server = Server::start(&ours());
    let flags = ["--resolver-prefix=proxies", "--resolver-ttl=2"];
    let one = Proxy::start("grpc-proxy", server.endpoint(), &flags);
    let two = Proxy::start("grpc-proxy", server.endpoint(), &flags);
    let listed = || {
        let members = etcdctl(&one.endpoint).ok("member list");
        let mut urls: Vec<String> =
            members.lines().filter_map(|line| Some(line.split(", ").nth(4)?.to_owned())).collect();
        urls.sort();
        urls
    };
    let mut both = [one.endpoint.clone(), two.endpoint.clone()];
    both.sort();
    one.wait_for_log("registered session with lease");
    two.wait_for_log("registered session with lease");
    assert_eq!(listed(), both);
    drop(two);
    until_blocking("only the running proxy is listed", || {
        such_that(listed(), |urls| *urls == [one.endpoint.as_str()])
    });
}

/// The second server plays a member that lags behind the first.
#[test]
fn nobody_goes_back_where_reads_are_in_order() {
    let [new, old] = [(); 2].map(|()| Server::start(&ours()));
    for value in 0..3 {
        new.ctl().ok(&format!("put a {value}"));
    }
    let endpoints = format!("{},{}", new.endpoint(), old.endpoint());
    let flags = ["--experimental-serializable-ordering"];
    let proxy = Proxy::start("grpc-proxy", &endpoints, &flags);
    proxy.wait_for_log("started gRPC proxy");
    let read =
        |n: i32| etcdctl(&proxy.endpoint).ok(&format!("get a --limit={n} --print-value-only"));
    let mut reads = (1..=8).map(read).skip_while(String::is_empty);
    assert!(reads.next().is_some(), "one of two was asked each time");
    assert!(reads.all(|value| value == "2\n"), "somebody went back");
}

#[test]
fn tls_is_spoken_on_both_sides() {
    let dir = temp_dir();
    let authority = Authority::new(dir.path(), "authority");
    let [cert, key] = authority.sign("server", 1);
    let [named, named_key] = authority.sign("somebody", 2);
    let [nameless, nameless_key] = authority.sign_nameless("proxy", 3);
    let [client, peer] = [(); 2].map(|()| free_addr());
    let ca = authority.file();
    let for_clients = [
        format!("--cert-file={cert}"),
        format!("--key-file={key}"),
        format!("--trusted-ca-file={ca}"),
    ];
    let urls = ["listen", "advertise"].map(|it| format!("--{it}-client-urls=https://{client}"));
    let flags = [strs(&urls), strs(&for_clients), vec!["--client-cert-auth"]].concat();
    let server = Server::spawn_at(&ours(), &flags, &client, &peer);
    server.wait_until_listening();
    let to_cluster = |cert: &str, key: &str| {
        [format!("--cacert={ca}"), format!("--cert={cert}"), format!("--key={key}")]
    };
    let all = [to_cluster(&nameless, &nameless_key), for_clients].concat();
    let proxy = Proxy::start("grpc-proxy", &format!("https://{client}"), &strs(&all));
    let at = format!("https://{}", proxy.endpoint);
    let shown = format!("--cacert={ca} --cert={named} --key={named_key}");
    assert_eq!(etcdctl(&at).ok(&format!("put a 1 --command-timeout=60s {shown}")), "OK\n");
    let stranger = etcdctl(&at).run(&format!("put a 1 --cacert={ca} --command-timeout=1s"));
    assert!(!stranger.status.success(), "who shows no certificate is not let in");

    let stderr = Tool::ours("etcd").args("grpc-proxy start").fails(&to_cluster(&named, &named_key));
    let line = format!("cert has non empty Common Name (somebody): {named}");
    assert_eq!(stderr.lines().last(), Some(line.as_str()), "all clients would be that user");
}
