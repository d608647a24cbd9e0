//! Changes the declared members as an orchestrator does: one machine at a time, while the others keep a quorum.

use super::Fleet;
use crate::judge::availability::effects::Effect;
use crate::judge::invariants::autopilot::majority;
use crate::machine::member::name;
use keel_core::Instant;
use std::collections::VecDeque;

/// For how many election timeouts a restart waits for a moment at which it costs no quorum.
const PATIENCE: u32 = 15;

/// The last rollout.
pub(super) struct Rollout {
    /// The size that it leads to.
    pub(super) size: usize,
    /// That of the rollout before.
    previous: usize,
    /// When it has last stopped or started a machine.
    pub(super) last_step: Instant,
    steps: VecDeque<Step>,
    /// The machine that it has stopped, and when it is started.
    stopped: Option<(usize, Instant)>,
}

#[derive(Clone, Copy)]
enum Step {
    /// Starts a machine with the new size.
    Update(usize),
    /// Stops one that is beyond the size, for good.
    TakeAway(usize),
}

impl Rollout {
    pub(super) fn finished(size: usize) -> Rollout {
        Rollout {
            size,
            previous: size,
            last_step: Instant(0),
            steps: VecDeque::new(),
            stopped: None,
        }
    }

    pub(super) fn is_done(&self) -> bool {
        self.steps.is_empty() && self.stopped.is_none()
    }
}

impl Fleet<'_> {
    pub(super) fn begin_rollout(&mut self, size: usize) {
        let machines = || (0..self.declared.len()).rev();
        let beyond: Vec<_> =
            machines().filter(|at| *at >= size && self.declared[*at].is_some()).collect();
        // A StatefulSet's order: first all new sizes, from the last machine on, then fewer machines.
        let mut steps: Vec<Step> = (0..size).rev().map(Step::Update).collect();
        let is_direct = self.random.happens(400);
        let first = if is_direct { Step::TakeAway } else { Step::Update };
        steps.splice(..0, beyond.iter().copied().map(first));
        if self.random.happens(500) {
            self.random.shuffle(&mut steps);
        }
        steps.extend(beyond.into_iter().map(Step::TakeAway));
        self.rollout = Rollout {
            size,
            previous: self.rollout.size,
            last_step: self.now(),
            steps: steps.into(),
            ..self.rollout
        };
        self.ledger.borrow_mut().on_rollout(size);
        self.world.context.serving.borrow_mut().retain(|at| *at < size);
    }

    /// A StatefulSet deletes the pods beyond its replicas at once, and keeps their volumes.
    pub(super) fn roll_back(&mut self) -> Effect {
        let size = self.rollout.previous;
        let effect = Effect::of_change(size != self.rollout.size);
        for at in size..self.declared.len() {
            self.world.end_process(&self.machine(at), false);
            self.declared[at] = None;
        }
        self.begin_rollout(size);
        effect
    }

    /// Takes the next step, if it is due.
    pub(super) fn roll(&mut self) {
        let now = self.now();
        if let Some((at, due)) = self.rollout.stopped {
            if due <= now {
                (self.rollout.stopped, self.rollout.last_step) = (None, now);
                self.start(at);
            }
            return;
        }
        let waited = now.since(self.rollout.last_step);
        let Some(step) =
            self.rollout.steps.pop_front_if(|_| waited >= self.world.scenario.knobs.tick * 5)
        else {
            return;
        };
        match step {
            Step::Update(at) if self.is_up_to_date(at) => {}
            Step::TakeAway(at) if self.declared[at].is_none() => {}
            Step::Update(at) if self.can_spare(at) => self.update(at),
            Step::Update(at)
                if self.ledger.borrow().voters().len() < 3
                    || waited > self.election() * PATIENCE =>
            {
                self.ledger.borrow_mut().disturb();
                self.update(at);
            }
            Step::Update(_) => self.rollout.steps.push_front(step),
            Step::TakeAway(at) if self.can_spare(at) => self.take_away(at),
            Step::TakeAway(at) => {
                // They keep it a member, so the manual asks for new ones if it cannot be stopped.
                let has_old_flags = self.declared[at] != Some(self.rollout.size);
                if waited > self.election() * PATIENCE && has_old_flags {
                    self.rollout.steps.push_front(Step::Update(at));
                }
                self.rollout.steps.push_back(step);
            }
        }
    }

    fn is_up_to_date(&self, at: usize) -> bool {
        let (size, config) = (self.rollout.size, self.world.machines[at].autopilot.borrow());
        self.declared[at] == Some(size)
            && config.as_ref().is_none_or(|it| it.peers == self.peers(size))
    }

    fn update(&mut self, at: usize) {
        let (size, now) = (self.rollout.size, self.now());
        self.log(&format!("-- {} is to declare {size}", name(at)));
        self.world.end_process(&self.machine(at), false);
        self.declared[at] = Some(size);
        self.rollout.stopped = Some((at, now.after(self.random.span(self.election()))));
    }

    fn take_away(&mut self, at: usize) {
        let keeps_volume = self.random.happens(700);
        let how = if keeps_volume { "" } else { " with its volume" };
        self.log(&format!("-- {} is taken away{how}", name(at)));
        self.world.end_process(&self.machine(at), false);
        (self.declared[at], self.rollout.last_step) = (None, self.now());
        if !keeps_volume {
            self.wipe(at);
        }
    }

    /// Whether a quorum is ready without a machine, also after a change that the leader may have proposed.
    fn can_spare(&self, at: usize) -> bool {
        let ledger = self.ledger.borrow();
        let (voters, size) = (ledger.voters(), self.rollout.size);
        if voters.is_empty() || self.declared[at].is_none() {
            return true;
        }
        let is_ready = |other: usize| {
            let handle = self.world.machines[other].handle.borrow();
            self.votes(other) && handle.as_ref().is_some_and(keel_server::Handle::is_listed)
        };
        let ready = voters.iter().filter(|other| **other != at && is_ready(**other)).count();
        let is_agreed = self.declared[..size].iter().all(|declared| *declared == Some(size));
        let staying = ledger.size().unwrap_or(voters.len());
        let staying = if is_agreed { staying.min(size) } else { staying };
        let may_shrink = voters.iter().any(|other| *other != at && *other >= staying);
        let may_grow = voters.len() < ledger.size().unwrap_or_default() || ledger.has_learner();
        ready >= majority(voters.len() + usize::from(may_grow))
            && (!may_shrink || ready > majority(voters.len() - 1))
    }
}
