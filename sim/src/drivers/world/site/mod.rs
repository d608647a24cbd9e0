//! Whole servers under an operator who knows machines or etcd's manual, and none of keel's procedures
//! (docs/reference/internals/checker.md).
//!
//! ```text
//!   opening, and then ─┬─► search: every sequence ─┬─► Site: actions, ─► ending: advice until all is at rest
//!   steps or manual    └─► draw: a long one ───────┘   procedures └────────┴─► judge: invariants and assumptions
//! ```

mod actions;
mod advice;
mod ending;
mod fork;
mod judge;
mod layout;
mod manual;
mod opening;
mod procedures;
mod records;
mod search;
mod state;
mod steps;

pub use opening::{FirstCluster, Opening};
pub use search::{Search, SearchTotals};
pub(crate) use steps::draw;

use super::World;
use super::autopilot::writer::KeyWriter;
use super::machine::Machine;
use super::net::WorldNet;
use crate::language::Scenario;
use crate::run::Violation;
use bytes::Bytes;
use keel_core::members::Member;
use keel_core::{Instant, NodeId, Status};
use keel_server::Handle;
use keel_wire::messages::autopilot::DetailedPage;
use layout::Layout;
use records::{Acknowledgement, Records};
use std::rc::Rc;
use std::sync::mpsc;
use std::time::Duration;

/// For how many election timeouts nothing changes before the site counts as settled: longer than a survey that
/// waits for a silent peer, and than a founder listens.
const STILLNESS: u32 = 4;
/// After how many the operator goes on anyway.
const SETTLING_MAX: u32 = 20;

/// Runs the scenario of a world.
pub(super) fn simulate(world: &mut World) -> Result<(), Violation> {
    let (scenario, mut site) = (world.scenario.clone(), Site::new(world));
    let verdict = site.play(&scenario).and_then(|()| site.finish());
    verdict.or_else(|violation| site.excuse(violation))
}

/// The machines of a deployment and of its neighbour.
struct Site<'a> {
    world: &'a mut World,
    layout: Layout,
    records: Records,
    acknowledgements: mpsc::Receiver<Acknowledgement>,
}

impl Site<'_> {
    fn new(world: &mut World) -> Site<'_> {
        let (sender, acknowledgements) = mpsc::channel();
        for machine in &world.machines {
            let net = WorldNet::of_clients(&world.context);
            world.scheduler.spawn_client(write(net, Rc::clone(machine), sender.clone()));
        }
        let (layout, records) =
            (Layout::new(&world.scenario.knobs), Records::new(&world.scenario.knobs));
        Site { world, layout, records, acknowledgements }
    }

    fn play(&mut self, scenario: &Scenario) -> Result<(), Violation> {
        for (at, action) in &scenario.actions {
            self.run_until(Instant(0).after(*at))?;
            self.run_action(action)?;
        }
        self.run_until(Instant(0).after(scenario.knobs.run))
    }

    /// Runs until a goal is reached, or nothing changes any more.
    fn settle(&mut self, is_reached: impl Fn(&Self) -> bool) -> Result<(), Violation> {
        let (mut state, mut stillness) = (self.describe(), 0);
        for _ in 0..SETTLING_MAX {
            self.run_until(self.now().after(self.election()))?;
            let before = std::mem::replace(&mut state, self.describe());
            // A leader repeats a step that is refused while its links are new.
            stillness =
                if state == before && !state.contains("not yet") { stillness + 1 } else { 0 };
            if stillness == STILLNESS || is_reached(self) {
                break;
            }
        }
        Ok(())
    }

    fn run_until(&mut self, end: Instant) -> Result<(), Violation> {
        while self.now() < end {
            self.world.run_hosts(end)?;
            self.judge()?;
        }
        Ok(())
    }

    fn now(&self) -> Instant {
        self.world.context.now.get()
    }

    fn election(&self) -> Duration {
        self.world.scenario.knobs.election_timeout()
    }

    fn log(&self, line: &str) {
        self.world.context.log_event(line);
    }

    fn machine(&self, at: usize) -> Rc<Machine> {
        Rc::clone(&self.world.machines[at])
    }

    /// That of the member on a machine, if it takes part in raft.
    fn status(&self, at: usize) -> Option<Status> {
        self.world.machines[at].handle.borrow().as_ref().map(Handle::status)
    }

    /// The status page of a machine on which the autopilot runs.
    fn page(&self, at: usize) -> Option<DetailedPage> {
        let machine = &self.world.machines[at];
        let config = machine.autopilot.borrow();
        config.as_ref().filter(|_| machine.should_run.get()).map(|it| it.status.details())
    }

    /// The member that the wanted cluster lists at a machine's URL.
    fn entry_at(&self, at: usize) -> Option<(NodeId, &Member)> {
        let (members, url) = (&self.records.wanted()?.newest.cluster.members, self.url_of(at));
        members.iter().find(|(_, it)| it.peer_urls.contains(&url)).map(|(id, it)| (*id, it))
    }

    /// The id under which `member add` has listed an empty machine, if that id has never run.
    fn added_id(&self, at: usize) -> Option<NodeId> {
        // A restore lists its members with their names, whatever was added at their URLs before.
        let (id, _) = self.entry_at(at).filter(|(_, it)| !it.is_started())?;
        let is_new = self.records.added.contains(&self.url_of(at))
            && !self.records.ran_until.contains_key(&id);
        (is_new && self.records.volumes[at].member.is_none()).then_some(id)
    }

    /// Whether these machines can be a quorum of the wanted cluster. As in etcd, an added voter needs no files for that.
    fn has_majority(&self, machines: &[usize]) -> bool {
        let joining = machines.iter().filter(|at| self.may_take_added_id(**at, machines));
        let added = Vec::from_iter(joining.filter_map(|at| self.added_id(*at)));
        self.records.has_majority(machines, &added)
    }

    /// With the autopilot, a machine takes an added id only if most other voters can tell that it has never run.
    fn may_take_added_id(&self, at: usize, machines: &[usize]) -> bool {
        let (Some(added), Some(wanted)) = (self.added_id(at), self.records.wanted()) else {
            return false;
        };
        let others = Vec::from_iter(wanted.newest.cluster.voters().filter(|(id, _)| *id != added));
        let is_held = |id| machines.iter().any(|it| self.records.volumes[*it].id() == Some(id));
        let held = others.iter().filter(|(id, _)| is_held(*id)).count();
        !self.layout.machines[at].has_autopilot() || held * 2 > others.len()
    }

    /// Whether no other machine has had a machine's host name.
    fn is_sole_bearer(&self, at: usize) -> bool {
        let machines = &self.layout.machines;
        machines.iter().filter(|it| it.host == machines[at].host).count() == 1
    }

    /// The machine to which a host name leads.
    fn machine_named(&self, host: usize) -> Option<usize> {
        let addresses = self.world.context.addresses.borrow();
        addresses.host_at(addresses.named(host))
    }
}

/// Puts new keys through one machine, whichever cluster that belongs to.
async fn write(net: WorldNet, machine: Rc<Machine>, results: mpsc::Sender<Acknowledgement>) {
    let (knobs, mut writer) = (&net.context.knobs, KeyWriter::new(&net, machine.at));
    for number in 0..=u64::MAX {
        tokio::time::sleep(knobs.think.max(knobs.tick)).await;
        let (key, sent) =
            (Bytes::from(format!("{}/{number}", machine.name())), net.context.now.get());
        if machine.handle.borrow().is_none() {
            continue;
        }
        match tokio::time::timeout(knobs.timeout, writer.put(&key)).await {
            Ok(Ok(header)) => {
                let (cluster, revision) = (header.cluster_id, header.revision);
                results
                    .send(Acknowledgement { at: machine.at, cluster, revision, key, sent })
                    .expect("the site takes it");
            }
            Ok(Err(_)) => {}
            // After a change of its machine's address, the connection stays silent.
            Err(_) => writer = KeyWriter::new(&net, machine.at),
        }
    }
}
