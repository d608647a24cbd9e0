//! Carries out a scenario's actions at their times.

use super::cluster::RealCluster;
use super::operator;
use crate::language::{Action, Target};
use crate::machine::faults::ResolvedAction;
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
    cluster.monitor.borrow_mut().on_action(cluster.now(), &resolved);
    let mut these = resolved.these.iter().copied();
    let member = |at: usize| cluster.members[at].borrow_mut();
    let request = |at| cluster.spawn(operator::carry_out(Rc::clone(cluster), action.clone(), at));
    match action {
        Action::Kill(_) => these.try_for_each(|at| member(at).kill())?,
        Action::Stop(_) => these.for_each(|at| member(at).terminate()),
        Action::Start(_) => these.try_for_each(|at| cluster.start(at))?,
        Action::FailDisk(_) => these.for_each(|at| member(at).set_disk_failed(true)),
        Action::WipeDisk(_) => these.try_for_each(|at| member(at).wipe_disk())?,
        Action::Compact => request(leader.unwrap_or_default()),
        Action::Defragment(_) => these.filter(|at| cluster.runs(*at)).for_each(request),
        Action::MoveLeader(_)
        | Action::Add(_)
        | Action::AddLearner(_)
        | Action::Promote(_)
        | Action::Remove(_) => these.take(1).for_each(request),
        // The record of the faults describes all others.
        _ => {}
    }
    apply_faults(cluster)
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
        let _ = timeout(lasts, cluster.changed.notified()).await;
    }
}
