//! Turns for long work on a shard. One begins each time that the shard has looked at its sockets and run its
//! other tasks. So a small request or a heartbeat waits for one turn, however many large reads there are.
//!
//! A turn is not held and not returned: a call that is not polled, because its client does not read, delays
//! nobody. For the same reason large responses share a budget of bytes, which each look refills. With one each, all
//! that had waited for their clients could send at once. As many waiting responses go on as that budget has pieces.

use super::waiters::Waiters;
use super::{Account, Grant, Outcome, Resource, Stage};
use keel_core::basics::steps::Steps;
use keel_core::store::mvcc::{KvView, ViewMark};
use keel_host::{Host, yield_now, yield_to_sockets};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use tokio::sync::mpsc;
use tonic::Status;

/// The steps of the core in one turn: about a millisecond.
const STEPS_PER_TURN: usize = 4;

/// The size of a piece of a large response. A shorter one counts as much, since it may have passed over many keys.
pub const PIECE_BYTES: usize = 32 * 1024;

/// What a large response is made of. Each kind has a budget, so that watches keep pace beside any number of lists.
#[derive(Clone, Copy, Debug)]
pub enum OutputKind {
    Stored,
    /// Events that are still in memory.
    Live,
}

/// What the large responses of one kind may send between two looks.
#[derive(Debug)]
struct OutputBudget {
    bytes: usize,
    /// The bytes since the last look.
    spent: AtomicUsize,
    waiters: Waiters<(), ()>,
}

impl OutputBudget {
    /// Its bytes take about a millisecond with TLS. With fewer, a list crawls beside many writers. Live events are
    /// only copied, and a stream needs its whole window between two batches of writes.
    fn of(kind: OutputKind) -> OutputBudget {
        let bytes = match kind {
            OutputKind::Stored => 512 * 1024,
            OutputKind::Live => 1024 * 1024,
        };
        OutputBudget { bytes, spent: AtomicUsize::new(0), waiters: Waiters::default() }
    }

    fn take_piece(&self) -> Option<()> {
        let take = |spent| (spent < self.bytes).then_some(spent + PIECE_BYTES);
        self.spent.try_update(Relaxed, Relaxed, take).ok().map(drop)
    }

    /// Those who wait get the new bytes first, or the others could take all of them each time.
    fn refill(&self) {
        self.spent.store(0, Relaxed);
        while self.waiters.grant_first(|()| self.take_piece()) {}
    }
}

/// The turns of one shard; clones share them.
#[derive(Clone, Debug)]
pub(super) struct Turns {
    waiters: Arc<Waiters<(), ()>>,
    /// Tells the shard's task that somebody waits.
    bell: mpsc::Sender<()>,
    /// By [`OutputKind`].
    output: Arc<[OutputBudget; 2]>,
}

impl Turns {
    /// Gives turns on the thread of this host, on which this is called.
    pub(super) fn run_by(host: &impl Host) -> Turns {
        let (turns, task) = Turns::with_task();
        host.spawn(task);
        turns
    }

    fn with_task() -> (Turns, impl Future<Output = ()>) {
        let (bell, mut rung) = mpsc::channel(1);
        let output = Arc::new([OutputKind::Stored, OutputKind::Live].map(OutputBudget::of));
        let turns = Turns { waiters: Arc::default(), bell, output };
        let (waiters, output) = (Arc::clone(&turns.waiters), Arc::clone(&turns.output));
        let task = async move {
            while rung.recv().await.is_some() {
                while waiters.grant_first(|()| Some(()))
                    || output.iter().any(|budget| budget.waiters.has_any())
                {
                    yield_to_sockets().await;
                    output.iter().for_each(OutputBudget::refill);
                }
            }
        };
        (turns, task)
    }
}

impl Account {
    /// Waits for a turn.
    pub async fn turn(&self) {
        match self.turns() {
            Some(turns) => self.wait_among(&turns.waiters, turns).await,
            None => yield_now().await,
        }
    }

    /// Waits until the shard may encode another piece of a large response, and counts it.
    pub async fn take_output_piece(&self, kind: OutputKind) {
        let Some(turns) = self.turns() else { return };
        let budget = &turns.output[kind as usize];
        if budget.take_piece().is_none() {
            self.wait_among(&budget.waiters, turns).await;
        }
    }

    /// Counts the bytes by which that piece has turned out longer than [`PIECE_BYTES`].
    pub fn count_output_piece(&self, kind: OutputKind, len: usize) {
        if let Some(turns) = self.turns() {
            turns.output[kind as usize].spent.fetch_add(len.saturating_sub(PIECE_BYTES), Relaxed);
        }
    }

    async fn wait_among(&self, waiters: &Waiters<(), ()>, turns: &Turns) {
        let entered = |has_others| {
            if has_others {
                self.count_held_back(Resource::Time, Outcome::Waited);
            }
            // If the bell is full, it rings already.
            let _ = turns.bell.try_send(());
        };
        waiters.wait((self.flow(), 1), (), entered).await;
    }

    fn turns(&self) -> Option<&Turns> {
        self.0.as_ref()?.turns.as_ref()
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

#[cfg(test)]
mod tests {
    use super::*;
    use crate::admission::Admission;
    use keel_core::basics::Rng;
    use keel_host::fixed::now;
    use std::cell::Cell;

    #[test]
    fn short_responses_use_the_whole_budget_of_each_look() {
        let (turns, task) = Turns::with_task();
        let admission = Admission { turns: Some(turns), ..Admission::new(1 << 30, None) };
        let respond = async |nth| {
            let account = admission.open(&format!("watcher:{nth}"));
            for _piece in 0..2 {
                account.take_output_piece(OutputKind::Live).await;
            }
        };
        let mut responses: Vec<_> = (0..500).map(|nth| Box::pin(respond(nth))).collect();
        let (mut task, mut looks) = (Box::pin(task), 0);
        while !responses.is_empty() {
            responses.retain_mut(|response| now(response).is_none());
            assert!(now(&mut task).is_none());
            looks += 1;
        }
        // 1,000 pieces are 32 budgets. Each time the task begins anew, it looks before it refills.
        assert!((32..=36).contains(&looks), "{looks} looks");
    }

    #[test]
    fn responses_share_one_budget_between_two_looks_and_none_starves() {
        for count in [1, 40, 400] {
            let (turns, task) = Turns::with_task();
            let admission = Admission { turns: Some(turns), ..Admission::new(1 << 30, None) };
            let sent = vec![Cell::new(0); count];
            let respond = async |sent: &Cell<usize>| {
                let account = admission.open("client:1");
                loop {
                    account.take_output_piece(OutputKind::Stored).await;
                    sent.update(|bytes| bytes + PIECE_BYTES);
                    yield_now().await;
                }
            };
            let mut responses: Vec<_> = sent.iter().map(|sent| Box::pin(respond(sent))).collect();
            let (mut task, mut rng, total) =
                (Box::pin(task), Rng::new(1), || sent.iter().map(Cell::get).sum::<usize>());
            for _look in 0..100 + count {
                let before = total();
                for response in &mut responses {
                    // Its client takes some pieces, or none.
                    (0..rng.below(20)).for_each(|_| assert!(now(&mut *response).is_none()));
                }
                assert!(
                    total() - before
                        <= OutputBudget::of(OutputKind::Stored).bytes + 4 * PIECE_BYTES,
                    "{count} responses send {}",
                    total() - before
                );
                assert!(
                    now(admission.open("watcher:1").take_output_piece(OutputKind::Live)).is_some()
                );
                assert!(now(&mut task).is_none());
            }
            assert!(sent.iter().all(|bytes| bytes.get() > 0), "one of {count} starves");
        }
    }
}
