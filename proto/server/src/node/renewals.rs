//! Batches renewals of leases: all that arrive before the driver's next turn go to the node as one input.
//!
//! ```text
//!   first renewal ── opens the batch, and queues one call ──► driver ── closes it ──► Input::RenewAll
//!   later ones ───── join it
//! ```
//!
//! No renewal waits for others. Each is spared a ticket, a channel and a place in the driver's queue, which
//! together cost more than the renewal.

use futures_util::FutureExt;
use futures_util::future::{Map, Shared};
use keel_core::{LeaseId, Refusal, Reply};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};
use tokio::sync::oneshot::{self, error::RecvError};

type NodeReply = Result<Reply, Refusal>;
type ToTtls = fn(Result<NodeReply, RecvError>) -> Arc<[i64]>;
/// The time to live of each lease of a batch; empty if the node has renewed none.
type Ttls = Shared<Map<oneshot::Receiver<NodeReply>, ToTtls>>;

/// The batch that the driver has not taken yet, if there is one. Clones share it.
#[derive(Clone, Debug, Default)]
pub struct RenewalQueue(Arc<Mutex<Option<OpenBatch>>>);

#[derive(Debug)]
struct OpenBatch {
    leases: Vec<LeaseId>,
    ttls: Ttls,
}

impl RenewalQueue {
    /// Adds a lease to the batch. A new batch is passed to `announce`, which queues its call, and returns
    /// whether it could.
    pub(super) fn join(
        &self,
        lease: LeaseId,
        announce: impl FnOnce(oneshot::Sender<NodeReply>) -> bool,
    ) -> Option<BatchedRenewal> {
        let mut open = self.lock();
        if open.is_none() {
            let (answer, reply) = oneshot::channel();
            let ttls = reply.map(into_ttls as ToTtls).shared();
            *open = announce(answer).then(|| OpenBatch { leases: Vec::new(), ttls });
        }
        let OpenBatch { leases, ttls } = open.as_mut()?;
        leases.push(lease);
        Some(BatchedRenewal { ttls: ttls.clone(), at: leases.len() - 1 })
    }

    /// Takes the leases of the batch. The next renewal opens another one.
    pub(super) fn close(&self) -> Vec<LeaseId> {
        self.lock().take().expect("each batch has one call").leases
    }

    fn lock(&self) -> MutexGuard<'_, Option<OpenBatch>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn into_ttls(reply: Result<NodeReply, RecvError>) -> Arc<[i64]> {
    match reply {
        Ok(Ok(Reply::RenewAll(ttls))) => ttls.into(),
        Ok(Ok(other)) => unreachable!("renewals are answered with {other:?}"),
        Ok(Err(_)) | Err(_) => Arc::default(),
    }
}

/// A lease in a batch. Resolves to its time to live, or to `None` if the node could not renew it at once:
/// then it needs a request of its own, which waits if it has to, or gets the reason.
#[derive(Debug)]
pub(crate) struct BatchedRenewal {
    ttls: Ttls,
    at: usize,
}

impl Future for BatchedRenewal {
    type Output = Option<i64>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<i64>> {
        let ttls = ready!(self.ttls.poll_unpin(cx));
        Poll::Ready(ttls.get(self.at).copied().filter(|ttl| *ttl > 0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A queue, and the channels of the batches that were announced.
    #[derive(Default)]
    struct Announced {
        queue: RenewalQueue,
        answers: Vec<oneshot::Sender<NodeReply>>,
    }

    impl Announced {
        fn join(&mut self, lease: i64) -> BatchedRenewal {
            let announce = |answer| {
                self.answers.push(answer);
                true
            };
            self.queue.join(LeaseId(lease), announce).expect("there is room")
        }

        fn answer(&mut self, reply: NodeReply) {
            self.answers.remove(0).send(reply).expect("renewals wait for it");
        }
    }

    #[test]
    fn each_renewal_gets_its_own_result_of_its_own_batch() {
        let mut node = Announced::default();
        let first = [7, 8, 9].map(|lease| node.join(lease));
        assert_eq!(node.queue.close(), [7, 8, 9].map(LeaseId));
        let mut late = node.join(7);
        assert_eq!(node.answers.len(), 2, "one call for each batch");

        node.answer(Ok(Reply::RenewAll(vec![70, 0, 90])));
        assert_eq!(first.map(FutureExt::now_or_never), [Some(70), None, Some(90)].map(Some));
        assert_eq!((&mut late).now_or_never(), None, "the node has not seen it");
        assert_eq!(node.queue.close(), [LeaseId(7)]);
        node.answer(Ok(Reply::RenewAll(vec![71])));
        assert_eq!(late.now_or_never(), Some(Some(71)));
    }

    #[test]
    fn a_batch_that_is_refused_or_dropped_renews_nothing() {
        let mut node = Announced::default();
        let refused = node.join(7);
        node.queue.close();
        node.answer(Err(Refusal::NotPrimary));
        let dropped = node.join(7);
        node.answers.clear();
        assert_eq!([refused, dropped].map(FutureExt::now_or_never), [Some(None); 2]);
    }

    #[test]
    fn a_batch_whose_call_found_no_room_is_not_joined() {
        let mut node = Announced::default();
        assert!(node.queue.join(LeaseId(7), |_| false).is_none());
        drop(node.join(8));
        assert_eq!((node.queue.close(), node.answers.len()), (vec![LeaseId(8)], 1));
    }
}
