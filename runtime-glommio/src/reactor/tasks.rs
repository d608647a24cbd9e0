//! Collects the wake-ups of a shard's tasks, so that its reactor knows when it may sleep.

use super::Reactor;
use keel_host::take_yield_to_sockets;
use rustix::event::{EventfdFlags, eventfd};
use slab::Slab;
use std::cell::{Cell, RefCell};
use std::future::poll_fn;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::pin::pin;
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering::AcqRel};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Wake, Waker};

/// Tasks that wake each other get so many polls before the sockets have their turn.
const POLLS_PER_LOOK: usize = 32;

#[derive(Debug)]
pub(super) struct TaskSet {
    /// glommio's wakers, which never leave the thread. Without rings they only occupy the keys.
    wakers: RefCell<Slab<Waker>>,
    woken: RefCell<Vec<usize>>,
    /// Those that go on after the next look at the sockets.
    yielded: RefCell<Vec<usize>>,
    polls_since_look: Cell<usize>,
    /// Whether any has run in this round. It may have spawned or cancelled one, which only glommio knows of.
    has_run: Cell<bool>,
    remote: Arc<RemoteWakes>,
}

/// The wake-ups from other threads.
#[derive(Debug)]
struct RemoteWakes {
    inbox: Mutex<WakeInbox>,
    eventfd: OwnedFd,
}

#[derive(Debug, Default)]
struct WakeInbox {
    woken: Vec<usize>,
    is_asleep: bool,
}

struct TaskWaker {
    key: usize,
    /// Set from a wake-up until the next poll.
    is_woken: AtomicBool,
    remote: Arc<RemoteWakes>,
}

/// A task's place in the set.
pub(super) struct TaskEntry {
    reactor: Rc<Reactor>,
    waker: Arc<TaskWaker>,
}

/// Wraps the whole of a task.
pub(crate) async fn tracked<F: Future>(task: F) -> F::Output {
    let mut task = pin!(task);
    let Some(reactor) = Reactor::current() else { return task.await };
    // glommio's waker is the same in each poll of a task.
    let entry = TaskEntry::new(reactor, poll_fn(|cx| Poll::Ready(cx.waker().clone())).await);
    let waker = entry.waker();
    poll_fn(|_| {
        entry.begin_poll();
        task.as_mut().poll(&mut Context::from_waker(&waker))
    })
    .await
}

impl TaskSet {
    pub(super) fn new() -> io::Result<TaskSet> {
        let remote = Arc::new(RemoteWakes {
            inbox: Mutex::default(),
            eventfd: eventfd(0, EventfdFlags::CLOEXEC)?,
        });
        let (wakers, woken, yielded, polls_since_look, has_run) = Default::default();
        Ok(TaskSet { wakers, woken, yielded, polls_since_look, has_run, remote })
    }

    /// Returns whether no task is ready. Then a wake-up makes the set's descriptor readable, until the look ends.
    pub(super) fn prepare_sleep(&self) -> bool {
        if self.has_run.take()
            || !self.woken.borrow().is_empty()
            || !self.yielded.borrow().is_empty()
        {
            return false;
        }
        let mut inbox = self.remote.lock();
        inbox.is_asleep = inbox.woken.is_empty();
        inbox.is_asleep
    }

    pub(super) fn is_look_due(&self) -> bool {
        self.polls_since_look.get() >= POLLS_PER_LOOK
            || self.woken.borrow().is_empty() && !self.yielded.borrow().is_empty()
    }

    pub(super) fn end_look(&self) {
        self.remote.lock().is_asleep = false;
        self.polls_since_look.set(0);
        self.woken.borrow_mut().append(&mut self.yielded.borrow_mut());
    }

    /// Moves the keys of the woken tasks to a list.
    pub(super) fn take_woken(&self, keys: &mut Vec<usize>) {
        keys.append(&mut self.woken.borrow_mut());
        keys.append(&mut self.remote.lock().woken);
    }

    /// Puts the woken tasks into glommio's queue.
    pub(super) fn schedule_woken(&self) {
        let (wakers, mut woken) = (self.wakers.borrow(), self.woken.borrow_mut());
        woken.append(&mut self.remote.lock().woken);
        // The key of a task that has ended may be another's by now, which is then polled once too often.
        woken.drain(..).filter_map(|key| wakers.get(key)).for_each(Waker::wake_by_ref);
    }
}

impl AsFd for TaskSet {
    fn as_fd(&self) -> BorrowedFd<'_> {
        self.remote.eventfd.as_fd()
    }
}

impl RemoteWakes {
    fn wake(&self, key: usize) {
        let mut inbox = self.lock();
        inbox.woken.push(key);
        if std::mem::take(&mut inbox.is_asleep) {
            drop(inbox);
            rustix::io::write(&self.eventfd, &1_u64.to_ne_bytes())
                .expect("its counter has 64 bits");
        }
    }

    fn lock(&self) -> MutexGuard<'_, WakeInbox> {
        self.inbox.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        let has_yielded = take_yield_to_sockets();
        if self.is_woken.swap(true, AcqRel) {
            return;
        }
        match Reactor::current().filter(|it| Arc::ptr_eq(&it.tasks.remote, &self.remote)) {
            Some(reactor) if has_yielded => reactor.tasks.yielded.borrow_mut().push(self.key),
            Some(reactor) => reactor.tasks.woken.borrow_mut().push(self.key),
            None => self.remote.wake(self.key),
        }
    }
}

impl TaskEntry {
    pub(super) fn new(reactor: Rc<Reactor>, waker: Waker) -> TaskEntry {
        let (key, remote) =
            (reactor.tasks.wakers.borrow_mut().insert(waker), Arc::clone(&reactor.tasks.remote));
        TaskEntry {
            reactor,
            waker: Arc::new(TaskWaker { key, is_woken: AtomicBool::new(false), remote }),
        }
    }

    pub(super) fn key(&self) -> usize {
        self.waker.key
    }

    pub(super) fn waker(&self) -> Waker {
        Waker::from(Arc::clone(&self.waker))
    }

    pub(super) fn begin_poll(&self) {
        // A swap, to see what was written before a wake-up that found the flag set.
        self.waker.is_woken.swap(false, AcqRel);
        self.reactor.tasks.has_run.set(true);
        self.reactor.tasks.polls_since_look.update(|polls| polls + 1);
    }
}

impl Drop for TaskEntry {
    fn drop(&mut self) {
        self.reactor.tasks.has_run.set(true);
        self.reactor.tasks.wakers.borrow_mut().remove(self.waker.key);
    }
}

#[cfg(test)]
mod tests {
    use crate::executor::{run_test, spawn};
    use keel_host::yield_now;
    use std::thread;
    use tokio::sync::{mpsc, oneshot};

    #[test]
    #[ignore = "needs io_uring"]
    fn executors_that_wake_only_each_other_keep_going() {
        let (ping, mut pings) = mpsc::unbounded_channel();
        let (pong, mut pongs) = mpsc::unbounded_channel();
        let echo = async move {
            while let Some(round) = pings.recv().await {
                pong.send(round).expect("the other side waits");
            }
        };
        let echo = thread::spawn(|| run_test(echo));
        run_test(async move {
            for round in 0..2000 {
                ping.send(round).expect("the other side waits");
                assert_eq!(pongs.recv().await, Some(round));
            }
        });
        echo.join().expect("it does not panic");
    }

    #[test]
    #[ignore = "needs io_uring"]
    fn a_chain_of_cancelled_tasks_ends_before_the_shard_sleeps() {
        async fn hold<T>(_held: T) {
            std::future::pending().await
        }
        run_test(async {
            let (held, dropped) = oneshot::channel::<()>();
            let chain = (0..5).fold(spawn(hold(held)), |inner, _| spawn(hold(inner)));
            yield_now().await;
            drop(chain);
            assert!(dropped.await.is_err());
        });
    }
}
