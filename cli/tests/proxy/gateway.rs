//! `etcd gateway start`.

use keel_testing::ours;
use keel_testing::proxy::Proxy;
use keel_testing::server::Server;
use keel_testing::tool::etcdctl;

#[test]
fn a_connection_goes_to_whoever_is_there() {
    let [mut one, two] = [(); 2].map(|()| Server::start(&ours()));
    one.ctl().ok("put who one");
    two.ctl().ok("put who two");
    let endpoints = format!("http://{},{}", one.endpoint(), two.endpoint());
    let gateway = Proxy::start("gateway", &endpoints, &["--retry-delay=100ms"]);
    let who = || etcdctl(&gateway.endpoint).ok("get who --print-value-only");
    let mut both = [who(), who()];
    both.sort();
    assert_eq!(both, ["one\n", "two\n"], "they take turns");

    one.kill();
    assert_eq!([who(), who(), who()], ["two\n", "two\n", "two\n"]);
    gateway.wait_for_log("deactivated endpoint");

    one.respawn().ready_blocking();
    gateway.wait_for_log("\"msg\":\"activated\"");
    let mut both = [who(), who()];
    both.sort();
    assert_eq!(both, ["one\n", "two\n"], "who is back has a turn again");
}
