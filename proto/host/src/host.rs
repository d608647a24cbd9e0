//! What a runtime lends to the server: connections, time and tasks.

use crate::Time;
use crate::tls::Connector;
use hyper::rt::{Executor, Read, Write};
use std::io;
use std::net::SocketAddr;
use std::pin::Pin;
use tokio::sync::oneshot;

/// A runtime, as seen from a task on one of its threads. Its futures stay on that thread.
pub trait Host: Clone + 'static {
    /// An outgoing connection.
    type Stream: Read + Write + Unpin + 'static;
    /// The runtime's clock.
    type Time: Time;

    /// The runtime's clock.
    fn time(&self) -> &Self::Time;

    /// Secures outgoing connections with TLS, if set.
    fn tls(&self) -> Option<&Connector>;

    /// The same host with another TLS connector.
    #[must_use]
    fn with_tls(self, tls: Option<Connector>) -> Self;

    /// Connects to `host:port`, or to the path of a Unix socket, which has a slash.
    ///
    /// # Errors
    ///
    /// The system's error.
    fn connect(&self, to: &str) -> impl Future<Output = io::Result<Self::Stream>>;

    /// Resolves a `host:port`.
    ///
    /// # Errors
    ///
    /// The host is unknown.
    fn look_up(&self, place: &str) -> impl Future<Output = io::Result<SocketAddr>>;

    /// Spawns a task on the same thread. Its output is dropped: a caller that needs a result passes
    /// a channel.
    fn spawn(&self, task: impl Future<Output: 'static> + 'static) {
        self.spawn_boxed(Box::pin(task));
    }

    /// The same for a task in a box.
    fn spawn_boxed<T: 'static>(&self, task: BoxedTask<T>);

    /// Spawns a task that ends when the returned guard is dropped.
    fn spawn_guarded(&self, task: impl Future<Output = ()> + 'static) -> TaskGuard {
        let (guard, task) = TaskGuard::new(Box::pin(task));
        self.spawn_boxed(task);
        guard
    }
}

/// A task whose type is hidden. An executor's code would be compiled anew for each type, and the server has
/// dozens.
pub type BoxedTask<T = ()> = Pin<Box<dyn Future<Output = T>>>;

/// Ends its task when it is dropped.
#[derive(Debug)]
pub struct TaskGuard(oneshot::Sender<()>);

impl TaskGuard {
    /// A guard, and its task, which is still to be spawned.
    pub fn new(task: BoxedTask) -> (TaskGuard, BoxedTask) {
        let (guard, gone) = oneshot::channel();
        let task = async move {
            tokio::select! {
                biased;
                _ = gone => {}
                () = task => {}
            }
        };
        (TaskGuard(guard), Box::pin(task))
    }

    /// Waits until the task has ended.
    pub async fn ended(mut self) {
        self.0.closed().await;
    }
}

/// Spawns hyper's tasks on the thread of their connection.
#[derive(Clone, Copy, Debug)]
pub struct Spawner<H>(pub H);

// The host inside is never pinned.
impl<H> Unpin for Spawner<H> {}

impl<H: Host, F> Executor<F> for Spawner<H>
where
    F: Future<Output: 'static> + 'static,
{
    fn execute(&self, future: F) {
        self.0.spawn(future);
    }
}
