//! Scenario files on keel, on etcd, and on both in one cluster.

use crate::sandbox::Sandbox;
use keel_testing::{assert_contains, in_parallel, runtimes};

const RESTARTS: &str = include_str!("scenarios/restarts.txt");

pub(crate) fn glommio_if_available() -> &'static str {
    runtimes().pop().and_then(|flag| flag.strip_prefix("--runtime=")).expect("there is a runtime")
}

/// Makes each scenario a test, in which these servers must meet its `expect` lines.
macro_rules! scenarios {
    ($group:ident in $folder:literal on $servers:expr; $($name:ident: $file:literal,)*) => {
        mod $group {
            $(
                #[test]
                fn $name() {
                    super::Sandbox::new(include_str!(concat!($folder, "/", $file))).passes_on($servers);
                }
            )*
        }
    };
}

scenarios! { links_and_processes in "scenarios" on &format!("{},keel", super::glommio_if_available());
    follower_cut_off: "follower_cut_off.txt",
    leader_not_heard: "leader_not_heard.txt",
    leader_paused: "leader_paused.txt",
    links_flap_and_lag: "links_flap_and_lag.txt",
    one_link_cut: "one_link_cut.txt",
}

scenarios! { disks in "scenarios" on "keel";
    leader_disk_hangs: "leader_disk_hangs.txt",
    slow_disks: "slow_disks.txt",
}

/// A sample of the calibration. The simulator's own tests show that these scenarios pass there.
mod outages {
    use super::{Sandbox, assert_contains};

    fn passes_as_simulated(scenario: &str) {
        let sandbox = Sandbox::new(scenario);
        let output = sandbox.run(&mut sandbox.unprivileged("calibrate"), 0);
        assert_contains(&output, "real      ok; ");
        assert_contains(&output, "1 agree, 0 differ, 0 skipped");
    }

    #[test]
    fn one_link_to_leader_cut() {
        passes_as_simulated(include_str!(
            "../../../../sim/scenarios/outages/one-link-to-leader-cut.txt"
        ));
    }

    #[test]
    fn one_disk_slow() {
        passes_as_simulated(include_str!("../../../../sim/scenarios/outages/one-disk-slow.txt"));
    }

    #[test]
    fn member_cut_off_from_peers() {
        passes_as_simulated(include_str!(
            "../../../../sim/scenarios/outages/member-cut-off-from-peers.txt"
        ));
    }
}

#[test]
fn servers_are_compared_under_the_go_client() {
    let sandbox = Sandbox::new(RESTARTS).with_etcd();
    let mut real = sandbox.command("real");
    real.args([
        "--client=go",
        "--logs=logs",
        "--server=./upstream",
        "--server",
        glommio_if_available(),
    ]);
    let output = sandbox.run(&mut real, 0);
    let rows: Vec<Vec<&str>> = output.lines().map(|it| it.split_whitespace().collect()).collect();
    assert!(rows[1][0].starts_with("etcd-3.") && rows[1][1].starts_with("keel"), "{output}");
    assert_eq!(rows[2], ["verdict", "ok", "ok"]);
    assert!(!output.contains(" 0 MiB"), "{output}");
    for server in &rows[1] {
        assert!(sandbox.path(&format!("logs/scenario/{server}/n3.log")).exists());
    }
}

#[test]
fn go_sessions_leave_a_dead_member() {
    let sandbox = Sandbox::new(
        "sessions 3\nlease-ttl 10s\nthink 200ms\nrun 14s\nat 2s kill follower
         expect leases-lost <= 0\nexpect silent-watches <= 0",
    );
    sandbox.run(sandbox.command("real").arg("--client=go:3.7"), 0);
}

/// Calls that wait at the sick member would be a third. The bounds leave room for a busy machine.
#[test]
fn go_clients_are_served_beside_a_sick_member() {
    let load =
        "clients 10\nthink 300ms\nleases 0\nsessions 3\nlease-ttl 15s\nrun 24s\nmeasure-from 10s
                expect served >= 90%\nexpect leases-lost <= 0";
    let servers = format!("--server=keel,{}", glommio_if_available());
    in_parallel(&["cut follower from all", "cut leader from follower"], |fault| {
        let sandbox = Sandbox::new(&format!("{load}\nat 3s {fault}"));
        sandbox.run(sandbox.command("real").args(["--client=go", &servers]), 0);
    });
}

#[test]
fn a_mixed_cluster_restarts_and_replaces_members() {
    let mix = format!("keel,./upstream,{}", glommio_if_available());
    let cases = [
        (RESTARTS, "kill all"),
        (include_str!("scenarios/member_replaced.txt"), "`add-learner n4` is done"),
    ];
    in_parallel(&cases, |(scenario, event)| {
        assert_contains(&Sandbox::new(scenario).with_etcd().passes_on(&mix), event);
    });
}

#[test]
fn what_a_server_cannot_do_is_refused() {
    let sandbox = Sandbox::new("at 1s fail-disk leader");
    for (option, error) in [
        ("--server=keel,glommio", "`fail-disk leader` is not supported on glommio"),
        ("--server=keel,keel,keel,keel", "lists 4 members, and the scenario has 3"),
        ("--keel-flag=--no-such-flag", "no-such-flag"),
    ] {
        let output = sandbox.run(sandbox.unprivileged("real").arg(option), 2);
        assert_contains(&output, error);
    }
}
