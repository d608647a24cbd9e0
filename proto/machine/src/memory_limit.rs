//! The budget for the memory of clients, and the process's own limit from which it follows.

use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::{fs, io};

/// The part of the process's memory that clients get. The rest is for the index, the newest changes and the
/// cache of the state files.
const SHARE: usize = 4;

/// The least budget, in bytes and in largest requests.
const BYTES_MIN: usize = 16 << 20;
const REQUESTS_MIN: usize = 8;

/// The first budget that was derived from the limit of the process, and the least that it may become.
static DERIVED: OnceLock<(usize, usize)> = OnceLock::new();

/// The budget that was derived from `--memory-limit-bytes`.
static DECLARED: OnceLock<usize> = OnceLock::new();

/// The budget for a value of `--client-memory-bytes`, and the size of the largest request.
///
/// # Errors
///
/// The value is too small.
pub fn client_memory(flag: usize, request_bytes: usize) -> Result<usize, String> {
    let least = least_budget(request_bytes);
    match flag {
        0 => {
            let budget = share_of_limit().unwrap_or(usize::MAX / SHARE).max(least);
            DERIVED.get_or_init(|| (budget, least));
            Ok(budget)
        }
        bytes if bytes >= least => Ok(bytes),
        bytes => Err(too_small("--client-memory-bytes", bytes, least, request_bytes)),
    }
}

/// The same for a value of `--memory-limit-bytes`.
///
/// # Errors
///
/// The value is too small.
pub fn budget_within(limit: usize, request_bytes: usize) -> Result<usize, String> {
    let least = least_budget(request_bytes).saturating_mul(SHARE);
    if limit < least {
        return Err(too_small("--memory-limit-bytes", limit, least, request_bytes));
    }
    DECLARED.get_or_init(|| limit / SHARE);
    Ok(limit / SHARE)
}

/// The limit of the process and the least that the largest request calls for, if the first is lower.
pub fn limit_exceeded_by(request_bytes: usize) -> Option<(usize, usize)> {
    let (limit, least) = (process_limit()?, least_budget(request_bytes));
    (least > BYTES_MIN.max(limit / SHARE)).then_some((limit, least.saturating_mul(SHARE)))
}

fn too_small(flag: &str, bytes: usize, least: usize, request_bytes: usize) -> String {
    let line = format!("{flag}[{bytes}] is too small, and should be at least {least} bytes");
    match least_budget(request_bytes) {
        BYTES_MIN => line,
        _ => format!(
            "{line} for --max-request-bytes[{request_bytes}]: raise the first, or lower the second"
        ),
    }
}

/// Whether a budget is a share of a limit for the whole process. One that was set directly says nothing about how
/// large the heap may be.
pub fn is_share_of_limit(budget: usize) -> bool {
    DECLARED.get() == Some(&budget) || DERIVED.get().is_some_and(|(first, _)| *first == budget)
}

/// What a budget is now, if [`client_memory`] has derived it from the limit of the process, and that is known.
pub fn current_budget(first: usize) -> Option<usize> {
    let (_, least) = DERIVED.get().filter(|(derived, _)| *derived == first)?;
    Some(share_of_limit()?.max(*least))
}

fn least_budget(request_bytes: usize) -> usize {
    BYTES_MIN.max(request_bytes.min(keel_core::limits::ENTRY_BYTES_MAX) * REQUESTS_MIN)
}

fn share_of_limit() -> Option<usize> {
    Some(process_limit()? / SHARE)
}

/// `None` if nothing could ever be read.
pub(crate) fn process_limit() -> Option<usize> {
    static LAST: AtomicU64 = AtomicU64::new(u64::MAX);
    let limit = limit_after(LAST.load(Relaxed), |path| fs::read(path));
    LAST.store(limit, Relaxed);
    (limit < u64::MAX).then(|| usize::try_from(limit).unwrap_or(usize::MAX))
}

/// The limit now. It does not rise while a file cannot be read, as when the process has run out of descriptors.
fn limit_after(last: u64, read: impl Fn(&Path) -> io::Result<Vec<u8>>) -> u64 {
    let mut most = u64::MAX;
    let limit = memory_limit(|path| {
        let content = read(path);
        if content.as_ref().is_err_and(|error| error.kind() != io::ErrorKind::NotFound) {
            most = last;
        }
        content.ok()
    });
    limit.min(most)
}

/// The least of the machine's memory, the limit of the process's data, and those of its cgroups.
fn memory_limit(mut read: impl FnMut(&Path) -> Option<Vec<u8>>) -> u64 {
    // The name of a group may be any bytes.
    let groups = read(Path::new("/proc/self/cgroup")).unwrap_or_default();
    let mut number_after = |file: &Path, name: &str| {
        String::from_utf8_lossy(&read(file)?).lines().find_map(|line| {
            line.strip_prefix(name)?.split_whitespace().next()?.parse::<u64>().ok()
        })
    };
    let machine = number_after(Path::new("/proc/meminfo"), "MemTotal:");
    let data = number_after(Path::new("/proc/self/limits"), "Max data size");
    let mut limits = vec![machine.map(|kib| kib.saturating_mul(1024)), data];
    for line in groups.split(|byte| *byte == b'\n') {
        let fields: Vec<_> = line.splitn(3, |byte| *byte == b':').collect();
        let [_, controllers, group] = fields[..] else { continue };
        let (root, files): (_, &[&str]) = if controllers.is_empty() {
            ("/sys/fs/cgroup", &["memory.max", "memory.high"])
        } else if controllers.split(|byte| *byte == b',').any(|name| name == b"memory") {
            // A container cannot see the groups above its own, but this has the least of their limits.
            let statistics = Path::new("/sys/fs/cgroup/memory/memory.stat");
            limits.push(number_after(statistics, "hierarchical_memory_limit "));
            ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"])
        } else {
            continue;
        };
        // A container may see its own group as the root.
        let group = OsStr::from_bytes(group.strip_prefix(b"/").unwrap_or(group));
        for group in Path::new(group).ancestors() {
            let dir = Path::new(root).join(group);
            limits.extend(files.iter().map(|file| number_after(&dir.join(file), "")));
        }
    }
    limits.into_iter().flatten().min().unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refusal_names_the_size_of_requests_if_that_is_its_cause() {
        for (limit, request, is_named) in [(512 << 20, 32 << 20, true), (32 << 20, 1 << 20, false)]
        {
            for refusal in [budget_within(limit, request), client_memory(limit / SHARE, request)] {
                assert_eq!(
                    refusal.expect_err("it is small").contains("--max-request-bytes"),
                    is_named
                );
            }
        }
    }

    #[test]
    fn an_error_in_reading_does_not_lift_the_limit() {
        use io::ErrorKind::{NotFound, OutOfMemory};
        let table =
            [(Ok("500"), 500), (Ok("max"), 1024), (Err(NotFound), 1024), (Err(OutOfMemory), 400)];
        for (of_group, expected) in table {
            let read = |path: &Path| match path.as_os_str().as_bytes() {
                b"/proc/meminfo" => Ok(b"MemTotal: 1 kB".into()),
                b"/proc/self/cgroup" => Ok(b"0::/f\xfcr\n".into()),
                b"/sys/fs/cgroup/f\xfcr/memory.max" => Ok(of_group?.into()),
                _ => Err(NotFound.into()),
            };
            assert_eq!(limit_after(400, read), expected, "{of_group:?}");
        }
    }

    #[test]
    fn the_lowest_limit_counts() {
        let machine = ("/proc/meminfo", "MemTotal:  1000 kB\nMemFree: 1 kB\n");
        let (v2, v1) = (
            ("/proc/self/cgroup", "0::/pod/etcd\n"),
            ("/proc/self/cgroup", "3:cpu:/\n4:memory:/x\n"),
        );
        let table: [(&[(&str, &str)], u64); 8] = [
            (&[], u64::MAX),
            (&[machine, v2, ("/sys/fs/cgroup/pod/etcd/memory.high", "400\n")], 400),
            (&[machine, v2, ("/sys/fs/cgroup/pod/etcd/memory.max", "max\n")], 1_024_000),
            (&[machine, v2, ("/sys/fs/cgroup/pod/memory.max", "500\n")], 500),
            (&[machine, v1, ("/sys/fs/cgroup/memory/memory.limit_in_bytes", "600\n")], 600),
            (
                &[
                    machine,
                    v1,
                    ("/sys/fs/cgroup/memory/memory.stat", "rss 1\nhierarchical_memory_limit 650\n"),
                ],
                650,
            ),
            (
                &[machine, ("/proc/self/limits", "Max data size    700    unlimited    bytes\n")],
                700,
            ),
            (
                &[
                    machine,
                    ("/proc/self/limits", "Max data size    unlimited    unlimited    bytes\n"),
                ],
                1_024_000,
            ),
        ];
        for (files, expected) in table {
            let read = |path: &Path| {
                files
                    .iter()
                    .find(|(name, _)| path == Path::new(name))
                    .map(|(_, text)| (*text).into())
            };
            assert_eq!(memory_limit(read), expected, "{files:?}");
        }
    }
}
