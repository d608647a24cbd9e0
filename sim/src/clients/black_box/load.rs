//! The running clients, sessions and watchers, and the verdict on what they have seen.

use super::checks::Evidence;
use super::stores::{FinalStore, check_convergence, read_store};
use super::witness::{self, Witness};
use super::{BlackBox, watcher};
use crate::clients::client_model::QUIET_SUCCESSES;
use crate::clients::grpc::{LoadClient, run_session};
use crate::clients::watch_model::WatchModel;
use crate::language::Knobs;
use crate::machine::member::name;
use crate::run::Violation;
use crate::run::history::History;
use keel_host::BoxedTask;
use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::time::Duration;

/// How long the recovery may take, in election timeouts.
const ELECTIONS: u32 = 20;
/// Additional time for starts, new connections, and the expiry of leases.
const RESERVE: Duration = Duration::from_secs(40);
/// The expiry of longer leases is not awaited.
const LEASE_TTL_MAX: Duration = Duration::from_secs(10);

/// How each part of the load reaches the members.
pub(crate) struct LoadAccess<B> {
    pub(crate) clients: B,
    pub(crate) sessions: B,
    pub(crate) watchers: B,
}

/// What the load has seen so far.
pub(crate) struct BlackBoxLoad {
    witness: Rc<RefCell<Witness>>,
    watchers: Vec<Rc<RefCell<WatchModel>>>,
    /// Each client's successful operations since the faults ended.
    successes: Vec<Rc<Cell<u64>>>,
}

impl BlackBoxLoad {
    /// Returns the load, and its tasks.
    pub(crate) fn new(access: &LoadAccess<impl BlackBox>) -> (BlackBoxLoad, Vec<BoxedTask>) {
        let (knobs, mut tasks) = (access.clients.knobs(), Vec::<BoxedTask>::new());
        let (mut watchers, mut successes) = (Vec::new(), Vec::new());
        let initial = access.clients.initial_revision();
        for number in 0..knobs.sessions as usize {
            tasks.push(Box::pin(run_session(access.sessions.clone(), number)));
        }
        for number in 0..knobs.watchers {
            let model = Rc::new(RefCell::new(WatchModel::new(knobs.seed, number, initial)));
            tasks.push(Box::pin(watcher::run(access.watchers.clone(), Rc::clone(&model))));
            watchers.push(model);
        }
        for number in 0..knobs.clients as usize {
            let client = LoadClient::new(access.clients.clone(), number);
            successes.push(client.successes());
            tasks.push(Box::pin(client.run()));
        }
        let witness = Rc::new(RefCell::new(Witness::after(initial)));
        (BlackBoxLoad { witness, watchers, successes }, tasks)
    }

    /// The tasks that learn the committed history. Their access must pass no fault of the network.
    pub(crate) fn witnesses(&self, access: &impl BlackBox) -> Vec<BoxedTask> {
        let follow = |at| -> BoxedTask {
            Box::pin(witness::follow(access.clone(), at, Rc::clone(&self.witness)))
        };
        (0..access.knobs().machines()).map(follow).collect()
    }

    /// How long after the faults [`recovered_stores`](Self::recovered_stores) may still fail.
    pub(crate) fn recovery_time(knobs: &Knobs) -> Duration {
        let calls = (knobs.timeout + knobs.think * 4) * QUIET_SUCCESSES as u32;
        knobs.election_timeout() * ELECTIONS + RESERVE + calls + knobs.time_for_store()
    }

    /// Each of these members must serve and hold the same data, and each client must have caught up. The error says
    /// what has not recovered yet.
    pub(crate) async fn recovered_stores(
        &self,
        access: &impl BlackBox,
        members: &[usize],
        is_voter: impl Fn(usize) -> bool,
    ) -> Result<Vec<FinalStore>, String> {
        self.check_clients(access.knobs())?;
        let mut stores = Vec::new();
        for &at in members {
            let store = read_store(access, at, is_voter(at)).await;
            stores.push(
                store.map_err(|it| format!("{} does not serve: {}", name(at), it.message()))?,
            );
        }
        check_convergence(&stores, self.witness.borrow().committed.last_revision())?;
        Ok(stores)
    }

    fn check_clients(&self, knobs: &Knobs) -> Result<(), String> {
        if let Some(client) = self.successes.iter().position(|it| it.get() < QUIET_SUCCESSES) {
            return Err(format!("client {client} is not served"));
        }
        let witness = self.witness.borrow();
        let awaits_expiry = knobs.lease_ttl <= LEASE_TTL_MAX && !witness.has_gaps();
        if let Some(key) = witness.committed.leased().filter(|_| awaits_expiry) {
            return Err(format!("{key:?} outlives its lease"));
        }
        for (number, model) in self.watchers.iter().enumerate() {
            if let Some(due) = model.borrow().current_watch.missing_revision(&witness.committed) {
                return Err(format!("watcher {number} has not received revision {due}"));
            }
        }
        Ok(())
    }

    /// Safety comes first, then the recovery.
    pub(crate) fn check(
        &self,
        history: History,
        stores: Result<Vec<FinalStore>, Violation>,
        has_auto_compaction: bool,
    ) -> Result<(), Violation> {
        let evidence = Evidence {
            history,
            witness: &self.witness.borrow(),
            watches: self.watchers.iter().map(|it| it.borrow().current_watch.clone()).collect(),
            stores: stores.as_deref().unwrap_or_default(),
            has_auto_compaction,
        };
        evidence.check()?;
        stores.map(drop)
    }

    /// Whether revisions were compacted before any watch saw them.
    pub(crate) fn has_unseen_revisions(&self) -> bool {
        self.witness.borrow().has_gaps()
    }
}
