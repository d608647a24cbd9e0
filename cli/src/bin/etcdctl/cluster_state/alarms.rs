//! What an alarm means, and what ends it.

use keel_wire::messages::pb::etcdserverpb as pb;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum AlarmKind {
    NoSpace,
    Corrupt,
}

/// The alarms, each with the ids of the members that it names.
pub(crate) type RaisedAlarms = BTreeMap<AlarmKind, BTreeSet<u64>>;

impl AlarmKind {
    /// The alarms among a status's errors. Asking for the list of alarms would need a quorum.
    pub(crate) fn raised(status: &pb::StatusResponse) -> RaisedAlarms {
        let mut raised = RaisedAlarms::new();
        for error in &status.errors {
            if let Some((alarm, member)) = AlarmKind::parse(error) {
                raised.entry(alarm).or_default().extend(member);
            }
        }
        raised
    }

    /// The alarm and the member in an error such as `memberID:7 alarm:NOSPACE`.
    pub(crate) fn parse(error: &str) -> Option<(AlarmKind, Option<u64>)> {
        let field = |name| error.split_whitespace().find_map(|word| word.strip_prefix(name));
        let name = field("alarm:")?;
        let alarm =
            [AlarmKind::NoSpace, AlarmKind::Corrupt].into_iter().find(|it| it.name() == name)?;
        Some((alarm, field("memberID:").and_then(|id| id.parse().ok())))
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            AlarmKind::NoSpace => "NOSPACE",
            AlarmKind::Corrupt => "CORRUPT",
        }
    }

    /// Its cause and its effect. `members` are the names of those that the alarm names.
    pub(crate) fn meaning(self, members: &[String]) -> String {
        let named = members.join(", ");
        let cause = match (self, members) {
            (AlarmKind::NoSpace, []) => String::from("the quota is full"),
            (AlarmKind::NoSpace, _) => format!("the quota is full on {named}"),
            (AlarmKind::Corrupt, []) => {
                String::from("no majority of the members agrees on the data")
            }
            (AlarmKind::Corrupt, _) => format!("the data on {named} is damaged or differs"),
        };
        let effect = match self {
            AlarmKind::NoSpace => {
                "All members refuse writes. Reads, deletions and compactions work."
            }
            AlarmKind::Corrupt => "All members refuse writes, so that none builds on wrong data.",
        };
        format!("The alarm {} is raised: {cause}. {effect}", self.name())
    }
}

/// The commands after which a full store takes writes again. `living` is the size of its current keys and values.
pub(crate) fn space_cure(revision: i64, db_size: i64, living: Option<u64>) -> Vec<String> {
    let mut lines = Vec::new();
    let mut revision = revision.to_string();
    if living.is_some_and(|living| living > db_size.unsigned_abs() / 2) {
        lines.push("# Live keys take most of the space: raise --quota-backend-bytes, or");
        lines.push("etcdctl del --prefix PREFIX -w fields   # prints the REVISION");
        revision = String::from("REVISION");
    }
    let compaction = format!("etcdctl compaction --physical {revision}");
    let defragmentation = "etcdctl defrag --cluster                # only an etcd needs it";
    let rest = [&compaction, defragmentation, "etcdctl alarm disarm"];
    lines.into_iter().chain(rest).map(String::from).collect()
}

/// The steps after which a cluster with a corrupt member takes writes again.
pub(crate) const CORRUPTION_CURE: [&str; 4] = [
    "etcdctl endpoint hashkv --cluster -w table   # which members differ?",
    "# If a majority agrees, restart each other member with --self-repair or the autopilot; replace an etcd.",
    "# If none does, follow the runbook \"Corruption\", and delete no data.",
    "etcdctl alarm disarm                         # only once all hashes are equal",
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn alarms_are_found_in_the_words_of_each_version() {
        for (error, expected) in [
            ("memberID:7 alarm:NOSPACE", Some((AlarmKind::NoSpace, Some(7)))),
            ("memberID:7 alarm:NOSPACE ", Some((AlarmKind::NoSpace, Some(7)))),
            ("memberID:7  alarm:CORRUPT", Some((AlarmKind::Corrupt, Some(7)))),
            ("alarm:CORRUPT ", Some((AlarmKind::Corrupt, None))),
            ("unhealthy: the alarm CORRUPT is raised", None),
            ("etcdserver: no leader", None),
        ] {
            assert_eq!(AlarmKind::parse(error), expected, "{error}");
        }
    }
}
