//! Calls on any thread that wait for something, in a fair order.

use super::lock;
use super::queue::{FairQueue, Flow, Place};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::oneshot;

type Queue<R, G> = FairQueue<(R, oneshot::Sender<G>)>;

/// Those who wait with a request `R` for a grant `G`.
#[derive(Debug)]
pub(super) struct Waiters<R, G> {
    queue: Mutex<Queue<R, G>>,
    /// Where the last search of a long queue has stopped.
    cursor: Mutex<Place>,
    /// Spares those who return something the lock. They do that before they look here, and a waiter tries
    /// again after it has entered, so one of the two finds the other.
    has_any: AtomicBool,
}

/// Takes a call out of the queue when it is dropped.
struct Entered<'a, R, G>(&'a Waiters<R, G>, Place);

impl<R, G> Default for Waiters<R, G> {
    fn default() -> Waiters<R, G> {
        Waiters {
            queue: Mutex::default(),
            cursor: Mutex::default(),
            has_any: AtomicBool::new(false),
        }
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

    /// Grants the first request, if `decide` has a grant for it. Returns whether it had.
    pub(super) fn grant_first(&self, decide: impl FnOnce(&R) -> Option<G>) -> bool {
        self.serve(|queue| {
            let first = queue.iter().next();
            Vec::from_iter(first.and_then(|(place, (request, _))| Some((place, decide(request)?))))
        })
    }

    /// Grants the requests for which `decide` has a grant. It passes over at most `misses` others at the front, and
    /// as many from where the last search has stopped. So the cost does not grow with the queue, and requests that
    /// stay at the front do not hide the rest.
    pub(super) fn grant(&self, misses: usize, mut decide: impl FnMut(&R) -> Option<G>) {
        self.serve(|queue| {
            let mut decided = Vec::new();
            let mut search_after = |start| {
                let mut missed = 0;
                queue.after(start).find_map(|(place, (request, _))| {
                    match decide(request) {
                        Some(grant) => decided.push((place, grant)),
                        None => missed += 1,
                    }
                    (missed == misses).then_some(place)
                })
            };
            if let Some(front_end) = search_after(Place::default()) {
                let mut cursor = lock(&self.cursor);
                *cursor = search_after(front_end.max(*cursor)).unwrap_or_default();
            }
            decided
        });
    }

    /// Hands out the grants that `choose` makes under the lock. Returns whether there were any.
    fn serve(&self, choose: impl FnOnce(&Queue<R, G>) -> Vec<(Place, G)>) -> bool {
        if !self.has_any() {
            return false;
        }
        let served: Vec<_> = self.change(|queue| {
            let chosen = choose(queue).into_iter();
            chosen.filter_map(|(place, grant)| Some((queue.serve(place)?, grant))).collect()
        });
        let has_served = !served.is_empty();
        // Outside of the lock: a grant that nobody takes is returned.
        served.into_iter().for_each(|((_, waiter), grant)| drop(waiter.send(grant)));
        has_served
    }

    fn change<T>(&self, change: impl FnOnce(&mut Queue<R, G>) -> T) -> T {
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

#[cfg(test)]
mod tests {
    use super::*;
    use keel_host::fixed::now;

    #[test]
    fn a_search_costs_the_same_in_any_queue_and_repeated_ones_reach_its_end() {
        for len in [100, 1000] {
            let waiters = Waiters::default();
            let wait = |nth| Box::pin(waiters.wait((Flow::default(), 1), nth, drop));
            let mut calls: Vec<_> = (0..len).map(wait).collect();
            assert!(calls.iter_mut().all(|call| now(call).is_none()));
            for _ in 0..len / 10 {
                let mut visited = Vec::new();
                waiters.grant(10, |nth| {
                    visited.push(*nth);
                    (*nth == len - 1).then_some(())
                });
                assert!(visited[0] == 0 && visited.len() <= 20, "{visited:?}");
            }
            assert!(now(&mut calls[len - 1]).is_some());
        }
    }
}
