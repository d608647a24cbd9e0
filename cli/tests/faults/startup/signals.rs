//! A container's first process is stopped before it serves. The kernel does not deliver signals to
//! it that it does not handle.

use crate::{on_each_runtime, waiting};
use keel_testing::server::Launch;
use keel_testing::{cannot_run, files};
use std::path::Path;
use std::process::Command;

/// What a server waits for, how to cause that, and the log line about it.
type Wait = (&'static str, fn(&mut Launch), &'static str);

const WAITS: [Wait; 3] = [
    ("the other members' state", repairs, "fetching the state from the other members"),
    ("a name that is not known yet", looks_up, "starting an etcd server"),
    ("a port", finds_a_port_taken, "another process uses an address"),
];

fn repairs(launch: &mut Launch) {
    let data = launch.data_dir();
    files::create_dir_all(&data);
    files::write(data.join("repair-unfinished"), "");
    launch.cluster.push_str(",other=http://127.0.0.1:1");
    launch.add_flags(&["--self-repair"]);
}

fn looks_up(launch: &mut Launch) {
    launch.add_flags(&["--initial-advertise-peer-urls=http://nowhere.invalid:1"]);
}

fn finds_a_port_taken(launch: &mut Launch) {
    let taken = std::net::TcpListener::bind(&launch.client).expect("the port is free");
    // It stays taken for the rest of the test.
    std::mem::forget(taken);
}

#[test]
fn a_containers_first_process_ends_when_it_is_asked_to_whatever_it_waits_for() {
    let under = ["unshare", "--pid", "--fork", "--kill-child"];
    if !Command::new(under[0]).args(&under[1..]).arg("true").status().is_ok_and(|it| it.success()) {
        cannot_run("this user may not make a namespace for processes");
    }
    for (what, prepare, words) in WAITS {
        on_each_runtime(async |mut launch| {
            prepare(&mut launch);
            launch.under = under.map(String::from).to_vec();
            let mut server = waiting(launch, words).await;
            let first = child_of(server.pid());
            let asked = Command::new("kill").args(["-s", "TERM", &first]).status();
            assert!(asked.is_ok_and(|it| it.success()), "it lives, and waits for {what}");
            server.ended().await;
        });
    }
}

fn child_of(pid: u32) -> String {
    let children = Path::new("/proc").join(format!("{pid}/task/{pid}/children"));
    let children = files::read_to_string(children);
    children.split_whitespace().next().expect("it has a child").to_owned()
}
