//! What tells this process from the member's earlier ones.

use crate::basics::Index;

#[derive(Debug)]
pub(super) struct Incarnation {
    /// The last entry of the log at the start that is still in it.
    logged: Index,
    /// The first commit index of the cluster that became known.
    committed: Option<Index>,
    /// Whether this member has published its name and client URLs since it started.
    is_published: bool,
}

code!(struct Incarnation { logged, committed, is_published });

impl Incarnation {
    pub(super) fn new(logged: Index) -> Incarnation {
        Incarnation { logged, committed: None, is_published: false }
    }

    pub(super) fn on_cluster_commit(&mut self, committed: Option<Index>) {
        self.committed = self.committed.or(committed);
    }

    /// The entries after `kept` have left the log.
    pub(super) fn truncate(&mut self, kept: Index) {
        self.logged = self.logged.min(kept);
    }

    /// Whether an entry may be older than this process: it was in the log at the start, or the cluster had
    /// committed it when it was first heard.
    pub(super) fn may_be_older(&self, index: Index) -> bool {
        self.committed.is_none_or(|committed| index <= committed.max(self.logged))
    }

    pub(super) fn on_published(&mut self) {
        self.is_published = true;
    }

    pub(super) fn is_published(&self) -> bool {
        self.is_published
    }
}
