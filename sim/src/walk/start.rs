//! Starts a member: recovers the state from its files, or creates that of a new member.

use super::Walk;
use super::member::Process;
use super::recorder::RecordedNode;
use super::repair::RepairProgress;
use crate::coverage::CoveragePoint;
use crate::invariants::Violation;
use crate::invariants::quorum::Durable;
use crate::invariants::space::SpaceBudget;
use crate::member::{CLUSTER, compaction_pace, config_of_start, memory_of_start};
use crate::random::Random;
use keel_core::disk::{Damage, File, Lane};
use keel_core::entry::HardState;
use keel_core::planner::{FileOptions, Recovered, Recovery};
use keel_core::{Boot, Input, NodeId, Planner, Resources};
use keel_server::config::CompactionPace;
use keel_wire::messages::bootstrap;
use keel_wire::messages::convert::decode_entry;

/// The result of reading a member's files.
enum DiskContents {
    /// All files are valid.
    Whole(Box<Planner>, Box<Recovered>),
    /// A file is damaged.
    Damaged(String),
    /// Recovery was interrupted: the disk is full, or the power failed.
    Nothing(&'static str),
}

impl Walk {
    /// Starts a member from its disk.
    pub(super) fn start(&mut self, at: usize) -> Result<(), Violation> {
        let name = Walk::name(at);
        if std::mem::take(&mut self.members[at].rot_due) {
            self.members[at].rotten |= self.members[at].device.rot_somewhere(&mut self.disks);
        }
        let read = match self.recover(at) {
            DiskContents::Whole(planner, recovered) => {
                self.boot(at, *recovered).map(|boot| (planner, boot))
            }
            DiskContents::Damaged(why) => Err(why),
            DiskContents::Nothing(why) => {
                self.log_event(&format!("{name} cannot start: {why}"));
                return Ok(());
            }
        };
        let (planner, boot) = match read {
            Ok(read) => read,
            Err(why) if self.members[at].rotten => {
                self.reached_points.count_reached(CoveragePoint::DamageFound);
                self.log_event(&format!("{name} finds its disk damaged: {why}"));
                self.members[at].repair = Some(RepairProgress::default());
                return self.repair(at);
            }
            Err(why) => return Err(Violation::new("recovery", format!("{name}: {why}"))),
        };
        if planner.is_disk_full() {
            self.log_event(&format!("{name} starts on a full disk"));
        }
        let me = Walk::id(at);
        let member = &mut self.members[at];
        let base = boot.checkpoint.as_ref().map(|checkpoint| checkpoint.index);
        // The entries of a new cluster are not durable yet.
        let held = if boot.unwritten.is_some() { &[][..] } else { &boot.entries[..] };
        member.durable = Durable::recovered(base.unwrap_or_default(), held);
        let last = boot.entries.last().map(|entry| entry.index);
        member.promises.check_restart(me, boot.hard, last.or(base).unwrap_or_default())?;
        let member = &self.members[at];
        let knobs = &self.scenario.knobs;
        let mut seed = Random::stream(knobs.seed, &format!("core {at} {}", member.boot));
        let mut release = Random::stream(knobs.seed, &format!("release {at} {}", member.boot));
        let old = release.happens(knobs.old);
        let is_monitored = !old && !release.happens(knobs.unmonitored);
        let now = member.clock.reading_at(self.now);
        let finished = self.finished.as_ref();
        let config = config_of_start(at, member.boot, knobs);
        let (since, version) = (self.reference.index(), config.version.clone());
        let space = SpaceBudget { since, quota: config.quota_bytes, largest_cost: 0 };
        let memory = memory_of_start(at, member.boot, knobs);
        let resources = Resources::new(memory, planner.is_disk_full());
        let resources = if is_monitored { resources.monitored().spilling() } else { resources };
        let mut node = RecordedNode::new(config, boot, seed.number(), now, resources, finished);
        if let Some(CompactionPace { versions, pause }) = compaction_pace(knobs) {
            node.step(now, Input::CompactionPace { versions, pause });
        }
        let member = &mut self.members[at];
        member.running_process = Some(Box::new(Process::new(node, *planner, space, resources)));
        member.boot += 1;
        (member.old, member.is_monitored) = (old, is_monitored);
        member.version = version;
        self.start_archiver(at);
        self.step_member(at, None)
    }

    /// Recovers a member's files, and carries out the plans that must come first.
    fn recover(&mut self, at: usize) -> DiskContents {
        let (options, held) = (self.options(at), self.log_held_for_archive(at));
        let member = &mut self.members[at];
        let mut recovery = Recovery::new(options, member.device.list());
        let damaged = |damage: Damage| {
            DiskContents::Damaged(format!("{:?} at {}: {}", damage.file, damage.at, damage.why))
        };
        while let Some(wanted) = recovery.wants() {
            let bytes = member.device.read_whole(wanted);
            if let Err(damage) = recovery.feed(wanted, bytes) {
                return damaged(damage);
            }
        }
        let (mut planner, recovered) = match recovery.finish() {
            Ok(read) => read,
            Err(damage) => return damaged(damage),
        };
        planner.set_free_space(member.device.free_bytes());
        if let Some(bytes_max) = held {
            planner.hold_log(keel_core::Index(0), bytes_max);
        }
        while let Some(plan) = planner.poll(Lane::Log) {
            for op in &plan.ops {
                if member.count_disk_op() {
                    self.reached_points.count_reached(CoveragePoint::PowerLostAtStart);
                    member.device.lose_power(std::slice::from_ref(op), &mut self.disks);
                    return DiskContents::Nothing("the power fails");
                }
                if member.device.execute_op(op).is_err() {
                    member.device.lose_process();
                    return DiskContents::Nothing("its disk is full");
                }
            }
            planner.done(plan.id);
        }
        DiskContents::Whole(Box::new(planner), Box::new(recovered))
    }

    /// The layout of a member's files. A new member also gets its identity here.
    pub(super) fn options(&self, at: usize) -> FileOptions {
        let files = self.members[at].device.list();
        let owned = files.iter().any(|(file, _)| matches!(file, File::Segment(_)));
        let (cluster, node) = if owned { (0, NodeId::NONE) } else { (CLUSTER, Walk::id(at)) };
        FileOptions {
            cluster,
            node,
            segment_bytes: self.scenario.knobs.segment,
            segments_kept: 2,
            state_bytes: 64 << 10,
            piece_bytes: 16 << 10,
            ..FileOptions::default()
        }
    }

    /// The state from which a member starts.
    fn boot(&self, at: usize, recovered: Recovered) -> Result<Boot, String> {
        let blank = recovered.checkpoint.is_none() && recovered.entries.is_empty();
        if blank && recovered.hard == HardState::default() {
            // The first start may have crashed before its entries were durable; then the member has
            // promised nothing. A member that is added later starts empty, and gets everything from
            // the leader.
            let first = at < self.first_members();
            return Ok(if first { bootstrap(&self.cluster()) } else { Boot::default() });
        }
        let entries = recovered.entries.iter().cloned().map(decode_entry);
        let entries = entries.collect::<Result<_, _>>().map_err(|error| error.to_string())?;
        Boot::recovered(recovered, entries).map_err(String::from)
    }
}
