//! Describes what a recorded member did. Each text names the fields that it shows, and none prints a
//! whole request or response: so no password, hash or token can reach the page.

use crate::page::picture::words::{self, text};
use crate::page::recording::ReplayEnd;
use keel_core::command::{Command, Keys, Op, Put, Refusal};
use keel_core::raft::ChangeStep;
use keel_core::{Input, LeaseId, Note, Order, Reply, Ticket};
use keel_wire::messages::refusal::status;

/// The most operations that are shown of a branch of a transaction.
const OPERATIONS_SHOWN: usize = 2;

/// The request that an input begins.
pub(super) fn request(input: &Input, show_values: bool) -> Option<(Ticket, String)> {
    Some(match input {
        Input::Propose { proposal } => (proposal.ticket, command(&proposal.command, show_values)),
        Input::Read { ticket } => (*ticket, String::from("linearizable reads")),
        Input::Renew { ticket, lease } => (*ticket, format!("renew lease {:016x}", lease.0)),
        Input::RenewAll { ticket, leases } => (*ticket, format!("renew {} leases", leases.len())),
        Input::Defragment { ticket } => (*ticket, String::from("defragment")),
        Input::Admin { ticket, order: Order::MoveLeader { to } } => {
            (*ticket, format!("move the leadership to {to}"))
        }
        Input::Reconfigure { ticket, change, .. } => {
            (*ticket, change.steps.iter().map(change_step).collect::<Vec<_>>().join(", "))
        }
        _ => return None,
    })
}

fn change_step(step: &ChangeStep) -> String {
    match step {
        ChangeStep::AddVoter(id) => format!("add voter {id}"),
        ChangeStep::AddLearner(id) => format!("add learner {id}"),
        ChangeStep::Remove(id) => format!("remove member {id}"),
        ChangeStep::Update(id) => format!("update member {id}"),
    }
}

fn command(command: &Command, show_values: bool) -> String {
    match command {
        Command::Put(request) => put(request, show_values),
        Command::Delete(request) => format!("delete {}", keys(&request.keys)),
        Command::Txn(txn) => {
            let [success, failure] = [&txn.success, &txn.failure].map(|it| branch(it, show_values));
            format!("txn [{success}] else [{failure}]")
        }
        Command::Compact { revision, .. } => format!("compact at {revision}"),
        Command::Grant { lease, ttl } => format!("grant lease {:016x} for {ttl} s", lease.0),
        Command::Revoke { lease } => format!("revoke lease {:016x}", lease.0),
        other => format!("{:?}", other.kind()),
    }
}

fn branch(operations: &[Op], show_values: bool) -> String {
    let shown = operations.iter().take(OPERATIONS_SHOWN).map(|operation| match operation {
        Op::Put(request) => put(request, show_values),
        Op::Delete(request) => format!("delete {}", keys(&request.keys)),
        Op::Range(request) => format!("get {}", keys(&request.keys)),
        Op::Txn(_) => String::from("txn"),
    });
    let more = operations.len().saturating_sub(OPERATIONS_SHOWN);
    shown.chain((more > 0).then(|| format!("{more} more"))).collect::<Vec<_>>().join("; ")
}

fn put(Put { key, value, lease, .. }: &Put, show_values: bool) -> String {
    let value = words::value(value, show_values);
    match *lease {
        LeaseId::NONE => format!("put {} = {value}", text(key)),
        LeaseId(lease) => format!("put {} = {value}, lease {lease:016x}", text(key)),
    }
}

fn keys(keys: &Keys) -> String {
    match keys {
        Keys::One(key) => text(key),
        Keys::Span { from, to } => format!("from {} to {}", text(from), text(to)),
        Keys::From(from) => format!("from {}", text(from)),
        Keys::All => String::from("all keys"),
    }
}

/// A response, or the error that the client saw.
pub(super) fn result(reply: &Result<Reply, Refusal>) -> String {
    match reply {
        Ok(Reply::Put(put)) => format!("done at revision {}", put.revision),
        Ok(Reply::Delete(it)) => format!("deleted {} at revision {}", it.deleted, it.revision),
        Ok(Reply::Txn(txn)) => {
            let compared = if txn.succeeded { "held" } else { "failed" };
            format!("the comparison {compared}, at revision {}", txn.revision)
        }
        Ok(Reply::Point(view) | Reply::Large { view, .. }) => {
            format!("done at revision {}", view.kv.revision())
        }
        Ok(_) => String::from("done"),
        Err(refusal) => format!("refused: {}", status(*refusal).message()),
    }
}

pub(super) fn note(note: &Note) -> Option<String> {
    Some(match note {
        Note::LeaseExpired { lease } => format!("lets lease {:016x} expire", lease.0),
        Note::CompactionScheduled { revision } => format!("compacts at revision {revision}"),
        Note::AlarmRaised { member, kind } => format!("raises the alarm {kind:?} of {member}"),
        Note::AlarmDisarmed { member, kind } => format!("disarms the alarm {kind:?} of {member}"),
        Note::StateInstalled { from, index } => {
            format!("installs a snapshot of {from} at index {}", index.0)
        }
        Note::RemovedSelf => String::from("is removed from the cluster"),
        Note::LogLost { last, .. } => format!("has lost its log after index {}", last.0),
        _ => return None,
    })
}

/// Why a process's lane ends, unless the window does.
pub(super) fn ending(end: &ReplayEnd, is_at_rest: bool, show_values: bool) -> Option<String> {
    Some(String::from(match end {
        ReplayEnd::Reached => return None,
        ReplayEnd::Complete if is_at_rest => "it stopped",
        ReplayEnd::Complete => "it was killed, or its recording ends here",
        ReplayEnd::Diverged(_) | ReplayEnd::Panic { went_on: true, .. } => {
            "its replay diverges here"
        }
        ReplayEnd::Panic { replayed: panic, .. } | ReplayEnd::Elsewhere { recorded: panic } => {
            // The first line is the place in the source.
            let place = panic.lines().next().unwrap_or_default().trim_end_matches(':');
            if show_values { panic } else { place }
        }
    }))
}
