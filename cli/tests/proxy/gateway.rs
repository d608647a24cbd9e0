//! `etcd gateway start`.

use crate::ctl_stdout;
use keel_testing::ours;
use keel_testing::proxy::Proxy;
use keel_testing::server::Server;

#[test]
fn a_connection_goes_to_whoever_is_there() {
    let [mut one, two] = [(); 2].map(|()| Server::start(&ours()));
    ctl_stdout(one.endpoint(), "put who one");
    ctl_stdout(two.endpoint(), "put who two");
    let endpoints = format!("http://{},{}", one.endpoint(), two.endpoint());
    let gateway = Proxy::start("gateway", &endpoints, &["--retry-delay=100ms"]);
    let who = || ctl_stdout(&gateway.endpoint, "get who --print-value-only");
    let mut both = [who(), who()];
    both.sort();
    assert_eq!(both, ["one\n", "two\n"], "they take turns");

    one.kill();
    assert_eq!([who(), who(), who()], ["two\n", "two\n", "two\n"]);
    assert!(gateway.log().contains("deactivated endpoint"), "{}", gateway.log());

    one.restart();
    gateway.wait_for_log("\"msg\":\"activated\"");
    let mut both = [who(), who()];
    both.sort();
    assert_eq!(both, ["one\n", "two\n"], "who is back has a turn again");
}
