//! Turns for long work on a shard. One begins each time that the shard has looked at its sockets and run its
//! other tasks. So a small request or a heartbeat waits for one turn, however many large reads there are.
//!
//! A turn is not held and not returned: a call that is not polled, because its client does not read, delays
//! nobody.

use super::waiters::Waiters;
use super::{Account, Grant, Outcome, Overloaded, Resource, Stage};
use keel_core::steps::Steps;
use keel_host::{Host, yield_now, yield_to_sockets};
use std::sync::Arc;
use tokio::sync::mpsc;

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
                while waiters.grant(1, |()| Some(())) > 0 {
                    yield_to_sockets().await;
                }
            }
        });
        turns
    }
}

impl Account {
    /// Waits for a turn.
    pub(crate) async fn turn(&self) {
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

    /// Runs work of the core in turns, with the memory that it asks for. Returns its result, and what that
    /// still holds.
    pub(crate) async fn run<T>(&self, mut steps: Steps<T>) -> Result<(T, Grant), Overloaded> {
        let mut memory = self.enter(Stage::Response);
        loop {
            self.turn().await;
            for _ in 0..STEPS_PER_TURN {
                let result = steps.step();
                self.check_size(steps.memory())?;
                memory.resize(steps.memory()).await;
                if let Some(result) = result {
                    return Ok((result, memory));
                }
            }
        }
    }
}
