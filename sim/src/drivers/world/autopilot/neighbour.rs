//! Another deployment on the same network and bucket, and the invariant `stranger`. It has one machine, which
//! keeps runs cheap.

use super::archive::Archive;
use super::{Fleet, writer};
use crate::drivers::world::flags::listen;
use crate::drivers::world::machine::Machine;
use crate::drivers::world::net::{NEIGHBOUR, NEIGHBOUR_CLIENTS, PEERS, WorldNet};
use crate::judge::availability::effects::Effect;
use crate::judge::invariants::autopilot::machine_at;
use crate::machine::member::{name, url};
use crate::run::Violation;
use keel_core::View;
use keel_core::membership::autopilot::{Deployment, Peers};
use keel_machine::net::Net;
use keel_server::{Config, Handle, Listener};
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// What a neighbour runs. The numbers are those of members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NeighbourKind {
    Cluster,
    RestoredCopy,
    CloneOf(usize),
    StaleCloneOf(usize),
    TwinOf(usize),
    WebServer,
    NewHost,
    SecondCluster,
}

pub(super) struct Neighbour {
    kind: NeighbourKind,
    machine: Rc<Machine>,
    /// That of its deployment and its host.
    name: String,
    archive: Archive,
    /// Its cluster's id as status pages write it, once it has one of its own.
    cluster: Option<String>,
}

impl Fleet<'_> {
    pub(super) fn deploy_neighbour(&mut self, kind: NeighbourKind) -> Effect {
        let context = &self.world.context;
        let machine = Rc::new(Machine::new(context.neighbour_host(), &context.knobs));
        match self.neighbour.take() {
            Some(former) => {
                // Each start has a seed of its own.
                machine.boots.set(former.machine.boots.get() + 1);
                self.world.end_process(&former.machine, false);
            }
            None => self
                .world
                .scheduler
                .spawn_client(writer::mark_neighbour(WorldNet::of_clients(context))),
        }
        let mut archive = self.archive.shared();
        match (kind, self.ledger.borrow().newest()) {
            (NeighbourKind::RestoredCopy, Some(view)) => archive.request_snapshot(view, self.now()),
            (NeighbourKind::SecondCluster, _) => {
                machine.turn_date(|date| date + Duration::from_secs(3600))
            }
            (NeighbourKind::CloneOf(at), _) => {
                machine.device.replace(self.machine(at).device.borrow().clone());
                machine.on_process_end(false);
            }
            (NeighbourKind::StaleCloneOf(at), _) => {
                let copy = self.machine(at).saved_device.borrow().clone();
                machine.device.replace(copy.unwrap_or_default());
                machine.on_process_end(false);
            }
            _ => {}
        }
        let name = format!("{NEIGHBOUR}-{}", machine.boots.get());
        self.neighbour = Some(Neighbour { kind, machine, name, archive, cluster: None });
        self.restart_neighbour();
        Effect::Done
    }

    /// The peer URL of the deployment's second cluster, while that serves.
    pub(super) fn second_cluster(&self) -> Option<String> {
        let Neighbour { kind, machine, name, .. } = self.neighbour.as_ref()?;
        let serves = *kind == NeighbourKind::SecondCluster && machine.handle.borrow().is_some();
        serves.then(|| format!("http://{name}:{PEERS}"))
    }

    /// Returns whether such a neighbour was running.
    pub(super) fn stop_neighbour_if(&mut self, is_meant: fn(NeighbourKind) -> bool) -> bool {
        let Some(neighbour) = self.neighbour.as_ref().filter(|it| is_meant(it.kind)) else {
            return false;
        };
        let was_running = neighbour.machine.should_run.get();
        self.world.end_process(&neighbour.machine, false);
        was_running
    }

    /// Moves a member away, and the neighbour to its address.
    pub(super) fn reuse_address(&mut self, at: usize) {
        self.relocate(at);
        let context = &self.world.context;
        context.network.borrow_mut().relocate(context.neighbour_host());
        context.addresses.borrow_mut().inherit(context.neighbour_host());
        self.restart_neighbour();
    }

    fn restart_neighbour(&mut self) {
        let Some(Neighbour { kind, machine, name, archive, .. }) = &self.neighbour else { return };
        self.world.end_process(machine, false);
        machine.should_run.set(true);
        let (context, host) = (Rc::clone(&self.world.context), machine.at);
        let (net, own) = (WorldNet::new(&context, host), format!("http://{name}:{PEERS}"));
        let (own, peers) = match *kind {
            NeighbourKind::WebServer => return self.world.scheduler.spawn(host, answer_gone(net)),
            NeighbourKind::TwinOf(at) => (url(at, PEERS), self.peers(self.rollout.size)),
            NeighbourKind::StaleCloneOf(at) => {
                let others =
                    self.peers(self.rollout.size).into_iter().filter(|url| machine_at(url) != at);
                (own.clone(), others.chain([own]).collect())
            }
            _ => (own.clone(), Peers::from([own])),
        };
        let mut autopilot = self.autopilot_config(peers, archive);
        match kind {
            NeighbourKind::NewHost | NeighbourKind::SecondCluster => autopilot.may_restore = true,
            NeighbourKind::StaleCloneOf(_) => {}
            _ => autopilot.deployment = Deployment::named(name),
        }
        autopilot.may_found_alone = !matches!(kind, NeighbourKind::TwinOf(_));
        machine.autopilot.replace(Some(autopilot));
        let (listen_client, advertise_peer_urls) =
            (vec![listen(host, NEIGHBOUR_CLIENTS)], vec![own]);
        let config = Config { listen_client, advertise_peer_urls, ..machine.config(&context) };
        self.world.scheduler.spawn(host, Rc::clone(machine).run_server(context, config, net));
    }

    /// Archives the neighbour's state, and checks that the two deployments keep apart.
    pub(super) fn observe_neighbour(&mut self) -> Result<(), Violation> {
        let Some(neighbour) = &mut self.neighbour else { return Ok(()) };
        let (context, machine) = (&self.world.context, Rc::clone(&neighbour.machine));
        for activity in machine.lines(context).lines().filter_map(activity) {
            context.log_event(&format!("{NEIGHBOUR}: {activity}"));
        }
        let view = machine.handle.borrow().as_ref().map(Handle::latest);
        if neighbour.kind == NeighbourKind::NewHost && view.is_some() {
            return Err(stranger("a new host runs a second cluster of the deployment"));
        }
        if matches!(neighbour.kind, NeighbourKind::StaleCloneOf(_)) && view.is_some() {
            return Err(stranger("a stale clone runs in the place of its original"));
        }
        let may_yield =
            matches!(neighbour.kind, NeighbourKind::CloneOf(_) | NeighbourKind::SecondCluster);
        if let Some((view, config)) =
            view.zip(machine.autopilot.borrow().as_ref()).filter(|_| !may_yield)
        {
            if view.cluster.members.len() > 1 {
                return Err(stranger("the neighbour shares a cluster with members"));
            }
            neighbour.archive.offer(config, &view, context.now.get(), context.knobs.archive);
            neighbour.cluster.get_or_insert_with(|| format!("{:x}", view.cluster.id));
        }
        let (cluster, ended) = (neighbour.cluster.clone(), machine.ended.borrow().clone());
        match ended {
            Some(Ok(())) if may_yield => self.restart_neighbour(),
            Some(ended) => return Err(stranger(format!("the neighbour ends with {ended:?}"))),
            None => {}
        }
        let Some(cluster) = cluster else { return Ok(()) };
        let shows_it = |at: &usize| self.page(*at).is_some_and(|page| page.cluster == cluster);
        match (0..self.declared.len()).find(shows_it) {
            Some(at) => Err(stranger(format!("{} reports the neighbour's cluster", name(at)))),
            None => Ok(()),
        }
    }
}

/// Checks that a state which a member serves has nothing of a neighbour.
pub(super) fn check_state(at: usize, view: &View) -> Result<(), Violation> {
    if view.kv.get(NEIGHBOUR.as_bytes()).is_some() {
        return Err(stranger(format!("{} serves the neighbour's key", name(at))));
    }
    let listed = view.cluster.members.values().flat_map(|member| &member.peer_urls);
    let declared = view.cluster.desired.iter().flat_map(|it| &it.peers);
    match listed.chain(declared).find(|url| url.contains(NEIGHBOUR)) {
        Some(url) => Err(stranger(format!("{} counts on {url}", name(at)))),
        None => Ok(()),
    }
}

fn stranger(what: impl Into<String>) -> Violation {
    Violation::new("stranger", what)
}

fn activity(log_line: &str) -> Option<String> {
    let fields: serde_json::Value = serde_json::from_str(log_line).ok()?;
    fields["activity"].as_str().map(String::from)
}

/// etcd's peers tell a removed member so with this status.
async fn answer_gone(net: WorldNet) {
    let mut port = net.listen(([0, 0, 0, 0], PEERS).into()).await.expect("the port is free");
    while let Ok((mut wire, _)) = port.accept().await {
        net.context.film_log(net.context.neighbour_host(), "answers a call with 410 Gone");
        tokio::task::spawn_local(async move {
            wire.read_buf(&mut Vec::with_capacity(4096)).await?;
            wire.write_all(b"HTTP/1.1 410 Gone\r\ncontent-length: 0\r\nconnection: close\r\n\r\n")
                .await?;
            wire.read_to_end(&mut Vec::new()).await
        });
    }
}
