//! Runs the tasks of a shard that does no I/O through a ring.
//!
//! An executor of glommio always has three rings, with buffers registered in each. The kernel charges those to the
//! user's locked memory, which many shards would exhaust. The reactor knows which tasks are woken, so it polls them.

use super::tasks::TaskEntry;
use super::{EVENTS_MAX, Reactor};
use keel_host::BoxedTask;
use std::cell::{Cell, RefCell};
use std::fmt;
use std::rc::Rc;
use std::task::{Context, Waker};

/// The tasks that are not running at the moment, each at its key.
#[derive(Default)]
pub(super) struct OwnTasks(RefCell<Vec<Option<OwnTask>>>);

struct OwnTask {
    future: BoxedTask,
    waker: Waker,
    entry: TaskEntry,
}

/// The calling thread's reactor, if it runs the tasks itself.
pub(crate) struct Ringless(Rc<Reactor>);

impl Ringless {
    pub(crate) fn current() -> Option<Ringless> {
        Reactor::current().filter(|reactor| reactor.is_ringless.get()).map(Ringless)
    }

    /// Runs `main` to its end, and then drops the other tasks.
    pub(crate) fn run<T: 'static>(
        reactor: Rc<Reactor>,
        main: impl Future<Output = T> + 'static,
    ) -> T {
        reactor.is_ringless.set(true);
        let shard = Ringless(reactor);
        let result = Rc::new(Cell::new(None));
        let place = Rc::clone(&result);
        shard.spawn(Box::pin(async move { place.set(Some(main.await)) }));
        let (mut events, mut woken) = (Vec::with_capacity(EVENTS_MAX), Vec::new());
        loop {
            if let Some(result) = result.take() {
                shard.drop_tasks();
                return result;
            }
            let may_sleep = shard.0.tasks.prepare_sleep();
            if may_sleep || shard.0.tasks.is_look_due() {
                shard.0.look(&mut events, may_sleep);
            }
            shard.0.tasks.take_woken(&mut woken);
            woken.drain(..).filter_map(|key| shard.take(key)).for_each(|task| shard.poll(task));
        }
    }

    /// Spawns a task, and polls it at once.
    pub(crate) fn spawn(&self, future: BoxedTask) {
        self.poll(self.new_task(future));
    }

    /// Spawns a task behind those that are ready.
    pub(crate) fn spawn_later(&self, future: BoxedTask) {
        let task = self.new_task(future);
        task.waker.wake_by_ref();
        self.put(task);
    }

    fn new_task(&self, future: BoxedTask) -> OwnTask {
        let entry = TaskEntry::new(Rc::clone(&self.0), Waker::noop().clone());
        OwnTask { future, waker: entry.waker(), entry }
    }

    fn poll(&self, mut task: OwnTask) {
        task.entry.begin_poll();
        if task.future.as_mut().poll(&mut Context::from_waker(&task.waker)).is_pending() {
            self.put(task);
        }
    }

    fn put(&self, task: OwnTask) {
        let (mut tasks, key) = (self.0.own_tasks.0.borrow_mut(), task.entry.key());
        if tasks.len() <= key {
            tasks.resize_with(key + 1, || None);
        }
        tasks[key] = Some(task);
    }

    /// `None` if the task has ended since it was woken.
    fn take(&self, key: usize) -> Option<OwnTask> {
        self.0.own_tasks.0.borrow_mut().get_mut(key)?.take()
    }

    /// The tasks hold the reactor that holds them, and may spawn others as they are dropped.
    fn drop_tasks(&self) {
        while !self.0.own_tasks.0.take().is_empty() {}
    }
}

impl fmt::Debug for OwnTasks {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OwnTasks").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use crate::executor::{block_on_without_rings, spawn_detached, spawn_later};
    use crate::net::{Ring, RingListener};
    use keel_host::{Host, Time, yield_now};
    use keel_server::Listener;
    use std::cell::RefCell;
    use std::rc::Rc;
    use std::thread;
    use std::time::Duration;
    use tokio::sync::{mpsc, oneshot};

    fn run<T: 'static>(test: impl Future<Output = T> + 'static) -> T {
        block_on_without_rings(test).expect("there are descriptors")
    }

    #[test]
    fn tasks_begin_at_once_or_in_turn_and_end_with_the_shard() {
        let order = Rc::new(RefCell::new(Vec::new()));
        let (held, mut dropped) = oneshot::channel::<()>();
        let shared = Rc::clone(&order);
        run(async move {
            let note = |number| {
                let order = Rc::clone(&shared);
                Box::pin(async move { order.borrow_mut().push(number) })
            };
            spawn_later(note(3));
            spawn_later(note(4));
            spawn_detached(note(1));
            note(2).await;
            spawn_detached(Box::pin(async move {
                let _held = held;
                std::future::pending::<()>().await;
            }));
        });
        assert_eq!(*order.borrow(), [1, 2, 3, 4]);
        assert_eq!(dropped.try_recv(), Err(oneshot::error::TryRecvError::Closed));
    }

    #[test]
    fn sockets_timers_and_threads_wake_an_idle_or_busy_shard() {
        for is_busy in [false, true] {
            let (ping, mut pings) = mpsc::unbounded_channel();
            let (pong, mut pongs) = mpsc::unbounded_channel();
            let echo = async move {
                while let Some(round) = pings.recv().await {
                    pong.send(round).expect("the other side waits");
                }
            };
            let echo = thread::spawn(|| run(echo));
            run(async move {
                let ring = Ring::machine();
                if is_busy {
                    ring.spawn(async {
                        loop {
                            yield_now().await;
                        }
                    });
                }
                let any = ([127, 0, 0, 1], 0).into();
                let mut listener = RingListener::bind(any).expect("the loopback has ports");
                let addr = listener.addr().expect("it is bound").to_string();
                for round in 0..50 {
                    let (accepted, connected) = tokio::join!(listener.accept(), async {
                        ring.clock.sleep(Duration::from_micros(100)).await;
                        ring.connect(&addr).await
                    });
                    assert!(accepted.is_ok() && connected.is_ok());
                    ping.send(round).expect("the other side waits");
                    assert_eq!(pongs.recv().await, Some(round));
                }
            });
            echo.join().expect("it does not panic");
        }
    }
}
