//! Calls on any thread that wait for something, in a fair order.

use super::lock;
use super::queue::{FairQueue, Flow, Place};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::oneshot;

/// Those who wait with a request `R` for a grant `G`.
#[derive(Debug)]
pub(super) struct Waiters<R, G> {
    queue: Mutex<FairQueue<(R, oneshot::Sender<G>)>>,
    /// Spares those who return something the lock. They do that before they look here, and a waiter tries
    /// again after it has entered, so one of the two finds the other.
    has_any: AtomicBool,
}

/// Takes a call out of the queue when it is dropped.
struct Entered<'a, R, G>(&'a Waiters<R, G>, Place);

impl<R, G> Default for Waiters<R, G> {
    fn default() -> Waiters<R, G> {
        Waiters { queue: Mutex::default(), has_any: AtomicBool::new(false) }
    }
}

impl<R, G> Waiters<R, G> {
    pub(super) fn has_any(&self) -> bool {
        self.has_any.load(Ordering::SeqCst)
    }

    /// Waits for a grant. `entered` is called once it is in the queue,
    /// and is told whether other connections wait, too.
    pub(super) async fn wait(
        &self,
        (flow, cost): (Flow, usize),
        request: R,
        entered: impl FnOnce(bool),
    ) -> G {
        let (grant, granted) = oneshot::channel();
        let (has_others, place) = self
            .change(|queue| (queue.has_others(&flow), queue.push(flow, cost, (request, grant))));
        let _entered = Entered(self, place);
        entered(has_others);
        granted.await.expect("only a grant or this call takes it out of the queue")
    }

    /// Grants the first `most` requests for which `decide` has a grant. Returns their number.
    pub(super) fn grant(&self, most: usize, mut decide: impl FnMut(&R) -> Option<G>) -> usize {
        let served: Vec<_> = self.change(|queue| {
            let decided =
                queue.iter().filter_map(|(place, (request, _))| Some((place, decide(request)?)));
            let decided: Vec<_> = decided.take(most).collect();
            decided
                .into_iter()
                .filter_map(|(place, grant)| Some((queue.serve(place)?, grant)))
                .collect()
        });
        let count = served.len();
        // Outside of the lock: a grant that nobody takes is returned.
        served.into_iter().for_each(|((_, waiter), grant)| drop(waiter.send(grant)));
        count
    }

    fn change<T>(&self, change: impl FnOnce(&mut FairQueue<(R, oneshot::Sender<G>)>) -> T) -> T {
        let mut queue = lock(&self.queue);
        let result = change(&mut queue);
        self.has_any.store(!queue.is_empty(), Ordering::SeqCst);
        result
    }
}

impl<R, G> Drop for Entered<'_, R, G> {
    fn drop(&mut self) {
        let left = self.0.change(|queue| queue.remove(self.1));
        drop(left);
    }
}
