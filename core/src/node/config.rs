//! A node's configuration, the state that it starts from, and its status.

use crate::basics::limits::{APPEND_BYTES_MAX, CLUSTER_VERSION, QUOTA_DEFAULT};
use crate::basics::{Index, NodeId, Term};
use crate::command::{AlarmAction, AlarmKind, Command, Entry, HardState, Payload, Write};
use crate::raft::ChangeStep;
use crate::storage::planner::Recovered;
use crate::store::{Restored, mvcc};
use alloc::string::String;
use alloc::vec::Vec;
use core::time::Duration;

/// The configuration of a node.
#[derive(Clone, Debug)]
pub struct Config {
    /// The member's id.
    pub id: NodeId,
    /// The cluster's id, as etcd computes it.
    pub cluster_id: u64,
    /// etcd's `--name`, published to the cluster.
    pub name: String,
    /// etcd's `--advertise-client-urls`, published to the cluster.
    pub client_urls: Vec<String>,
    /// The highest cluster version that this build supports, as `major.minor.0`.
    pub version: String,
    /// etcd's `--heartbeat-interval`.
    pub heartbeat: Duration,
    /// etcd's `--election-timeout`.
    pub election: Duration,
    /// etcd's `--pre-vote`.
    pub pre_vote: bool,
    /// etcd's `--snapshot-count`: the number of applied entries after which a checkpoint is
    /// written.
    pub snapshot_count: u64,
    /// etcd's `--snapshot-catchup-entries`: entries kept in memory for slow followers.
    pub catch_up_entries: u64,
    /// The maximum size of the entries in one message to a follower, in bytes. A single entry may
    /// be larger.
    pub append_bytes: usize,
    /// etcd's `LeaseCheckpoint` feature gate.
    pub lease_checkpoint: bool,
    /// etcd's `--quota-backend-bytes`, with the default filled in; zero or less means no quota.
    pub quota_bytes: i64,
    /// etcd's `--strict-reconfig-check`: refuse membership changes that could cost the quorum.
    pub strict_reconfig: bool,
    /// etcd's `--max-learners`.
    pub learners_max: usize,
    /// etcd's `--auto-compaction-mode` and `--auto-compaction-retention`.
    pub auto_compaction: AutoCompaction,
}

code!(struct Config {
    id,
    cluster_id,
    name,
    client_urls,
    version,
    heartbeat,
    election,
    pre_vote,
    snapshot_count,
    catch_up_entries,
    append_bytes,
    lease_checkpoint,
    quota_bytes,
    strict_reconfig,
    learners_max,
    auto_compaction,
});

impl Config {
    /// A member of a cluster, with the defaults of etcd's flags. keel's server begins with the same.
    #[must_use]
    pub fn new(id: NodeId, cluster_id: u64) -> Config {
        Config {
            id,
            cluster_id,
            name: String::from("default"),
            client_urls: Vec::new(),
            version: String::from(CLUSTER_VERSION),
            heartbeat: Duration::from_millis(100),
            election: Duration::from_secs(1),
            pre_vote: true,
            snapshot_count: 10_000,
            catch_up_entries: 5000,
            append_bytes: APPEND_BYTES_MAX,
            lease_checkpoint: false,
            quota_bytes: QUOTA_DEFAULT,
            strict_reconfig: true,
            learners_max: 1,
            auto_compaction: AutoCompaction::Off,
        }
    }
}

/// The mode of auto-compaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AutoCompaction {
    /// No auto-compaction.
    #[default]
    Off,
    /// Compact the history that is older than this.
    Periodic(Duration),
    /// Keep this many revisions.
    Revision(i64),
}

code!(enum AutoCompaction { 1 Off, 2 Periodic(kept), 3 Revision(kept) });

/// The state that a node starts from. A clone is cheap: the clones share their data.
#[derive(Clone, Debug, Default)]
pub struct Boot {
    /// The hard state from the log.
    pub hard: HardState,
    /// The newest checkpoint, if one was ever written.
    pub checkpoint: Option<Restored>,
    /// The log entries after the checkpoint; for a new cluster, its first entries.
    pub entries: Vec<Entry>,
    /// Those parts of the above that are not on disk yet, because the cluster is new or restored
    /// from a snapshot. They must be written first.
    pub unwritten: Option<Write>,
}

code!(struct Boot { hard, checkpoint, entries, unwritten });

impl Boot {
    /// Where the log ends.
    #[doc(hidden)]
    #[must_use]
    pub fn last_entry(&self) -> (Term, Index) {
        let last = self.entries.last().map(|entry| (entry.term, entry.index));
        last.or(self.checkpoint.as_ref().map(|it| (it.term, it.index))).unwrap_or_default()
    }

    /// Whether a member is removed in the checkpoint, or an entry asks for that. This applies no entry.
    #[doc(hidden)]
    #[must_use]
    pub fn mentions_removal(&self, id: NodeId) -> bool {
        let removes = |entry: &Entry| match &entry.payload {
            Payload::Change { change, .. } => change.steps.contains(&ChangeStep::Remove(id)),
            _ => false,
        };
        self.checkpoint.as_ref().is_some_and(|it| it.cluster.removed.contains(&id))
            || self.entries.iter().any(removes)
    }

    /// Whether nothing beyond this log can have been committed without this member.
    #[doc(hidden)]
    #[must_use]
    pub fn is_sole_voter(&self, me: NodeId) -> bool {
        let mut voters =
            self.checkpoint.as_ref().map(|it| it.config.voters.clone()).unwrap_or_default();
        for entry in &self.entries {
            let Payload::Change { change, .. } = &entry.payload else { continue };
            for step in &change.steps {
                match step {
                    ChangeStep::AddVoter(id) => voters.insert(*id),
                    ChangeStep::Remove(id) if entry.index <= self.hard.commit => voters.remove(id),
                    _ => continue,
                };
            }
        }
        voters.into_iter().eq([me])
    }

    /// The state from a data directory, with the log entries parsed. Fails if the checkpoint's history is
    /// inconsistent. `read_ahead` is told which bytes are read next, for files that are mapped.
    pub fn recovered(
        from: Recovered,
        entries: Vec<Entry>,
        read_ahead: Option<mvcc::ReadAhead>,
    ) -> Result<Boot, &'static str> {
        let checkpoint =
            from.checkpoint.map(|image| Restored::read(image, read_ahead)).transpose()?;
        Ok(Boot { hard: from.hard, checkpoint, entries, unwritten: None })
    }

    /// Whether a corruption alarm is raised for this member. Alarms in entries that may not be
    /// committed count, too: a needless check is better than a missed one.
    #[doc(hidden)]
    #[must_use]
    pub fn is_corrupt(&self, me: NodeId) -> bool {
        let alarms = self.checkpoint.as_ref().map_or(&[][..], |checkpoint| &checkpoint.alarms);
        let mut corrupt = alarms.contains(&(me, AlarmKind::Corrupt));
        for entry in &self.entries {
            if let Payload::Command(proposal) = &entry.payload
                && let Command::Alarm { action, member, kind: Some(AlarmKind::Corrupt) } =
                    &*proposal.command
                && *member == me
            {
                corrupt = match action {
                    AlarmAction::Activate => true,
                    AlarmAction::Deactivate => false,
                    AlarmAction::Get => corrupt,
                };
            }
        }
        corrupt
    }
}

/// The status of a node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Status {
    /// The member's id.
    pub id: NodeId,
    /// The leader, as far as this member knows.
    pub leader: NodeId,
    /// The member's term.
    pub term: Term,
    /// The commit index.
    pub commit: Index,
    /// The applied index.
    pub applied: Index,
    /// Whether this member leads and is the only voter. Then a view whose last entry is of this
    /// term holds everything that was ever acknowledged, so a linearizable read of it needs no
    /// confirmation.
    pub alone: bool,
}
