//! Clients that read and write. In the run each begins its operations on a schedule, at any member, and gives one up
//! when its timeout expires. In the quiescent phase it makes one after the other.

use super::WalkEvent;
use super::environment::Environment;
use super::members::Members;
use crate::clients::client_model::{ClientModel, QUIET_SUCCESSES, interval};
use crate::judge::availability::effects::Cue;
use crate::judge::availability::{CallKind, OpenCall};
use crate::language::{CoveragePoint, Knobs};
use crate::machine::random::Random;
use crate::run::history::{Call, History, Operation, Outcome};
use keel_core::command::Command;
use keel_core::{Entry, Instant, LeaseId, Payload};
use std::collections::BTreeMap;
use std::time::Duration;
use tonic::Code;

const FIRST_PAUSE: Duration = Duration::from_millis(10);

pub(super) struct Clients {
    all: Vec<WalkClient>,
    history: History,
    /// By number, which is also the order of their deadlines.
    pending: BTreeMap<usize, PendingOperation>,
    /// Whether a check of the deadlines is scheduled. There is only one at a time, since most of
    /// them find that the operation was finished long ago.
    has_deadline_check: bool,
    next_lease: i64,
}

struct WalkClient {
    model: ClientModel,
    /// Successful operations in the quiescent phase.
    successes: u64,
}

struct PendingOperation {
    call: OpenCall,
    /// The member to which it was sent.
    member: usize,
    deadline: Instant,
}

impl Clients {
    pub(super) fn new(knobs: &Knobs) -> Clients {
        let client =
            |number| WalkClient { model: ClientModel::new(knobs.seed, number), successes: 0 };
        Clients {
            all: (0..knobs.clients).map(client).collect(),
            history: History::default(),
            pending: BTreeMap::new(),
            has_deadline_check: false,
            next_lease: 1,
        }
    }

    pub(super) fn len(&self) -> usize {
        self.all.len()
    }

    /// Lets each client begin: at the start of the run, and again in the quiescent phase.
    pub(super) fn start(&self, env: &mut Environment) {
        for client in 0..self.all.len() {
            self.schedule_operation(client, FIRST_PAUSE, env);
        }
    }

    fn schedule_operation(&self, client: usize, pause: Duration, env: &mut Environment) {
        let is_due = match env.is_quiet() {
            true => self.all[client].successes < QUIET_SUCCESSES,
            false => env.now().after(pause) < env.end_of_run(),
        };
        if is_due {
            env.schedule_after(pause, WalkEvent::Act { client });
        }
    }

    fn schedule_next_operation(&mut self, client: usize, env: &mut Environment) {
        let pause = interval(env.knobs(), &mut self.all[client].model.random);
        self.schedule_operation(client, pause, env);
    }

    /// Starts a client's next operation.
    pub(super) fn start_operation(
        &mut self,
        client: usize,
        members: &Members,
        env: &mut Environment,
    ) {
        let (number, now) = (self.history.0.len(), env.now());
        let model = &mut self.all[client].model;
        let call = model.choose(env.knobs(), number, env.is_quiet(), &mut self.next_lease);
        // Like a real one, the client has no connection to a member that does not run.
        let mut serving = members.serving(env);
        serving.retain(|at| members[*at].running_process.is_some());
        // If no member serves, the request goes to the first one and fails.
        let member = if serving.is_empty() { 0 } else { *model.random.pick(&serving) };
        let open = env.monitor_mut().begin_call(CallKind::of(&call), now);
        let (operation, deadline) =
            (self.history.begin(client, call, now), now.after(env.knobs().timeout));
        env.monitor_mut().identify_call(&open, operation);
        self.pending.insert(operation, PendingOperation { call: open, member, deadline });
        let takes = self.client_delay(client, env);
        env.schedule_after(takes, WalkEvent::Request { client, operation, member });
        self.schedule_deadline_check(env);
        if !env.is_quiet() {
            self.schedule_next_operation(client, env);
        }
    }

    /// Whether a client still waits for this operation.
    pub(super) fn awaits(&self, operation: usize) -> bool {
        self.pending.contains_key(&operation)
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
            if matches!(self.history.0[operation].call, Call::Compact { .. }) && code == Code::Ok {
                env.on_cue(Cue::Compaction, 0);
            }
            return self.history.end(operation, env.now(), outcome);
        };
        let Some(pending) = self.pending.remove(&operation) else { return };
        mine.model.on_response(&self.history.0[operation].call, &outcome);
        match outcome {
            Outcome::Refused { .. } => env.count_reached(CoveragePoint::Refused),
            _ => mine.successes += u64::from(env.is_quiet()),
        }
        self.history.end(operation, env.now(), outcome);
        self.end_operation(client, pending, code, env);
    }

    /// Schedules a check of the first deadline, unless one is scheduled.
    fn schedule_deadline_check(&mut self, env: &mut Environment) {
        if let Some((_, first)) = self.pending.first_key_value()
            && !std::mem::replace(&mut self.has_deadline_check, true)
        {
            env.schedule_at(first.deadline, WalkEvent::CheckDeadlines);
        }
    }

    /// Gives up the operations that have expired. They may have happened, or may still happen.
    pub(super) fn check_deadlines(&mut self, env: &mut Environment) {
        while let Some(first) =
            self.pending.first_entry().filter(|it| it.get().deadline <= env.now())
        {
            let (operation, pending) = first.remove_entry();
            let Operation { client, call, .. } = &self.history.0[operation];
            self.all[*client].model.on_timeout(call);
            self.end_operation(*client, pending, Code::DeadlineExceeded, env);
        }
        self.has_deadline_check = false;
        self.schedule_deadline_check(env);
    }

    fn end_operation(
        &mut self,
        client: usize,
        pending: PendingOperation,
        code: Code,
        env: &mut Environment,
    ) {
        let now = env.now();
        env.monitor_mut().end_call(pending.call, Some(pending.member), now, code);
        if env.is_quiet() {
            self.schedule_next_operation(client, env);
        }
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
        let unserved = self.all.iter().position(|client| client.successes < QUIET_SUCCESSES);
        unserved.map_or(Ok(()), |at| Err(format!("client {at} is not served")))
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
