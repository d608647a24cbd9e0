//! Which of a directory's two copies counts: the member's own files, or etcd's.

use super::login::is_same_entry;
use super::overlap::Divergence;
use crate::basics::{Index, NodeId, Term};
use crate::command::{EntryKind, HardState, RawEntry};
use crate::storage::planner::Recovered;

/// The most entries that the member's own log takes from etcd's. They are all in memory then, whereas an import
/// streams them.
const CATCH_UP_MAX: u64 = 100_000;

/// Where etcd's files stand.
#[derive(Clone, Copy, Debug)]
pub struct EtcdOutline {
    /// The ids of the cluster and the member.
    pub owner: (u64, NodeId),
    /// The hard state.
    pub hard: HardState,
    /// The last entry in the database, unless that is damaged.
    pub database: Option<(Index, Term)>,
    /// The log holds all entries after this one.
    pub base: Index,
    /// The last entry.
    pub last: (Index, Term),
    /// Whether an etcd has written the database since the member's own files were made. Its results count then:
    /// clients have seen them.
    pub has_etcd_run: bool,
    /// Whether the member is the only one in the database. A learner, too, may have entries that it has lost.
    pub is_sole_member: bool,
}

/// The copy that has the newest state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NewestCopy {
    /// The member's own files, once they have etcd's entries after the shared one.
    OwnCaughtUp,
    /// etcd's files, which have to be imported.
    Etcd,
    /// The member's own files are ahead. etcd's are written first, so they have lost their end, and with it
    /// perhaps acknowledged writes or a vote that neither copy has.
    OwnAhead,
    /// The same for a sole member, as in a copy of a running member's directory. No peer relies on what it may have
    /// lost, or could supply it. So its own files count, and etcd's have to be written anew.
    OwnAlone,
}

/// The choice between two copies of one lineage.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CopyChoice {
    /// The copy that counts.
    pub newest: NewestCopy,
    /// The member's own entries up to this one are part of the chosen history.
    pub shared: Index,
    /// The newest term, vote and commit index of both.
    pub hard: HardState,
}

/// Compares the logs where they overlap, and chooses. `entries` are etcd's in order; those before the member's
/// own checkpoint may be left out.
///
/// # Errors
///
/// The copies are not of one lineage, so neither may replace the other.
pub fn choose_copy(
    own: &Recovered,
    etcds: &EtcdOutline,
    entries: impl Iterator<Item = RawEntry>,
) -> Result<CopyChoice, Divergence> {
    if own.owner != Some(etcds.owner) {
        return Err(Divergence::Member);
    }
    let base = own.checkpoint.as_ref().map_or_else(Default::default, |it| (it.index, it.term));
    let log = OwnLog { base, entries: &own.entries };
    let last = own.entries.last().map_or(base, |entry| (entry.index, entry.term));
    let committed = own.hard.commit.clamp(base.0, last.0);
    let (matched, conflict) = log.compare(etcds, entries);
    if let Some(index) = conflict.filter(|index| *index <= committed) {
        return Err(Divergence::Entry(index));
    }
    // Terms never fall along one history, which also relates logs that do not overlap.
    let term = log.term_at(committed).unwrap_or(etcds.last.1);
    let falls = if etcds.last.0 < committed { etcds.last.1 > term } else { etcds.last.1 < term };
    if falls {
        return Err(Divergence::Entry(committed.min(etcds.last.0)));
    }
    let has_newer_log = match conflict {
        // A later leader may replace entries by ones of an earlier term (Raft, figure 8).
        Some(_) => last.1 > etcds.last.1 && last.1 >= etcds.hard.term,
        None => last.0 > etcds.last.0,
    };
    let shared = matched.max(committed);
    let commit = committed.max(etcds.hard.commit).max(etcds.database.unwrap_or_default().0);
    let newest = if has_newer_log || own.hard.term > etcds.hard.term {
        let has_all = last.0 >= etcds.last.0.max(commit) && !etcds.has_etcd_run;
        if has_all && is_sole_member(own, etcds) {
            NewestCopy::OwnAlone
        } else {
            NewestCopy::OwnAhead
        }
    } else if etcds.has_etcd_run || shared < etcds.base || etcds.last.0.0 - shared.0 > CATCH_UP_MAX
    {
        NewestCopy::Etcd
    } else {
        NewestCopy::OwnCaughtUp
    };
    let ballot = |hard: &HardState| (hard.term, hard.vote != NodeId::NONE);
    let voted = core::cmp::max_by_key(own.hard, etcds.hard, ballot);
    Ok(CopyChoice { newest, shared, hard: HardState { commit, ..voted } })
}

/// Whether the newer of both states has no other member, and the log after it no change of members.
fn is_sole_member(own: &Recovered, etcds: &EtcdOutline) -> bool {
    let (database, _) = etcds.database.unwrap_or_default();
    let (index, is_sole) = match &own.checkpoint {
        Some(it) if it.index >= database => {
            (it.index, it.config.everybody().into_iter().eq([etcds.owner.1]))
        }
        _ => (database, etcds.is_sole_member),
    };
    is_sole && own.entries.iter().all(|it| it.index <= index || it.kind == EntryKind::Normal)
}

/// The member's own log, after its checkpoint.
struct OwnLog<'a> {
    base: (Index, Term),
    entries: &'a [RawEntry],
}

impl OwnLog<'_> {
    /// The last entry that etcd's files have, too, and the first one in which they differ.
    fn compare(
        &self,
        etcds: &EtcdOutline,
        entries: impl Iterator<Item = RawEntry>,
    ) -> (Index, Option<Index>) {
        let has = |index, term| Some((index, self.term_at(index)? == term));
        let database = etcds.database.filter(|(index, _)| *index <= etcds.base);
        let last = self.entries.last().map_or(self.base.0, |entry| entry.index);
        // Equal terms are not enough: `--force-new-cluster` replaces entries within their term.
        let logged = entries.take_while(|entry| entry.index <= last).filter_map(|entry| {
            let own = self.entry(entry.index).map(|own| (entry.index, is_same_entry(own, &entry)));
            own.or_else(|| has(entry.index, entry.term))
        });
        let mut matched = Index(0);
        for (index, is_equal) in database.and_then(|it| has(it.0, it.1)).into_iter().chain(logged) {
            if !is_equal {
                return (matched, Some(index));
            }
            matched = index;
        }
        (matched, None)
    }

    fn entry(&self, index: Index) -> Option<&RawEntry> {
        self.entries.get(usize::try_from(index.0.checked_sub(self.base.0.0 + 1)?).ok()?)
    }

    /// A checkpoint that was imported from etcd before 3.5 has no term.
    fn term_at(&self, index: Index) -> Option<Term> {
        let stored = Some(self.base.1).filter(|term| index == self.base.0 && *term > Term(0));
        stored.or_else(|| Some(self.entry(index)?.term))
    }
}

#[cfg(test)]
mod tests {
    use super::NewestCopy::{Etcd, OwnAhead, OwnAlone, OwnCaughtUp};
    use super::*;
    use alloc::vec::Vec;

    const OWNER: (u64, NodeId) = (7, NodeId(1));

    /// A digit is an entry of that term. `x` is one of term 1 with other content.
    fn log(terms: &str) -> Vec<RawEntry> {
        let entry = |(term, index): (char, u64)| RawEntry {
            term: Term(term.to_digit(10).unwrap_or(1).into()),
            index: Index(index),
            kind: EntryKind::Normal,
            bytes: alloc::format!("{term}").into(),
        };
        terms.chars().filter(|it| *it != '|').zip(1..).map(entry).collect()
    }

    /// The entries before `|` are committed.
    fn own(terms: &str, term: u64) -> Recovered {
        let commit = Index(terms.find('|').expect("it has one") as u64);
        let hard = HardState { term: Term(term), vote: NodeId::NONE, commit };
        let (checkpoint, passed_over, unfinished) = Default::default();
        let entries = log(terms);
        Recovered { owner: Some(OWNER), hard, checkpoint, passed_over, unfinished, entries }
    }

    /// The entries before `|` are only in the database.
    fn etcds(terms: &str, term: u64) -> (EtcdOutline, Vec<RawEntry>) {
        let Recovered { hard, mut entries, .. } = own(terms, term);
        let end = |log: &[RawEntry]| log.last().map(|it| (it.index, it.term)).unwrap_or_default();
        let (last, held) = (end(&entries), entries.split_off(hard.commit.0 as usize));
        let (database, base) = (Some(end(&entries)), hard.commit);
        let (has_etcd_run, is_sole_member) = (false, false);
        (
            EtcdOutline { owner: OWNER, hard, database, base, last, has_etcd_run, is_sole_member },
            held,
        )
    }

    #[test]
    fn the_newest_copy_of_one_lineage_counts() {
        for (ours, theirs, expected, why) in [
            (("1|11", 1), ("|111", 1), Ok((OwnCaughtUp, 3)), "equal"),
            (("1|11", 1), ("111|", 1), Ok((OwnCaughtUp, 3)), "a clean stop"),
            (("1|11", 1), ("11|122", 2), Ok((OwnCaughtUp, 3)), "a kill"),
            (("1|11", 1), ("|12", 2), Ok((OwnCaughtUp, 1)), "a later term beats a longer log"),
            (("1|3", 3), ("|12", 4), Ok((OwnCaughtUp, 1)), "figure 8"),
            (("1|11", 1), ("|1x", 1), Ok((OwnCaughtUp, 1)), "a forced cluster"),
            (("1|11", 1), ("1112|2", 2), Ok((Etcd, 1)), "a snapshot beyond the log"),
            (("1|11", 1), ("12|", 2), Ok((Etcd, 1)), "a snapshot that voids the log"),
            (("1|11", 1), ("|11", 1), Ok((OwnAhead, 2)), "lost entries"),
            (("1|11", 2), ("|111", 1), Ok((OwnAhead, 3)), "a lost term"),
            (("1|2", 2), ("|111", 2), Ok((OwnAhead, 1)), "a lost truncation"),
            (("111|", 1), ("|1222", 2), Err(2), "etcd has run on a cut log"),
            (("11|1", 1), ("|1x2", 2), Err(2), "a forced cluster without a committed entry"),
            (("111|", 1), ("12|2", 2), Err(2), "another database"),
            (("13|", 3), ("1222|", 3), Err(2), "another history, without overlap"),
        ] {
            let (outline, entries) = etcds(theirs.0, theirs.1);
            let choice = choose_copy(&own(ours.0, ours.1), &outline, entries.into_iter());
            let expected = expected.map_err(|index| Divergence::Entry(Index(index)));
            assert_eq!(choice.map(|it| (it.newest, it.shared.0)), expected, "{why}");
        }
    }

    #[test]
    fn only_a_sole_member_continues_from_its_longer_log() {
        let (peer, entries) = etcds("1|1", 1);
        let sole = EtcdOutline { is_sole_member: true, ..peer };
        let later = Some((Index(9), Term(1)));
        for (outline, kind, expected, why) in [
            (sole, EntryKind::Normal, OwnAlone, "a live copy"),
            (peer, EntryKind::Normal, OwnAhead, "peers"),
            (sole, EntryKind::Change, OwnAhead, "a new member"),
            (EtcdOutline { has_etcd_run: true, ..sole }, EntryKind::Normal, OwnAhead, "etcd ran"),
            (EtcdOutline { database: later, ..sole }, EntryKind::Normal, OwnAhead, "both are cut"),
        ] {
            let mut ours = own("11|11", 1);
            ours.entries[3].kind = kind;
            let choice = choose_copy(&ours, &outline, entries.iter().cloned());
            assert_eq!(choice.map(|it| it.newest), Ok(expected), "{why}");
        }
    }

    #[test]
    fn the_newest_vote_survives_an_import_and_another_member_is_refused() {
        let mut ours = own("11|", 2);
        ours.hard.vote = NodeId(5);
        for (term, vote) in [(2, NodeId(5)), (3, NodeId::NONE)] {
            let (outline, entries) = etcds("1|11", term);
            let outline = EtcdOutline { has_etcd_run: true, ..outline };
            let hard = HardState { term: Term(term), vote, commit: Index(2) };
            let choice = choose_copy(&ours, &outline, entries.iter().cloned());
            assert_eq!(choice, Ok(CopyChoice { newest: Etcd, shared: Index(2), hard }));
            let stranger = EtcdOutline { owner: (8, OWNER.1), ..outline };
            assert_eq!(choose_copy(&ours, &stranger, entries.into_iter()), Err(Divergence::Member));
        }
    }
}
