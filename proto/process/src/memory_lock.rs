//! `--memory-mlock`: keeps the process's memory resident.

use keel_host::Failure;

/// Keeps the kernel from dropping or swapping out pages of this process, including those of mapped
/// state files. A page is locked when it is first touched.
///
/// # Errors
///
/// If this process may lock no memory, or only a limited amount: beyond the limit any allocation
/// could fail later.
#[cfg(target_os = "linux")]
pub(crate) fn stay_resident() -> Result<(), Failure> {
    use rustix::mm::{MlockAllFlags, mlockall};
    use rustix::process::{Resource, getrlimit};
    use rustix::thread::{CapabilitySet, capabilities};

    let refused = |why: &str| {
        Failure::new(format!(
            "--memory-mlock: {why}; lift the limit of locked memory (`ulimit -l unlimited`), or leave \
             the flag out"
        ))
    };
    let limited = getrlimit(Resource::Memlock).current.is_some();
    let above =
        capabilities(None).is_ok_and(|sets| sets.effective.contains(CapabilitySet::IPC_LOCK));
    if limited && !above {
        return Err(refused("this process may lock only some of its memory"));
    }
    let all = MlockAllFlags::CURRENT | MlockAllFlags::FUTURE | MlockAllFlags::ONFAULT;
    mlockall(all).map_err(|error| refused(&format!("memory cannot be locked: {error}")))
}

#[cfg(not(target_os = "linux"))]
pub(crate) fn stay_resident() -> Result<(), Failure> {
    Err(Failure::new("--memory-mlock needs Linux; leave the flag out"))
}
