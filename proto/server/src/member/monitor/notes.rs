//! Turns the core's notes into the log lines that operators and their scripts know from etcd.
//!
//! The only file of the server that deals with terms, leases and revisions: to print them.

mod users;

use super::heartbeats::Heartbeats;
use super::quota_warning::QuotaWarning;
use crate::Metrics;
use crate::member::config::Level;
use crate::peer::PeerInput;
use crate::telemetry::audit::AuditLog;
use crate::telemetry::metrics::RequestKind;
use keel_core::command::AlarmKind;
use keel_core::report::Work;
use keel_core::store::mvcc::Usage;
use keel_core::{Instant, NodeId, Note, Status, Term};
use keel_host::Time;
use keel_host::logger::{Logger, go_duration};
use serde_json::Value;
use std::collections::BTreeSet;
use std::time::Duration;

/// The duration from which on a group commit is logged as slow, as in etcd.
const SLOW_SYNC: Duration = Duration::from_secs(1);

/// Writes the lines, and remembers what etcd's texts need from earlier notes.
#[derive(Debug)]
pub(in crate::member) struct Notes {
    logger: Logger,
    audit: AuditLog,
    metrics: Metrics,
    member: NodeId,
    leader: NodeId,
    term: Term,
    /// Whether a pre-vote came first: then the election was announced with it.
    election_announced: bool,
    /// The last refusal.
    refused: Option<(NodeId, String)>,
    /// Whether the removal of this member was logged.
    expelled: bool,
    /// When the running compaction was accepted.
    compacting: Option<Instant>,
    /// When the running checkpoint was started.
    checkpointing: Option<Instant>,
    /// When a snapshot from the leader was installed that is not durable yet.
    installed: Option<Instant>,
    /// How long the node took for the last event.
    step_duration: Duration,
    /// The duration from which on a step that applies entries is logged as slow.
    slow_apply: Duration,
    heartbeats: Heartbeats,
    quota_warning: Option<QuotaWarning>,
    /// The peers that are connected.
    active: BTreeSet<NodeId>,
}

impl Notes {
    /// Notes of one member.
    pub(in crate::member) fn new(logger: Logger, metrics: Metrics, member: NodeId) -> Notes {
        Notes {
            logger,
            audit: AuditLog::default(),
            metrics,
            member,
            leader: NodeId::NONE,
            term: Term(0),
            election_announced: false,
            refused: None,
            expelled: false,
            compacting: None,
            checkpointing: None,
            installed: None,
            step_duration: Duration::ZERO,
            slow_apply: Duration::MAX,
            heartbeats: Heartbeats::every(Duration::MAX),
            quota_warning: None,
            active: BTreeSet::new(),
        }
    }

    /// The same, with a warning if applying takes longer than this.
    #[must_use]
    pub(crate) fn warning_from(self, slow_apply: Duration) -> Notes {
        Notes { slow_apply, ..self }
    }

    /// The same, with a warning if heartbeats are sent later than at this interval.
    #[must_use]
    pub(crate) fn expecting_heartbeats(self, every: Duration) -> Notes {
        Notes { heartbeats: Heartbeats::every(every), ..self }
    }

    /// The same, with a line in the audit log for each lease that expires.
    #[must_use]
    pub(in crate::member) fn with_audit_log(self, audit: AuditLog) -> Notes {
        Notes { audit, ..self }
    }

    #[must_use]
    pub(in crate::member) fn with_quota_warning(
        self,
        quota_warning: Option<QuotaWarning>,
    ) -> Notes {
        Notes { quota_warning, ..self }
    }

    pub(in crate::member) fn observe_usage(&mut self, usage: Usage) {
        if let Some(warning) = &mut self.quota_warning {
            warning.observe(usage, &self.logger);
        }
    }

    /// Logs when a peer becomes active or inactive.
    pub(in crate::member) fn on_peer_input(&mut self, input: &PeerInput) {
        match input {
            PeerInput::Up { peer, .. } if self.active.insert(*peer) => {
                self.logger.info("peer became active", &[("peer-id", peer.to_string().into())]);
            }
            PeerInput::Down { peer } if self.active.remove(peer) => {
                let message = "peer became inactive (message send to peer failed)";
                self.logger.warn(message, &[("peer-id", peer.to_string().into())]);
            }
            _ => {}
        }
    }

    pub(in crate::member) fn log_transfer_by_priority(&self, heir: NodeId) {
        let fields = [("local-member-id", self.id()), ("transferee", heir.to_string().into())];
        self.logger.info("transferring the leadership to a member of a higher priority", &fields);
    }

    /// Records that a heartbeat is sent, and logs it if that is late.
    pub(in crate::member) fn heartbeat(&mut self, to: NodeId, now: Instant) {
        let Some(late) = self.heartbeats.record_sent(to, now) else { return };
        self.metrics.heartbeat_late();
        let fields = [
            ("to", to.to_string().into()),
            ("heartbeat-interval", go_duration(self.heartbeats.interval).into()),
            ("expected-duration", go_duration(self.heartbeats.expected()).into()),
            ("exceeded-duration", go_duration(late).into()),
        ];
        self.logger.warn(
            "leader failed to send out heartbeat on time; took too long, leader is overloaded likely \
             from slow disk",
            &fields,
        );
    }

    /// Records changes that the last event has applied.
    fn applied(&self, work: Work) {
        let took = self.step_duration;
        if work.total() == 0 {
            return;
        }
        self.metrics.applied(work, took);
        if took > self.slow_apply {
            self.metrics.slow_apply();
            let fields = [
                ("took", go_duration(took).into()),
                ("expected-duration", go_duration(self.slow_apply).into()),
                ("prefix", "".into()),
                ("request", format!("{} changes together", work.total()).into()),
                ("response", "".into()),
            ];
            self.logger.warn("apply request took too long", &fields);
        }
    }

    /// Logs that data from a peer was refused. The peer retries at once, so a repeated reason is
    /// logged only once.
    pub(in crate::member) fn refused(&mut self, peer: NodeId, why: String) {
        if self.refused.as_ref() != Some(&(peer, why.clone())) {
            let fields =
                [("remote-peer-id", peer.to_string().into()), ("reason", why.as_str().into())];
            self.logger.warn("refused data from a peer", &fields);
            self.refused = Some((peer, why));
        }
    }

    /// Logs that a peer refuses this member's streams.
    pub(crate) fn refused_by(&self, peer: NodeId, why: &str) {
        let fields = [("remote-peer-id", peer.to_string().into()), ("reason", why.into())];
        let message = "a peer refuses this member; --initial-cluster and --initial-cluster-token \
                       must be the same on all members";
        self.logger.warn(message, &fields);
    }

    /// Logs that a peer has received a snapshot, or that it has not.
    pub(crate) fn snapshot_sent(&self, peer: NodeId, arrived: bool) {
        let fields = [("remote-peer-id", peer.to_string().into())];
        if arrived {
            self.logger.info("sent database snapshot", &fields);
        } else {
            self.logger.warn("failed to send database snapshot", &fields);
        }
    }

    pub(in crate::member) fn spill_failed(&self, error: &std::io::Error) {
        let text = "cannot write a temporary file; its data stays in memory";
        self.logger.warn(text, &[("error", error.to_string().into())]);
    }

    /// Logs that there is no trusted connection to a peer.
    pub(crate) fn log_tls_failure(&self, peer: NodeId, why: &str) {
        let fields = [("remote-peer-id", peer.to_string().into()), ("error", why.into())];
        self.logger.warn("prober detected unhealthy status", &fields);
    }

    /// Logs that the cluster has removed this member. All peers report that, on each of their
    /// streams, and one line is enough.
    pub(crate) fn log_removal(&mut self) {
        if std::mem::replace(&mut self.expelled, true) {
            return;
        }
        self.logger.error(
            "the member has been permanently removed from the cluster; start a new one with an \
             empty data directory",
            &[("local-member-id", self.id())],
        );
    }

    /// Takes the node's status: a new leader is logged.
    pub(crate) fn update_status(&mut self, status: Status) {
        self.leader_changed(status.leader, status.term);
    }

    /// Counts bytes written to the log.
    pub(in crate::member) fn logs(&self, bytes: usize) {
        self.metrics.logged(bytes);
    }

    /// Records a group commit; the duration includes the way from the driver and back.
    pub(in crate::member) fn synced(&mut self, took: Duration) {
        self.metrics.fsync(took.as_secs_f64());
        if took > SLOW_SYNC {
            let expected = ("expected-duration", go_duration(SLOW_SYNC).into());
            self.logger.warn("slow fdatasync", &[("took", go_duration(took).into()), expected]);
        }
    }

    /// Records a write to the log, without its sync where that is separate.
    pub(crate) fn log_written(&self, took: Duration) {
        self.metrics.log_written(took);
    }

    /// Records how long the node took for the last event: its notes are about that.
    pub(in crate::member) fn stepped(&mut self, took: Duration) {
        self.step_duration = took;
    }

    /// Records how long a checkpoint took to encode.
    pub(crate) fn checkpoint_encoded(&self, took: Duration) {
        self.metrics.checkpoint_encoded(took);
    }

    /// Records the write that made a checkpoint durable.
    pub(crate) fn checkpoint_synced(&self, took: Duration) {
        self.metrics.checkpoint_synced(took);
    }

    /// Records a write to the state files.
    pub(in crate::member) fn stored(&mut self, took: Duration) {
        self.metrics.backend_commit(took.as_secs_f64());
    }

    /// Logs a note, if it has a line.
    pub(in crate::member) fn note(&mut self, time: &impl Time, note: &Note) {
        match *note {
            Note::BecameFollower { term, leader: _ } => {
                (self.term, self.election_announced) = (term, false);
                self.raft(format_args!("became follower at term {}", term.0));
            }
            Note::BecamePreCandidate { term } => {
                (self.term, self.election_announced) = (term, true);
                self.raft(format_args!("is starting a new election at term {}", term.0));
                self.raft(format_args!("became pre-candidate at term {}", term.0));
            }
            Note::BecameCandidate { term } => {
                if !self.election_announced {
                    let before = term.0.saturating_sub(1);
                    self.raft(format_args!("is starting a new election at term {before}"));
                }
                self.term = term;
                self.raft(format_args!("became candidate at term {}", term.0));
            }
            Note::BecameLeader { term } => {
                (self.term, self.election_announced) = (term, false);
                self.raft(format_args!("became leader at term {}", term.0));
            }
            Note::LeaderChanged { leader, term } => self.leader_changed(leader, term),
            Note::LeaderGone { leader } => {
                let fields =
                    [("local-member-id", self.id()), ("leader", leader.to_string().into())];
                self.logger.warn("the leader's process is gone; electing another", &fields);
            }
            Note::ReadAskedAgain { context, after } => {
                let fields = [
                    ("sent-request-id", context.into()),
                    ("retry-timeout", go_duration(after).into()),
                ];
                let message = "waiting for ReadIndex response took too long, retrying";
                self.logger.warn(message, &fields);
            }
            Note::ProposalDropped => {
                self.raft(format_args!("no leader at term {}; dropping proposal", self.term.0));
            }
            Note::PeerRefused { peer, why } => {
                let fields = [("remote-peer-id", peer.to_string().into()), ("reason", why.into())];
                self.logger.warn("refused a message from a peer", &fields);
            }
            Note::AlarmRaised { member, kind } => self.alarm("alarm raised", member, kind),
            Note::AlarmDisarmed { member, kind } => self.alarm("alarm disarmed", member, kind),
            Note::Applied { work, .. } => self.applied(work),
            Note::OwnProposalApplied { kind, took } => {
                self.metrics.request(RequestKind::Change(kind), true, took);
            }
            Note::LeaseGranted { ttl, .. } => self.metrics.lease_granted(ttl),
            Note::LeaseExpired { lease } => {
                self.metrics.lease_expired();
                self.audit.lease_expired(lease);
                let lease = Value::from(format!("{:016x}", lease.0));
                self.logger.debug("lease expired", &[("lease-id", lease)]);
            }
            Note::CompactionScheduled { revision } => {
                self.compacting.get_or_insert(time.now());
                self.metrics.compaction_started(self.step_duration);
                self.logger.debug("scheduled compaction", &[("compact-revision", revision.into())]);
            }
            Note::CompactionResumed { revision } => {
                self.compacting.get_or_insert(time.now());
                let fields = [("scheduled-compact-revision", revision.into())];
                self.logger.info("resume scheduled compaction", &fields);
            }
            Note::CompactionStep { removed } => {
                self.metrics.compaction_step(self.step_duration, removed);
            }
            Note::CompactionFinished { revision, hash } => self.compacted(time, revision, hash),
            Note::CheckpointStarted { index } => {
                self.checkpointing = Some(time.now());
                let fields = [
                    ("local-member-id", self.id()),
                    ("local-member-applied-index", index.0.into()),
                ];
                self.logger.info("triggering snapshot", &fields);
            }
            Note::CheckpointFinished { index } => {
                self.checkpoint_finished(time.now());
                self.logger.info("saved snapshot to disk", &[("snapshot-index", index.0.into())]);
            }
            Note::Published => {
                let fields = [("local-member-id", self.id())];
                self.logger.info("published local member to cluster through raft", &fields);
            }
            Note::StateInstalled { from, index } => {
                self.installed = Some(time.now());
                let fields = [
                    ("local-member-id", self.id()),
                    ("remote-peer-id", from.to_string().into()),
                    ("incoming-snapshot-index", index.0.into()),
                ];
                self.logger.info("applied snapshot", &fields);
            }
            Note::DiskStalls { heir } => {
                let fields =
                    [("local-member-id", self.id()), ("transferee", heir.to_string().into())];
                self.logger
                    .warn("the disk lacks space or is too slow to lead; handing over", &fields);
            }
            Note::ReplicationSlow { heir } => {
                let fields =
                    [("local-member-id", self.id()), ("transferee", heir.to_string().into())];
                self.logger
                    .warn("the network or the CPU is too slow to lead; handing over", &fields);
            }
            Note::RemovedSelf => {
                let fields = [("local-member-id", self.id())];
                self.logger.warn("this member was removed from the cluster; stopping", &fields);
            }
            Note::AuthChanged { ref by } => {
                if let Some((line, fields)) = users::line(by) {
                    self.logger.info(line, &fields);
                }
            }
            Note::ClusterVersion { ref version } => {
                let version = ("cluster-version", version.as_str().into());
                self.logger.info("cluster version is updated", &[version]);
            }
            Note::Downgrade { ref target } => match target.as_str() {
                "" => self.logger.info("the cluster has been downgraded", &[]),
                target => {
                    let fields = [("target-version", target.into())];
                    self.logger.warn("The server is ready to downgrade", &fields);
                }
            },
            // The driver ends with this as its error.
            Note::LogLost { .. } | Note::LogDiverged { .. } => {}
            // Too frequent for lines: metrics read them from the status.
            Note::Committed { .. } | Note::ProposalRetried => {}
        }
    }

    /// A peer has refused a stream of a member that goes on.
    pub(in crate::member) fn refused_as_removed(&self) {
        self.logger
            .warn("a peer says that this member was removed; the autopilot checks that", &[]);
    }

    fn leader_changed(&mut self, leader: NodeId, term: Term) {
        self.term = term;
        let (before, term) = (std::mem::replace(&mut self.leader, leader), term.0);
        if leader == before {
            return;
        }
        self.heartbeats.forget();
        if leader != NodeId::NONE {
            self.metrics.leader_changed();
        }
        let me = self.member;
        let line = match (before, leader) {
            (NodeId::NONE, now) => format!("raft.node: {me} elected leader {now} at term {term}"),
            (before, NodeId::NONE) => {
                format!("raft.node: {me} lost leader {before} at term {term}")
            }
            (before, now) => {
                format!("raft.node: {me} changed leader from {before} to {now} at term {term}")
            }
        };
        self.logger.raft(Level::Info, &line);
    }

    fn checkpoint_finished(&mut self, now: Instant) {
        if let Some(begun) = self.checkpointing.take() {
            self.metrics.checkpoint_saved(now.since(begun));
        }
        if let Some(installed) = self.installed.take() {
            self.metrics.snapshot_durable(now.since(installed));
        }
    }

    fn compacted(&mut self, time: &impl Time, revision: i64, hash: u32) {
        let begun = self.compacting.take();
        let took = begun.map(|begun| time.now().since(begun));
        self.metrics.compacted(time.unix(), took.unwrap_or_default());
        let took = took.map(go_duration);
        let fields =
            [("compact-revision", revision.into()), ("took", took.into()), ("hash", hash.into())];
        self.logger.info("finished scheduled compaction", &fields);
    }

    fn alarm(&self, what: &str, member: NodeId, kind: AlarmKind) {
        let kind = match kind {
            AlarmKind::NoSpace => "NOSPACE",
            AlarmKind::Corrupt => "CORRUPT",
        };
        self.logger.warn(what, &[("alarm", kind.into()), ("from", member.to_string().into())]);
    }

    fn id(&self) -> Value {
        Value::from(self.member.to_string())
    }

    /// Writes a line as the logger `raft`, where each begins with the member's id.
    #[track_caller]
    fn raft(&self, what: std::fmt::Arguments<'_>) {
        self.logger.raft(Level::Info, &format!("{} {what}", self.member));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::member::config::LogFormat;
    use keel_core::Index;
    use keel_host::fixed::FixedHost;

    #[test]
    fn an_election_reads_as_in_etcd() {
        let (logger, lines) =
            Logger::memory(Level::Info, LogFormat::Json, FixedHost(Duration::ZERO));
        let me = NodeId(0x99bc_a5ff_d3b6_b513);
        let mut notes = Notes::new(logger, Metrics::new(), me);
        for note in [
            Note::BecameFollower { term: Term(1), leader: NodeId::NONE },
            Note::BecamePreCandidate { term: Term(1) },
            Note::BecameCandidate { term: Term(2) },
            Note::BecameLeader { term: Term(2) },
            Note::LeaderChanged { leader: me, term: Term(2) },
            Note::Committed { index: Index(3) },
            Note::LeaderChanged { leader: NodeId(0xb), term: Term(3) },
            Note::LeaderChanged { leader: NodeId::NONE, term: Term(3) },
            Note::BecameCandidate { term: Term(4) },
            Note::ReadAskedAgain { context: 7, after: Duration::from_millis(500) },
        ] {
            notes.note(&FixedHost(Duration::ZERO), &note);
        }
        let bytes = lines.lock().expect("no test thread panics with it").clone();
        let messages: Vec<String> = String::from_utf8(bytes)
            .expect("lines are text")
            .lines()
            .map(|line| serde_json::from_str::<Value>(line).expect(line)["msg"].clone())
            .map(|msg| msg.as_str().expect("a message is text").to_owned())
            .collect();
        let expected = [
            "99bca5ffd3b6b513 became follower at term 1",
            "99bca5ffd3b6b513 is starting a new election at term 1",
            "99bca5ffd3b6b513 became pre-candidate at term 1",
            "99bca5ffd3b6b513 became candidate at term 2",
            "99bca5ffd3b6b513 became leader at term 2",
            "raft.node: 99bca5ffd3b6b513 elected leader 99bca5ffd3b6b513 at term 2",
            "raft.node: 99bca5ffd3b6b513 changed leader from 99bca5ffd3b6b513 to b at term 3",
            "raft.node: 99bca5ffd3b6b513 lost leader b at term 3",
            "99bca5ffd3b6b513 is starting a new election at term 3",
            "99bca5ffd3b6b513 became candidate at term 4",
            "waiting for ReadIndex response took too long, retrying",
        ];
        assert_eq!(messages, expected);
    }

    #[test]
    fn only_a_slow_sync_is_worth_a_line() {
        let (logger, lines) =
            Logger::memory(Level::Warn, LogFormat::Json, FixedHost(Duration::ZERO));
        let mut notes = Notes::new(logger, Metrics::new(), NodeId(1));
        notes.synced(SLOW_SYNC);
        assert!(lines.lock().expect("no test thread panics with it").is_empty());
        notes.synced(Duration::from_millis(1500));
        let bytes = lines.lock().expect("no test thread panics with it").clone();
        let line = String::from_utf8(bytes).expect("lines are text");
        assert!(
            line.contains(r#""msg":"slow fdatasync","took":"1.5s","expected-duration":"1s""#),
            "{line}"
        );
    }
}
