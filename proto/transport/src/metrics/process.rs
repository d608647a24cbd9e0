//! The process's resource usage, under Prometheus' standard names; file descriptors also under
//! etcd's names.

use prometheus::core::{Collector, Desc};
use prometheus::proto::MetricFamily;
use prometheus::{Counter, Gauge, Opts};
use rustix::param::{clock_ticks_per_second, page_size};
use rustix::process::{Resource, getrlimit};
use std::fs;

/// Names, and what they count.
const COUNTERS: [(&str, &str); 3] = [
    ("process_cpu_seconds_total", "User and system time used by the process, in seconds."),
    (
        "process_network_receive_bytes_total",
        "Bytes received over IP in the process's network namespace, by any process there.",
    ),
    (
        "process_network_transmit_bytes_total",
        "Bytes sent over IP in the process's network namespace, by any process there.",
    ),
];

const GAUGES: [(&str, &str); 9] = [
    ("process_open_fds", "Open file descriptors."),
    ("process_max_fds", "Limit of open file descriptors."),
    ("process_virtual_memory_bytes", "Virtual memory, in bytes."),
    ("process_virtual_memory_max_bytes", "Limit of virtual memory, in bytes."),
    ("process_resident_memory_bytes", "Resident memory, in bytes."),
    ("process_start_time_seconds", "Unix time at which the process started."),
    ("process_threads", "Threads of the process."),
    ("os_fd_used", "Open file descriptors."),
    ("os_fd_limit", "Limit of open file descriptors."),
];

/// Reads this process's usage at each scrape.
#[derive(Debug)]
pub struct Process {
    descs: Vec<Desc>,
}

impl Default for Process {
    fn default() -> Process {
        let desc = |(name, help): &(&str, &str)| {
            let desc = Desc::new((*name).into(), (*help).into(), Vec::new(), Default::default());
            desc.expect(super::VALID)
        };
        Process { descs: COUNTERS.iter().chain(&GAUGES).map(desc).collect() }
    }
}

impl Collector for Process {
    fn desc(&self) -> Vec<&Desc> {
        self.descs.iter().collect()
    }

    /// What cannot be read is missing, as in etcd.
    fn collect(&self) -> Vec<MetricFamily> {
        let mut values = usage().unwrap_or_default();
        let netstat = fs::read_to_string("/proc/self/net/netstat").unwrap_or_default();
        for (name, field) in [
            ("process_network_receive_bytes_total", "InOctets"),
            ("process_network_transmit_bytes_total", "OutOctets"),
        ] {
            values.extend(ip_total(&netstat, field).map(|bytes| (name, bytes)));
        }
        values.into_iter().flat_map(|(name, value)| family(name, value)).collect()
    }
}

fn family(name: &str, value: f64) -> Vec<MetricFamily> {
    let options = |(name, help): &(&str, &str)| Opts::new(*name, *help);
    if let Some(counter) = COUNTERS.iter().find(|(counter, _)| *counter == name) {
        let counter = Counter::with_opts(options(counter)).expect(super::VALID);
        counter.inc_by(value);
        return counter.collect();
    }
    let gauge = GAUGES.iter().find(|(gauge, _)| *gauge == name).expect("each value has a name");
    let gauge = Gauge::with_opts(options(gauge)).expect(super::VALID);
    gauge.set(value);
    gauge.collect()
}

fn usage() -> Option<Vec<(&'static str, f64)>> {
    let stat = fs::read_to_string("/proc/self/stat").ok()?;
    let boot = boot_time(&fs::read_to_string("/proc/stat").ok()?)?;
    let stat = ProcessStat::parse(&stat)?;
    let seconds = |ticks: u64| ticks as f64 / clock_ticks_per_second() as f64;
    let limit = |resource| getrlimit(resource).current.unwrap_or(u64::MAX) as f64;
    let descriptors = crate::descriptors::count_open()? as f64;
    Some(vec![
        ("process_cpu_seconds_total", seconds(stat.cpu)),
        ("process_open_fds", descriptors),
        ("process_max_fds", limit(Resource::Nofile)),
        ("process_virtual_memory_bytes", stat.virtual_memory as f64),
        ("process_virtual_memory_max_bytes", limit(Resource::As)),
        ("process_resident_memory_bytes", stat.resident_pages as f64 * page_size() as f64),
        ("process_start_time_seconds", boot as f64 + seconds(stat.start)),
        ("process_threads", stat.threads as f64),
        ("os_fd_used", descriptors),
        ("os_fd_limit", limit(Resource::Nofile)),
    ])
}

/// Some fields of `/proc/self/stat`. Times are in clock ticks.
#[derive(Debug, PartialEq, Eq)]
struct ProcessStat {
    /// User and system time.
    cpu: u64,
    threads: u64,
    /// When the process started, since the machine's start.
    start: u64,
    /// In bytes.
    virtual_memory: u64,
    resident_pages: u64,
}

impl ProcessStat {
    fn parse(stat: &str) -> Option<ProcessStat> {
        // The second field is the program's name in parentheses, which may contain anything.
        let (_, rest) = stat.rsplit_once(") ")?;
        let fields: Vec<&str> = rest.split(' ').collect();
        let field = |number: usize| fields.get(number - 3)?.trim_end().parse::<u64>().ok();
        Some(ProcessStat {
            cpu: field(14)? + field(15)?,
            threads: field(20)?,
            start: field(22)?,
            virtual_memory: field(23)?,
            resident_pages: field(24)?,
        })
    }
}

/// The Unix time at which the machine started, from `/proc/stat`.
fn boot_time(stat: &str) -> Option<u64> {
    stat.lines().find_map(|line| line.strip_prefix("btime "))?.trim_end().parse().ok()
}

/// A field of the group `IpExt`: its first line has the names, its second one the values.
fn ip_total(netstat: &str, field: &str) -> Option<f64> {
    let mut lines = netstat.lines().filter_map(|line| line.strip_prefix("IpExt: "));
    let (names, values) = (lines.next()?, lines.next()?);
    let mut fields = names.split(' ').zip(values.split(' '));
    fields.find(|(name, _)| *name == field)?.1.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn traffic_is_found_by_its_name() {
        let netstat =
            "TcpExt: InOctets Other\nTcpExt: 1 2\nIpExt: A InOctets OutOctets\nIpExt: 3 4 5\n";
        assert_eq!(ip_total(netstat, "InOctets"), Some(4.0));
        assert_eq!(ip_total(netstat, "OutOctets"), Some(5.0));
        assert_eq!(ip_total("", "InOctets"), None);
    }

    #[test]
    fn fields_are_counted_behind_the_programs_name() {
        let stat = "7 (a) b (c) S 1 7 7 0 -1 4194560 9 0 0 0 250 50 0 0 20 0 3 0 900 4096 17 18\n";
        let expected = ProcessStat {
            cpu: 300,
            threads: 3,
            start: 900,
            virtual_memory: 4096,
            resident_pages: 17,
        };
        assert_eq!(ProcessStat::parse(stat), Some(expected));
        assert_eq!(ProcessStat::parse("7 (a) S 1"), None);
        assert_eq!(boot_time("cpu 1 2\nbtime 1700000000\n"), Some(1_700_000_000));
    }

    #[test]
    fn everything_described_is_read() {
        let process = Process::default();
        let read = process.collect();
        assert_eq!(read.len(), process.desc().len());
        let time = read.iter().find(|family| family.name() == "process_start_time_seconds");
        assert!(time.expect("it is among them").get_metric()[0].get_gauge().get_value() > 1e9);
    }
}
