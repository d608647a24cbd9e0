//! What a member waits for, and what an operator can do about it.

use super::Step;
use crate::basics::NodeId;
use alloc::boxed::Box;
use alloc::string::String;
use alloc::vec::Vec;
use core::fmt;

/// Why a member does nothing for now. Strings are peer URLs.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Wait {
    /// These members do not answer.
    Silent(Vec<String>),
    /// The member that founds the cluster is another one.
    Founder(String),
    /// Members that this one does not declare have not had the time to call.
    Callers,
    /// A cluster of one needs consent.
    SingleConsent,
    /// The archive holds a cluster, and restoring it needs consent.
    RestoreConsent,
    /// All directories are empty, but this one has held a member.
    HasServed(String),
    /// This member is not among those that it declares.
    Undeclared,
    /// The leader has not added this member.
    Admission,
    /// The cluster has not replaced the member that has lost its files at this URL.
    Replacement(String),
    /// Enough members run to elect a leader.
    Election,
    /// There is a cluster, but too few of its members run.
    Quorum,
    /// This member is making a new cluster of itself.
    Recovery(String),
    /// This member is behind.
    CatchUp(String),
    /// This member is to be removed, and still has clients.
    Drain(String),
    /// This member belongs to another cluster.
    Foreign(String),
    /// The peers belong to several clusters with leaders.
    TwoClusters,
    /// These two members have different flags, which declare so many members.
    Rollout([(String, usize); 2]),
    /// This peer says that the member's files are not wanted, and no quorum agrees.
    Proof(String),
    /// The member has a twin, or is at a new peer URL and finds no majority.
    Misplaced,
    /// The member that serves here is listed at another peer URL.
    Restart(String),
    /// The cluster has a quorum, and does not list this member at this URL.
    Update(NodeId, String),
    /// The cluster has a quorum only with the members that wait at these new URLs.
    Confirmation(Vec<String>),
    /// This member of a cluster has called or answered, and does not answer now.
    Unreached(String),
    /// The machine at this address had the member's URL a moment ago.
    Predecessor(String),
    /// The machines at these addresses claim this URL, and the first one holds it.
    Twins(String, [String; 2]),
    /// The member's files were copied from another deployment.
    Clone,
    /// The member's files have run in another deployment, and this peer may belong to another cluster than theirs.
    Leftover(String),
    /// This member is silent, and the flags drop it.
    Departure(String),
    /// This member lacks the autopilot, so the step is left to the operator.
    Adoption(String, Box<Step>),
    /// This peer has called the member removed, and no longer answers.
    Fenced(String),
    /// An operator has removed the voter that ran here, and may be about to switch its host off.
    Removed(String),
}

impl fmt::Display for Wait {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("waiting for ")?;
        match self {
            Wait::Silent(urls) => write!(
                f,
                "{} to answer: start etcd there, or on an empty host that replaces it in --autopilot-peers; if \
                 that host is not added, remove the dead member with `etcdctl member remove`",
                urls.join(", ")
            ),
            Wait::Founder(url) => write!(f, "{url} to bootstrap the cluster: `etcdctl autopilot status` shows what it needs"),
            Wait::Callers => f.write_str("calls from an earlier cluster, before another one serves here: that takes seconds"),
            Wait::SingleConsent => f.write_str(
                "opt-in to bootstrap a single-member cluster: if no data was lost, start with \
                 --autopilot-found-alone",
            ),
            Wait::RestoreConsent => f.write_str(
                "opt-in: all members are empty and the archive is not; start with \
                 --autopilot-restore, or with another --archive-url for an empty cluster",
            ),
            Wait::HasServed(url) => write!(
                f,
                "data: all members are empty, but {url} has quarantined files; see `etcdctl autopilot \
                 quarantine list`, restore a backup, or restart it without its data directory to \
                 begin with an empty cluster"
            ),
            Wait::Undeclared => f.write_str(
                "a larger size or other flags: this member's peer URL is not in the desired membership; \
                 add it to --autopilot-peers, or stop this member",
            ),
            Wait::Admission => f.write_str(
                "the leader to add this member: that takes 60 election timeouts after its removal, or in place of a dead \
                 one, so restart no other member meanwhile; if all are healthy, give them the same --autopilot-peers; \
                 under a leader without the autopilot, run `etcdctl member add`, after `member remove` of any dead voter",
            ),
            Wait::Rollout([(one, size), (other, other_size)]) if size == other_size => write!(
                f,
                "the same peers in all members' flags: {one} and {other} list different URLs; give the new \
                 flags to each member, and restart one at a time"
            ),
            Wait::Rollout([(one, size), (other, other_size)]) => write!(
                f,
                "the same peers in all members' flags: {one} lists {size}, and {other} \
                 {other_size}; restart or stop the one with the old flags"
            ),
            Wait::Replacement(url) => write!(
                f,
                "the leader to replace the member that has lost its files at {url}: that takes seconds if most other \
                 voters are healthy and its old machine is off; otherwise start the other members, or restart sick ones; \
                 only if their data is lost, restart a survivor with --force-new-cluster"
            ),
            Wait::Quorum => f.write_str(
                "a quorum: check that the other members run and that their peer URLs can be reached; only if \
                 their data is lost, run `etcdctl autopilot recover`",
            ),
            Wait::Recovery(url) => write!(
                f,
                "{url} to recover the cluster: if it is lost too, restart the members that are left"
            ),
            Wait::Election => f.write_str(
                "the election of a leader: if none follows, let the members reach each other's peer URLs",
            ),
            Wait::CatchUp(url) => write!(f, "{url} to catch up: if it does not, read its log and restart it"),
            Wait::Drain(url) => write!(
                f,
                "{url} to drain its clients: that takes a minute if all members that stay have new \
                 addresses"
            ),
            Wait::Foreign(url) => write!(
                f,
                "{url}, which belongs to another cluster: stop the members of the unwanted one of the two, \
                 move their files away, and start them on empty data directories"
            ),
            Wait::Proof(url) => write!(
                f,
                "a quorum to confirm what {url} says: that this member was removed or its cluster \
                 replaced; start the other members, and leave those that are gone for good out of \
                 --autopilot-peers; restart this one if that peer is permanently lost"
            ),
            Wait::Unreached(url) => write!(
                f,
                "{url}, which has been heard as a member of a cluster, but cannot be called back: start it, and let all \
                 hosts reach that URL; if that member is unwanted, stop it, and restart this one if it still waits"
            ),
            Wait::Predecessor(machine) => write!(
                f,
                "the last machine with this peer URL ({machine}) to fall silent: that takes seconds"
            ),
            Wait::Twins(url, [holder, other]) => write!(
                f,
                "an operator: two machines claim {url}, {holder} and {other}, of which the second waits; stop the \
                 unwanted machine; if that is the first, restart the second, without its data if the first has served"
            ),
            Wait::Clone => f.write_str(
                "an operator: these files come from another deployment; to make a separate cluster of them, run \
                 `etcdctl autopilot recover --lost`; if the members have only moved, start them with their former \
                 --autopilot-name",
            ),
            Wait::Leftover(url) => write!(
                f,
                "an operator: these files have last run under another --autopilot-name, and {url} does not answer as \
                 a member of their cluster; if only the name has changed, start this member with the former one, and \
                 change the name when the cluster is at rest; if the files are left from a drill, stop the hosts that \
                 have such files, move those away, and start them on empty data directories"
            ),
            Wait::Departure(url) => write!(
                f,
                "{url} to leave: it is removed after 60 election timeouts of silence if all others have the new \
                 --autopilot-peers, or at once by `etcdctl member remove`"
            ),
            Wait::Misplaced => f.write_str(
                "its cluster to list this member at its new peer URL: if it has moved, put that URL into \
                 --autopilot-peers, stop its original and start the other members; if they already serve, run \
                 `etcdctl member update` there; only if they are lost, run `etcdctl autopilot recover --lost`; if it \
                 is a copy, empty its data directory",
            ),
            Wait::Update(id, url) => write!(
                f,
                "the cluster to list the member at {url} under that URL: if it has moved, run `etcdctl member \
                 update {id} --peer-urls={url}`, after updating any other member that is listed there to an unused \
                 URL; if it is a copy, empty the data directory there"
            ),
            Wait::Confirmation(urls) => write!(
                f,
                "confirmation that members have moved to {}: if so, run `etcdctl autopilot recover --moved`; if \
                 they are copies, stop them and start the originals, or make a separate cluster of them \
                 under another --autopilot-name with `recover --lost`",
                urls.join(", ")
            ),
            Wait::Restart(url) => write!(
                f,
                "{url} to move to the peer URL in `etcdctl member list`: restart it with that URL, or run \
                 `etcdctl member update`"
            ),
            Wait::TwoClusters => f.write_str(
                "an operator: the peers belong to two clusters, which `etcdctl autopilot status` shows; stop \
                 the members of the unwanted one, move their files away, and start them on empty data \
                 directories; if they are gone for good, restart this member",
            ),
            Wait::Adoption(url, step) => {
                write!(f, "an operator, since {url} runs without the autopilot: start all members with the same \
                           --autopilot-peers")?;
                match &**step {
                    Step::AddLearner(_, new) => {
                        write!(f, ", or, if {new} is to join, run `etcdctl member add new --learner --peer-urls={new}`")
                    }
                    Step::Promote(id) => write!(f, ", or, if {id} is to vote, run `etcdctl member promote {id}`"),
                    Step::Remove(id, _) => write!(f, ", or, if {id} is to leave, run `etcdctl member remove {id}`"),
                    _ => Ok(()),
                }
            }
            Wait::Fenced(url) => write!(
                f,
                "{url}, which has said that this member was removed: start it; only if its data is lost or unwanted, \
                 let all survivors run with the autopilot, and run `etcdctl autopilot recover`, at another survivor if \
                 there is one; if they already serve, move this one's files away and start it"
            ),
            Wait::Removed(url) => write!(
                f,
                "an operator, who has removed the member at {url}: stop that host, and leave it out of \
                 --autopilot-peers; otherwise it counts as a new host after 60 election timeouts, or once you restart it \
                 without its data directory"
            ),
        }
    }
}
