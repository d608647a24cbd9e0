//! Checks whether this process may use io_uring, and says what to change if not.

use keel_host::Failure;
use keel_storage::tuning::TuningCall;
use rustix::io::Errno;
use rustix::io_uring::IoringRegisterOp::{RegisterBuffers, RegisterProbe, UnregisterBuffers};
use rustix::io_uring::{
    IoringEnterFlags, io_uring_enter, io_uring_params, io_uring_register, io_uring_setup,
};
use rustix::process::{Resource, getrlimit};
use std::io::IoSliceMut;
use std::os::fd::OwnedFd;
use std::{fs, ptr};

/// Bytes of locked memory that glommio requires.
const MEMLOCK_MIN: u64 = 512 * 1024;

/// Locked memory that is enough for the smallest ring.
const SPARE_MEMORY: usize = 32 * 1024;

/// The oldest kernel with every operation that glommio requires.
const KERNEL_MIN: (u32, u32) = (5, 8);

/// The setting with which an administrator disables io_uring.
const IO_URING_DISABLED_PATH: &str = "/proc/sys/kernel/io_uring_disabled";

/// Must be called before the first executor is created: where io_uring is not available, glommio
/// panics with a message that blames the kernel's version.
///
/// # Errors
///
/// What prevents the use of io_uring, and how to change it. The process should exit with
/// [`UNAVAILABLE`](keel_host::UNAVAILABLE).
pub fn probe() -> Result<(), Failure> {
    let uname = rustix::system::uname();
    let release = uname.release().to_string_lossy();
    if parse_kernel_version(&release).is_some_and(|version| version < KERNEL_MIN) {
        let (major, minor) = KERNEL_MIN;
        return Err(io_uring_failure(&format!(
            "the kernel is {release}, but io_uring of Linux {major}.{minor} or newer is needed: \
             update the kernel"
        )));
    }
    try_ring().map_err(ring_failure)?;
    let locked = getrlimit(Resource::Memlock).current.unwrap_or(u64::MAX);
    if locked < MEMLOCK_MIN {
        return Err(io_uring_failure(&format!(
            "this process may lock {locked} bytes of memory, but io_uring needs {MEMLOCK_MIN}: \
             raise the limit (`ulimit -l 8192` in a shell, `LimitMEMLOCK=8M` in a systemd unit, \
             `--ulimit memlock=8388608` for docker run)"
        )));
    }
    Ok(())
}

/// Checks that locked memory is left for the ring with which glommio examines the kernel, since it panics if not.
/// Another ring would not show that: the kernel releases it only some time after it is closed, but a buffer at once.
pub(crate) fn check_spare_memory() -> Result<(), Failure> {
    let ring = try_ring().map_err(ring_failure)?;
    // On the heap it could lie in a huge page, all of which would be charged.
    let mut spare = [0; SPARE_MEMORY];
    let mut buffer = IoSliceMut::new(&mut spare);
    // SAFETY: `buffer` has the layout of one `iovec`, which the call only reads. The ring gets no operation, so the
    // kernel never accesses the memory that it names.
    let registered =
        unsafe { io_uring_register(&ring, RegisterBuffers, (&raw mut buffer).cast(), 1) };
    // SAFETY: this operation takes no argument.
    let release = |_| unsafe { io_uring_register(&ring, UnregisterBuffers, ptr::null(), 0) };
    registered.and_then(release).map(drop).map_err(ring_failure)
}

/// Says what to change after an error of a ring.
fn ring_failure(error: Errno) -> Failure {
    let forbidden = fs::read_to_string(IO_URING_DISABLED_PATH).is_ok_and(|text| text.trim() != "0");
    io_uring_failure(&match error {
        Errno::PERM if forbidden => format!(
            "{IO_URING_DISABLED_PATH} forbids io_uring: set it to 0 (`sysctl -w kernel.io_uring_disabled=0`), or \
             run this process as one that it allows"
        ),
        Errno::PERM | Errno::ACCESS | Errno::NOSYS => format!(
            "io_uring is forbidden here ({error}), most likely by a container's seccomp profile: \
             allow the system calls io_uring_setup, io_uring_enter and io_uring_register in it \
             (docker run: --security-opt seccomp=profile.json)"
        ),
        Errno::NOMEM => format!(
            "the kernel has no memory for io_uring ({error}): raise the limit of locked memory \
             (`ulimit -l 8192`)"
        ),
        error => format!("io_uring cannot be set up: {error}"),
    })
}

/// Creates the smallest ring and makes the first system calls that glommio makes: a seccomp profile
/// may allow one of them and forbid another.
fn try_ring() -> rustix::io::Result<OwnedFd> {
    if !TuningCall::IoUring.is_survivable() {
        return Err(Errno::PERM);
    }
    let mut params = io_uring_params::default();
    // SAFETY: the parameters are zero, so they refer to no memory of this process and to no other
    // descriptor. They live through the call, which writes only to them.
    let ring = unsafe { io_uring_setup(1, &mut params)? };
    let mut known = [0_u64; 2];
    // SAFETY: the kernel is told that there is room for zero operations, so it writes only the
    // header of its response, which has 16 bytes. `known` is that long and lives through the call.
    unsafe { io_uring_register(&ring, RegisterProbe, (&raw mut known).cast(), 0)? };
    // SAFETY: the call submits no operation and waits for none.
    unsafe { io_uring_enter(&ring, 0, 0, IoringEnterFlags::empty())? };
    Ok(ring)
}

fn io_uring_failure(why: &str) -> Failure {
    Failure::unavailable(format!("--runtime=glommio: {why}; or use --runtime=tokio"))
}

/// The first two numbers of a kernel release.
fn parse_kernel_version(release: &str) -> Option<(u32, u32)> {
    let mut numbers = release.split(|c: char| !c.is_ascii_digit());
    Some((numbers.next()?.parse().ok()?, numbers.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_are_read() {
        let table = [
            ("6.18.0-1-cloud-amd64", Some((6, 18))),
            ("5.8", Some((5, 8))),
            ("4.19.0", Some((4, 19))),
            ("unknown", None),
        ];
        for (release, expected) in table {
            assert_eq!(parse_kernel_version(release), expected, "{release}");
        }
    }
}
