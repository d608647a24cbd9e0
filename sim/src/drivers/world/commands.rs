//! The commands with which an operator changes the membership, or answers the autopilot.

use super::World;
use super::net::{PEERS, WorldNet};
use crate::clients::grpc::{Connection, origin};
use crate::judge::availability::effects::Cue;
use crate::machine::member::name;
use keel_core::NodeId;
use keel_machine::net::Net;
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::cluster_client::ClusterClient;
use pb::maintenance_client::MaintenanceClient;
use std::cell::Cell;
use std::io;
use std::rc::Rc;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::Status;

/// How often an operator tries a command, a second apart. A leader refuses changes while its links are new.
const ATTEMPTS: u32 = 7;

/// A command of `etcdctl member`, or `move-leader`. Strings are peer URLs.
#[derive(Clone, Debug)]
pub(super) enum MemberCommand {
    Add(String),
    AddLearner(String),
    Promote(NodeId),
    Remove(NodeId),
    Update(NodeId, String),
    MoveLeader(NodeId),
}

/// Whether a command has worked, once that is known.
pub(super) type Answer = Rc<Cell<Option<bool>>>;

impl World {
    /// Sends a command to a machine, and repeats it while the cluster calls itself unhealthy.
    pub(super) fn send_command(&self, at: usize, command: MemberCommand) -> Answer {
        let (net, answer) = (WorldNet::of_clients(&self.context), Answer::default());
        let result = Rc::clone(&answer);
        self.scheduler.spawn_client(async move {
            let attempt = async || {
                let sent = tokio::time::timeout(net.context.knobs.timeout, command.send(&net, at));
                sent.await.unwrap_or_else(|_| Err(Status::deadline_exceeded("no answer")))
            };
            let mut outcome = attempt().await;
            for _ in 1..ATTEMPTS {
                if outcome.as_ref().is_err_and(|it| it.message().contains("unhealthy cluster")) {
                    tokio::time::sleep(Duration::from_secs(1)).await;
                    outcome = attempt().await;
                }
            }
            let told = outcome.as_ref().map_or_else(Status::message, |()| "done");
            net.context.log_event(&format!("{} answers the command: {told}", name(at)));
            result.set(Some(outcome.is_ok()));
        });
        answer
    }

    /// Sends the request of `etcdctl member update` to a machine.
    pub(super) fn send_update(&self, at: usize, id: NodeId, url: String) {
        let net = WorldNet::of_clients(&self.context);
        let request = pb::MemberUpdateRequest { id: id.0, peer_ur_ls: vec![url] };
        self.scheduler.spawn_client(async move {
            let Ok(connection) = Connection::open(&net, at).await else { return };
            let result =
                ClusterClient::with_origin(connection, origin()).member_update(request).await;
            if result.is_ok() {
                net.context.on_cue(Cue::Update, at);
            }
            net.context.log_event(if result.is_ok() {
                "the member is updated"
            } else {
                "the update fails"
            });
        });
    }

    /// Sends a request of `etcdctl autopilot recover` to a machine.
    pub(super) fn request_recovery(&self, at: usize, path: &'static str, body: String) {
        let net = WorldNet::of_clients(&self.context);
        // The operator's names are right.
        let address = net.context.addresses.borrow().of(at);
        self.scheduler.spawn_client(async move {
            match post(&net, &format!("{address}:{PEERS}"), path, &body).await {
                Ok(true) => net.context.on_cue(Cue::Recovery, at),
                Ok(false) => net.context.log_event(&format!("{} refuses the recovery", name(at))),
                Err(_) => {}
            }
        });
    }
}

impl MemberCommand {
    async fn send(&self, net: &WorldNet, at: usize) -> Result<(), Status> {
        let connection = Connection::open(net, at).await;
        let connection = connection.map_err(|_| Status::unavailable("no connection"))?;
        let mut cluster = ClusterClient::with_origin(connection.clone(), origin());
        let is_learner = matches!(self, MemberCommand::AddLearner(_));
        match self.clone() {
            MemberCommand::Add(url) | MemberCommand::AddLearner(url) => {
                let request = pb::MemberAddRequest { peer_ur_ls: vec![url], is_learner };
                cluster.member_add(request).await.map(drop)
            }
            MemberCommand::Promote(NodeId(id)) => {
                cluster.member_promote(pb::MemberPromoteRequest { id }).await.map(drop)
            }
            MemberCommand::Remove(NodeId(id)) => {
                cluster.member_remove(pb::MemberRemoveRequest { id }).await.map(drop)
            }
            MemberCommand::Update(NodeId(id), url) => {
                let request = pb::MemberUpdateRequest { id, peer_ur_ls: vec![url] };
                cluster.member_update(request).await.map(drop)
            }
            MemberCommand::MoveLeader(NodeId(target_id)) => {
                let mut maintenance = MaintenanceClient::with_origin(connection, origin());
                maintenance.move_leader(pb::MoveLeaderRequest { target_id }).await.map(drop)
            }
        }
    }
}

/// Returns whether the request is accepted.
async fn post(net: &WorldNet, place: &str, path: &str, body: &str) -> io::Result<bool> {
    let mut stream = net.connect(place).await?;
    let head = format!("POST {path} HTTP/1.1\r\nhost: {place}\r\ncontent-length: {}", body.len());
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await?;
    let mut status = [0; 12];
    stream.read_exact(&mut status).await?;
    Ok(status.ends_with(b"202"))
}
