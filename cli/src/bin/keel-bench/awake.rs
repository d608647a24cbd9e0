//! Keeps cores from halting while servers are measured.
//!
//! A virtual machine gives a halted core back to its host, and waking it takes longer than a single
//! put. How often that happens depends on the kernel's scheduler, not on the server. So each core
//! gets a process that runs whenever the core is idle, and yields at once.

use crate::cores;
use keel_load::child::OwnedProcess;
use std::process::Command;
use std::{fs, io, thread};

/// The kernel's number of that scheduling policy.
const SCHED_IDLE: &str = "5";

/// The processes that keep the cores busy, until this is dropped.
#[derive(Debug)]
pub(crate) struct Awake(Vec<OwnedProcess>);

impl Awake {
    /// Starts one process on each core that this process may use, and waits until all have the idle
    /// policy.
    ///
    /// # Errors
    ///
    /// `taskset`, `chrt` or a shell is missing, or not allowed.
    pub(crate) fn keep() -> io::Result<Awake> {
        let mut awake = Awake(Vec::new());
        for core in cores::allowed()? {
            awake.0.push(idler(core)?);
        }
        for child in &mut awake.0 {
            while !gives_way(child)? {
                if let Some(status) = child.try_wait()? {
                    return Err(io::Error::other(format!("cannot keep the cores awake: {status}")));
                }
                thread::yield_now();
            }
        }
        Ok(awake)
    }
}

/// Whether a process runs only on an idle core. The 41st field is the policy (proc(5)).
fn gives_way(child: &OwnedProcess) -> io::Result<bool> {
    let stat = fs::read_to_string(format!("/proc/{}/stat", child.id()))?;
    let behind_the_name = stat.rsplit(") ").next().unwrap_or_default();
    Ok(behind_the_name.split(' ').nth(38) == Some(SCHED_IDLE))
}

fn idler(core: usize) -> io::Result<OwnedProcess> {
    // It checks for its parent only now and then: a process in a system call cannot yield at once.
    let work = "while kill -0 $PPID; do i=0; while [ $i -lt 99999 ]; do i=$((i+1)); done; done \
                2>/dev/null";
    let core = core.to_string();
    OwnedProcess::spawn(
        Command::new("taskset").args(["-c", &core, "chrt", "--idle", "0", "sh", "-c", work]),
    )
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    #[test]
    fn every_core_has_somebody_who_gives_way_until_it_is_over() {
        let awake = Awake::keep().expect("the system has the tools");
        let ids: Vec<u32> = awake.0.iter().map(OwnedProcess::id).collect();
        assert_eq!(ids.len(), thread::available_parallelism().expect("there is a core").get());
        drop(awake);
        for id in ids {
            assert!(fs::metadata(format!("/proc/{id}")).is_err(), "{id} is still there");
        }
    }
}
