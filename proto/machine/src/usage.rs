//! Measures this process for the supervisor of its clients.

use crate::memory_limit::process_limit;
use keel_host::Logger;
use keel_transport::admission::ProcessUsage;
pub use keel_transport::admission::Supervisor;
use keel_transport::descriptors;
pub use keel_transport::descriptors::count_open as count_descriptors;
use std::{fs, thread};

/// Kernels before 6.2 list descriptors one by one. So a count is left out of one review for each so many.
const DESCRIPTORS_PER_REVIEW: usize = 4096;

/// The limit of memory seldom changes, and is spread over many files.
const REVIEWS_PER_LIMIT: u64 = 20;

/// Runs the reviews until the server is gone. They visit every connection, so they have a thread of their own.
pub fn supervise(mut supervisor: Supervisor, measures_heap: bool, logger: &Logger) {
    let mut meter = ProcessMeter { measures_heap, counts_to_skip: 0, reviews: 0 };
    let reviews = move || {
        while supervisor.review(|| meter.measure()) {
            thread::sleep(Supervisor::INTERVAL);
        }
    };
    if let Err(error) = thread::Builder::new().name(String::from("keel-caps")).spawn(reviews) {
        let text = "cannot start a thread, so the caps on clients rest on estimates; raise the limit of tasks";
        logger.warn(text, &[("error", error.to_string().into())]);
    }
}

struct ProcessMeter {
    measures_heap: bool,
    counts_to_skip: usize,
    reviews: u64,
}

impl ProcessMeter {
    fn measure(&mut self) -> ProcessUsage {
        // The name of the process in it may be any bytes.
        let heap = || heap_bytes(&String::from_utf8_lossy(&fs::read("/proc/self/status").ok()?));
        let reads_limit = self.measures_heap && self.reviews.is_multiple_of(REVIEWS_PER_LIMIT);
        self.reviews += 1;
        ProcessUsage {
            limit_bytes: reads_limit.then(process_limit).flatten(),
            heap_bytes: self.measures_heap.then(heap).flatten(),
            free_descriptors: self.free_descriptors(),
        }
    }

    fn free_descriptors(&mut self) -> Option<usize> {
        if self.counts_to_skip > 0 {
            self.counts_to_skip -= 1;
            return None;
        }
        let open = count_descriptors()?;
        self.counts_to_skip = open / DESCRIPTORS_PER_REVIEW;
        Some(descriptors::left(descriptors::limit(), open))
    }
}

/// The anonymous memory in a process's status. Unlike an allocator's figure, it includes stacks and fragmentation.
fn heap_bytes(status: &str) -> Option<usize> {
    let kib = |name| {
        let value = status.lines().find_map(|line| line.strip_prefix(name))?;
        value.split_whitespace().next()?.parse::<usize>().ok()
    };
    Some((kib("RssAnon:")? + kib("VmSwap:").unwrap_or(0)) * 1024)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_heap_includes_swap_and_no_mapped_file() {
        let status = "VmRSS:\t 900 kB\nRssAnon:\t 3 kB\nRssFile:\t 897 kB\nVmSwap:\t 1 kB\n";
        assert_eq!(heap_bytes(status), Some(4096));
        assert_eq!(heap_bytes("VmRSS:\t 900 kB\n"), None);
    }
}
