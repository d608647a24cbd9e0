//! A member's spills, which take as long as a few syncs and sometimes fail.

use super::member::Process;
use super::{Walk, WalkEvent};
use crate::invariants::Violation;
use crate::recording::parse;
use keel_core::{Input, SpillBatch};

const FAILURES_PER_MILLE: u64 = 100;

impl Walk {
    pub(super) fn begin_spill(&mut self, at: usize, life: &Process, batch: SpillBatch) {
        let fails =
            !life.planner.has_room_to_spill(&batch) || self.disks.happens(FAILURES_PER_MILLE);
        let file = batch.pieces().collect::<Vec<_>>().concat().into();
        let copy =
            Box::new(if fails { SpillBatch::default() } else { batch.moved_to(file, parse) });
        let takes = self.disks.span(self.scenario.knobs.sync * 4)
            + self.monitor.faults().member(at).sync_delay;
        self.schedule_after(
            takes,
            WalkEvent::Spilled { member: at, boot: self.members[at].boot, copy },
        );
    }

    pub(super) fn end_spill(
        &mut self,
        at: usize,
        boot: u64,
        copy: Box<SpillBatch>,
    ) -> Result<(), Violation> {
        if self.members[at].boot != boot {
            return Ok(());
        }
        if self.monitor.faults().member(at).is_disk_hung
            || self.members[at].suspended_until > self.now
        {
            self.schedule_after(
                self.scenario.knobs.tick,
                WalkEvent::Spilled { member: at, boot, copy },
            );
            return Ok(());
        }
        self.step_member(at, Some(Input::Spilled(copy)))
    }
}
