//! How long a thread has waited for a CPU core, as the kernel counts it.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::time::Duration;

thread_local! {
    static SCHEDULED: Option<File> = File::open("/proc/thread-self/schedstat").ok();
}

/// The calling thread's total wait for a core since it started. Reading it takes about a
/// microsecond.
pub(super) fn core_wait_time() -> Duration {
    let mut line = [0; 64];
    let len = SCHEDULED.with(|file| file.as_ref()?.read_at(&mut line, 0).ok());
    len.and_then(|len| parse_schedstat(&line[..len])).unwrap_or_default()
}

/// Parses `schedstat`: nanoseconds on a core, nanoseconds of waiting for one, and the number of
/// time slices.
fn parse_schedstat(line: &[u8]) -> Option<Duration> {
    let nanos = str::from_utf8(line).ok()?.split(' ').nth(1)?.parse().ok()?;
    Some(Duration::from_nanos(nanos))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_second_number_counts() {
        assert_eq!(
            parse_schedstat(b"739885659 324477498 125\n"),
            Some(Duration::from_nanos(324_477_498))
        );
        assert_eq!(parse_schedstat(b""), None);
    }
}
