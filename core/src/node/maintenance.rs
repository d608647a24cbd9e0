//! Compaction and defragmentation: when their steps run, and who waits for their end.
//!
//! A compaction releases the memory of a chunk only when half of it is dead, so that little data is
//! rewritten. A defragmentation releases the rest, on request or when the quota needs the space.

use super::compactor::Compactor;
use super::outbox::OutputQueue;
use super::state::StateMachine;
use crate::basics::limits::{COMPACT_MAX, DEFRAGMENT_MAX};
use crate::basics::{Instant, Ticket};
use crate::command::{Command, Op, Payload, Refusal, Txn};
use crate::node::Input;
use crate::raft::Body;
use crate::report::Note;
use crate::store::Reply;
use crate::store::mvcc::Compaction;
use alloc::vec::Vec;
use core::time::Duration;

/// A compaction visits each new version three times, so with this many it stays ahead of puts.
const OPERATIONS_PER_STEP: u64 = COMPACT_MAX as u64 / 4;

#[derive(Debug)]
pub(super) struct Maintenance {
    compactor: Compactor,
    pace: CompactionPace,
    /// Requests that wait for the end of a physical compaction, and their replies.
    compacting: Vec<(Ticket, Result<Reply, Refusal>)>,
    defragmentation: Option<Defragmentation>,
    /// The steps that compaction and defragmentation have waited for large writes. The next one waits as long.
    steps_owed: u64,
    /// The operations that inputs have brought since the last of those steps was due.
    operations_since_step: u64,
}

code!(struct Maintenance {
    compactor,
    pace,
    steps_owed,
    operations_since_step,
} with nothing in compacting, defragmentation);

/// Turns. The work rests during a large write, which may itself wait for the disk.
impl Maintenance {
    pub(super) fn new(compactor: Compactor) -> Maintenance {
        Maintenance {
            compactor,
            pace: CompactionPace::default(),
            compacting: Vec::new(),
            defragmentation: None,
            steps_owed: 0,
            operations_since_step: 0,
        }
    }

    /// Whether a step runs now: for the first of the inputs that come together, and then after every
    /// [`OPERATIONS_PER_STEP`]. A step may wait for the disk, and the outputs of all these inputs wait for it.
    pub(super) fn take_turn(&mut self, is_first: bool, state: &StateMachine) -> bool {
        if !is_first && self.operations_since_step < OPERATIONS_PER_STEP {
            return false;
        }
        self.operations_since_step = 0;
        if state.is_preparing() {
            self.steps_owed += 1;
            return false;
        }
        self.steps_owed = self.steps_owed.saturating_sub(1);
        true
    }

    /// Counts an input towards the next turn.
    pub(super) fn count(&mut self, input: &Input, state: &StateMachine) {
        if state.store().compacting() || self.defragmentation.is_some() {
            self.operations_since_step += operations(input).max(1);
        } else {
            self.steps_owed = 0;
        }
    }

    pub(super) fn is_owed_steps(&self) -> bool {
        self.steps_owed > 0
    }

    /// When a compaction begins or goes on.
    pub(super) fn deadline(
        &self,
        now: Instant,
        is_urgent: bool,
        state: &StateMachine,
    ) -> Option<Instant> {
        let step = self.next_step(now, is_urgent, state).filter(|_| !state.is_preparing());
        step.into_iter().chain(self.compactor.deadline()).min()
    }

    /// Ends the work on a damaged store. Returns the requests that have waited for a compaction.
    pub(super) fn abandon(&mut self, outbox: &mut OutputQueue) -> Vec<Ticket> {
        self.end_defragmentation(Err(Refusal::Corrupt), outbox);
        self.compacting.drain(..).map(|(ticket, _)| ticket).collect()
    }

    pub(super) fn is_at_rest(&self) -> bool {
        self.compacting.is_empty() && self.defragmentation.is_none()
    }
}

/// Compaction.
impl Maintenance {
    pub(super) fn set_pace(&mut self, versions: u64, pause: Duration) {
        self.pace = CompactionPace::new(versions, pause);
    }

    /// See [`Compactor::tick`].
    pub(super) fn auto_compaction_due(
        &mut self,
        now: Instant,
        revision: i64,
        leads: bool,
    ) -> Option<i64> {
        self.compactor.tick(now, revision, leads)
    }

    pub(super) fn on_auto_compacted(&mut self, now: Instant, revision: i64) {
        self.compactor.succeeded(now, revision);
    }

    pub(super) fn wait_for_compaction(&mut self, ticket: Ticket, reply: Result<Reply, Refusal>) {
        self.compacting.push((ticket, reply));
    }

    pub(super) fn is_waiting(&self, ticket: Ticket) -> bool {
        self.compacting.iter().any(|(waiting, _)| *waiting == ticket)
    }

    pub(super) fn forget(&mut self, ticket: Ticket) {
        self.compacting.retain(|(waiting, _)| *waiting != ticket);
    }

    /// Whether a compaction is in progress and does not pause.
    pub(super) fn is_compacting(
        &self,
        now: Instant,
        is_urgent: bool,
        state: &StateMachine,
    ) -> bool {
        self.next_step(now, is_urgent, state).is_some_and(|due| due <= now)
    }

    /// When the next step of a compaction is due, if any is pending. An urgent one does not pause.
    fn next_step(&self, now: Instant, is_urgent: bool, state: &StateMachine) -> Option<Instant> {
        let resume = if is_urgent { now } else { self.pace.resume };
        state.store().compacting().then(|| resume.max(now))
    }

    /// Runs one bounded step of the compaction in progress. The last one returns the replies that have waited.
    pub(super) fn compact_step(
        &mut self,
        now: Instant,
        state: &mut StateMachine,
        outbox: &mut OutputQueue,
    ) -> Vec<(Ticket, Result<Reply, Refusal>)> {
        let before = state.store().usage().records;
        let step = match state.store().is_trimming() {
            false => state.compact_step(COMPACT_MAX),
            true => {
                let max = self.pace.step_max();
                self.pace.count(now, max);
                state.compact_step(max)
            }
        };
        outbox.note(Note::CompactionStep { removed: before - state.store().usage().records });
        let Compaction::Finished { revision, hash, .. } = step else { return Vec::new() };
        outbox.note(Note::CompactionFinished { revision, hash });
        if state.store().compacting() { Vec::new() } else { core::mem::take(&mut self.compacting) }
    }
}

/// Defragmentation.
impl Maintenance {
    /// Starts a defragmentation. If one is in progress, a request restarts it, since more versions
    /// may have been removed meanwhile.
    pub(super) fn defragment(&mut self, asker: Option<Ticket>) {
        let under_way = self.defragmentation.get_or_insert_default();
        under_way.rewrites_files = true;
        if let Some(asker) = asker {
            under_way.chunk = 0;
            under_way.waiting_tickets.push(asker);
        }
    }

    /// Starts the part of a defragmentation that is done in memory.
    pub(super) fn thin_chunks(&mut self) {
        self.defragmentation.get_or_insert_default();
    }

    pub(super) fn rewrites_files(&self) -> bool {
        self.defragmentation.as_ref().is_some_and(|it| it.rewrites_files)
    }

    pub(super) fn can_defragment(&self, state: &StateMachine) -> bool {
        self.defragmentation.is_some() && !state.is_preparing()
    }

    /// Runs one bounded step of the defragmentation in progress. Returns whether that has ended it.
    pub(super) fn defragment_step(
        &mut self,
        state: &mut StateMachine,
        outbox: &mut OutputQueue,
    ) -> bool {
        let Some(under_way) = &mut self.defragmentation else { return false };
        if let Some(next) = state.defragment_step(under_way.chunk, DEFRAGMENT_MAX) {
            under_way.chunk = next;
            return false;
        }
        self.end_defragmentation(Ok(Reply::Done), outbox);
        true
    }

    fn end_defragmentation(&mut self, reply: Result<Reply, Refusal>, outbox: &mut OutputQueue) {
        for ticket in self.defragmentation.take().unwrap_or_default().waiting_tickets {
            outbox.reply(ticket, reply.clone());
        }
    }
}

/// A defragmentation in progress.
#[derive(Debug, Default)]
struct Defragmentation {
    /// The next chunk to process.
    chunk: u64,
    /// Whether all files with dead space are rewritten afterwards.
    rewrites_files: bool,
    /// The requests that wait for its end.
    waiting_tickets: Vec<Ticket>,
}

/// The pace at which compactions remove versions. By default there are no pauses.
#[derive(Debug)]
struct CompactionPace {
    /// The most versions to process between two pauses.
    versions: u64,
    pause: Duration,
    /// The versions that are left until the next pause.
    left: u64,
    /// The end of the last pause.
    resume: Instant,
}

code!(struct CompactionPace { versions, pause, left, resume });

impl Default for CompactionPace {
    fn default() -> CompactionPace {
        CompactionPace::new(u64::MAX, Duration::ZERO)
    }
}

impl CompactionPace {
    fn new(versions: u64, pause: Duration) -> CompactionPace {
        let versions = versions.max(1);
        CompactionPace { versions, pause, left: versions, resume: Instant::default() }
    }

    /// The number of versions that the next step may process.
    fn step_max(&self) -> usize {
        usize::try_from(self.left).map_or(COMPACT_MAX, |left| left.min(COMPACT_MAX))
    }

    /// Counts a step, and starts a pause if it was the last one before that.
    fn count(&mut self, now: Instant, versions: usize) {
        self.left = self.left.saturating_sub(versions as u64);
        if self.left == 0 {
            self.left = self.versions;
            self.resume = now.after(self.pause);
        }
    }
}

/// The operations that an input brings, at most.
fn operations(input: &Input) -> u64 {
    let of_command = |command: &Command| match command {
        Command::Txn(txn) => txn_operations(txn),
        _ => 1,
    };
    let of_payload = |payload: &Payload| payload.command().map_or(1, of_command);
    match input {
        Input::Propose { proposal } => of_command(&proposal.command),
        Input::Peer { message, .. } => match &message.body {
            Body::Append { entries, .. } => entries.iter().map(|it| of_payload(&it.payload)).sum(),
            Body::Propose { payloads } => payloads.iter().map(of_payload).sum(),
            _ => 0,
        },
        _ => 0,
    }
}

/// Those of its longer branch.
fn txn_operations(txn: &Txn) -> u64 {
    let of_op = |op: &Op| match op {
        Op::Txn(nested) => txn_operations(nested),
        _ => 1,
    };
    let of_branch = |ops: &[Op]| ops.iter().map(of_op).sum::<u64>();
    of_branch(&txn.success).max(of_branch(&txn.failure))
}
