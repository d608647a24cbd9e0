//! The members of the cluster.

use crate::basics::NodeId;
use crate::command::Member;
use crate::raft::Configuration;
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::string::String;

/// The members of the cluster and its version, as replicated by the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Cluster {
    /// The cluster's id.
    pub id: u64,
    /// The members, by id.
    pub members: BTreeMap<NodeId, Member>,
    /// The ids of removed members. They are never used again.
    pub removed: BTreeSet<NodeId>,
    /// The cluster version, empty until the leader has set it.
    pub version: String,
    /// The target version of a downgrade, as `major.minor.0`: `None` if there never was a
    /// downgrade, empty if the last one ended.
    pub downgrade: Option<String>,
    /// The peers that the autopilot admits as members. `None` without the autopilot, and in a state that has
    /// been etcd's database since they were set.
    pub desired: Option<DesiredMembership>,
}

code!(struct Cluster { id, members, removed, version, downgrade, desired });

impl Cluster {
    /// The target version of the downgrade in progress.
    #[must_use]
    pub fn target(&self) -> Option<&str> {
        self.downgrade.as_deref().filter(|target| !target.is_empty())
    }

    /// The voting members.
    pub fn voters(&self) -> impl Iterator<Item = (NodeId, &Member)> {
        self.members.iter().filter(|(_, member)| !member.learner).map(|(id, member)| (*id, member))
    }

    /// Raft's configuration without the changes that this list has refused. Earlier releases
    /// counted those when they imported etcd's log, and passed them on in snapshots.
    ///
    /// An invented voter has never voted, so each quorum that counted it holds a quorum of the real
    /// voters: members may be mended one at a time.
    #[doc(hidden)]
    #[must_use]
    pub fn mended(&self, config: &Configuration) -> Configuration {
        let mut mended = config.clone();
        // A member that a joint change removes leaves the list at once, and votes until its end.
        if config.is_joint() || mutant!(KeepsInventedVoter) {
            return mended;
        }
        mended.voters.retain(|id| self.members.contains_key(id));
        mended.learners.retain(|id| self.members.contains_key(id));
        // No change makes a learner of a voter.
        let voters = mended.learners.extract_if(.., |id| !self.members[id].learner);
        mended.voters.extend(voters);
        mended
    }
}

/// The peer URLs of all members, one for each.
pub type Peers = BTreeSet<String>;

/// The desired membership that is in force. It is committed in the log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DesiredMembership {
    /// Who shall be a member.
    pub peers: Peers,
}

code!(struct DesiredMembership { peers });

/// The major and minor number of a version; `None` if it cannot be parsed.
#[must_use]
pub fn minor(version: &str) -> Option<(u64, u64)> {
    let mut parts = version.split('.');
    Some((parts.next()?.parse().ok()?, parts.next()?.parse().ok()?))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(voters: &[u64], learners: &[u64]) -> Configuration {
        let ids = |ids: &[u64]| ids.iter().copied().map(NodeId).collect();
        Configuration { voters: ids(voters), learners: ids(learners), ..Configuration::default() }
    }

    #[test]
    fn refused_changes_are_taken_out_of_a_configuration() {
        let member = |id| (NodeId(id), Member { learner: id == 3, ..Member::default() });
        let cluster = Cluster { members: [1, 2, 3].map(member).into(), ..Cluster::default() };
        let right = config(&[1, 2], &[3]);
        for (found, why) in [
            (right.clone(), "nothing was refused"),
            (config(&[1, 2, 9], &[3]), "a voter was added, or an unknown member promoted"),
            (config(&[1, 2], &[3, 9]), "a learner was added"),
            (config(&[1], &[2, 3]), "a voter was added again, as a learner"),
        ] {
            assert_eq!(cluster.mended(&found), right, "{why}");
        }
        let joint = Configuration { outgoing: [1, 2, 9].map(NodeId).into(), ..right };
        assert_eq!(cluster.mended(&joint), joint);
    }
}
