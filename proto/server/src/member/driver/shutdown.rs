//! Why and when the driver ends.

use crate::member::config::Config;
use keel_core::membership::autopilot::QuarantineReason;
use keel_core::{Index, Input, Instant, NodeId, Order, Ticket};
use keel_host::{Failure, FailureKind, Stop};
use std::fmt::Display;
use std::future::pending;
use std::pin::Pin;
use std::time::Duration;

/// How long a removed member keeps its links to peers, which must get its last messages.
const REMOVED_LINGER: Duration = Duration::from_secs(1);

/// The timeout of the last checkpoint. Without it the next start replays more of the log.
pub(super) const FINISH_MAX: Duration = Duration::from_secs(10);

/// The progress of the driver's end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ShutdownPhase {
    /// The driver was not told to end.
    NotRequested,
    /// The last checkpoint is requested.
    CheckpointRequested,
    /// It is durable, or has timed out: the driver ends as soon as no plan is in flight.
    Done,
    /// The node takes no more inputs, while etcd's final database is written.
    Frozen,
}

pub(in crate::member) struct Shutdown {
    phase: ShutdownPhase,
    /// Resolves when the driver is told to end.
    request: Pin<Box<dyn Future<Output = ()>>>,
    /// Stops the whole server.
    server: Stop,
    /// That of the last checkpoint.
    ticket: Ticket,
    /// When the driver ends at the latest, whatever is pending.
    deadline: Option<Instant>,
    /// Until when a removed member continues.
    linger_until: Option<Instant>,
    /// The error with which the member must end.
    failure: Option<Failure>,
    /// What the log has shown about the files, if no member may run on them again.
    void_because: Option<QuarantineReason>,
    has_autopilot: bool,
    /// Whether a start replaces damaged files by the state of the other members.
    is_repair_enabled: bool,
}

impl Shutdown {
    pub(in crate::member) fn new(
        config: &Config,
        request: Stop,
        server: Stop,
        ticket: Ticket,
    ) -> Shutdown {
        Shutdown {
            phase: ShutdownPhase::NotRequested,
            request: Box::pin(async move { request.triggered().await }),
            server,
            ticket,
            deadline: None,
            linger_until: None,
            failure: None,
            void_because: None,
            has_autopilot: config.autopilot.is_some(),
            is_repair_enabled: config.self_repair || config.autopilot.is_some(),
        }
    }

    pub(super) fn phase(&self) -> ShutdownPhase {
        self.phase
    }

    pub(super) fn void_because(&self) -> Option<QuarantineReason> {
        self.void_because
    }

    /// Whether the autopilot decides what becomes of a member that its peers disown.
    pub(super) fn has_autopilot(&self) -> bool {
        self.has_autopilot
    }

    /// Waits until the end has to [begin](Shutdown::begin).
    pub(super) async fn requested(&mut self) {
        match self.phase {
            ShutdownPhase::NotRequested => self.request.as_mut().await,
            _ => pending().await,
        }
    }

    /// Returns the order for the last checkpoint, unless that may not fit.
    pub(super) fn begin(&mut self, now: Instant, is_disk_full: bool) -> Option<Input> {
        self.deadline = Some(now.after(FINISH_MAX));
        self.phase =
            if is_disk_full { ShutdownPhase::Done } else { ShutdownPhase::CheckpointRequested };
        (!is_disk_full).then_some(Input::Admin { ticket: self.ticket, order: Order::Checkpoint })
    }

    /// Notes a reply of the node, which may be that to the last checkpoint.
    pub(super) fn observe_reply(&mut self, ticket: Ticket) {
        if ticket == self.ticket {
            self.phase = ShutdownPhase::Done;
        }
    }

    pub(super) fn freeze(&mut self) {
        self.phase = ShutdownPhase::Frozen;
    }

    pub(super) fn is_complete(&self, now: Instant, are_files_settled: bool) -> bool {
        self.deadline.is_some_and(|at| at <= now)
            || self.phase == ShutdownPhase::Done && are_files_settled && self.lingers(now).is_none()
    }

    /// When the driver has to look at this again.
    pub(super) fn due(&self, now: Instant) -> Option<Instant> {
        let at_once = self.failure.is_some().then_some(now);
        [self.deadline, self.lingers(now), at_once].into_iter().flatten().min()
    }

    fn lingers(&self, now: Instant) -> Option<Instant> {
        self.linger_until.filter(|until| *until > now)
    }

    pub(super) fn stop_server(&self) {
        self.server.trigger();
    }

    /// Closes the connections of clients at once, so that they continue at another member, and the
    /// links to peers a little later.
    pub(super) fn leave(&mut self, now: Instant) {
        self.void_because.get_or_insert(QuarantineReason::Removed);
        self.linger_until = Some(now.after(REMOVED_LINGER));
        self.stop_server();
    }

    /// Ends a member whose files are void. A divergence is reported in place of any other reason.
    pub(super) fn abandon_files(&mut self, reason: QuarantineReason, failure: Failure) {
        if self.void_because.is_none() || reason == QuarantineReason::Diverged {
            self.void_because = Some(reason);
        }
        self.failure = Some(failure);
    }

    /// Ends a damaged member, if its next start repairs it.
    pub(super) fn restart_for_repair(&mut self, damage: impl Display) {
        if self.is_repair_enabled && !self.server.is_triggered() {
            let line = format!("{damage}: start the member again, and it repairs itself");
            self.failure.get_or_insert(Failure::new(line).with_kind(FailureKind::NeedsRepair));
        }
    }

    pub(super) fn take_failure(&mut self) -> Result<(), Failure> {
        self.failure.take().map_or(Ok(()), Err)
    }
}

/// The error for intact files that lack entries which this member has acknowledged: the disk lied
/// about a sync, or an old copy is in their place.
pub(super) fn log_lost(leader: NodeId, committed: Index, last: Index) -> Failure {
    Failure::new(format!(
        "this member has acknowledged entry {}, as the leader {leader} knows, but its log ends at \
         {}: was an old copy of the data directory put in its place? Move the data directory away, \
         and start the member with --self-repair to fetch its state from the other members",
        committed.0, last.0
    ))
}
