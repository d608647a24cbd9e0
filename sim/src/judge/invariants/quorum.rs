//! Committed entries are on a majority of disks (Raft §5.3): when the first member reports an entry
//! as committed, a majority of the voters has it durably. This is checked on the simulated disks,
//! not by the members' acknowledgements. So a leader that counts entries in memory is found at
//! once, and not only after a power failure. The voters are those that the reporting member knows:
//! a restarted leader may commit a membership change again with the previous voters, even if
//! another member has applied it already.

use super::Violation;
use keel_core::members::Cluster;
use keel_core::{Entry, Index, Mark, NodeId, Term, Write};
use std::collections::{BTreeMap, VecDeque};

/// The index from which a write truncates the log, and the entries that it appends.
type LogSuffix = (Option<Index>, Vec<(Index, Term)>);

/// The durable log of one member.
#[derive(Clone, Debug, Default)]
pub struct Durable {
    /// The index of the last durable checkpoint.
    base: Index,
    log: BTreeMap<Index, Term>,
    /// Writes and checkpoints that are not durable yet.
    writing: VecDeque<(Mark, LogSuffix)>,
    storing: VecDeque<(Mark, Index)>,
}

impl Durable {
    /// The log with which a member starts.
    #[must_use]
    pub fn recovered(base: Index, entries: &[Entry]) -> Durable {
        let log = entries.iter().map(|entry| (entry.index, entry.term)).collect();
        Durable { base, log, ..Durable::default() }
    }

    /// A write begins.
    pub fn begin_write(&mut self, mark: Mark, write: &Write) {
        let entries = write.entries.iter().map(|entry| (entry.index, entry.term)).collect();
        self.writing.push_back((mark, (write.cut_from, entries)));
    }

    /// A checkpoint begins.
    pub fn begin_checkpoint(&mut self, mark: Mark, index: Index) {
        self.storing.push_back((mark, index));
    }

    /// All writes up to this mark are durable.
    pub fn complete_writes(&mut self, upto: Mark) {
        while let Some((_, part)) = self.writing.pop_front_if(|(mark, _)| *mark <= upto) {
            let (cut, entries) = part;
            if let Some(cut) = cut {
                self.log.split_off(&cut);
            }
            self.log.extend(entries);
        }
    }

    /// All checkpoints up to this mark are durable.
    pub fn complete_checkpoints(&mut self, upto: Mark) {
        while let Some((_, index)) = self.storing.pop_front_if(|(mark, _)| *mark <= upto) {
            self.base = self.base.max(index);
        }
    }

    /// The term of an entry, including those that are not durable yet.
    #[must_use]
    pub fn term(&self, index: Index) -> Option<Term> {
        for (_, (cut, entries)) in self.writing.iter().rev() {
            if let Some((_, term)) = entries.iter().find(|(at, _)| *at == index) {
                return Some(*term);
            }
            if cut.is_some_and(|cut| cut <= index) {
                return None;
            }
        }
        self.log.get(&index).copied()
    }

    fn has_durable_entry(&self, index: Index, term: Term) -> bool {
        index <= self.base || self.log.get(&index) == Some(&term)
    }

    /// The same as `holds`, including entries and checkpoints that are not durable yet.
    fn has_entry(&self, index: Index, term: Term) -> bool {
        let mut parts = self.writing.iter().flat_map(|(_, (_, entries))| entries);
        self.has_durable_entry(index, term)
            || parts.any(|entry| *entry == (index, term))
            || self.storing.iter().any(|(_, stored)| index <= *stored)
    }
}

/// The commit index: the highest that any member has reported.
#[derive(Clone, Debug, Default)]
pub struct Quorum {
    committed: Index,
    /// The term of that entry, once a member has reported it.
    term: Option<Term>,
}

impl Quorum {
    /// Whether this index is above the reported commit index.
    #[must_use]
    pub fn is_above_commit(&self, index: Index) -> bool {
        index > self.committed
    }

    /// A member in this term reports a commit index. `known` are the clusters that it knew before
    /// and after applying those entries, and `disk` returns the durable log of a member.
    ///
    /// # Errors
    ///
    /// If the entry is on no majority of the voters' disks.
    pub fn check_commit<'a>(
        &mut self,
        index: Index,
        term: Term,
        known: [&Cluster; 2],
        disk: impl Fn(NodeId) -> Option<&'a Durable>,
    ) -> Result<(), Violation> {
        if !self.is_above_commit(index) {
            return Ok(());
        }
        (self.committed, self.term) = (index, Some(term));
        let majority = |cluster: &Cluster| {
            let holds =
                |id: NodeId| disk(id).is_some_and(|disk| disk.has_durable_entry(index, term));
            let held = cluster.voters().filter(|(id, _)| holds(*id)).count();
            held > cluster.voters().count() / 2
        };
        if known.into_iter().any(majority) {
            return Ok(());
        }
        let what =
            format!("entry {} of {term:?} is committed, but not durable on a majority", index.0);
        Err(Violation::new("commit-on-quorum", what))
    }

    /// A member wins the election of this term with this log. A candidate that learns late of its
    /// victory leads a term that is over, so it need not have later entries.
    ///
    /// # Errors
    ///
    /// If the log lacks a committed entry (leader completeness, Raft §5.4).
    pub fn check_elected_log(&self, elected: Term, log: &Durable) -> Result<(), Violation> {
        let lacks = |term: &Term| *term < elected && !log.has_entry(self.committed, *term);
        let Some(term) = self.term.filter(lacks) else { return Ok(()) };
        let what =
            format!("the new leader lacks the committed entry {} of {term:?}", self.committed.0);
        Err(Violation::new("leader-completeness", what))
    }

    /// A member has applied the log up to this index.
    ///
    /// # Errors
    ///
    /// If no member has reported that index as committed.
    pub fn applied(&mut self, index: Index) -> Result<(), Violation> {
        // The first entries are committed when the cluster is created.
        if self.committed == Index(0) {
            self.committed = index;
        }
        if !self.is_above_commit(index) {
            return Ok(());
        }
        let what = format!("entry {} is applied, but not committed", index.0);
        Err(Violation::new("commit-on-quorum", what))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use keel_core::Payload;
    use keel_core::members::Member;

    fn entry(index: u64) -> Entry {
        Entry { term: Term(2), index: Index(index), payload: Payload::Empty }
    }

    fn cluster(members: u64) -> Cluster {
        let members = (1..=members).map(|id| (NodeId(id), Member::default())).collect();
        Cluster { members, ..Cluster::default() }
    }

    fn disk(disks: &[Durable], id: NodeId) -> Option<&Durable> {
        disks.get(usize::try_from(id.0 - 1).expect("small"))
    }

    fn check_disks(disks: &[Durable; 3]) -> Result<(), Violation> {
        let known = cluster(3);
        Quorum::default().check_commit(Index(5), Term(2), [&known; 2], |id| disk(disks, id))
    }

    #[test]
    fn a_majority_of_disks_is_enough_and_less_is_seen() {
        let holds = || Durable::recovered(Index(0), &[entry(5)]);
        let lacks = Durable::default;
        check_disks(&[holds(), holds(), lacks()]).expect("two of three");
        check_disks(&[holds(), lacks(), Durable::recovered(Index(7), &[])])
            .expect("one in its state");
        assert!(check_disks(&[holds(), lacks(), lacks()]).is_err(), "one of three");

        let mut writing = lacks();
        let write = Write { entries: vec![entry(5)], ..Write::default() };
        writing.begin_write(Mark(1), &write);
        assert!(check_disks(&[holds(), writing.clone(), lacks()]).is_err(), "not durable yet");
        writing.complete_writes(Mark(1));
        check_disks(&[holds(), writing.clone(), lacks()]).expect("durable now");
        writing.begin_write(Mark(2), &Write { cut_from: Some(Index(4)), ..Write::default() });
        writing.complete_writes(Mark(2));
        assert!(check_disks(&[holds(), writing, lacks()]).is_err(), "cut off again");
    }

    #[test]
    fn who_votes_is_what_the_one_knows_who_commits() {
        let upto = |last: u64| {
            let entries: Vec<Entry> = (1..=last).map(entry).collect();
            Durable::recovered(Index(0), &entries)
        };
        let (alone, both, three) = (cluster(1), cluster(2), cluster(3));
        let disks = [upto(9), upto(2), upto(2)];
        let mut quorum = Quorum::default();
        let mut judge =
            |index, known| quorum.check_commit(Index(index), Term(2), known, |id| disk(&disks, id));
        judge(3, [&alone, &both]).expect("it was alone until it applied this");
        judge(5, [&alone; 2]).expect("it came back, and does not know that yet");
        judge(4, [&three; 2]).expect("somebody tells of it late");
        assert!(judge(6, [&both; 2]).is_err(), "it knows that it is not alone");
    }

    #[test]
    fn who_is_elected_without_what_was_committed_is_seen() {
        let holds = Durable::recovered(Index(0), &[entry(5)]);
        let (known, mut quorum) = (cluster(1), Quorum::default());
        quorum.check_elected_log(Term(3), &Durable::default()).expect("nothing was committed");
        quorum.check_commit(Index(5), Term(2), [&known; 2], |_| Some(&holds)).expect("it is alone");
        quorum.check_elected_log(Term(3), &holds).expect("it has it");
        assert!(quorum.check_elected_log(Term(3), &Durable::default()).is_err());
        quorum.check_elected_log(Term(1), &Durable::default()).expect("that term is over");
        let mut writing = Durable::default();
        writing.begin_write(Mark(1), &Write { entries: vec![entry(5)], ..Write::default() });
        quorum.check_elected_log(Term(3), &writing).expect("it is on its way to the disk");
    }

    #[test]
    fn what_is_applied_was_committed() {
        let mut quorum = Quorum::default();
        quorum.applied(Index(3)).expect("who belongs is known in the beginning");
        assert!(quorum.applied(Index(4)).is_err(), "nobody committed it");
        let holds = Durable::recovered(Index(7), &[]);
        let known = cluster(1);
        quorum.check_commit(Index(4), Term(2), [&known; 2], |_| Some(&holds)).expect("it is alone");
        quorum.applied(Index(4)).expect("it is committed now");
    }
}
