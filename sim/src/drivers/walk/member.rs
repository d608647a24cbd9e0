//! A member's disk and clock, and the memory of its process.

use super::archive::Archiver;
use super::disk::LastCommit;
use super::first_id;
use super::hub::PacedHub;
use super::oracle::{OwnAlarm, StepTimes};
use super::recorder::RecordedNode;
use super::repair::Repair;
use super::serve::PendingRequest;
use crate::judge::invariants::durability::Promises;
use crate::judge::invariants::memory::UnwrittenChanges;
use crate::judge::invariants::quorum::Durable;
use crate::judge::invariants::space::SpaceBudget;
use crate::judge::invariants::steps::TurnWork;
use crate::judge::invariants::tickets::OpenTickets;
use crate::judge::invariants::tokens::IssuedTokens;
use crate::language::Knobs;
use crate::machine::clock::Clock;
use crate::machine::device::{Device, Fault};
use crate::machine::membership::MembershipState;
use crate::machine::random::Random;
use keel_core::storage::disk::{DiskOp, File, Lane};
use keel_core::store::auth::Tokens;
use keel_core::{Instant, NodeId, Planner, Resources, Term, Ticket, View};
use std::collections::{BTreeSet, VecDeque};
use std::time::Duration;

/// How long an unused token stays valid.
const TOKEN_TTL: Duration = Duration::from_secs(1);

/// A member, whether its process runs or not.
pub(super) struct Member {
    /// The id of its directory. A repair replaces it.
    pub(super) id: NodeId,
    pub(super) device: Device,
    /// A copy of the device from [`Action::CopyDisk`](crate::language::Action::CopyDisk).
    pub(super) saved_device: Option<Device>,
    pub(super) promises: Promises,
    /// The log that is durable on its disk.
    pub(super) durable: Durable,
    pub(super) running_process: Option<Box<Process>>,
    /// The number of starts.
    pub(super) boot: u64,
    /// Whether it acts as etcd does: see [`Knobs::old`].
    pub(super) old: bool,
    /// The version of its last start.
    pub(super) version: String,
    pub(super) issued_tokens: IssuedTokens,
    pub(super) membership: MembershipState,
    /// Whether its removal was requested.
    pub(super) removal_requested: bool,
    /// Disconnected until the end.
    pub(super) abandoned: bool,
    /// The process is suspended until then.
    pub(super) suspended_until: Instant,
    /// Whether clients cannot reach it.
    pub(super) hidden: bool,
    /// The power fails at the n-th disk operation from now.
    pub(super) power_loss_in: Option<u64>,
    /// A bit will be flipped before the next start.
    pub(super) rot_due: bool,
    /// A bit was flipped, and any start may find it.
    pub(super) rotten: bool,
    /// The progress of its repair, if its disk is damaged.
    pub(super) repair: Option<Repair>,
    pub(super) clock: Clock,
}

/// The memory of a process.
pub(super) struct Process {
    pub(super) node: RecordedNode,
    pub(super) hub: PacedHub,
    /// The state after its last applied batch.
    pub(super) published: View,
    /// The pending requests.
    pub(super) pending_requests: OpenTickets<PendingRequest>,
    /// The requests that their clients have canceled. A reply may have been on its way.
    pub(super) canceled: BTreeSet<Ticket>,
    pub(super) tokens: Tokens,
    pub(super) space: SpaceBudget,
    pub(super) unwritten: UnwrittenChanges,
    /// Whether it has proposed its NOSPACE alarm in this turn.
    pub(super) has_raised_alarm: bool,
    pub(super) own_alarm: OwnAlarm,
    pub(super) steps: StepTimes,
    /// The term that it leads, as of its last note.
    pub(super) led: Option<Term>,
    /// When it last had contact with a peer, or had no need to.
    pub(super) last_contact: Instant,
    /// Whether the end of the driver's turn is scheduled.
    pub(super) is_in_turn: bool,
    pub(super) planner: Planner,
    /// What the planner's steps have done.
    pub(super) planner_work: TurnWork,
    /// Whether the planner has had new input since it last had nothing to do.
    pub(super) planner_has_input: bool,
    pub(super) log: Option<PlanInFlight>,
    pub(super) bulk: Option<PlanInFlight>,
    /// The newest commit, until its seal was checked.
    pub(super) last_commit: Option<LastCommit>,
    /// The time for which the timer is set.
    pub(super) wake: Option<Instant>,
    /// Writes the archive, if there is one.
    pub(super) archiver: Option<Archiver>,
    /// Why the process ends.
    pub(super) end: Option<ProcessEnd>,
}

/// Why a process ends by itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ProcessEnd {
    /// The power failed.
    Power,
    /// The disk failed.
    Disk(Fault),
    /// The member was removed from the cluster.
    Leave,
}

/// A plan that the disk is carrying out.
pub(super) struct PlanInFlight {
    pub(super) plan: u64,
    pub(super) ops: VecDeque<DiskOp>,
    /// The file and the offset of the write with which it ends, if it syncs that.
    pub(super) synced_write: Option<(File, u64)>,
}

impl Process {
    pub(super) fn new(
        node: RecordedNode,
        planner: Planner,
        space: SpaceBudget,
        resources: Resources,
        knobs: &Knobs,
    ) -> Process {
        let view = node.view();
        let hub = PacedHub::new(node.status().id, view.clone(), knobs);
        let (asked, log, bulk, wake, end) = (OpenTickets::default(), None, None, None, None);
        Process {
            node,
            hub,
            published: view,
            pending_requests: asked,
            canceled: BTreeSet::new(),
            tokens: Tokens::new(TOKEN_TTL),
            space,
            unwritten: UnwrittenChanges::new(resources),
            has_raised_alarm: false,
            own_alarm: OwnAlarm::default(),
            steps: StepTimes::default(),
            led: None,
            last_contact: Instant(0),
            is_in_turn: false,
            planner,
            planner_work: TurnWork::default(),
            planner_has_input: true,
            last_commit: None,
            log,
            bulk,
            wake,
            archiver: None,
            end,
        }
    }

    /// Runs a step of the planner, and counts its work.
    pub(super) fn step_planner<T>(&mut self, step: impl FnOnce(&mut Planner) -> T) -> T {
        let before = self.planner.work();
        let result = step(&mut self.planner);
        self.planner_work.add_step(self.planner.work() - before, 0);
        result
    }

    pub(super) fn flight(&mut self, lane: Lane) -> &mut Option<PlanInFlight> {
        match lane {
            Lane::Log => &mut self.log,
            Lane::Bulk => &mut self.bulk,
        }
    }
}

impl Member {
    pub(super) fn new(at: usize, knobs: &Knobs) -> Member {
        let mut clocks = Random::stream(knobs.seed, &format!("clock {at}"));
        Member {
            id: first_id(at),
            device: Device::default(),
            saved_device: None,
            promises: Promises::default(),
            durable: Durable::default(),
            running_process: None,
            boot: 0,
            old: false,
            version: String::new(),
            issued_tokens: IssuedTokens::default(),
            membership: if (at as u64) < knobs.members {
                MembershipState::In
            } else {
                MembershipState::NeverStarted
            },
            removal_requested: false,
            abandoned: false,
            suspended_until: Instant(0),
            hidden: false,
            power_loss_in: None,
            rot_due: false,
            rotten: false,
            repair: None,
            clock: Clock::new(clocks.between(1000 - knobs.skew, 1000 + knobs.skew)),
        }
    }

    /// Counts a disk operation. Returns whether the power fails during it.
    pub(super) fn count_disk_op(&mut self) -> bool {
        let Some(left) = &mut self.power_loss_in else { return false };
        *left -= 1;
        self.power_loss_in.take_if(|left| *left == 0).is_some()
    }
}
