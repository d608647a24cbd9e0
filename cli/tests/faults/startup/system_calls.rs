//! The system calls that a server does without. With no tuning calls its disk takes the same path as on macOS.

use crate::{launch, on_each_runtime};
use keel_testing::calls::{get, put};
use keel_testing::disks::small_disk;
use keel_testing::files::{self, temp_dir};
use keel_testing::seccomp::{FORBIDDEN_BY_SYSTEMD, filtered};
use keel_testing::server::{Launch, Server};
use keel_testing::wait::until;
use keel_testing::{assert_contains, block_on};
use seccompiler::SeccompAction;
use std::path::{Path, PathBuf};

const TUNING_CALLS: [i64; 7] = [
    libc::SYS_sync_file_range,
    libc::SYS_fadvise64,
    libc::SYS_fallocate,
    libc::SYS_madvise,
    libc::SYS_mincore,
    libc::SYS_getrusage,
    libc::SYS_setpriority,
];

const KEYS: usize = 20;

/// Starts a server whose `calls` fail with `errno`.
fn launch_without(calls: &[i64], errno: i32, launch: Launch) -> Server {
    launch_filtered(calls, SeccompAction::Errno(errno.unsigned_abs()), launch)
}

fn launch_filtered(calls: &[i64], deny: SeccompAction, launch: Launch) -> Server {
    filtered(calls, deny, || Server::spawn(launch))
}

/// Adds checkpoints and etcd's files to what a few puts cause.
fn with_all_files(launch: Launch) -> Launch {
    launch.with_flags(&["--snapshot-count=8", "--way-back=3.7", "--log-level=info"])
}

fn value(key: usize) -> String {
    key.to_string().repeat(20_000)
}

async fn write_and_kill(server: &mut Server) {
    server.ready().await;
    for key in 0..KEYS {
        put(server.endpoint(), &key.to_string(), &value(key)).await;
    }
    server.kill();
}

async fn assert_recovers(mut server: Server) {
    server.ready().await;
    for key in 0..KEYS {
        let found = get(server.endpoint(), &key.to_string()).await;
        assert!(found == Some(value(key)), "key {key} has lost its value");
    }
}

#[test]
fn no_tuning_call_is_needed() {
    for errno in [libc::ENOSYS, libc::EPERM] {
        on_each_runtime(async |launch| {
            let (mut calls, launch) = (TUNING_CALLS.to_vec(), with_all_files(launch));
            if errno == libc::ENOSYS && launch.extra.iter().any(|flag| flag == "--runtime=tokio") {
                // As on macOS, no file system is known to suit a mapping then.
                calls.push(libc::SYS_statfs);
            }
            write_and_kill(&mut launch_without(&calls, errno, launch.clone())).await;
            assert_recovers(launch_without(&calls, errno, launch)).await;
        });
    }
}

#[test]
fn small_commits_stay_mapped_if_mincore_is_refused() {
    let dir = temp_dir();
    let mut launch = launch(dir.path(), "--runtime=tokio");
    let disk = small_disk(&launch.data_dir(), 1 << 30);
    launch.under = disk.enter();
    block_on(async {
        let mut server = launch_without(&[libc::SYS_mincore], libc::EPERM, launch);
        server.ready().await;
        for key in 0..KEYS {
            put(server.endpoint(), &key.to_string(), "small").await;
        }
        // Only a copy into the mapping makes a page of it resident.
        let maps = files::read_to_string(format!("/proc/{}/smaps", server.pid()));
        let tail =
            maps.lines().skip_while(|it| !(it.contains(" rw-s ") && it.ends_with(".segment")));
        let resident = tail.filter_map(|it| it.strip_prefix("Rss:")).map(str::trim).next();
        assert!(resident.is_some_and(|it| it != "0 kB"), "{resident:?}");
    });
}

#[test]
fn a_filter_that_kills_as_systemds_do_ends_no_member() {
    on_each_runtime(async |launch| {
        // The archive's thread would lower its priority at the start.
        let archive = format!("--archive-url=file://{}/archive", launch.dir.display());
        let launch = with_all_files(launch).with_flags(&[archive.as_str()]);
        let start =
            || launch_filtered(&FORBIDDEN_BY_SYSTEMD, SeccompAction::KillProcess, launch.clone());
        write_and_kill(&mut start()).await;
        assert_recovers(start()).await;
    });
}

#[test]
fn a_filter_that_kills_for_other_tuning_calls_costs_no_thread_its_priority() {
    let calls = [
        libc::SYS_mincore,
        libc::SYS_getrusage,
        libc::SYS_fadvise64,
        libc::SYS_sync_file_range,
        libc::SYS_io_uring_setup,
    ];
    let dir = temp_dir();
    let archive = format!("--archive-url=file://{}/archive", dir.path().display());
    let launch = with_all_files(launch(dir.path(), "--runtime=auto")).with_flags(&[archive]);
    block_on(async {
        let start = || launch_filtered(&calls, SeccompAction::KillProcess, launch.clone());
        let mut server = start();
        until("a thread has lowered its priority", async || has_nice_thread(&server)).await;
        write_and_kill(&mut server).await;
        assert_recovers(start()).await;
    });
}

fn has_nice_thread(server: &Server) -> bool {
    let niceness = |thread: &PathBuf| {
        let stat = std::fs::read_to_string(thread.join("stat")).ok()?;
        stat.rsplit_once(") ")?.1.split(' ').nth(16)?.parse::<i32>().ok()
    };
    let threads = files::list(Path::new(&format!("/proc/{}/task", server.pid())));
    threads.iter().filter_map(niceness).any(|niceness| niceness > 0)
}

#[test]
fn an_error_of_the_device_is_fatal_in_any_call() {
    for call in [libc::SYS_sync_file_range, libc::SYS_fdatasync] {
        let dir = temp_dir();
        let mut server = launch_without(&[call], libc::EIO, launch(dir.path(), "--runtime=tokio"));
        let error = block_on(server.refusal());
        assert_contains(&error, "Input/output error");
    }
}

#[test]
fn unsafe_no_fsync_warns_syncs_no_write_and_survives_a_kill() {
    on_each_runtime(async |launch| {
        let mut launch = with_all_files(launch);
        launch.add_flags(&["--unsafe-no-fsync"]);
        let mut server = launch_without(&[libc::SYS_fdatasync], libc::EIO, launch.clone());
        server.ready().await;
        server.wait_for_page("/metrics", "keel_flag_enabled{name=\"unsafe-no-fsync\"} 1").await;
        write_and_kill(&mut server).await;
        assert!(server.log().contains("--unsafe-no-fsync is set"));
        assert_recovers(Server::spawn(launch)).await;
    });
}
