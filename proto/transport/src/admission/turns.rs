//! Turns for long work on a shard. One begins each time that the shard has looked at its sockets and run its
//! other tasks. So a small request or a heartbeat waits for one turn, however many large reads there are.
//!
//! A turn is not held and not returned: a call that is not polled, because its client does not read, delays
//! nobody.

use super::waiters::Waiters;
use super::{Account, Grant, Outcome, Resource, Stage};
use keel_core::mvcc::{KvView, ViewMark};
use keel_core::steps::Steps;
use keel_host::{Host, yield_now, yield_to_sockets};
use std::sync::Arc;
use tokio::sync::mpsc;
use tonic::Status;

/// The steps of the core in one turn: about a millisecond.
const STEPS_PER_TURN: usize = 4;

/// The turns of one shard; clones share them.
#[derive(Clone, Debug)]
pub(super) struct Turns {
    waiters: Arc<Waiters<(), ()>>,
    /// Tells the shard's task that somebody waits.
    bell: mpsc::Sender<()>,
}

impl Turns {
    /// Gives turns on the thread of this host, on which this is called.
    pub(super) fn run_by(host: &impl Host) -> Turns {
        let (bell, mut rung) = mpsc::channel(1);
        let turns = Turns { waiters: Arc::default(), bell };
        let waiters = Arc::clone(&turns.waiters);
        host.spawn(async move {
            while rung.recv().await.is_some() {
                while waiters.grant_first(|()| Some(())) {
                    yield_to_sockets().await;
                }
            }
        });
        turns
    }
}

impl Account {
    /// Waits for a turn.
    pub async fn turn(&self) {
        let Some(turns) = self.0.as_ref().and_then(|account| account.turns.as_ref()) else {
            return yield_now().await;
        };
        let entered = |has_others| {
            if has_others {
                self.count_held_back(Resource::Time, Outcome::Waited);
            }
            // If the bell is full, it rings already.
            let _ = turns.bell.try_send(());
        };
        turns.waiters.wait((self.flow(), 1), (), entered).await;
    }

    /// Reads a view in turns, with the memory that this asks for. Returns the result, and what it still holds.
    ///
    /// Waiters with a view each could keep all that was ever written. So a read that has to wait is dropped, and
    /// begins again from a view that they share.
    pub async fn read<T>(
        &self,
        mut view: KvView,
        begin: impl Fn(&KvView, ViewMark) -> Steps<T>,
    ) -> Result<(T, Grant), Status> {
        let (mark, mut memory) = (view.mark(), self.enter(Stage::Response));
        loop {
            let reserved = memory.bytes();
            let needed = match self.run(begin(&view, mark), &mut memory).await {
                Ok(result) => return Ok((result, memory)),
                Err(needed) => needed,
            };
            self.check_size(needed)?;
            let shared = self.keep(view);
            memory.set(0);
            // Doubled, or a transaction could begin again for each of its lists.
            memory.resize(needed.max(2 * reserved).min(self.budget().unwrap_or(needed))).await;
            view = shared.get()?;
        }
    }

    /// Runs steps until they end, or fails with the bytes that they need and cannot have now.
    async fn run<T>(&self, mut steps: Steps<T>, memory: &mut Grant) -> Result<T, usize> {
        loop {
            self.turn().await;
            for _ in 0..STEPS_PER_TURN {
                let (result, needed) = (steps.step(), steps.memory());
                let is_too_large = self.budget().is_some_and(|budget| needed > budget);
                if is_too_large || !memory.try_grow_to(needed) {
                    return Err(needed);
                }
                if let Some(result) = result {
                    memory.set(needed);
                    return Ok(result);
                }
            }
        }
    }
}
