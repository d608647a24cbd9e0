//! Twin runs: a naive client that survives without redirection must survive with it.
//!
//! There are two exceptions: its member is faulty and hears a peer that serves, or the fault is long. Neither is
//! judged by what a member believes. A peer serves if it is of a faultless majority, or, where packets are lost,
//! if it has just answered a write. Neither excuses the loss of a watch to a compaction.

mod clients;
mod go_watches;
mod playbook;

use super::net::WorldNet;
use super::{World, on_a_thread, size};
use crate::clients::grpc::Testbed;
use crate::language::{Action, Scenario};
use crate::machine::faults::{Faults, LinkFaults, MemberFaults};
use crate::machine::member::name;
use crate::run::{Report, Timeline, Violation};
use keel_core::{Instant, Refusal};
use keel_wire::messages::refusal;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;
use tokio::task::JoinSet;

/// With the recovery after it, such a fault may be a long outage.
const LONG_FAULT: Duration = Duration::from_secs(25);
/// For how long after a fault its member may still be unable to serve.
const AFTERMATH: Duration = Duration::from_secs(10);
/// For how long an answered write shows that its member serves.
const PROOF_OF_SERVICE: Duration = Duration::from_secs(2);

/// What has become of the naive clients of a run.
#[derive(Clone, Default)]
struct Fates(Arc<Mutex<FateRecords>>);

#[derive(Default)]
struct FateRecords {
    /// By client. Those that have died under an exception are left out.
    ends: BTreeMap<String, Result<(), String>>,
    /// Until when an exception applies to the clients of each member.
    excused_until: BTreeMap<usize, Instant>,
    /// When each member has last answered a write.
    served_at: BTreeMap<usize, Instant>,
}

/// Returns the run with redirection.
pub(super) fn run(scenario: &Scenario, filmed: bool) -> (Report, Timeline) {
    let [(mut helped, with_help), (alone, without_help)] =
        [scenario.knobs.redirect, 0].map(|redirect| {
            let (mut twin, fates) = (scenario.clone(), Fates::default());
            (twin.knobs.redirect, twin.knobs.watchers) = (redirect, 0);
            let shared = fates.clone();
            (on_a_thread(&twin, None, filmed, |world| world.start_naive_clients(shared)), fates)
        });
    let worse_off = compare(&with_help.lock(), &without_help.lock())
        .err()
        .map(|it| Violation::new("twins", it));
    helped.0.violation = helped.0.violation.or(alone.0.violation).or(worse_off);
    helped
}

fn compare(with_help: &FateRecords, without_help: &FateRecords) -> Result<(), String> {
    let mut survivors = without_help.ends.iter().filter(|(_, end)| end.is_ok()).peekable();
    survivors.peek().ok_or("no naive client survives, so nothing is compared")?;
    survivors.try_for_each(|(client, _)| match with_help.ends.get(client) {
        Some(Err(why)) => Err(format!("{client} survives only without redirection: {why}")),
        Some(Ok(())) | None => Ok(()),
    })
}

impl World {
    fn start_naive_clients(&mut self, fates: Fates) {
        let (net, running) = (WorldNet::of_clients(&self.context), Rc::new(()));
        let has_users = self.scenario.actions.iter().any(|(_, it)| *it == Action::Playbook);
        self.application = Some(Rc::downgrade(&running));
        self.scheduler.spawn_client(fates.clone().track_exceptions(net.clone()));
        self.scheduler.spawn_client(async move {
            tokio::time::sleep(net.knobs().election_timeout() * 5).await;
            if has_users && playbook::enable_auth(&net).await.is_err() {
                return;
            }
            let mut all = JoinSet::new();
            for member in 0..size(net.knobs().members) {
                all.spawn_local(
                    clients::NaiveClients {
                        net: net.clone(),
                        member,
                        has_users,
                        fates: fates.clone(),
                    }
                    .run(),
                );
            }
            all.join_all().await;
            drop(running);
        });
    }
}

impl Fates {
    fn record(&self, net: &WorldNet, member: usize, client: &str, end: Result<(), tonic::Status>) {
        let (mut records, client) = (self.lock(), format!("{client} at {}", name(member)));
        if let Err(why) = &end {
            let what = format!("{client} dies: {}", why.message());
            net.context.log_event(&what);
            // etcd never checks a watch again, and this rule of ours is in both twins.
            if client.contains("watch") && why.message().contains("permission denied") {
                net.context.record_violation(Violation::new("twins", what));
            }
        }
        if end.is_ok() && client.starts_with("call") {
            records.served_at.insert(member, net.now());
        }
        let is_excepted =
            records.excused_until.get(&member).is_some_and(|until| *until >= net.now());
        let is_excused = end.as_ref().is_err_and(|why| {
            is_excepted && why.message() != refusal::status(Refusal::Compacted).message()
        });
        if !is_excused {
            records.ends.insert(client, end.map_err(|why| why.message().to_owned()));
        }
    }

    async fn track_exceptions(self, net: WorldNet) {
        let (members, mut faultless_at) = (size(net.knobs().members), Instant(0));
        loop {
            tokio::time::sleep(net.knobs().tick).await;
            let (now, faults) = (net.now(), net.monitor().borrow().faults().clone());
            let all: Vec<usize> = (0..members).collect();
            if are_faultless(&faults, &all, now) {
                faultless_at = now;
                continue;
            }
            let mut serving = self.lock().served_at.clone();
            serving.retain(|_, at| *at > faultless_at && now.since(*at) <= PROOF_OF_SERVICE);
            let excused_until = &mut self.lock().excused_until;
            for at in all {
                if now.since(faultless_at) >= LONG_FAULT
                    || hears_serving_peer(&faults, at, members, now)
                    || serving.keys().any(|peer| faults.link(*peer, at).loss > 0)
                {
                    excused_until.insert(at, now.after(AFTERMATH));
                }
            }
        }
    }

    fn lock(&self) -> MutexGuard<'_, FateRecords> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn hears_serving_peer(faults: &Faults, at: usize, members: usize, now: Instant) -> bool {
    let others: Vec<usize> = (0..members).filter(|other| *other != at).collect();
    are_faultless(faults, &others, now) && others.iter().any(|peer| !faults.link(*peer, at).is_cut)
}

fn are_faultless(faults: &Faults, members: &[usize], now: Instant) -> bool {
    members.iter().all(|at| {
        let own = faults.member(*at);
        own == MemberFaults { paused_until: own.paused_until.min(now), ..MemberFaults::default() }
            && members.iter().all(|peer| faults.link(*at, *peer) == LinkFaults::default())
    })
}
