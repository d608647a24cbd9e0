//! Clients that read and write. Each call goes to any member, and has a deadline. Failed reads, and requests that no
//! member has received, are retried at another member.

use super::channel::{BACKOFF, Subchannels};
use super::{Connection, Testbed, call_on_schedule, refusal, send_call};
use crate::clients::client_model::{ClientModel, QUIET_SUCCESSES, interval};
use crate::judge::availability::CallKind;
use crate::machine::random::Random;
use crate::run::history::{Call, Outcome};
use keel_core::Instant;
use keel_tools::redirects::is_unsent;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{sleep, timeout_at};
use tonic::{Code, Status};

/// The error after which Go's client repeats any call, how often it tries, and its pause.
const NEVER_SENT: &str = "there is no connection available";
const ATTEMPTS_MAX: usize = 100;
const GO_BACKOFF: Duration = Duration::from_millis(25);

/// What the clients of a run share.
#[derive(Default)]
pub(crate) struct Workload {
    last_lease: Cell<i64>,
    /// Each acknowledged revision that was the newest so far, with its time.
    acknowledged: RefCell<Vec<(i64, Instant)>>,
}

impl Workload {
    /// The ids of leases up to this one are taken.
    pub(crate) fn skip_leases(&self, last: i64) {
        self.last_lease.set(last);
    }

    /// A write that changed a key was acknowledged.
    pub(crate) fn on_acknowledged(&self, revision: i64, now: Instant) {
        let mut acknowledged = self.acknowledged.borrow_mut();
        if acknowledged.last().is_none_or(|(newest, _)| revision > *newest) {
            acknowledged.push((revision, now));
        }
    }

    /// When the first write after this revision was acknowledged.
    pub(super) fn first_acknowledged_after(&self, revision: i64) -> Option<Instant> {
        let acknowledged = self.acknowledged.borrow();
        let first = acknowledged.partition_point(|(written, _)| *written <= revision);
        acknowledged.get(first).map(|(_, at)| *at)
    }
}

/// One of a scenario's `clients`.
pub(crate) struct LoadClient<T> {
    testbed: T,
    number: usize,
    model: RefCell<ClientModel>,
    channels: Rc<Subchannels<T>>,
    successes: Rc<Cell<u64>>,
}

/// A call on its way.
struct Attempt<'a> {
    operation: usize,
    call: &'a Call,
    deadline: tokio::time::Instant,
    /// The member that it has tried last.
    member: usize,
}

impl<T: Testbed> LoadClient<T> {
    pub(crate) fn new(testbed: T, number: usize) -> LoadClient<T> {
        let model = RefCell::new(ClientModel::new(testbed.knobs().seed, number as u64));
        let channels = Subchannels::new(testbed.clone());
        LoadClient { testbed, number, model, channels, successes: Rc::default() }
    }

    /// The counter of its successful operations in the quiescent phase.
    pub(crate) fn successes(&self) -> Rc<Cell<u64>> {
        Rc::clone(&self.successes)
    }

    /// Makes the calls of the run, and then one after the other until it has its [`QUIET_SUCCESSES`].
    pub(crate) async fn run(self) {
        let client = Rc::new(self);
        let (testbed, knobs) = (&client.testbed, client.testbed.knobs());
        let schedule = Random::stream(knobs.seed, &format!("schedule {}", client.number));
        testbed.monitor().borrow_mut().begin_schedule();
        call_on_schedule(testbed, schedule, |due| Rc::clone(&client).call(due)).await;
        testbed.monitor().borrow_mut().end_schedule();
        while client.successes.get() < QUIET_SUCCESSES {
            let pause = interval(knobs, &mut client.model.borrow_mut().random);
            sleep(pause).await;
            if testbed.is_quiescent() {
                Rc::clone(&client).call(testbed.now()).await;
            }
        }
    }

    /// Makes the call that was due at this time, as an operation of the history.
    async fn call(self: Rc<Self>, due: Instant) {
        let (testbed, call) = (&self.testbed, self.choose());
        let open = testbed.monitor().borrow_mut().begin_call(CallKind::of(&call), due);
        let operation =
            testbed.history().borrow_mut().begin(self.number, call.clone(), testbed.now());
        testbed.monitor().borrow_mut().identify_call(&open, operation);
        let left = due.after(testbed.knobs().timeout).since(testbed.now());
        let deadline = tokio::time::Instant::now() + left;
        let mut attempt = Attempt { operation, call: &call, deadline, member: self.any_member() };
        let code = match timeout_at(deadline, self.send(&mut attempt)).await {
            Ok(response) => self.on_response(&attempt, response),
            Err(_) => {
                self.model.borrow_mut().on_timeout(&call);
                Code::DeadlineExceeded
            }
        };
        let member = (!testbed.is_balanced()).then_some(attempt.member);
        testbed.monitor().borrow_mut().end_call(open, member, testbed.now(), code);
    }

    fn choose(&self) -> Call {
        let (testbed, mut model) = (&self.testbed, self.model.borrow_mut());
        let number = testbed.history().borrow().0.len();
        let mut lease = testbed.workload().last_lease.get();
        let call = model.choose(testbed.knobs(), number, testbed.is_quiescent(), &mut lease);
        testbed.workload().last_lease.set(lease);
        call
    }

    /// Tries members until one of them responds. A write that may have happened is not retried here.
    async fn send(&self, attempt: &mut Attempt<'_>) -> Result<Outcome, Status> {
        let is_read = matches!(attempt.call, Call::Get { .. } | Call::SerializableGet { .. });
        let mut redirections = 0;
        loop {
            if let Some(connection) = self.connection(attempt) {
                self.testbed.on_send(attempt.operation, attempt.member);
                let left = attempt.deadline - tokio::time::Instant::now();
                match send_call(connection, attempt.call, left).await {
                    // A balancer has made its own retries.
                    response if self.testbed.is_balanced() => return response,
                    // After GOAWAY, gRPC sends it over another connection.
                    Err(status) if is_unsent(&status) => continue,
                    Err(status) if status.message() == NEVER_SENT => {
                        redirections += 1;
                        if redirections == ATTEMPTS_MAX {
                            return Err(status);
                        }
                        self.follow_redirection(attempt, redirections).await;
                        continue;
                    }
                    Err(status) if is_read && status.code() == Code::Unavailable => {}
                    response => return response,
                }
            }
            sleep(BACKOFF).await;
            attempt.member = self.any_member();
        }
    }

    fn on_response(&self, attempt: &Attempt<'_>, response: Result<Outcome, Status>) -> Code {
        let code = response.as_ref().map_or_else(Status::code, |_| Code::Ok);
        let outcome = response.unwrap_or_else(|status| refusal(&status));
        self.model.borrow_mut().on_response(attempt.call, &outcome);
        if let Outcome::Wrote { revision, changed: true } = outcome {
            self.testbed.workload().on_acknowledged(revision, self.testbed.now());
        }
        if code == Code::Ok && self.testbed.is_quiescent() {
            self.successes.update(|count| count + 1);
        }
        self.testbed.on_outcome(attempt.operation, outcome);
        code
    }

    fn any_member(&self) -> usize {
        *self.model.borrow_mut().random.pick(&self.testbed.endpoints_of(self.number))
    }

    /// Like Go's client, it takes the next endpoint, and pauses once it has tried a majority.
    async fn follow_redirection(&self, attempt: &mut Attempt<'_>, redirections: usize) {
        attempt.member = self.testbed.endpoint_after(self.number, attempt.member);
        if redirections.is_multiple_of(self.testbed.endpoints_of(self.number).len() / 2 + 1) {
            sleep(GO_BACKOFF).await;
        }
    }

    /// That to the attempt's member if it is ready, or else to any other one, which becomes its member.
    fn connection(&self, attempt: &mut Attempt<'_>) -> Option<Connection> {
        self.channels.ready(attempt.member).or_else(|| {
            let endpoints = self.testbed.endpoints_of(self.number).into_iter();
            let ready = Vec::from_iter(endpoints.filter(|at| self.channels.ready(*at).is_some()));
            if !ready.is_empty() {
                attempt.member = *self.model.borrow_mut().random.pick(&ready);
            }
            self.channels.ready(attempt.member)
        })
    }
}
