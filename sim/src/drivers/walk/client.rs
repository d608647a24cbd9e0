//! Clients that read and write. Each has one pending operation, at any member, until a response
//! comes or the timeout expires. Then it sends another operation, or retries.

use super::WalkEvent;
use super::environment::Environment;
use super::members::Members;
use crate::clients::client_model::ClientModel;
use crate::judge::availability::{CallKind, CallRecord};
use crate::language::{CoveragePoint, Knobs};
use crate::machine::random::Random;
use crate::run::history::{Call, History, Operation, Outcome};
use keel_core::command::Command;
use keel_core::{Entry, Instant, LeaseId, Payload};
use std::time::Duration;
use tonic::Code;

/// Successful operations that each client must have in the quiescent phase.
const QUIET_SUCCESSES: u64 = 3;

pub(super) struct Clients {
    all: Vec<WalkClient>,
    history: History,
    next_lease: i64,
}

struct WalkClient {
    model: ClientModel,
    /// Its pending operation.
    pending_operation: Option<usize>,
    /// The member to which it was sent.
    member: usize,
    /// The deadline of that operation.
    operation_deadline: Instant,
    /// Whether a check of the deadline is scheduled. There is only one at a time, since most of
    /// them find that the operation was finished long ago.
    has_deadline_check: bool,
    /// Successful operations in the quiescent phase.
    successes: u64,
}

impl WalkClient {
    fn new(seed: u64, number: u64) -> WalkClient {
        let (waits, gives_up, looks, successes) = (None, Instant(0), false, 0);
        WalkClient {
            model: ClientModel::new(seed, number),
            pending_operation: waits,
            member: 0,
            operation_deadline: gives_up,
            has_deadline_check: looks,
            successes,
        }
    }
}

impl Clients {
    pub(super) fn new(knobs: &Knobs) -> Clients {
        let all = (0..knobs.clients).map(|number| WalkClient::new(knobs.seed, number)).collect();
        Clients { all, history: History::default(), next_lease: 1 }
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    /// Starts a client's next operation.
    pub(super) fn start_operation(
        &mut self,
        client: usize,
        members: &Members,
        env: &mut Environment,
    ) {
        if env.is_quiet() && self.all[client].successes >= QUIET_SUCCESSES {
            return;
        }
        let number = self.history.0.len();
        let model = &mut self.all[client].model;
        let call = model.choose(env.knobs(), number, env.is_quiet(), &mut self.next_lease);
        let operation = self.history.begin(client, call, env.now());
        // Like a real one, the client has no connection to a member that does not run.
        let mut serving = members.serving(env);
        serving.retain(|at| members[*at].running_process.is_some());
        let mine = &mut self.all[client];
        mine.pending_operation = Some(operation);
        // If no member serves, the request goes to the first one and fails.
        let member = if serving.is_empty() { 0 } else { *mine.model.random.pick(&serving) };
        mine.member = member;
        let takes = self.client_delay(client, env);
        env.schedule_after(takes, WalkEvent::Request { client, operation, member });
        let mine = &mut self.all[client];
        mine.operation_deadline = env.now().after(env.knobs().timeout);
        self.schedule_deadline_check(client, env);
    }

    /// A response reaches a client, which may have given up.
    pub(super) fn on_client_response(
        &mut self,
        client: usize,
        operation: usize,
        outcome: Outcome,
        code: Code,
        env: &mut Environment,
    ) {
        env.mark(operation as u64);
        let Some(mine) = self.all.get_mut(client) else {
            return self.history.end(operation, env.now(), outcome);
        };
        if mine.pending_operation != Some(operation) {
            return;
        }
        mine.pending_operation = None;
        mine.model.on_response(&self.history.0[operation].call, &outcome);
        if matches!(outcome, Outcome::Refused { .. }) {
            env.count_reached(CoveragePoint::Refused);
        }
        let mine = &mut self.all[client];
        if env.is_quiet() && !matches!(outcome, Outcome::Refused { .. }) {
            mine.successes += 1;
        }
        self.history.end(operation, env.now(), outcome);
        self.end_operation(client, operation, code, env);
    }

    /// Schedules a check of a client's deadline, unless one is scheduled.
    fn schedule_deadline_check(&mut self, client: usize, env: &mut Environment) {
        let mine = &mut self.all[client];
        if mine.pending_operation.is_some()
            && !std::mem::replace(&mut mine.has_deadline_check, true)
        {
            let then = mine.operation_deadline;
            env.schedule_at(then, WalkEvent::CheckDeadline { client });
        }
    }

    /// Checks a client's deadline, and gives up an expired operation. It may have happened, or may
    /// still happen.
    pub(super) fn check_deadline(&mut self, client: usize, env: &mut Environment) {
        let mine = &mut self.all[client];
        mine.has_deadline_check = false;
        if let Some(operation) =
            mine.pending_operation.take_if(|_| mine.operation_deadline <= env.now())
        {
            mine.model.on_timeout(&self.history.0[operation].call);
            return self.end_operation(client, operation, Code::DeadlineExceeded, env);
        }
        self.schedule_deadline_check(client, env);
    }

    /// Counts an operation, and schedules the client's next one.
    fn end_operation(
        &mut self,
        client: usize,
        operation: usize,
        code: Code,
        env: &mut Environment,
    ) {
        let Operation { call, begun, .. } = &self.history.0[operation];
        let (kind, member) = (CallKind::of(call), Some(self.all[client].member));
        env.on_call(CallRecord { kind, member, begun: *begun, ended: env.now(), code });
        let think = env.knobs().think;
        let takes = self.all[client].model.random.span(think);
        env.schedule_after(takes, WalkEvent::Act { client });
    }

    /// The delay between a client and a member.
    pub(super) fn client_delay(&mut self, client: usize, env: &Environment) -> Duration {
        let delay = env.knobs().delay;
        match self.all.get_mut(client) {
            Some(client) => client.model.random.span(delay),
            None => delay,
        }
    }
}

/// The history.
impl Clients {
    pub(super) fn history(&self) -> &History {
        &self.history
    }

    pub(super) fn into_history(self) -> History {
        self.history
    }

    /// Begins an operation of the plan itself, which is not a client: `usize::MAX` stands for it.
    pub(super) fn begin_unowned(&mut self, call: Call, now: Instant) -> usize {
        self.history.begin(usize::MAX, call, now)
    }

    /// The attempts to grant or renew a lease, with the time that each has got.
    pub(super) fn renewals(
        &self,
        lease: LeaseId,
    ) -> impl Iterator<Item = (&Operation, Option<Duration>)> {
        let is_about = move |it: &&Operation| matches!(it.call, Call::Grant { lease: id, .. } | Call::Renew { lease: id } if id == lease);
        self.history.0.iter().filter(is_about).map(|operation| match operation.end {
            Some((_, Outcome::Lease { ttl: ttl @ 1.. })) => {
                (operation, Some(Duration::from_secs(ttl.unsigned_abs())))
            }
            _ => (operation, None),
        })
    }

    /// Whether each client has been served in the quiescent phase; the error says which has not.
    pub(super) fn check_served(&self) -> Result<(), String> {
        for (at, client) in self.all.iter().enumerate() {
            if client.successes < QUIET_SUCCESSES {
                return Err(format!(
                    "client {at} is not served: it waits for {:?}",
                    client.pending_operation
                ));
            }
        }
        Ok(())
    }
}

/// Keep-alives at the moments that random clients seldom meet: at a leader that is deposed and does
/// not know it, and while a lease's checkpoint is on its way.
impl Clients {
    /// Renews the newest lease at each member that leads an earlier term than another one, for as
    /// long as there is one: clients stay with their member.
    pub(super) fn renew_at_deposed_leaders(&mut self, members: &Members, env: &mut Environment) {
        let status = |at: usize| Some(members[at].running_process.as_ref()?.node.status());
        let all = (0..members.len()).filter_map(|at| Some((at, status(at)?)));
        let mut leaders: Vec<_> = all.filter(|(_, status)| status.leader == status.id).collect();
        leaders.sort_by_key(|(_, status)| status.term);
        leaders.pop();
        if leaders.is_empty() || env.is_quiet() || env.knobs().leases == 0 {
            return;
        }
        for (at, _) in leaders {
            self.renew_at(at, LeaseId(self.next_lease), env);
        }
        env.schedule_after(env.knobs().tick * 2, WalkEvent::RenewAtDeposed);
    }

    /// Renews some of the leases whose checkpoints a member writes.
    pub(super) fn renew_beside_checkpoints(
        &mut self,
        at: usize,
        entries: &[Entry],
        random: &mut Random,
        env: &mut Environment,
    ) {
        for entry in entries {
            if let Payload::Command(proposal) = &entry.payload
                && let Command::Checkpoint(leases) = &*proposal.command
                && let Some((lease, 1..)) = leases.first()
                && lease.0 > 0
                && !env.is_quiet()
                && random.happens(300)
            {
                self.renew_at(at, *lease, env);
            }
        }
    }

    fn renew_at(&mut self, member: usize, lease: LeaseId, env: &mut Environment) {
        let operation = self.begin_unowned(Call::Renew { lease }, env.now());
        env.schedule_at(env.now(), WalkEvent::Request { client: usize::MAX, operation, member });
    }
}
