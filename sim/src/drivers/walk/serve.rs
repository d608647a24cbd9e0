//! Converts clients' requests into inputs of a node, and its replies into responses. Log entries
//! have etcd's format, as in production.

use super::member::Process;
use super::users::read_by_client;
use super::{Walk, WalkEvent, member_index};
use crate::clients::client_model::is_transient;
use crate::clients::requests::{both, swap};
use crate::judge::availability::effects::Cue;
use crate::machine::membership::MembershipChange;
use crate::run::Violation;
use crate::run::history::{Call, Outcome};
use bytes::Bytes;
use keel_core::command::{OpReply, Refusal, cost};
use keel_core::limits::REQUEST_BYTES_MAX;
use keel_core::store::auth::Identity;
use keel_core::store::mvcc::{self, record};
use keel_core::watch::{HubInput, StreamId};
use keel_core::{
    EntryKind, Index, Input, Instant, NodeId, Order, Payload, Proposal, RawEntry, Reply, Term,
    Ticket,
};
use keel_wire::messages::convert::{decode_entry, propose};
use keel_wire::messages::refusal::status;
use keel_wire::messages::wire::etcdserverpb as pb;
use prost::Message;
use std::sync::Arc;
use std::time::Duration;
use tonic::Code;

/// Two members that take each other for the leader must not stop the time.
const FORWARDING_MIN: Duration = Duration::from_micros(100);

/// The sender of a request.
#[derive(Clone, Copy, Debug)]
pub(super) enum Requester {
    /// A client, with the number of its operation.
    Client(usize, usize),
    /// A read with any options.
    AnyRead,
    /// The check of the ways.
    Sample,
    /// The plan itself.
    Plan,
    /// An action that takes effect if this member accepts the request.
    Action(Cue),
    /// A change of the membership, of this member.
    Change(MembershipChange, usize),
    /// The member's own archiver.
    Archiver,
}

/// A request without a reply.
#[derive(Clone, Debug)]
pub(super) struct PendingRequest {
    pub(super) requester: Requester,
    /// When the request was made.
    pub(super) since: Instant,
}

impl Walk {
    /// A client's request reaches a member.
    pub(super) fn request(
        &mut self,
        client: usize,
        operation: usize,
        at: usize,
    ) -> Result<(), Violation> {
        let member = &self.members[at];
        if member.running_process.is_none() || member.hidden {
            return Ok(());
        }
        if member.suspended_until > self.env.now() {
            let still = member.suspended_until;
            self.env.schedule_at(still, WalkEvent::Request { client, operation, member: at });
            return Ok(());
        }
        let ticket = self.env.ticket();
        let call = self.clients.history().0[operation].call.clone();
        if let Call::SerializableGet { key } = &call {
            let view = self.members[at].running_process.as_ref().expect("it lives").node.view();
            let reply = read_by_client(view, key, &self.env);
            self.answer(client, operation, reply);
            return Ok(());
        }
        let input = match call {
            // As a server does with the keep-alives of one turn.
            Call::Renew { lease } if operation.is_multiple_of(3) => {
                Input::RenewAll { ticket, leases: vec![lease] }
            }
            _ => input(ticket, &call, self.members.caller(at, &self.env)),
        };
        self.submit_request(at, ticket, Requester::Client(client, operation), input)
    }

    /// Steps a member with an input that gets a reply.
    pub(super) fn submit_request(
        &mut self,
        at: usize,
        ticket: Ticket,
        whose: Requester,
        input: Input,
    ) -> Result<(), Violation> {
        let asked = PendingRequest { requester: whose, since: self.env.now() };
        let life =
            self.members[at].running_process.as_mut().expect("requests only reach running members");
        life.pending_requests.add_request(ticket, asked);
        if let Input::Propose { proposal } = &input {
            life.space.largest_cost = life.space.largest_cost.max(cost(&proposal.command));
        }
        self.step_member(at, Some(input))
    }

    /// Proposes a request at a member, on behalf of a user. Returns its ticket, unless the member does
    /// not run or the request is too large.
    pub(super) fn propose_as(
        &mut self,
        at: usize,
        user: &str,
        request: pb::InternalRaftRequest,
    ) -> Result<Option<Ticket>, Violation> {
        if self.members[at].running_process.is_none() {
            return Ok(None);
        }
        let ticket = self.env.ticket();
        let Some(proposal) = proposal(ticket, request, self.members.identity(at, user)) else {
            return Ok(None);
        };
        self.submit_request(at, ticket, Requester::Plan, Input::Propose { proposal })?;
        Ok(Some(ticket))
    }

    /// A client gives up its request, unless it is answered.
    pub(super) fn cancel_request(&mut self, at: usize, ticket: Ticket) -> Result<(), Violation> {
        let Some(life) = &mut self.members[at].running_process else { return Ok(()) };
        if life.pending_requests.complete_request(ticket).is_err() {
            return Ok(());
        }
        life.canceled.insert(ticket);
        self.step_member(at, Some(Input::Forget { ticket }))
    }

    /// Handles a node's reply. Each ticket gets exactly one.
    pub(super) fn reply(
        &mut self,
        at: usize,
        life: &mut Process,
        ticket: Ticket,
        reply: Result<Reply, Refusal>,
    ) -> Result<(), Violation> {
        if life.canceled.remove(&ticket) {
            return Ok(());
        }
        let asked = life.pending_requests.complete_request(ticket)?;
        // As a server does, it reads the response to a large write from the state after it.
        let reply = reply.map(Reply::into_whole);
        match (asked.requester, reply) {
            // A server passes a renewal on to its leader, and goes on asking while the client waits.
            (Requester::Client(client, operation), Err(Refusal::NotPrimary))
                if self.clients.awaits(operation) =>
            {
                let leader = Some(life.node.status().leader)
                    .filter(|id| *id != NodeId::NONE)
                    .map(member_index);
                let (member, pause) =
                    match leader.filter(|it| *it != at && self.bus.can_reach(at, *it)) {
                        Some(leader) => (leader, self.env.knobs().delay.max(FORWARDING_MIN)),
                        None => (at, self.env.knobs().tick),
                    };
                self.env.schedule_after(pause, WalkEvent::Request { client, operation, member });
            }
            (Requester::Client(client, operation), reply) => {
                let call = self.clients.history().0[operation].call.clone();
                let reply = match (reply, &call) {
                    (Ok(Reply::Point(view)), Call::Get { key }) => {
                        read_by_client(view, key, &self.env)
                    }
                    (reply, _) => reply,
                };
                self.answer(client, operation, reply);
            }
            (Requester::Archiver, reply) => {
                if let Some(archiver) = &mut life.archiver {
                    archiver.on_reply(self.env.now(), reply, life.node.status().applied);
                }
            }
            (Requester::Action(cue), Ok(_)) => self.env.on_cue(cue, at),
            (Requester::Change(wish, member), Ok(_)) => self.changed(wish, member),
            (Requester::Sample, Ok(Reply::Export(state))) => {
                self.sampler.on_sample(state, &self.oracle, &mut self.env)?
            }
            (Requester::AnyRead, Ok(Reply::Point(view))) => self.read_anything(at, &view)?,
            (Requester::Action(_) | Requester::Change(..), Err(_))
            | (Requester::Plan | Requester::AnyRead | Requester::Sample, _) => {}
        }
        Ok(())
    }

    fn answer(&mut self, client: usize, operation: usize, reply: Result<Reply, Refusal>) {
        let code = reply.as_ref().map_or_else(|refusal| status(*refusal).code(), |_| Code::Ok);
        let outcome = outcome(&self.clients.history().0[operation].call, reply);
        let takes = self.clients.client_delay(client, &self.env);
        self.env.schedule_after(takes, WalkEvent::Answer { client, operation, outcome, code });
    }

    /// Opens a new stream at any running member if a watcher's stream is broken.
    pub(super) fn check_stream(&mut self, number: usize) -> Result<(), Violation> {
        let serving = self.members.serving(&self.env);
        let input = self.watchers.look(number, &serving, &self.members, &mut self.env);
        let keeps_stream = self.watchers.has_stream(number);
        if let Some((at, input)) = input {
            self.step_hub(at, input)?;
        }
        if keeps_stream || serving.is_empty() {
            return Ok(());
        }
        match self.watchers.open_stream(number, &serving, &self.members, &mut self.env) {
            // In one turn: after it the member may be busy, and take no input.
            Some(new) => self.with_hub(new.member(), |hub, clock| new.create(hub, clock)),
            None => Ok(()),
        }
    }

    /// A watcher has read a response, so its stream may send as many bytes again.
    pub(super) fn on_response_read(
        &mut self,
        watcher: usize,
        stream: StreamId,
        bytes: usize,
    ) -> Result<(), Violation> {
        let Some(at) = self.watchers.member_of(watcher, stream, &self.members) else {
            return Ok(());
        };
        let still = self.members[at].suspended_until;
        if still > self.env.now() {
            // The connection buffers it until the process continues.
            self.env.schedule_at(still, WalkEvent::ResponseRead { watcher, stream, bytes });
            return Ok(());
        }
        self.step_hub(at, HubInput::Credit { stream, bytes })
    }

    /// Asks any member for its state.
    pub(super) fn take_sample(&mut self, is_first: bool) -> Result<(), Violation> {
        let awake = self.members.awake_members(&self.env);
        let Some(at) = self.sampler.choose(is_first, &awake) else { return Ok(()) };
        let ticket = self.env.ticket();
        self.submit_request(
            at,
            ticket,
            Requester::Sample,
            Input::Admin { ticket, order: Order::Export },
        )
    }
}

/// Converts a call into a node's input, on behalf of a user.
fn input(ticket: Ticket, call: &Call, by: Option<Identity>) -> Input {
    let mut request = pb::InternalRaftRequest::default();
    let text = |text: &str| Bytes::copy_from_slice(text.as_bytes());
    match call {
        Call::Get { .. } | Call::SerializableGet { .. } => return Input::Read { ticket },
        Call::Renew { lease } => return Input::Renew { ticket, lease: *lease },
        Call::Put { key, value, lease } => {
            let (key, value, lease) = (text(key), text(value), lease.0);
            request.put = Some(pb::PutRequest { key, value, lease, ..Default::default() });
        }
        Call::Delete { key } => {
            request.delete_range =
                Some(pb::DeleteRangeRequest { key: text(key), ..Default::default() });
        }
        Call::CompareAndSwap { key, from, to } => {
            request.txn = Some(swap(key, from.as_deref(), to))
        }
        Call::PutBoth { key, value, other, past } => {
            request.txn = Some(both(key, value, other, *past))
        }
        Call::Grant { lease, ttl } => {
            request.lease_grant = Some(pb::LeaseGrantRequest { id: lease.0, ttl: *ttl });
        }
        Call::Compact { revision } => {
            request.compaction =
                Some(pb::CompactionRequest { revision: *revision, physical: false });
        }
    }
    Input::Propose { proposal: proposal(ticket, request, by).expect("it is small") }
}

/// A request that is committed through the log and changes nothing.
pub(super) fn alarms(ticket: Ticket) -> Input {
    let request =
        pb::InternalRaftRequest { alarm: Some(pb::AlarmRequest::default()), ..Default::default() };
    let proposal = proposal(ticket, request, None).expect("it is small");
    Input::Propose { proposal }
}

/// The proposal of a valid request; `None` if it is too large.
pub(super) fn proposal(
    ticket: Ticket,
    request: pb::InternalRaftRequest,
    by: Option<Identity>,
) -> Option<Proposal> {
    let (kind, bytes) = (EntryKind::Normal, request.encode_to_vec().into());
    let entry = decode_entry(RawEntry { term: Term(0), index: Index(0), kind, bytes });
    let Ok(Payload::Command(parsed)) = entry.map(|entry| entry.payload) else {
        panic!("{request:?} is not valid");
    };
    propose(ticket, Arc::unwrap_or_clone(parsed.command), request, by, REQUEST_BYTES_MAX).ok()
}

/// Converts a node's reply into the outcome that the client sees.
fn outcome(call: &Call, reply: Result<Reply, Refusal>) -> Outcome {
    let wrote = |revision, changed| Outcome::Wrote { revision, changed };
    match (reply, call) {
        (Err(refusal), _) => {
            let passes = is_transient(status(refusal).code());
            Outcome::Refused { why: format!("{refusal:?}"), passes }
        }
        (Ok(Reply::Point(view)), Call::Get { key } | Call::SerializableGet { key }) => {
            read(&view.kv, key)
        }
        (Ok(Reply::Put(put)), _) => wrote(put.revision, true),
        (Ok(Reply::Delete(delete)), _) => wrote(delete.revision, delete.deleted > 0),
        (Ok(Reply::Txn(txn)), _) => match txn.replies.first() {
            Some(OpReply::Range(range)) => Outcome::Read {
                revision: txn.revision,
                found: range.records.first().map(|record| found(record)),
            },
            _ => wrote(txn.revision, true),
        },
        (Ok(Reply::Grant { ttl, .. } | Reply::Renew { ttl, .. }), _) => Outcome::Lease { ttl },
        (Ok(Reply::RenewAll(ttls)), _) => Outcome::Lease { ttl: ttls[0] },
        (Ok(_), _) => Outcome::Done,
    }
}

/// The value of a key in a view.
fn read(view: &mvcc::KvView, key: &str) -> Outcome {
    let found = view.get(key.as_bytes()).map(|record| found(&record));
    Outcome::Read { revision: view.revision(), found }
}

fn found(bytes: &[u8]) -> (String, i64) {
    let fields = record::fields(bytes);
    (String::from_utf8_lossy(fields.value).into_owned(), fields.modified)
}
