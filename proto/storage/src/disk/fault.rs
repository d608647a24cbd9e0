//! Errors of the device in memory-mapped files.
//!
//! A system call that reads a bad block returns an error. In a mapped file the kernel sends SIGBUS
//! to the thread that touches the block, and by default the process ends without a message. The
//! handler here first prints a line that names the file. Recovery reads files in before it touches
//! them (`populate_page_cache`), so there a bad block is an ordinary error,
//! and damage that can be repaired.

use keel_host::REPAIR_ADVICE;
use std::ffi::CString;
use std::fs;
use std::io::{self, Write};
use std::sync::Once;
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicUsize};

/// Mappings that can be registered. A read error in a further one ends the process without a
/// message.
const MAPPINGS_MAX: usize = 4096;
/// Bytes of a path that are stored: the last ones.
const NAME_MAX: usize = 200;

/// States of an entry's `start` that are no address: free, or being filled.
const FREE: usize = 0;
const FILLING: usize = 1;

static MAPPINGS: [Mapping; MAPPINGS_MAX] = [const { Mapping::new() }; MAPPINGS_MAX];

/// A mapping and its file's path, readable in a signal handler, which may neither lock nor
/// allocate.
struct Mapping {
    start: AtomicUsize,
    end: AtomicUsize,
    is_written: AtomicBool,
    name_len: AtomicUsize,
    name: [AtomicU8; NAME_MAX],
}

impl Mapping {
    const fn new() -> Mapping {
        Mapping {
            start: AtomicUsize::new(FREE),
            end: AtomicUsize::new(0),
            is_written: AtomicBool::new(false),
            name_len: AtomicUsize::new(0),
            name: [const { AtomicU8::new(0) }; NAME_MAX],
        }
    }

    fn contains_address(&self, address: usize) -> bool {
        let start = self.start.load(Acquire);
        start > FILLING && start <= address && address < self.end.load(Relaxed)
    }
}

/// Registers a mapping until it is dropped. `None` if no entry was free.
#[derive(Debug)]
pub(crate) struct NamedMapping(Option<usize>);

impl NamedMapping {
    pub(crate) fn new(file: &fs::File, start: *const u8, len: usize) -> NamedMapping {
        NamedMapping::register(file, start, len, false)
    }

    /// A fault in such a mapping is no damage: nothing that was acknowledged is lost.
    pub(super) fn for_writing(file: &fs::File, start: *const u8, len: usize) -> NamedMapping {
        NamedMapping::register(file, start, len, true)
    }

    fn register(file: &fs::File, start: *const u8, len: usize, is_written: bool) -> NamedMapping {
        let take =
            |entry: &Mapping| entry.start.compare_exchange(FREE, FILLING, Acquire, Relaxed).is_ok();
        let Some(at) = MAPPINGS.iter().position(take) else { return NamedMapping(None) };
        // Without /proc the path is unknown; the message still has the offset.
        let path = path_of(file).unwrap_or_default();
        let name = path.as_bytes();
        let name = &name[name.len().saturating_sub(NAME_MAX)..];
        let entry = &MAPPINGS[at];
        name.iter().zip(&entry.name).for_each(|(byte, to)| to.store(*byte, Relaxed));
        entry.name_len.store(name.len(), Relaxed);
        entry.is_written.store(is_written, Relaxed);
        entry.end.store(start.addr() + len, Relaxed);
        entry.start.store(start.addr(), Release);
        NamedMapping(Some(at))
    }
}

impl Drop for NamedMapping {
    fn drop(&mut self) {
        if let Some(at) = self.0 {
            MAPPINGS[at].start.store(FREE, Release);
        }
    }
}

#[cfg(not(target_os = "macos"))]
fn path_of(file: &fs::File) -> rustix::io::Result<CString> {
    use std::os::fd::AsRawFd;
    rustix::fs::readlink(format!("/proc/self/fd/{}", file.as_raw_fd()), Vec::new())
}

#[cfg(target_os = "macos")]
fn path_of(file: &fs::File) -> rustix::io::Result<CString> {
    rustix::fs::getpath(file)
}

/// From now on, if a read error in a mapped file ends the process, a line names the file. For the
/// programs of etcd, not for those that a server is embedded in: the handler is the process's.
pub fn name_unreadable_files() {
    static HANDLER: Once = Once::new();
    HANDLER.call_once(install_sigbus_handler);
}

fn install_sigbus_handler() {
    let handler = |fault: &libc::siginfo_t| {
        // SAFETY: the kernel sets the address for every SIGBUS that it sends itself. In one that
        // another process sent it is an arbitrary number, which is only compared.
        let address = unsafe { fault.si_addr() }.addr();
        if let Some(mapping) = MAPPINGS.iter().find(|mapping| mapping.contains_address(address)) {
            let mut line = [0; 1024];
            let len = describe(mapping, address, &mut line);
            // SAFETY: `write` reads `len` bytes of a buffer that is longer. `write` and `_exit` are
            // async-signal-safe.
            unsafe {
                libc::write(libc::STDERR_FILENO, line.as_ptr().cast(), len);
                libc::_exit(1);
            }
        }
        // SAFETY: `signal` is async-signal-safe. The fault is not in a registered mapping: it
        // occurs again when the handler returns, and then ends the process as it would without a
        // handler.
        unsafe { libc::signal(libc::SIGBUS, libc::SIG_DFL) };
    };
    // SAFETY: the handler runs on the thread that touched the mapping, at any point of its code. It
    // reads atomics and a constant, writes to its own stack, and calls nothing that locks or
    // allocates.
    let registered = unsafe { signal_hook_registry::register_sigaction(libc::SIGBUS, handler) };
    // Without the handler a SIGBUS ends the process without a message.
    drop(registered);
}

/// Writes the message for the operator into `line` and returns its length. What does not fit is cut
/// off.
fn describe(mapping: &Mapping, address: usize, line: &mut [u8]) -> usize {
    let mut name = [0; NAME_MAX];
    let len = mapping.name_len.load(Relaxed).min(NAME_MAX);
    name.iter_mut().zip(&mapping.name).for_each(|(to, byte)| *to = byte.load(Relaxed));
    let offset = address - mapping.start.load(Relaxed);
    let mut rest = io::Cursor::new(line);
    // Formatting a number does not allocate.
    let _ = rest.write_all(b"etcd: ");
    let _ = rest.write_all(&name[..len]);
    let _ = match mapping.is_written.load(Relaxed) {
        true => writeln!(
            rest,
            ": cannot be written at offset {offset}; check its disk for errors and free space"
        ),
        false => writeln!(rest, ": cannot be read at offset {offset}; {REPAIR_ADVICE}"),
    };
    usize::try_from(rest.position()).unwrap_or(0)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_names_the_file_and_the_offset() {
        let file = tempfile::NamedTempFile::new().expect("a temporary file");
        let memory = [0_u8; 100];
        let named = NamedMapping::new(file.as_file(), memory.as_ptr(), memory.len());
        let address = memory.as_ptr().addr() + 17;
        let find = |address| MAPPINGS.iter().find(|mapping| mapping.contains_address(address));
        let mut line = [0; 1024];
        let len = describe(find(address).expect("it is registered"), address, &mut line);
        let line = String::from_utf8_lossy(&line[..len]).into_owned();
        let path = file.path().canonicalize().expect("it exists");
        let due = format!("etcd: {}: cannot be read at offset 17; start it", path.display());
        assert!(line.starts_with(&due) && line.ends_with('\n'), "{line}");
        assert!(find(address + 100).is_none(), "it ends there");
        drop(named);
        assert!(find(address).is_none(), "it is gone");
    }
}
