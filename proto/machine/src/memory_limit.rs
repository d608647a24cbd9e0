//! The budget for the memory of clients, and the process's own limit from which it follows.

use std::path::Path;
use std::sync::OnceLock;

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
#[doc(hidden)]
pub fn budget_within(limit: usize, request_bytes: usize) -> Result<usize, String> {
    let least = least_budget(request_bytes).saturating_mul(SHARE);
    if limit < least {
        return Err(too_small("--memory-limit-bytes", limit, least, request_bytes));
    }
    DECLARED.get_or_init(|| limit / SHARE);
    Ok(limit / SHARE)
}

/// The limit of the process and the least that the largest request calls for, if the first is lower.
#[doc(hidden)]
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
#[doc(hidden)]
pub fn is_share_of_limit(budget: usize) -> bool {
    DECLARED.get() == Some(&budget) || DERIVED.get().is_some_and(|(first, _)| *first == budget)
}

/// What a budget is now, if [`client_memory`] has derived it from the limit of the process, and that is known.
#[doc(hidden)]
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

/// `None` if nothing can be read, as when the process has run out of descriptors.
pub(crate) fn process_limit() -> Option<usize> {
    let limit = memory_limit(|path| std::fs::read_to_string(path).ok());
    (limit < u64::MAX).then(|| usize::try_from(limit).unwrap_or(usize::MAX))
}

/// The least of the machine's memory, the limit of the process's data, and those of its cgroups.
fn memory_limit(read: impl Fn(&Path) -> Option<String>) -> u64 {
    let number_after = |file: &str, name: &str| {
        let text = read(Path::new(file))?;
        text.lines().find_map(|line| {
            line.strip_prefix(name)?.split_whitespace().next()?.parse::<u64>().ok()
        })
    };
    let machine = number_after("/proc/meminfo", "MemTotal:").map(|kib| kib.saturating_mul(1024));
    let mut limits = vec![machine, number_after("/proc/self/limits", "Max data size")];
    for line in read(Path::new("/proc/self/cgroup")).unwrap_or_default().lines() {
        let (root, files, group): (_, &[&str], _) = match line.splitn(3, ':').collect::<Vec<_>>()[..]
        {
            [_, "", group] => ("/sys/fs/cgroup", &["memory.max", "memory.high"], group),
            [_, controllers, group] if controllers.split(',').any(|name| name == "memory") => {
                // A container cannot see the groups above its own, but this has the least of their limits.
                limits.push(number_after(
                    "/sys/fs/cgroup/memory/memory.stat",
                    "hierarchical_memory_limit ",
                ));
                ("/sys/fs/cgroup/memory", &["memory.limit_in_bytes"], group)
            }
            _ => continue,
        };
        // A container may see its own group as the root.
        for group in Path::new(group.trim_start_matches('/')).ancestors() {
            let limit = |file| read(&Path::new(root).join(group).join(file))?.trim().parse().ok();
            limits.extend(files.iter().map(limit));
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
