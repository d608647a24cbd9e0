//! Carries out a scenario's actions at their times.

use super::cluster::RealCluster;
use super::member::Seat;
use super::operator;
use crate::clients::black_box::POLL_INTERVAL;
use crate::judge::availability::effects::{Cue, Effect, NO_LEADER};
use crate::language::{Action, Target};
use crate::machine::faults::ResolvedAction;
use crate::machine::membership::MembershipChange;
use keel_core::Instant;
use std::io;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// Runs until the scenario's end, and then ends all faults.
pub(super) async fn play(cluster: Rc<RealCluster>) -> io::Result<()> {
    let sleep_until = |time| sleep(Instant(0).after(time).since(cluster.now()));
    for (time, action) in &cluster.run.scenario.actions {
        sleep_until(*time).await;
        perform(&cluster, action)?;
        cluster.actions_left.update(|left| left - 1);
    }
    sleep_until(cluster.knobs().run).await;
    while cluster.monitor.borrow().has_open_calls() {
        sleep(POLL_INTERVAL).await;
    }
    cluster.observe()?;
    cluster.log("all faults end");
    cluster.is_quiescent.set(true);
    cluster.monitor.borrow_mut().end_faults();
    cluster.members.iter().for_each(|member| member.borrow_mut().set_disk_failed(false));
    apply_faults(&cluster)?;
    (0..cluster.members.len()).try_for_each(|at| cluster.start(at))
}

fn perform(cluster: &Rc<RealCluster>, action: &Action) -> io::Result<()> {
    cluster.observe()?;
    let (machines, leader) = (cluster.members.len(), cluster.leader());
    let resolve = |target: Target| target.resolve(machines, leader, |at| cluster.runs(at));
    let resolved = ResolvedAction::new(action, resolve);
    cluster.log(&resolved.to_string());
    cluster.record(|timeline, now| timeline.actions.push((now, resolved.clone())));
    let recorded = cluster.monitor.borrow_mut().on_action(cluster.now(), &resolved);
    let effect =
        if resolved.misses() { recorded } else { carry_out(cluster, &resolved, recorded)? };
    cluster.monitor.borrow_mut().on_effect(cluster.now(), &resolved, effect);
    apply_faults(cluster)
}

/// `recorded` is the effect on the record of faults, from which the relay and the disks read most of theirs.
fn carry_out(
    cluster: &Rc<RealCluster>,
    resolved: &ResolvedAction,
    recorded: Effect,
) -> io::Result<Effect> {
    let (mut these, this) = (resolved.these.iter().copied(), resolved.this().unwrap_or_default());
    let member = |at: usize| cluster.members[at].borrow_mut();
    let on_processes = Effect::of_change(these.clone().any(|at| cluster.runs(at)));
    let request = |cue, at| {
        cluster.spawn(operator::carry_out(Rc::clone(cluster), resolved.action.clone(), cue, at));
        Effect::Awaits(cue)
    };
    Ok(match resolved.action {
        Action::Kill(_) => these.try_for_each(|at| member(at).kill()).map(|()| on_processes)?,
        Action::Stop(_) => {
            these.for_each(|at| member(at).terminate());
            on_processes
        }
        Action::Start(_) => {
            let can_start = these.clone().any(|at| member(at).can_start());
            these.try_for_each(|at| cluster.start(at)).map(|()| Effect::of_change(can_start))?
        }
        Action::Restart(_) | Action::RestartWith(..) => {
            these.clone().for_each(|at| member(at).restart(resolved.action.new_flags()));
            Effect::of_change(these.any(|at| member(at).is_listed()))
        }
        Action::Pause(..) => on_processes,
        Action::FailDisk(_) => {
            these.for_each(|at| member(at).set_disk_failed(true));
            on_processes
        }
        Action::WipeDisk(_) => {
            these.try_for_each(|at| member(at).wipe_disk()).map(|()| Effect::Done)?
        }
        Action::Compact => {
            cluster.leader().map_or(Effect::Missed(NO_LEADER), |at| request(Cue::Compaction, at))
        }
        Action::Disarm => {
            cluster.leader().map_or(Effect::Missed(NO_LEADER), |at| request(Cue::Disarming, at))
        }
        Action::Defragment(_) => {
            these
                .filter(|at| cluster.runs(*at))
                .for_each(|at| _ = request(Cue::Defragmentation, at));
            Effect::Awaits(Cue::Defragmentation)
        }
        Action::MoveLeader(_) if cluster.leader() == Some(this) => Effect::UNCHANGED,
        Action::MoveLeader(_) => request(Cue::Election, this),
        Action::Add(_) | Action::AddLearner(_) if member(this).seat != Seat::Spare => {
            Effect::UNCHANGED
        }
        Action::Promote(_) if member(this).seat == Seat::Voter => Effect::UNCHANGED,
        Action::Remove(_) if !member(this).is_listed() => Effect::UNCHANGED,
        Action::Add(_) => request(Cue::Change(MembershipChange::Add), this),
        Action::AddLearner(_) => request(Cue::Change(MembershipChange::AddLearner), this),
        Action::Promote(_) => request(Cue::Change(MembershipChange::Promote), this),
        Action::Remove(_) => request(Cue::Change(MembershipChange::Remove), this),
        _ => recorded,
    })
}

fn apply_faults(cluster: &RealCluster) -> io::Result<()> {
    cluster.changed.notify_waiters();
    let mut members = cluster.members.iter().enumerate();
    members.try_for_each(|(at, member)| member.borrow_mut().apply_disk_faults(cluster.faults(at)))
}

/// Stops and continues a member's process, as `pause` and `throttle-cpu` demand.
pub(super) async fn schedule_cpu(cluster: Rc<RealCluster>, at: usize) -> io::Result<()> {
    loop {
        let (now, faults) = (cluster.now(), cluster.faults(at));
        let (is_stopped, lasts) = match faults.throttle {
            _ if faults.paused_until > now => (true, faults.paused_until.since(now)),
            Some(throttle) => {
                let phase = now.since(throttle.since).as_nanos() % throttle.period.as_nanos();
                match Duration::from_nanos_u128(phase) {
                    phase if phase < throttle.runs => (false, throttle.runs - phase),
                    phase => (true, throttle.period - phase),
                }
            }
            None => (false, Duration::MAX),
        };
        cluster.members[at].borrow_mut().set_stopped(is_stopped);
        cluster.record_process(at);
        let _ = timeout(lasts, cluster.changed.notified()).await;
    }
}
