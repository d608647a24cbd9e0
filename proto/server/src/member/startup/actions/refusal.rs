//! What the operator reads when a start is refused.

use crate::member::config::Config;
use keel_core::membership::startup::StartRefusal;
use keel_host::{Failure, FailureKind, REPAIR_ADVICE};

pub(super) const DAMAGED_RECORD: &str = "keel.autopilot in the data directory is damaged: empty \
                                         the directory, and the member fetches its state from the \
                                         others";

pub(super) const UNREADABLE: &str =
    "the imported files do not read back: check the data directory's disk";

/// For a repair that waits: it cannot tell peers that come back from those that never will.
pub(super) const STALLED_REPAIR: &str = "start the other voters; if half or more are damaged, follow \
                                         the runbook for a lost quorum; if all are, restore a backup, \
                                         or what `etcdutl snapshot salvage` saves";

pub(super) fn failure(refusal: StartRefusal, config: &Config) -> Failure {
    let at = config.data_dir.display();
    match refusal {
        StartRefusal::Damaged(damage) => damage.into(),
        StartRefusal::RepairUnfinished => {
            Failure::new(format!("{at}: a repair was interrupted; {REPAIR_ADVICE}"))
        }
        StartRefusal::Wiped(me) => Failure::new(format!(
            "member {me} has already been bootstrapped: its cluster knows it, but the data \
             directory {at} is empty; start it with --self-repair to fetch its state from the \
             other members, or remove the member and add it again with \
             --initial-cluster-state=existing"
        )),
        StartRefusal::NoPeers => Failure::new(
            "--self-repair: --initial-cluster names no other member to fetch the state from: name \
             the peer URL of one with --self-repair-from; without peers, restore a snapshot: \
             `etcdutl snapshot salvage` makes one from the intact data",
        ),
        StartRefusal::NotListed => Failure::new(format!(
            "--self-repair: the cluster has no member with the peer URLs {:?}: add it with `etcdctl \
             member add`, and start it with an empty directory",
            config.advertise_peer_urls
        )),
        StartRefusal::NothingToForce => Failure::new(format!(
            "--force-new-cluster: {at} holds no member: name the directory of one, or leave the flag out"
        ))
        .with_kind(FailureKind::InvalidConfig),
        StartRefusal::Removed => Failure::new(format!(
            "--force-new-cluster: the member in {at} was removed from its cluster; use the \
             directory of another member, or continue from this one's data with `etcdutl migrate \
             --data-dir {at} --target-version 3.7 --output-dir COPY` and `etcdutl snapshot restore \
             COPY/member/snap/db --skip-hash-check --data-dir NEW_DIR`"
        )),
    }
}
