//! The server names (SNI) that clients may send.

use crate::Secured;
use keel_testing::files::temp_dir;
use keel_testing::openssl::openssl;
use keel_testing::tool::Tool;
use keel_testing::{block_on, cannot_run};

/// etcd takes all of them; rustls refuses the last three.
#[test]
fn the_log_says_what_to_do_about_a_server_name_that_is_no_host_name() {
    let dir = temp_dir();
    if let Err(why) = openssl(dir.path(), "version") {
        cannot_run(why);
    }
    let secured = Secured::start(&["--auto-tls"]);
    let is_taken = ["etcd_1", "127.0.0.1", "etcd:2379", "[::1]", "etcd.1"].map(|name| {
        let words = format!("s_client -connect {} -servername {name}", secured.secure);
        Tool::new("openssl").run(&words).status.success()
    });
    assert_eq!(is_taken, [true, true, false, false, false]);
    block_on(secured.server.wait_for_log("set it to a host name without a port"));
}
