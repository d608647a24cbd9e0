//! A member's hub. Its steps pause as they do in a server, and the work between two pauses is counted.

use super::member_index;
use crate::judge::invariants::steps::TurnWork;
use crate::language::Knobs;
use crate::machine::member::WATCH_PROGRESS;
use keel_core::basics::steps::Pace;
use keel_core::limits::{STEP_WORK_MAX, WATCH_STEP_MAX};
use keel_core::watch::{Delivery, Hub, HubConfig, HubInput, Outgoing};
use keel_core::{Instant, NodeId, View};
use std::ops::Deref;
use std::pin::pin;
use std::task::{Context, Waker};

/// How often the work on one watch looks at it, or at the one that takes its place.
const LOOKS_PER_WATCH: u64 = 8;

/// The watches for which one of a miniature stands, so that a few of them fill a step.
const MINIATURE_SCALE: u64 = 1024;

pub(super) struct PacedHub {
    hub: Hub,
    /// The watches for which each of its own stands.
    scale: u64,
    /// What its steps have done.
    pub(super) work: TurnWork,
}

impl PacedHub {
    pub(super) fn new(id: NodeId, view: View, knobs: &Knobs) -> PacedHub {
        let usual = HubConfig { progress_interval: WATCH_PROGRESS, ..HubConfig::default() };
        let (hub, scale) = match knobs.is_miniature() {
            true => (miniature_hub(id, usual, view), MINIATURE_SCALE),
            false => (Hub::new(usual, view), 1),
        };
        PacedHub { hub, scale, work: TurnWork::default() }
    }

    pub(super) fn step(&mut self, now: Instant, input: HubInput) {
        self.run(async |hub, pace| hub.step_at(pace, now, input).await);
    }

    pub(super) fn poll_within(
        &mut self,
        has_room: impl FnOnce(&Delivery) -> bool,
    ) -> Option<Outgoing> {
        self.hub.poll_within(has_room)
    }

    fn run(&mut self, step: impl AsyncFnOnce(&mut Hub, &mut Pace)) {
        let (meter, mut pace) = (self.hub.meter(), Pace::of((STEP_WORK_MAX / self.scale) as usize));
        let mut step = pin!(step(&mut self.hub, &mut pace));
        loop {
            let before = meter.read();
            let progress = step.as_mut().poll(&mut Context::from_waker(Waker::noop()));
            self.work.add_step((meter.read() - before) * self.scale / LOOKS_PER_WATCH, 0);
            if progress.is_ready() {
                return;
            }
        }
    }
}

impl Deref for PacedHub {
    type Target = Hub;

    fn deref(&self) -> &Hub {
        &self.hub
    }
}

fn miniature_hub(id: NodeId, usual: HubConfig, view: View) -> Hub {
    // The second member's steps are so small that transactions are too large for them.
    let (step_max, scan_max) = if member_index(id) == 1 { (3, 2) } else { (WATCH_STEP_MAX, 8) };
    // With these, fragments, catch-up and waiting also occur in a small store.
    let small = HubConfig {
        fragment_bytes: 64,
        answer_bytes: 512,
        scan_max,
        catch_up_max: 2,
        step_max,
        ..usual
    };
    Hub::new(small, view)
}
