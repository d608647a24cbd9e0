//! The system calls that a server does without. With no tuning calls its disk takes the same path as on macOS.

use crate::{launch, on_each_runtime};
use keel_load::process::{Launch, Server};
use keel_testing::block_on;
use keel_testing::calls::{put_request, retry};
use keel_wire::messages::pb::etcdserverpb as pb;
use seccompiler::{BpfProgram, SeccompAction, SeccompFilter, apply_filter};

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
    let denied = calls.iter().map(|call| (*call, Vec::new())).collect();
    let arch = std::env::consts::ARCH.try_into().expect("an architecture that has filters");
    let (allow, deny) = (SeccompAction::Allow, SeccompAction::Errno(errno.unsigned_abs()));
    let filter = SeccompFilter::new(denied, allow, deny, arch).expect("a valid filter");
    let filter: BpfProgram = filter.try_into().expect("a small filter");
    // A filter stays with the thread and its children.
    let start = move || {
        apply_filter(&filter).expect("any thread may restrict itself");
        Server::launch(launch).expect("it can be started")
    };
    std::thread::spawn(start).join().expect("the thread does not panic")
}

/// Adds checkpoints and etcd's files to what a few puts cause.
fn with_all_files(mut launch: Launch) -> Launch {
    launch
        .extra
        .extend(["--snapshot-count=8", "--way-back=3.7", "--log-level=info"].map(String::from));
    launch
}

fn value(key: usize) -> String {
    key.to_string().repeat(20_000)
}

async fn write_and_kill(server: &mut Server) {
    server.ready().await.expect("it serves");
    for key in 0..KEYS {
        let put = put_request(&key.to_string(), &value(key));
        let _: pb::PutResponse = retry(&server.addr, "/etcdserverpb.KV/Put", &put).await;
    }
    server.kill().expect("it can be killed");
}

async fn assert_recovers(mut server: Server) {
    server.ready().await.expect("it serves again");
    for key in 0..KEYS {
        let get = pb::RangeRequest { key: key.to_string().into(), ..Default::default() };
        let got: pb::RangeResponse = retry(&server.addr, "/etcdserverpb.KV/Range", &get).await;
        assert!(got.kvs.first().is_some_and(|kv| kv.value == value(key)), "key {key}");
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
fn an_error_of_the_device_is_fatal_in_any_call() {
    for call in [libc::SYS_sync_file_range, libc::SYS_fdatasync] {
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut server = launch_without(&[call], libc::EIO, launch(dir.path(), "--runtime=tokio"));
        let error = block_on(server.ready()).expect_err("it ends").to_string();
        assert!(error.contains("Input/output error"), "{error}");
    }
}

#[test]
fn unsafe_no_fsync_warns_syncs_no_write_and_survives_a_kill() {
    on_each_runtime(async |launch| {
        let mut launch = with_all_files(launch);
        launch.extra.push(String::from("--unsafe-no-fsync"));
        let mut server = launch_without(&[libc::SYS_fdatasync], libc::EIO, launch.clone());
        write_and_kill(&mut server).await;
        assert!(server.last_words().contains("--unsafe-no-fsync is set"));
        assert_recovers(Server::launch(launch).expect("it can be started")).await;
    });
}
