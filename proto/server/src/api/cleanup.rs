//! Calls that write a key and then wait: they run to their end even if the client has gone, and
//! delete what they wrote.
//!
//! A call's future is dropped as soon as its client disconnects or its deadline passes. The rest of
//! such a call continues as a task of its own, is told that the client has gone, and is waited for
//! when the member stops.

use futures_util::future::{Either, select};
use keel_core::Refusal;
use keel_host::Host;
use keel_wire::messages::refusal;
use std::convert::Infallible;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use tokio::sync::{OwnedRwLockReadGuard, RwLock, mpsc, oneshot};
use tonic::Status;

/// The work of a call.
type CallWork<T> = Pin<Box<dyn Future<Output = Result<T, Status>> + Send>>;

/// The rest of a call whose client has gone.
type CallCleanup = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Runs the rest of calls whose clients have gone.
#[derive(Clone, Debug)]
pub(super) struct Cleanups {
    cleanup_sender: mpsc::UnboundedSender<CallCleanup>,
    /// Read-locked by each call until it has ended.
    open: Arc<RwLock<()>>,
}

impl Cleanups {
    /// Without a task to run them: the rest of calls is dropped.
    pub(super) fn none() -> Cleanups {
        Cleanups { cleanup_sender: mpsc::unbounded_channel().0, open: Arc::default() }
    }

    /// Runs them on the thread of this host, on which this is called.
    pub(super) fn run_by<H: Host>(host: &H) -> Cleanups {
        let (rests, mut left) = mpsc::unbounded_channel::<CallCleanup>();
        let runner = host.clone();
        host.spawn(async move {
            while let Some(rest) = left.recv().await {
                runner.spawn(rest);
            }
        });
        Cleanups { cleanup_sender: rests, open: Arc::default() }
    }

    /// Starts a call that ends by itself soon after it is told that its client has gone.
    pub(super) fn run_to_completion<T, F>(&self, work: impl FnOnce(Caller) -> F) -> AttendedCall<T>
    where
        T: Send + 'static,
        F: Future<Output = Result<T, Status>> + Send + 'static,
    {
        let (caller, here) = oneshot::channel();
        let work: CallWork<T> = Box::pin(work(Caller(caller)));
        let open = Arc::clone(&self.open).try_read_owned().ok();
        AttendedCall {
            work: Some(work),
            caller_guard: Some(here),
            open,
            cleanup_sender: self.cleanup_sender.clone(),
        }
    }

    /// Runs work that other calls wait for as a task, since a call is not polled while its client does not read.
    /// It ends with its call.
    pub(super) async fn run_as_task<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, Status>> + Send + 'static,
    ) -> Result<T, Status> {
        let (mut caller, result) = oneshot::channel();
        let task = async move {
            let end = match select(pin!(caller.closed()), pin!(work)).await {
                Either::Left(_) => return,
                Either::Right((end, _)) => end,
            };
            let _ = caller.send(end);
        };
        if let Err(without_runner) = self.cleanup_sender.send(Box::pin(task)) {
            without_runner.0.await;
        }
        result.await.map_err(|_| refusal::status(Refusal::Stopped))?
    }

    /// Waits until all calls have ended, except for those that start later.
    pub(super) async fn wait_for_calls(&self) {
        drop(self.open.write().await);
    }
}

/// The client of a call.
#[derive(Debug)]
pub(super) struct Caller(oneshot::Sender<Infallible>);

impl Caller {
    /// Waits until the client has gone.
    pub(super) async fn wait_for_disconnect(&mut self) {
        self.0.closed().await;
    }

    /// Whether the client has gone.
    pub(super) fn is_disconnected(&self) -> bool {
        self.0.is_closed()
    }
}

/// A call whose client still waits for it.
pub(super) struct AttendedCall<T: Send + 'static> {
    work: Option<CallWork<T>>,
    caller_guard: Option<oneshot::Receiver<Infallible>>,
    open: Option<OwnedRwLockReadGuard<()>>,
    cleanup_sender: mpsc::UnboundedSender<CallCleanup>,
}

impl<T: Send + 'static> Future for AttendedCall<T> {
    type Output = Result<T, Status>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        let work = self.work.as_mut().expect("a future that has ended is polled no more");
        let end = ready!(work.as_mut().poll(cx));
        self.work = None;
        Poll::Ready(end)
    }
}

impl<T: Send + 'static> Drop for AttendedCall<T> {
    fn drop(&mut self) {
        self.caller_guard = None;
        if let Some(work) = self.work.take() {
            let open = self.open.take();
            let rest = async move {
                // The result has no receiver.
                let _ = work.await;
                drop(open);
            };
            // After the server has ended nothing runs it.
            let _ = self.cleanup_sender.send(Box::pin(rest));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use std::future::pending;

    #[test]
    fn a_task_ends_while_its_call_is_not_polled_or_when_that_is_dropped() {
        let (cleanup_sender, mut tasks) = mpsc::unbounded_channel();
        let cleanups = Cleanups { cleanup_sender, open: Arc::default() };
        let mut parked = pin!(cleanups.run_as_task(async { Ok(7) }));
        assert!(parked.as_mut().now_or_never().is_none());
        assert!(cleanups.run_as_task::<()>(pending()).now_or_never().is_none());
        for _ in 0..2 {
            assert!(tasks.try_recv().expect("it was sent").now_or_never().is_some());
        }
        assert!(matches!(parked.now_or_never(), Some(Ok(7))));
    }
}
