//! Clients that read and write. Each has one pending operation, at any member, with a deadline. Failed
//! reads, and requests that no member has received, are retried at another member.

use super::{Connection, Testbed, refusal, send_call};
use crate::clients::client_model::ClientModel;
use crate::judge::availability::{CallKind, CallRecord};
use crate::run::history::{Call, Outcome};
use keel_core::Instant;
use keel_tools::redirects::is_unsent;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::{sleep, timeout};
use tonic::{Code, Status};

/// Successful operations that each client must have in the quiescent phase.
pub(crate) const QUIET_SUCCESSES: u64 = 3;
/// Pause between two attempts.
const BACKOFF: Duration = Duration::from_millis(50);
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
    model: ClientModel,
    connections: BTreeMap<usize, Connection>,
    /// The member that the pending operation has tried last.
    member: usize,
    successes: Rc<Cell<u64>>,
}

impl<T: Testbed> LoadClient<T> {
    pub(crate) fn new(testbed: T, number: usize) -> LoadClient<T> {
        let model = ClientModel::new(testbed.knobs().seed, number as u64);
        let (connections, successes) = (BTreeMap::new(), Rc::default());
        LoadClient { testbed, number, model, connections, member: 0, successes }
    }

    /// The counter of its successful operations in the quiescent phase.
    pub(crate) fn successes(&self) -> Rc<Cell<u64>> {
        Rc::clone(&self.successes)
    }

    /// Runs one operation after the other, until it has its [`QUIET_SUCCESSES`].
    pub(crate) async fn run(mut self) {
        while self.successes.get() < QUIET_SUCCESSES {
            let (call, begun) = (self.choose(), self.testbed.now());
            let code = self.perform(&call, begun).await;
            let kind = CallKind::of(&call);
            let member = (!self.testbed.is_balanced()).then_some(self.member);
            let record = CallRecord { kind, member, begun, ended: self.testbed.now(), code };
            self.testbed.monitor().borrow_mut().on_call(record);
            sleep(self.model.random.span(self.testbed.knobs().think)).await;
        }
    }

    fn choose(&mut self) -> Call {
        let testbed = &self.testbed;
        let number = testbed.history().borrow().0.len();
        let mut lease = testbed.workload().last_lease.get();
        let call = self.model.choose(testbed.knobs(), number, testbed.is_quiescent(), &mut lease);
        testbed.workload().last_lease.set(lease);
        call
    }

    /// Makes a call, as an operation of the history.
    async fn perform(&mut self, call: &Call, begun: Instant) -> Code {
        let operation = self.testbed.history().borrow_mut().begin(self.number, call.clone(), begun);
        let limit = self.testbed.knobs().timeout;
        let (outcome, code) = match timeout(limit, self.send(operation, call)).await {
            Ok(Ok(outcome)) => (outcome, Code::Ok),
            Ok(Err(status)) => (refusal(&status), status.code()),
            Err(_) => {
                self.model.on_timeout(call);
                return Code::DeadlineExceeded;
            }
        };
        self.model.on_response(call, &outcome);
        if let Outcome::Wrote { revision, changed: true } = outcome {
            self.testbed.workload().on_acknowledged(revision, self.testbed.now());
        }
        if code == Code::Ok && self.testbed.is_quiescent() {
            self.successes.update(|count| count + 1);
        }
        self.testbed.on_outcome(operation, outcome);
        code
    }

    /// Tries members until one of them responds. A write that may have happened is not retried here.
    async fn send(&mut self, operation: usize, call: &Call) -> Result<Outcome, Status> {
        let is_read = matches!(call, Call::Get { .. } | Call::SerializableGet { .. });
        let deadline = tokio::time::Instant::now() + self.testbed.knobs().timeout;
        let mut redirections = 0;
        self.member = self.any_member();
        loop {
            if let Some(connection) = self.connection().await {
                self.testbed.on_send(operation, self.member);
                match send_call(connection, call, deadline - tokio::time::Instant::now()).await {
                    // A balancer has made its own retries.
                    response if self.testbed.is_balanced() => return response,
                    // After GOAWAY, gRPC sends it over another connection.
                    Err(status) if is_unsent(&status) => continue,
                    Err(status) if status.message() == NEVER_SENT => {
                        redirections += 1;
                        if redirections == ATTEMPTS_MAX {
                            return Err(status);
                        }
                        self.follow_redirection(redirections).await;
                        continue;
                    }
                    Err(status) if is_read && status.code() == Code::Unavailable => {}
                    response => return response,
                }
            }
            sleep(BACKOFF).await;
            self.member = self.any_member();
        }
    }

    fn any_member(&mut self) -> usize {
        *self.model.random.pick(&self.testbed.endpoints_of(self.number))
    }

    /// Like Go's client, it takes the next endpoint, and pauses once it has tried a majority.
    async fn follow_redirection(&mut self, attempt: usize) {
        self.member = self.testbed.endpoint_after(self.number, self.member);
        if attempt.is_multiple_of(self.testbed.endpoints_of(self.number).len() / 2 + 1) {
            sleep(GO_BACKOFF).await;
        }
    }

    async fn connection(&mut self) -> Option<Connection> {
        if !self.connections.get(&self.member).is_some_and(Connection::is_open) {
            let connection = Connection::open(&self.testbed, self.member).await.ok()?;
            self.connections.insert(self.member, connection.like_go());
        }
        self.connections.get(&self.member).cloned()
    }
}
