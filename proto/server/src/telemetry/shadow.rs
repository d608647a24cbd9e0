//! The metrics of a shadow.

use keel_wire::messages::shadow::{MemberFigures, ShadowReport, ShadowVerdict};
use prometheus::{IntCounter, IntGauge, IntGaugeVec, Opts, Registry, TextEncoder};

const VALID: &str = "the names are valid and differ";

/// A report as text that follows the member's other metrics.
pub(crate) fn exposition(report: &ShadowReport) -> String {
    let (registry, counts) = (Registry::new(), report.counts);
    let opts = |name: &str, help: &str| Opts::new(format!("keel_shadow_{name}"), help);
    for (name, help, value) in [
        ("starts_total", "Starts since the shadow joined.", counts.starts),
        ("entries_applied_total", "Log entries applied.", report.entries_applied),
        ("snapshots_total", "Snapshots that the leader has begun.", counts.snapshots),
        ("hashes_compared_total", "Hashes compared with a voter's.", counts.hashes_compared),
        ("hashes_different_total", "Hashes that differed.", counts.hashes_different),
        ("keys_compared_total", "Keys compared with a voter's.", counts.keys_compared),
        ("keys_different_total", "Keys that differed.", counts.keys_different),
        ("passes_total", "Complete passes over all keys.", counts.passes),
    ] {
        let counter = IntCounter::with_opts(opts(name, help)).expect(VALID);
        counter.inc_by(value);
        registry.register(Box::new(counter)).expect(VALID);
    }
    let is_ready = report.verdict == ShadowVerdict::Ready;
    let revision = report.first_difference.as_ref().map_or(0, |it| it.revision.cast_unsigned());
    for (name, help, value) in [
        ("ready", "1 if the trial speaks for a migration.", u64::from(is_ready)),
        ("blockers", "Findings that would stop a migration.", report.blockers.len() as u64),
        ("age_seconds", "The time since the shadow joined.", report.age_seconds),
        ("disk_bytes", "The space that the shadow's files take.", report.disk_bytes),
        ("first_difference_revision", "When the first key that differs was written.", revision),
    ] {
        let gauge = IntGauge::with_opts(opts(name, help)).expect(VALID);
        gauge.set(value.cast_signed());
        registry.register(Box::new(gauge)).expect(VALID);
    }
    let by_member = |name, help, figure: fn(&MemberFigures) -> Option<u64>| {
        let gauges = IntGaugeVec::new(opts(name, help), &["member"]).expect(VALID);
        for (it, value) in report.members.iter().filter_map(|it| Some((it, figure(it)?))) {
            gauges.with_label_values(&[&it.member]).set(value.cast_signed());
        }
        registry.register(Box::new(gauges)).expect(VALID);
    };
    by_member("member_memory_bytes", "Resident memory.", |it| it.memory_bytes);
    by_member("member_database_bytes", "The size of the database.", |it| Some(it.database_bytes));
    by_member("member_lag_entries", "Committed entries not applied.", |it| Some(it.lag_entries));
    TextEncoder::new().encode_to_string(&registry.gather()).expect(VALID)
}
