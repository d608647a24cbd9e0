//! The commands that the autopilot asks of an operator.

use super::World;
use super::net::{PEERS, WorldNet};
use crate::clients::grpc::{Connection, origin};
use crate::judge::availability::effects::Cue;
use crate::machine::member::name;
use keel_core::NodeId;
use keel_runtime_tokio::net::Net;
use keel_wire::messages::pb::etcdserverpb as pb;
use pb::cluster_client::ClusterClient;
use std::io;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

impl World {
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

/// Returns whether the request is accepted.
async fn post(net: &WorldNet, place: &str, path: &str, body: &str) -> io::Result<bool> {
    let mut stream = net.connect(place).await?;
    let head = format!("POST {path} HTTP/1.1\r\nhost: {place}\r\ncontent-length: {}", body.len());
    stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).await?;
    let mut status = [0; 12];
    stream.read_exact(&mut status).await?;
    Ok(status.ends_with(b"202"))
}
