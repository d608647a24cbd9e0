//! A member's health as operators see it: in checks, in a gauge, and as advice.

use keel_core::{HealthCause, MemberHealth};
use prometheus::core::Collector;
use prometheus::{IntGaugeVec, Opts, TextEncoder};

/// The cause, unless etcd's own checks name it: those for alarms and for an election.
pub(crate) fn own_cause(health: MemberHealth) -> Option<HealthCause> {
    health.cause.filter(|cause| match cause {
        HealthCause::Corrupt | HealthCause::NoSpace => false,
        HealthCause::NoLeader => health.redirects,
        _ => true,
    })
}

/// The same if it fails a health check. Tools replace members that do, so one that is merely slow passes. Full
/// disks that stop the cluster's writes fail it on every member, as etcd's alarm NOSPACE does.
pub(crate) fn failure(health: MemberHealth) -> Option<HealthCause> {
    own_failure(health).or(health.cause.filter(|cause| *cause == HealthCause::QuorumDiskFull))
}

/// The cause for which this member itself does not serve, or cannot help to commit.
pub(crate) fn own_failure(health: MemberHealth) -> Option<HealthCause> {
    own_cause(health).filter(|_| !health.counts_for_quorum() || !health.is_serving())
}

/// The state, the cause and what to do, in one line.
pub(crate) fn summary(health: MemberHealth) -> String {
    let details = health.cause.map(|cause| format!(": {cause}; {}", advice(cause)));
    format!("{}{}", health.state(), details.unwrap_or_default())
}

fn advice(cause: HealthCause) -> &'static str {
    match cause {
        HealthCause::DataDamaged => {
            "check the disk, and restart it with --self-repair (the autopilot needs no flag); \
             without peers use `etcdutl snapshot salvage`"
        }
        HealthCause::DiskFull => "free space on it or enlarge it, which needs no restart",
        HealthCause::DiskStalled => "check the volume, and stop no other member meanwhile",
        HealthCause::NoLeader => "check that the other members run and can be reached",
        HealthCause::LeaderUnreachable => "check the network, and stop no other member meanwhile",
        HealthCause::Corrupt => "repair the member that `etcdctl alarm list` names",
        HealthCause::NoSpace => "compact, delete keys or raise --quota-backend-bytes",
        HealthCause::QuorumDiskFull => {
            "free space on the full members, and start any that are down"
        }
        HealthCause::CpuStarved => "raise its CPU limit or move other work away",
        HealthCause::SlowDisk => "look for other writers on the device, or use a faster one",
        HealthCause::SlowNetwork => "check the links between the members",
        _ => "check its network, disk and CPU",
    }
}

/// The gauge, as text that follows the member's other metrics.
pub(crate) fn exposition(health: MemberHealth) -> String {
    gauge_text(health.state(), health.cause.map_or("none", HealthCause::name))
}

/// The same for a member that has no state yet.
pub(crate) fn exposition_while_starting() -> String {
    gauge_text("unavailable", "starting")
}

fn gauge_text(state: &str, cause: &str) -> String {
    const VALID: &str = "the names are valid";
    let options = Opts::new("keel_member_health", "1 for the state of this member and its cause.");
    let gauge = IntGaugeVec::new(options, &["state", "cause"]).expect(VALID);
    gauge.with_label_values(&[state, cause]).set(1);
    TextEncoder::new().encode_to_string(&gauge.collect()).expect(VALID)
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) fn health(cause: Option<HealthCause>, redirects: bool) -> MemberHealth {
        let mut health = MemberHealth::default();
        (health.cause, health.redirects) = (cause, redirects);
        health
    }

    #[test]
    fn neither_slowness_nor_an_election_fails_a_check() {
        let failing = HealthCause::ALL.iter().filter_map(|it| failure(health(Some(*it), false)));
        let failing: Vec<_> = failing.map(HealthCause::name).collect();
        assert_eq!(
            failing,
            ["data_damaged", "disk_full", "disk_stalled", "leader_unreachable", "quorum_disk_full"]
        );
        let fails_with_redirects = |cause| failure(health(Some(cause), true)).is_some();
        assert!(fails_with_redirects(HealthCause::Lagging));
        assert!(fails_with_redirects(HealthCause::NoLeader));
        assert!(!fails_with_redirects(HealthCause::SlowNetwork));
    }
}
