//! Sends the membership changes by which a member replaces its id (core/src/membership/startup/join.rs).

use crate::member::autopilot::PeerHost;
use crate::member::config::Config;
use crate::peer::headers::PeerIdentity;
use http::{HeaderValue, Method, StatusCode, header};
use keel_core::membership::startup::RejoinProposal;
use keel_core::raft::{Body, ChangeStep, Message};
use keel_core::{Payload, Term, Ticket};
use keel_host::http1::{Connection, full};
use keel_host::{Host, Logger, Time};
use keel_wire::messages::{convert, members, raft};
use std::io;
use std::time::Duration;

/// etcd holds a proposal for as long as it has no leader.
const PROPOSAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Hands a change to a peer, and gives the cluster a moment to commit it. Only its member list tells whether it has.
pub(super) async fn propose(
    host: &PeerHost,
    config: &Config,
    proposal: &RejoinProposal,
    logger: &Logger,
) -> Result<(), String> {
    let RejoinProposal { me: (id, me), step, peer: (_, peer), .. } = proposal;
    let context = match step {
        ChangeStep::Remove(old) => {
            let fields = [
                ("old-member-id", old.to_string().into()),
                ("new-member-id", id.to_string().into()),
            ];
            logger.warn("this member has lost its files, and asks for a new id", &fields);
            String::new()
        }
        _ => members::member_json(*id, me),
    };
    let (bytes, change) = convert::change(Ticket::default(), *step, &context);
    let body = Body::Propose { payloads: vec![Payload::Change { bytes, change }] };
    let (message, mut failure) = (Message { term: Term::default(), body }, String::new());
    for url in &peer.peer_urls {
        let posted =
            host.time().within(PROPOSAL_TIMEOUT, post(host, url, proposal, &message)).await;
        failure = match posted.map_err(io::Error::from).flatten() {
            Ok(StatusCode::NO_CONTENT) => {
                host.time().sleep(config.node.heartbeat * 2).await;
                return Ok(());
            }
            Ok(StatusCode::FORBIDDEN) => format!(
                "{url} refuses this member's new id: if it was removed, empty the data directory"
            ),
            Ok(status) => format!("{url} refuses the membership change: {status}"),
            Err(why) => format!("{url} does not take the membership change: {why}"),
        };
    }
    Err(failure)
}

async fn post(
    host: &PeerHost,
    url: &str,
    proposal: &RejoinProposal,
    message: &Message,
) -> io::Result<StatusCode> {
    let RejoinProposal { cluster, me: (member, _), peer: (peer, _), .. } = *proposal;
    // With its URLs, the peer would keep a link to a sender that is no member.
    let me = PeerIdentity { cluster, member, peer_urls: [].into() };
    let mut headers = me.request_headers(peer);
    headers.insert(header::CONTENT_TYPE, HeaderValue::from_static("application/protobuf"));
    let (mut connection, body) =
        (Connection::open(host, url).await?, full(raft::bytes(member, peer, message)));
    Ok(connection.send(Method::POST, raft::path(message), headers, body).await?.status())
}
