//! Lets glommio submit to its rings and reap them, without sleeping there.

use super::{RING_KEY, Reactor, TimerEntry};
use glommio::timer::Timer;
use std::cell::Cell;
use std::future::poll_fn;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::task::Poll;
use std::time::{Duration, Instant};
use std::{fs, io, mem};

/// How often the rings are polled for what nobody awaits, such as the closing of a file.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// How often they are polled for an operation if they cannot be watched, as without `/proc`.
const FALLBACK_INTERVAL: Duration = Duration::from_micros(250);
/// glommio 0.9 may sleep although a task is ready, if an event comes just before a turn. It does so until a timer.
const OVERSLEEP_MAX: Duration = Duration::from_millis(10);

#[derive(Debug, Default)]
pub(super) struct RingSet {
    have_work: Cell<bool>,
    idle_poll_due: Cell<Option<Instant>>,
    /// Whether they are in the epoll set.
    are_watched: Cell<bool>,
    /// Each job on glommio's thread for blocking work has a clone, until a poll finds its end.
    jobs: Rc<()>,
}

/// Awaits I/O of glommio.
pub(crate) async fn on_ring<F: Future>(operation: F) -> F::Output {
    let Some(reactor) = Reactor::current() else { return operation.await };
    reactor.rings.are_watched.update(|are_watched| are_watched || watch_rings(&reactor.epoll));
    drive(&reactor, reactor.rings.are_watched.get(), operation).await
}

/// Awaits a job of glommio's `spawn_blocking`, whose end is found only some time later.
pub(crate) async fn on_pool(job: impl Future<Output = ()>) {
    let _unfinished = Reactor::current().map(|reactor| Rc::clone(&reactor.rings.jobs));
    job.await;
}

/// Waits for all such jobs, since their thread panics if it outlives the executor.
pub(crate) async fn finish_pool(reactor: &Reactor) {
    let has_jobs = || Rc::strong_count(&reactor.rings.jobs) > 1;
    drive(reactor, false, poll_fn(|_| if has_jobs() { Poll::Pending } else { Poll::Ready(()) }))
        .await;
}

async fn drive<F: Future>(reactor: &Reactor, is_watched: bool, operation: F) -> F::Output {
    let (mut operation, mut fallback) = (pin!(operation), None);
    poll_fn(|cx| {
        let result = operation.as_mut().poll(cx);
        if result.is_pending() {
            reactor.rings.note_work();
            if !is_watched
                && fallback
                    .insert(TimerEntry::new(Instant::now() + FALLBACK_INTERVAL))
                    .poll(cx)
                    .is_ready()
            {
                cx.waker().wake_by_ref();
            }
        }
        result
    })
    .await
}

impl RingSet {
    pub(super) fn have_work(&self) -> bool {
        self.have_work.get()
    }

    pub(super) fn note_work(&self) {
        self.have_work.set(true);
    }

    pub(super) fn tick(&self, now: Instant) {
        if self.idle_poll_due.get().is_none_or(|due| due <= now) {
            self.idle_poll_due.set(Some(now + IDLE_INTERVAL));
            self.note_work();
        }
    }

    /// glommio polls its rings when its queue is empty, and does not sleep if it then finds a timer that is due.
    pub(super) async fn poll(&self) {
        self.have_work.set(false);
        let mut timers = [Duration::ZERO, OVERSLEEP_MAX]
            .map(|delay| (Timer::new(crate::executor::NEVER), delay));
        let mut has_waited = false;
        poll_fn(|cx| {
            if mem::replace(&mut has_waited, true) {
                return Poll::Ready(());
            }
            for (timer, delay) in &mut timers {
                // One that is due at its first poll would take no waker.
                assert!(Pin::new(&mut *timer).poll(cx).is_pending());
                timer.reset(*delay);
            }
            Poll::Pending
        })
        .await;
    }
}

/// Adds all rings of the process to the set, since glommio does not tell which are this thread's. The others are idle.
fn watch_rings(epoll: &OwnedFd) -> bool {
    let Ok(descriptors) = fs::read_dir("/proc/self/fd") else { return false };
    let is_ring = |it: &fs::DirEntry| {
        fs::read_link(it.path()).is_ok_and(|to| to.as_os_str() == "anon_inode:[io_uring]")
    };
    let rings: Vec<RawFd> = descriptors
        .flatten()
        .filter(is_ring)
        .filter_map(|it| it.file_name().to_str()?.parse().ok())
        .collect();
    let add = |ring: &RawFd| {
        let mut event = libc::epoll_event {
            events: (libc::EPOLLIN | libc::EPOLLET).cast_unsigned(),
            u64: RING_KEY,
        };
        // SAFETY: the call only reads `event`, which outlives it. It changes no file but our set, so it does no harm
        // even if another thread has closed that ring since.
        let result = unsafe {
            libc::epoll_ctl(epoll.as_raw_fd(), libc::EPOLL_CTL_ADD, *ring, &raw mut event)
        };
        result == 0 || io::Error::last_os_error().kind() == io::ErrorKind::AlreadyExists
    };
    !rings.is_empty() && rings.iter().all(add)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::executor::{run_test, spawn};
    use glommio::io::BufferedFile;

    #[test]
    #[ignore = "needs io_uring"]
    fn operations_end_on_an_idle_or_busy_shard_whose_rings_are_watched_or_not() {
        for (is_busy, can_watch) in [(false, true), (true, true), (false, false), (true, false)] {
            let path = tempfile::NamedTempFile::new().expect("there is room").into_temp_path();
            run_test(async {
                let reactor = Reactor::current().expect("it is a shard");
                // It fails if the ring of another test closes meanwhile.
                assert!(!can_watch || (0..100).any(|_| watch_rings(&reactor.epoll)));
                if is_busy {
                    spawn(async {
                        loop {
                            keel_host::yield_now().await;
                        }
                    })
                    .detach();
                }
                let file = drive(&reactor, can_watch, BufferedFile::create(&path))
                    .await
                    .expect("it is there");
                for at in 0..20 {
                    drive(&reactor, can_watch, file.write_at(vec![1], at))
                        .await
                        .expect("there is room");
                    drive(&reactor, can_watch, file.fdatasync()).await.expect("the disk works");
                }
            });
            assert_eq!(fs::read(path).expect("it is there"), [1; 20]);
        }
    }
}
