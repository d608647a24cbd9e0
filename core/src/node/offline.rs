//! The state of a member that is not running: reading it, and creating one.

use super::Node;
use super::config::{Boot, Config};
use super::state::KeptEvents;
use crate::basics::limits::COMPACT_MAX;
use crate::basics::{Index, Instant, NodeId, Term};
use crate::command::{Entry, Event, HardState, Write};
use crate::raft::{self, Resources};
use crate::store::mvcc::Chunk;
use crate::store::{Checkpoint, Cluster, Restored, View};
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;

/// The most that one entry may write for a check. Nothing is spilled here, and the member has to start
/// within the memory in which it has run.
const CHECKED_WRITE_BYTES_MAX: u64 = 8 * 1024 * 1024;

/// What entries are applied for.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ReplayGoal {
    Events,
    State,
    /// A comparison, for which an earlier state will do.
    Check,
}

/// The state in a member's data directory: its checkpoint plus the log entries that are known to be
/// committed. If the member is the only voter, all its entries are committed, whatever its commit
/// index says. Nothing is written, sent or proposed.
#[must_use]
pub fn still(me: NodeId, cluster_id: u64, boot: Boot) -> Arc<Checkpoint> {
    replay_log(me, cluster_id, boot, ReplayGoal::State)
}

/// The same as [`still`], or an earlier state if the replay would take much memory.
#[must_use]
pub fn still_for_check(me: NodeId, cluster_id: u64, mut boot: Boot) -> Arc<Checkpoint> {
    match boot.checkpoint.take_if(|stored| stored.is_costly_to_replay()) {
        Some(stored) => Arc::new(stored.checkpoint()),
        None => replay_log(me, cluster_id, boot, ReplayGoal::Check),
    }
}

impl Restored {
    /// Whether a check should take this state as it is: a replay beside it copies the keys of all leases.
    #[doc(hidden)]
    #[must_use]
    pub fn is_costly_to_replay(&self) -> bool {
        self.store.leased_copy_bytes() > CHECKED_WRITE_BYTES_MAX
    }
}

fn replay_log(me: NodeId, cluster_id: u64, mut boot: Boot, goal: ReplayGoal) -> Arc<Checkpoint> {
    if let Some(state) = &mut boot.checkpoint {
        state.config = state.cluster.mended(&state.config);
    }
    let committed = boot.entries.partition_point(|entry| entry.index <= boot.hard.commit);
    let rest = boot.entries.split_off(committed);
    // Without an id the node does not campaign.
    let mut node = Node::with_resources(
        idle_config(NodeId::NONE, cluster_id),
        boot,
        0,
        Instant(0),
        Resources::default(),
    );
    apply_all(&mut node, goal);
    for entry in rest {
        // Only applying a membership change tells whether it is refused.
        if node.raft.has_committed() || !node.raft.config().only_voter_is(me) {
            break;
        }
        node.raft.push_committed(entry);
        apply_all(&mut node, goal);
    }
    node.checkpoint()
}

fn apply_all(node: &mut Node, goal: ReplayGoal) {
    let keeps = if goal == ReplayGoal::Events { KeptEvents::All } else { KeptEvents::None };
    node.state.set_kept_events(keeps);
    let bytes_max = if goal == ReplayGoal::Check { CHECKED_WRITE_BYTES_MAX } else { u64::MAX };
    while node.raft.has_committed() && node.state.prepared_bytes() <= bytes_max {
        // Nothing is spilled within an entry.
        node.state.lend_keys();
        node.apply_committed(usize::MAX);
        if keeps == KeptEvents::None {
            node.state.take_events();
        }
    }
}

/// The configuration of a node that only applies entries.
#[must_use]
pub fn idle_config(me: NodeId, cluster_id: u64) -> Config {
    Config {
        name: String::new(),
        version: String::new(),
        snapshot_count: u64::MAX,
        catch_up_entries: 0,
        quota_bytes: 0,
        strict_reconfig: false,
        learners_max: usize::MAX,
        ..Config::new(me, cluster_id)
    }
}

/// Applies committed entries to a restored state, one after the other, and holds none of them.
#[derive(Debug)]
pub struct EntryReplay(Node);

impl EntryReplay {
    /// Begins with a state.
    #[must_use]
    pub fn new(state: Restored) -> EntryReplay {
        EntryReplay::of_member(&idle_config(NodeId::NONE, state.cluster.id), Some(state))
    }

    /// Begins with a state, or before the first entry, and gets the results of a member with this configuration.
    #[doc(hidden)]
    #[must_use]
    pub fn of_member(member: &Config, checkpoint: Option<Restored>) -> EntryReplay {
        let Config { cluster_id, heartbeat, election, learners_max, .. } = *member;
        let config =
            Config { heartbeat, election, learners_max, ..idle_config(NodeId::NONE, cluster_id) };
        let (commit, term) = checkpoint.as_ref().map(|it| (it.index, it.term)).unwrap_or_default();
        let hard = HardState { term, vote: NodeId::NONE, commit };
        EntryReplay(Node::with_resources(
            config,
            Boot { hard, checkpoint, ..Boot::default() },
            0,
            Instant(0),
            Resources::default(),
        ))
    }

    /// The state, for a node to start from.
    #[doc(hidden)]
    #[must_use]
    pub fn finish(self) -> Restored {
        let Checkpoint { index, term, leases, alarms, cluster, auth, config, .. } =
            Arc::unwrap_or_clone(self.state());
        let (cluster, auth) = (Arc::unwrap_or_clone(cluster), Arc::unwrap_or_clone(auth));
        let (store, alarms) = (self.0.state.into_store(), alarms.to_vec());
        Restored { index, term, store, leases, alarms, cluster, auth, config }
    }

    /// The last applied entry.
    #[must_use]
    pub fn index(&self) -> Index {
        self.0.state.index()
    }

    /// The store's revision.
    #[must_use]
    pub fn revision(&self) -> i64 {
        self.0.state.store().revision()
    }

    /// Applies the next entry, which must follow the last one. Returns its changes of keys.
    pub fn apply(&mut self, entry: Entry) -> Vec<Event> {
        self.run(entry, ReplayGoal::Events);
        self.0.state.take_events()
    }

    /// The same without the changes, of which one entry may have millions.
    #[doc(hidden)]
    pub fn advance(&mut self, entry: Entry) {
        self.run(entry, ReplayGoal::State);
    }

    /// The same, unless the changes would take much memory. Then it returns `false`, the state stays the one
    /// before the entry, and no other may follow.
    #[doc(hidden)]
    #[must_use]
    pub fn advance_for_check(&mut self, entry: Entry) -> bool {
        self.run(entry, ReplayGoal::Check);
        !self.0.raft.has_committed()
    }

    fn run(&mut self, entry: Entry, goal: ReplayGoal) {
        let node = &mut self.0;
        node.raft.push_committed(entry);
        apply_all(node, goal);
        while node.state.store().compacting() {
            node.state.compact_step(COMPACT_MAX);
        }
        node.outbox.clear();
        // Nobody would finish the copy for a checkpoint that has come due.
        node.long_work.cancel_checkpoints(0);
    }

    /// The number of the first chunk of the history that is not sealed.
    #[must_use]
    pub fn sealed_chunks(&self) -> u64 {
        self.0.state.store().view().chunks_end()
    }

    /// The first sealed chunk from this number on.
    #[doc(hidden)]
    #[must_use]
    pub fn first_chunk_from(&self, number: u64) -> Option<Chunk> {
        self.0.state.store().first_chunk_from(number)
    }

    /// Takes a copy of a sealed chunk that is not on the heap.
    pub fn adopt(&mut self, chunk: &Chunk) {
        self.0.state.adopt(core::slice::from_ref(chunk));
    }

    /// A view of the state.
    #[must_use]
    pub fn view(&self) -> View {
        self.0.view()
    }

    /// The state, to be written.
    #[must_use]
    pub fn state(&self) -> Arc<Checkpoint> {
        self.0.checkpoint()
    }
}

/// The initial log write and checkpoint of a member whose new cluster starts from a snapshot. They
/// look as if the cluster's first entries had added its members. All members start with the same
/// state.
#[must_use]
pub fn reborn(state: Restored, cluster: Cluster) -> (Write, Arc<Checkpoint>) {
    begin_anew(&state.checkpoint(), cluster)
}

/// The same for a state that is in use.
#[must_use]
pub fn begin_anew(state: &Checkpoint, cluster: Cluster) -> (Write, Arc<Checkpoint>) {
    let index = Index(cluster.members.len() as u64);
    let term = Term(1);
    let first = cluster.members.keys().next().copied().unwrap_or(NodeId::NONE);
    let hard = HardState { term, vote: first, commit: index };
    let write = Write { hard: Some(hard), cut_from: None, entries: Vec::new() };
    let config = raft::Configuration {
        voters: cluster.members.keys().copied().collect(),
        ..Default::default()
    };
    // The versions describe the data, so they are kept. The old cluster's members are not.
    let (version, downgrade) = (state.cluster.version.clone(), state.cluster.downgrade.clone());
    let cluster = Arc::new(Cluster { version, downgrade, desired: None, ..cluster });
    (write, Arc::new(Checkpoint { index, term, cluster, config, lineage: 0, ..state.clone() }))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::basics::{LeaseId, Ticket};
    use crate::command::{Command, Member, Payload, Proposal, Put};
    use crate::store::mvcc::Store;
    use bytes::Bytes;

    fn restored(store: Store) -> Restored {
        let mut cluster = Cluster { id: 5, version: "3.7.0".into(), ..Cluster::default() };
        cluster.members.insert(NodeId(9), Member::default());
        cluster.removed.insert(NodeId(8));
        Restored {
            index: Index(40),
            term: Term(6),
            store,
            leases: Vec::new(),
            alarms: Vec::new(),
            cluster,
            auth: Default::default(),
            config: raft::Configuration::default(),
        }
    }

    fn entry(index: u64) -> Entry {
        let put = Put {
            key: Bytes::from_static(b"k"),
            value: Bytes::from_static(b"v"),
            lease: LeaseId::NONE,
            prev_kv: false,
            ignore_value: false,
            ignore_lease: false,
        };
        let command = Arc::new(Command::Put(put));
        let proposal = Proposal { bytes: Bytes::new(), ticket: Ticket(index), command, by: None };
        Entry { term: Term(6), index: Index(index), payload: Payload::Command(proposal) }
    }

    #[test]
    fn what_is_committed_is_in_the_state_and_what_follows_is_not() {
        let hard = HardState { term: Term(6), vote: NodeId(9), commit: Index(5042) };
        let mut checkpoint = restored(Store::new());
        checkpoint.config.voters.extend([NodeId(9), NodeId(10)]);
        checkpoint.cluster.members.insert(NodeId(10), Member::default());
        let boot = Boot {
            hard,
            checkpoint: Some(checkpoint),
            entries: (41..6000).map(entry).collect(),
            unwritten: None,
        };
        let state = still(NodeId(9), 5, boot);
        assert_eq!((state.index, state.term), (Index(5042), Term(6)));
        assert_eq!(state.kv.revision(), 1 + 5002);
    }

    #[test]
    fn a_lone_voters_log_is_committed() {
        let hard = HardState { term: Term(6), vote: NodeId(9), commit: Index(41) };
        let mut checkpoint = restored(Store::new());
        checkpoint.config.voters.insert(NodeId(9));
        checkpoint.config.learners.insert(NodeId(10));
        let entries = (41..=50).map(entry).collect();
        let boot = Boot { hard, checkpoint: Some(checkpoint), entries, unwritten: None };
        assert_eq!(still(NodeId(9), 5, boot).index, Index(50));
    }

    #[test]
    fn a_new_cluster_keeps_the_data_and_forgets_who_was_there() {
        let mut cluster = Cluster { id: 7, ..Cluster::default() };
        for id in [3, 1, 2] {
            cluster.members.insert(NodeId(id), Member::default());
        }
        let (write, state) = reborn(restored(Store::new()), cluster);
        let hard = HardState { term: Term(1), vote: NodeId(1), commit: Index(3) };
        assert_eq!((write.hard, write.entries.len()), (Some(hard), 0));
        assert_eq!((state.index, state.term), (Index(3), Term(1)));
        assert_eq!(state.config.voters.len(), 3);
        assert_eq!((state.cluster.id, state.cluster.members.len()), (7, 3));
        assert_eq!((state.cluster.version.as_str(), state.cluster.removed.len()), ("3.7.0", 0));
    }
}
