//! What a member does or says that explains a change of roles.

use keel_core::raft::Body;
use keel_core::{Note, Output};

/// Where several clues explain one change, the first in this order says most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Clue {
    /// A leader hands over because of its disk.
    SlowDisk,
    /// A leader hands over because of its links or its CPU.
    SlowReplication,
    /// A leader hands over to a member with a higher priority.
    Priority,
    /// A leader hands over because it is about to stop.
    Stopping,
    /// A leader hands over because an operator has asked for that.
    Asked,
    /// A leader hands over, and does not say why.
    Handover,
    /// A leader has not heard from a majority.
    NoQuorum,
    /// A follower has found that its leader's process has ended.
    LeaderGone,
    /// A member asks whether the others would elect it.
    PreVote,
    /// A member begins a term as a candidate.
    Campaign,
}

/// The words by which the logs of keel and etcd give each clue.
const WORDS: [(&str, Clue); 9] = [
    ("the disk lacks space or is too slow to lead", Clue::SlowDisk),
    ("the network or the CPU is too slow to lead", Clue::SlowReplication),
    ("to a member of a higher priority", Clue::Priority),
    ("leadership transfer starting", Clue::Handover),
    ("starts to transfer leadership", Clue::Handover),
    ("since quorum is not active", Clue::NoQuorum),
    ("the leader's process is gone", Clue::LeaderGone),
    ("became pre-candidate", Clue::PreVote),
    ("became candidate", Clue::Campaign),
];

impl Clue {
    pub(crate) fn of_output(output: &Output) -> Option<Clue> {
        Some(match output {
            Output::Note(Note::DiskStalls { .. }) => Clue::SlowDisk,
            Output::Note(Note::ReplicationSlow { .. }) => Clue::SlowReplication,
            Output::Note(Note::LeaderGone { .. }) => Clue::LeaderGone,
            Output::Note(Note::BecamePreCandidate { .. }) => Clue::PreVote,
            Output::Note(Note::BecameCandidate { .. }) => Clue::Campaign,
            Output::Send { message, .. } if message.body == Body::TimeoutNow => Clue::Handover,
            _ => return None,
        })
    }

    pub(crate) fn of_log(message: &str) -> Option<Clue> {
        WORDS.iter().find(|(words, _)| message.contains(words)).map(|(_, clue)| *clue)
    }
}
