//! Gauges that are set from the state at each scrape.

use keel_core::command::AlarmKind;
use keel_core::{NodeId, Status as NodeStatus, View};
use prometheus::core::Collector;
use prometheus::{Gauge, GaugeVec, IntGauge, IntGaugeVec, Opts, Registry};

/// The gauges.
#[derive(Debug)]
pub(super) struct Gauges {
    has_leader: IntGauge,
    is_leader: IntGauge,
    is_learner: IntGauge,
    committed: IntGauge,
    applied: IntGauge,
    quota: IntGauge,
    revision: IntGauge,
    auth_revision: IntGauge,
    compacted: IntGauge,
    keys: IntGauge,
    size: IntGauge,
    in_use: IntGauge,
    cluster_version: GaugeVec,
    alarms: IntGaugeVec,
    id: GaugeVec,
    version: GaugeVec,
}

impl Gauges {
    pub(super) fn new(registry: &Registry) -> Gauges {
        Gauges {
            has_leader: metric!(
                registry,
                IntGauge,
                "etcd_server_has_leader",
                "1 if this member knows a leader, otherwise 0."
            ),
            is_leader: metric!(
                registry,
                IntGauge,
                "etcd_server_is_leader",
                "1 if this member is the leader, otherwise 0."
            ),
            is_learner: metric!(
                registry,
                IntGauge,
                "etcd_server_is_learner",
                "1 if this member is a learner, otherwise 0."
            ),
            committed: metric!(
                registry,
                IntGauge,
                "etcd_server_proposals_committed_total",
                "Index of the last log entry that is committed."
            ),
            applied: metric!(
                registry,
                IntGauge,
                "etcd_server_proposals_applied_total",
                "Index of the last log entry that is applied."
            ),
            quota: metric!(
                registry,
                IntGauge,
                "etcd_server_quota_backend_bytes",
                "Size of the database at which writes are refused, in bytes."
            ),
            revision: metric!(
                registry,
                IntGauge,
                "etcd_debugging_mvcc_current_revision",
                "Current revision of the key space."
            ),
            auth_revision: metric!(
                registry,
                IntGauge,
                "etcd_debugging_auth_revision",
                "Revision of users and roles: it grows with each change."
            ),
            compacted: metric!(
                registry,
                IntGauge,
                "etcd_debugging_mvcc_compact_revision",
                "Revision of the last compaction; -1 before the first one."
            ),
            keys: metric!(registry, IntGauge, "etcd_debugging_mvcc_keys_total", "Existing keys."),
            size: metric!(
                registry,
                IntGauge,
                "etcd_mvcc_db_total_size_in_bytes",
                "Size of the database in bytes, with the space that defragmentation frees."
            ),
            in_use: metric!(
                registry,
                IntGauge,
                "etcd_mvcc_db_total_size_in_use_in_bytes",
                "Size of the database in bytes, without free space."
            ),
            cluster_version: metric!(
                registry,
                GaugeVec,
                "etcd_cluster_version",
                "1 for the version that the whole cluster supports.",
                ["cluster_version"]
            ),
            alarms: metric!(
                registry,
                IntGaugeVec,
                "etcd_debugging_server_alarms",
                "1 for each raised alarm, by member and type.",
                ["server_id", "alarm_type"]
            ),
            id: metric!(
                registry,
                GaugeVec,
                "etcd_server_id",
                "1 for the id of this member.",
                ["server_id"]
            ),
            version: metric!(
                registry,
                GaugeVec,
                "etcd_server_version",
                "1 for the version of etcd that this member serves.",
                ["server_version"]
            ),
        }
    }

    pub(super) fn set(&self, view: &View, status: &NodeStatus, quota: i64) {
        let index = |index: u64| i64::try_from(index).unwrap_or(i64::MAX);
        let one = |gauge: Gauge| gauge.set(1.0);
        let usage = view.kv.database_usage();
        let learner = view.cluster.members.get(&status.id).is_some_and(|member| member.learner);
        self.has_leader.set(i64::from(status.leader != NodeId::NONE));
        self.is_leader.set(i64::from(status.leader == status.id));
        self.is_learner.set(i64::from(learner));
        self.committed.set(index(status.commit.0));
        self.applied.set(index(status.applied.0));
        self.quota.set(quota);
        self.revision.set(view.kv.revision());
        self.auth_revision.set(index(view.auth.revision()));
        self.compacted.set(view.kv.compacted());
        self.keys.set(index(usage.keys));
        self.size.set(usage.total);
        self.in_use.set(usage.in_use);
        self.cluster_version.reset();
        if let Some((version, _patch)) = view.cluster.version.rsplit_once('.') {
            one(self.cluster_version.with_label_values(&[version]));
        }
        // As in etcd, an alarm that was disarmed stays there as 0.
        for family in self.alarms.collect() {
            for alarm in family.get_metric() {
                let label = |name| alarm.get_label().iter().find(|label| label.name() == name);
                if let (Some(member), Some(kind)) = (label("server_id"), label("alarm_type")) {
                    self.alarms.with_label_values(&[member.value(), kind.value()]).set(0);
                }
            }
        }
        for (member, kind) in view.alarms.iter() {
            let name = match kind {
                AlarmKind::NoSpace => "NOSPACE",
                AlarmKind::Corrupt => "CORRUPT",
            };
            self.alarms.with_label_values(&[member.to_string().as_str(), name]).set(1);
        }
        one(self.id.with_label_values(&[status.id.to_string().as_str()]));
        one(self.version.with_label_values(&[keel_wire::messages::VERSION]));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::node::hub::tests::{status, view};
    use std::sync::Arc;

    #[test]
    fn an_alarm_stays_as_zero_once_it_is_disarmed() {
        let gauges = Gauges::new(&Registry::new());
        let mut view = view(&keel_core::store::mvcc::Store::new());
        let raised = || gauges.alarms.with_label_values(&["5", "CORRUPT"]).get();
        let shown =
            || gauges.alarms.collect().iter().map(|one| one.get_metric().len()).sum::<usize>();
        gauges.set(&view, &status(), 0);
        assert_eq!(shown(), 0);
        view.alarms = Arc::new([(NodeId(5), AlarmKind::Corrupt)].into());
        gauges.set(&view, &status(), 0);
        assert_eq!((shown(), raised()), (1, 1));
        view.alarms = Arc::default();
        gauges.set(&view, &status(), 0);
        assert_eq!((shown(), raised()), (1, 0));
    }
}
