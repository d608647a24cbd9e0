//! The server names (SNI) that clients may send.

use crate::{Secured, dir};
use keel_testing::calls::{POLL_INTERVAL, TIMEOUT};
use keel_testing::openssl::openssl;
use keel_testing::skipped;
use std::process::Command;
use std::time::Instant;

/// etcd takes all of them; rustls refuses the last three.
#[test]
fn the_log_says_what_to_do_about_a_server_name_that_is_no_host_name() {
    let dir = dir();
    if let Err(why) = openssl(dir.path(), "version") {
        return skipped(why);
    }
    let secured = Secured::start(&["--auto-tls"]);
    let is_taken = ["etcd_1", "127.0.0.1", "etcd:2379", "[::1]", "etcd.1"].map(|name| {
        let words = format!("s_client -connect {} -servername {name}", secured.secure);
        Command::new("openssl")
            .args(words.split(' '))
            .output()
            .expect("it ran before")
            .status
            .success()
    });
    assert_eq!(is_taken, [true, true, false, false, false]);
    let begun = Instant::now();
    while !secured.server.log().contains("set it to a host name without a port") {
        assert!(begun.elapsed() < TIMEOUT, "{}", secured.server.log());
        std::thread::sleep(POLL_INTERVAL);
    }
}
