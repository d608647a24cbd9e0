//! The file descriptors of this process, and how they are divided.

use rustix::process::{Resource, getrlimit};
use std::fs;
use std::num::NonZeroUsize;

/// Until they are measured, or where they cannot be: those that are not for clients, as in etcd, and those of a
/// further shard's executor.
const ASSUMED_FOR_PROCESS: usize = 150;
const ASSUMED_FOR_EXECUTOR: usize = 8;

/// So many connections always have room, and are never taken for a leak.
pub(crate) const FEW_CONNECTIONS: usize = 8;

/// Further shards get one of so many descriptors. They only add speed, so they must not cost many connections.
const SHARDS_DIVISOR: usize = 32;

/// How many the process may have; `None` for no limit.
pub fn limit() -> Option<u64> {
    getrlimit(Resource::Nofile).current
}

/// How many are open. Since Linux 6.2 that is the directory's size, which is much quicker than to read all entries.
pub fn count_open() -> Option<usize> {
    let entries = |path| fs::read_dir(path).ok().map(Iterator::count);
    if cfg!(not(target_os = "linux")) {
        return entries("/dev/fd");
    }
    match fs::metadata("/proc/self/fd").ok()?.len() {
        0 => entries("/proc/self/fd"),
        open => usize::try_from(open).ok(),
    }
}

/// What a limit leaves beside so many.
pub fn left(limit: Option<u64>, used: usize) -> usize {
    limit.and_then(|it| usize::try_from(it).ok()).unwrap_or(usize::MAX).saturating_sub(used)
}

/// How many connections all listeners may hold before anything is measured.
pub fn assumed_connections(limit: Option<u64>, shards: usize, listeners: usize) -> usize {
    let of_shards = shards.saturating_sub(1) * per_shard(None, listeners);
    left(limit, ASSUMED_FOR_PROCESS + of_shards).max(FEW_CONNECTIONS)
}

/// The most shards, if an executor was measured to hold so many.
pub fn shards_max(limit: Option<u64>, executor: Option<usize>, listeners: usize) -> NonZeroUsize {
    NonZeroUsize::MIN
        .saturating_add(left(limit, 0) / SHARDS_DIVISOR / per_shard(executor, listeners).max(1))
}

/// For each listener a shard has a socket, and a connection that waits for its slot.
fn per_shard(executor: Option<usize>, listeners: usize) -> usize {
    executor.unwrap_or(ASSUMED_FOR_EXECUTOR) + 2 * listeners
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_low_limit_of_descriptors_allows_fewer_shards() {
        let shards =
            |executor| [100, 1024, 65_536].map(|it| shards_max(Some(it), executor, 1).get());
        assert_eq!(shards(Some(4)), [1, 6, 342]);
        assert_eq!(shards(None), [1, 4, 205]);
    }

    #[test]
    fn clients_get_no_descriptor_that_a_shard_needs() {
        for (shards, listeners, clients) in [(1, 2, 874), (2, 1, 864), (31, 2, 514), (99, 2, 8)] {
            assert_eq!(assumed_connections(Some(1024), shards, listeners), clients);
        }
    }
}
