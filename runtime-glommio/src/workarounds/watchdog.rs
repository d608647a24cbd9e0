//! A thread that wakes an executor which sleeps while tasks are ready.
//!
//! The fault: glommio 0.9 checks for preemption before it runs a turn's first task. If that is due already,
//! because the thread had no core or another thread's notification came late, it takes the turn for an idle
//! one, and sleeps until the next event.
//!
//! So every task is [`watched`]: it counts as ready from its wake-up to its poll. While any is ready, the
//! watchdog makes an event every [`CHECK_INTERVAL`]. Otherwise it is parked, and an idle executor costs nothing.

use keel_host::Failure;
use signal_hook::consts::SIGURG;
use std::cell::RefCell;
use std::future::poll_fn;
use std::io;
use std::pin::pin;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicIsize};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::task::{Context, Wake, Waker};
use std::thread::{self, Thread};
use std::time::Duration;

/// How long ready tasks may have to wait for a sleeping executor.
const CHECK_INTERVAL: Duration = Duration::from_millis(10);

thread_local! {
    /// Those of this thread's executor. Nobody reads them if another program has made it.
    static READY_TASKS: RefCell<Arc<ReadyTasks>> = RefCell::default();
}

/// Starts a watchdog for the calling thread, whose executor must run the result as its main task. The watchdog
/// ends with that.
pub(crate) fn supervise<F: Future>(main: F) -> Result<impl Future<Output = F::Output>, Failure> {
    let fail = |error: io::Error| Failure::new(format!("cannot monitor a thread: {error}"));
    // Without a handler the signal is ignored and interrupts nothing.
    signal_hook::flag::register(SIGURG, Arc::default()).map_err(fail)?;
    READY_TASKS.set(Arc::default());
    let task = WatchedTask::new();
    // SAFETY: the call only returns the id of the calling thread.
    let executor = Mutex::new(Some(unsafe { libc::pthread_self() }));
    let watchdog = Arc::new(Watchdog { main: Arc::clone(&task.0), executor });
    let guard = WatchdogGuard(Arc::clone(&watchdog));
    let builder = thread::Builder::new().name(String::from("keel-watchdog"));
    let started = builder.spawn(move || watchdog.run()).map_err(fail)?;
    task.0.ready_tasks.watchdog.get_or_init(|| started.thread().clone());
    Ok(async move {
        let _guard = guard;
        task.run(main).await
    })
}

/// Wraps the whole of a task that is about to be spawned on this thread.
pub(crate) fn watched<F: Future>(task: F) -> impl Future<Output = F::Output> {
    WatchedTask::new().run(task)
}

struct Watchdog {
    main: Arc<CountingWaker>,
    /// The executor's thread, until its main task ends.
    executor: Mutex<Option<libc::pthread_t>>,
}

impl Watchdog {
    fn run(&self) {
        let mut unanswered = 0_u64;
        loop {
            thread::sleep(CHECK_INTERVAL);
            let executor = self.executor.lock().unwrap_or_else(PoisonError::into_inner);
            let Some(executor_thread) = *executor else { return };
            unanswered = if self.main.is_ready.load(SeqCst) { unanswered + 1 } else { 1 };
            if self.main.ready_tasks.count.load(SeqCst) == 0 {
                drop(executor);
                thread::park();
            } else if self.main.inner.get().is_none() {
                // Before the first poll there is no waker.
                // SAFETY: the thread exists until it has dropped its guard, which waits for the lock.
                unsafe { libc::pthread_kill(executor_thread, SIGURG) };
            } else if unanswered.is_power_of_two() {
                // Wake-ups pile up at a blocked thread, and glommio panics at 32,767 of them.
                self.main.wake_by_ref();
            }
        }
    }
}

/// Ends the watchdog when it is dropped.
struct WatchdogGuard(Arc<Watchdog>);

impl Drop for WatchdogGuard {
    fn drop(&mut self) {
        *self.0.executor.lock().unwrap_or_else(PoisonError::into_inner) = None;
        self.0.main.ready_tasks.unpark_watchdog();
    }
}

/// The tasks of an executor that were woken and not polled since.
#[derive(Default)]
struct ReadyTasks {
    /// Too low for a moment if a poll overtakes the thread that wakes the task.
    count: AtomicIsize,
    watchdog: OnceLock<Thread>,
}

impl ReadyTasks {
    fn add(&self) {
        if self.count.fetch_add(1, SeqCst) == 0 {
            self.unpark_watchdog();
        }
    }

    fn remove(&self) {
        self.count.fetch_sub(1, SeqCst);
    }

    fn unpark_watchdog(&self) {
        if let Some(watchdog) = self.watchdog.get() {
            watchdog.unpark();
        }
    }
}

struct CountingWaker {
    ready_tasks: Arc<ReadyTasks>,
    /// Stays set after the task's end, so that late wake-ups do not count.
    is_ready: AtomicBool,
    /// The executor's waker, which is the same in each poll of a task.
    inner: OnceLock<Waker>,
}

impl Wake for CountingWaker {
    fn wake(self: Arc<Self>) {
        self.wake_by_ref();
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if !self.is_ready.swap(true, SeqCst) {
            self.ready_tasks.add();
        }
        self.inner.get().expect("only a poll hands out the waker").wake_by_ref();
    }
}

struct WatchedTask(Arc<CountingWaker>);

impl WatchedTask {
    /// A task that is ready for its first poll.
    fn new() -> WatchedTask {
        let ready_tasks = READY_TASKS.with_borrow(Arc::clone);
        ready_tasks.add();
        let is_ready = AtomicBool::new(true);
        WatchedTask(Arc::new(CountingWaker { ready_tasks, is_ready, inner: OnceLock::new() }))
    }

    async fn run<F: Future>(self, future: F) -> F::Output {
        let (mut future, waker) = (pin!(future), Waker::from(Arc::clone(&self.0)));
        poll_fn(|cx| {
            self.0.inner.get_or_init(|| cx.waker().clone());
            if self.0.is_ready.swap(false, SeqCst) {
                self.0.ready_tasks.remove();
            }
            future.as_mut().poll(&mut Context::from_waker(&waker))
        })
        .await
    }
}

impl Drop for WatchedTask {
    fn drop(&mut self) {
        if self.0.is_ready.swap(true, SeqCst) {
            self.0.ready_tasks.remove();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::executor::run_test;
    use std::future::pending;
    use std::sync::mpsc;
    use std::task::Poll;

    /// The waker of an executor that runs nothing.
    struct ReportingWaker(mpsc::Sender<()>);

    impl Wake for ReportingWaker {
        fn wake(self: Arc<Self>) {
            let _ = self.0.send(());
        }
    }

    /// A task that was polled once, and its waker.
    fn waiting_task() -> (impl Future<Output = ()>, Waker) {
        let (sender, wakers) = mpsc::channel();
        let mut task = Box::pin(watched(poll_fn(move |cx| {
            sender.send(cx.waker().clone()).expect("the test waits");
            Poll::Pending
        })));
        assert!(task.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending());
        (task, wakers.recv().expect("it was polled"))
    }

    #[test]
    fn an_executor_that_sleeps_before_its_first_turn_is_interrupted_again_and_again() {
        let _main = supervise(pending::<()>()).expect("there is a signal and a thread");
        for _ in 0..3 {
            assert_eq!(rustix::event::poll(&mut [], None), Err(rustix::io::Errno::INTR));
        }
    }

    #[test]
    fn an_idle_executor_that_misses_a_task_is_woken_again_and_again() {
        let (report, wake_ups) = mpsc::channel();
        let executor = Waker::from(Arc::new(ReportingWaker(report)));
        let mut main = pin!(supervise(pending::<()>()).expect("there is a signal and a thread"));
        let (_task, waker) = waiting_task();
        assert!(main.as_mut().poll(&mut Context::from_waker(&executor)).is_pending());
        thread::sleep(3 * CHECK_INTERVAL);
        waker.wake();
        assert_eq!(wake_ups.iter().take(3).count(), 3);
    }

    #[test]
    fn a_task_counts_once_and_not_after_its_end() {
        let count = || READY_TASKS.with_borrow(|tasks| tasks.count.load(SeqCst));
        let (task, waker) = waiting_task();
        assert_eq!(count(), 0);
        (0..2).for_each(|_| waker.wake_by_ref());
        assert_eq!(count(), 1);
        drop(task);
        waker.wake();
        assert_eq!(count(), 0);
    }

    #[test]
    #[ignore = "needs io_uring"]
    fn executors_that_wake_only_each_other_keep_going() {
        const ROUNDS: u32 = 2000;
        let (ping, mut pings) = tokio::sync::mpsc::unbounded_channel();
        let (pong, mut pongs) = tokio::sync::mpsc::unbounded_channel();
        let echo = async move {
            while let Some(round) = pings.recv().await {
                pong.send(round).expect("the other side waits");
            }
        };
        let echo = thread::spawn(|| run_test(echo));
        run_test(async move {
            for round in 0..ROUNDS {
                ping.send(round).expect("the other side waits");
                assert_eq!(pongs.recv().await, Some(round));
            }
        });
        echo.join().expect("it does not panic");
    }
}
