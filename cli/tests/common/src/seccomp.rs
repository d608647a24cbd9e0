//! Filters of system calls, as sandboxes have them.

use seccompiler::{BpfProgram, SeccompAction, SeccompFilter, apply_filter};
use std::thread;

/// Tuning calls that systemd's `SystemCallFilter=@system-service` or `~@resources` forbids.
pub const FORBIDDEN_BY_SYSTEMD: [i64; 5] = [
    libc::SYS_mincore,
    libc::SYS_setpriority,
    libc::SYS_ioprio_set,
    libc::SYS_sched_setaffinity,
    libc::SYS_sched_setscheduler,
];

/// Denies `calls` to the processes that `start` spawns.
pub fn filtered<T: Send>(
    calls: &[i64],
    deny: SeccompAction,
    start: impl FnOnce() -> T + Send,
) -> T {
    let denied = calls.iter().map(|call| (*call, Vec::new())).collect();
    let arch = std::env::consts::ARCH.try_into().expect("an architecture that has filters");
    let filter =
        SeccompFilter::new(denied, SeccompAction::Allow, deny, arch).expect("a valid filter");
    let filter: BpfProgram = filter.try_into().expect("a small filter");
    // A filter stays with the thread and its children.
    let start = move || {
        apply_filter(&filter).expect("any thread may restrict itself");
        start()
    };
    thread::scope(|scope| scope.spawn(start).join().expect("the thread does not panic"))
}
