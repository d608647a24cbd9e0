//! What a turn costs the servers: CPU time, the part of it that one thread must do, and writes to the device.

use super::rows::Figure;
use super::secure::cost;
use keel_load::cluster::Cluster;
use std::path::Path;
use std::{fs, io};

/// Linux counts a device's traffic in these, whatever its real sectors are.
const SECTOR_BYTES: f64 = 512.0;

/// Measures one turn, or several in a row.
pub(crate) struct Meter<'a> {
    cluster: &'a Cluster,
    before: Reading,
}

struct Reading {
    /// In seconds, of all members.
    cpu: f64,
    /// Of the first member, and of its main thread, on which keel runs its driver.
    first_cpu: f64,
    main_thread_cpu: f64,
    device_bytes: f64,
}

impl Meter<'_> {
    pub(crate) fn start(cluster: &Cluster) -> io::Result<Meter<'_>> {
        Ok(Meter { cluster, before: Reading::of(cluster)? })
    }

    pub(crate) fn finish(self, calls: f64) -> io::Result<[Figure; 3]> {
        let after = Reading::of(self.cluster)?;
        let used = |part: fn(&Reading) -> f64| part(&after) - part(&self.before);
        Ok([
            cost("CPU-s per 1,000", used(|it| it.cpu) / calls * 1000.0),
            cost("main thread %", used(|it| it.main_thread_cpu) / used(|it| it.first_cpu) * 100.0),
            cost("device KB each", used(|it| it.device_bytes) / calls / 1000.0),
        ])
    }
}

impl Reading {
    fn of(cluster: &Cluster) -> io::Result<Reading> {
        let first = &cluster.members[0];
        Ok(Reading {
            cpu: cluster.usage()?.cpu,
            first_cpu: first.usage()?.cpu,
            main_thread_cpu: main_thread_cpu(first.pid()),
            device_bytes: written_to_device(&first.launched().dir)?,
        })
    }
}

/// The CPU time of a process's main thread so far, in seconds.
pub(crate) fn main_thread_cpu(pid: u32) -> f64 {
    field(&format!("/proc/{pid}/schedstat"), 0) / 1e9
}

/// By all processes. One process's own count lacks the journal, and takes a large page for written whole.
fn written_to_device(dir: &Path) -> io::Result<f64> {
    let device = rustix::fs::stat(dir)?.st_dev;
    let (major, minor) = (rustix::fs::major(device), rustix::fs::minor(device));
    Ok(field(&format!("/sys/dev/block/{major}:{minor}/stat"), 6) * SECTOR_BYTES)
}

/// A number in a file of the kernel. The table shows a dash if there is none.
fn field(path: &str, nth: usize) -> f64 {
    let text = fs::read_to_string(path).unwrap_or_default();
    text.split_ascii_whitespace().nth(nth).and_then(|it| it.parse().ok()).unwrap_or(f64::NAN)
}
