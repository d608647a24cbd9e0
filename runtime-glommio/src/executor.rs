//! A thread's executor, and its tasks. All are spawned here, so that the reactor knows them.

use crate::probe::{check_spare_memory, probe};
use crate::reactor::{Reactor, Ringless, finish_pool, on_pool, tracked};
use glommio::{
    GlommioError, LocalExecutor, LocalExecutorBuilder, Placement, Task, TaskQueueHandle,
};
use keel_host::{BoxedTask, Failure, yield_now};
use keel_machine::usage::count_descriptors;
use std::cell::Cell;
use std::io;
use std::mem::ManuallyDrop;
use std::rc::Rc;
use std::time::Duration;
use tokio::sync::oneshot;

/// A delay for timers of glommio that are not meant to fire.
pub(crate) const NEVER: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The rounds in which tasks can follow the main one, and close what they hold.
const FINAL_ROUNDS: usize = 16;

/// Memory that is registered with each ring for direct I/O. glommio allocates more if needed.
const IO_MEMORY: usize = 64 * 1024;

thread_local! {
    /// The executor of [`reserve_rings`]. The thread's end must not drop it, since glommio's own state may be gone then.
    static RESERVED: Cell<Option<ManuallyDrop<LocalExecutor>>> = const { Cell::new(None) };
}

/// Creates the rings for a server that the calling thread is going to run. Unlike after [`probe`], that server cannot
/// lack locked memory, whatever the user's other processes take.
///
/// # Errors
///
/// What prevents the use of io_uring, and how to change it.
pub fn reserve_rings() -> Result<(), Failure> {
    let make = || probe().and_then(|()| check_spare_memory()).and_then(|()| executor());
    RESERVED.set(Some(RESERVED.take().map_or_else(|| make().map(ManuallyDrop::new), Ok)?));
    Ok(())
}

/// Runs `main` to its end on a new executor with rings.
pub(crate) fn block_on<F: Future>(main: F) -> Result<F::Output, Failure> {
    let (executor, reactor) = (executor()?, reactor()?);
    // Each wrapper would double the size of a future that is not boxed.
    let main = Box::pin(main);
    Ok(executor.run(tracked(async {
        let _reactor = glommio::spawn_local(Rc::clone(&reactor).run());
        let result = with_final_rounds(main).await;
        finish_pool(&reactor).await;
        result
    })))
}

/// Runs `main` to its end on a new executor that has only sockets, timers and detached tasks.
pub(crate) fn block_on_without_rings<T: 'static>(
    main: impl Future<Output = T> + 'static,
) -> Result<T, Failure> {
    Ok(Ringless::run(reactor()?, with_final_rounds(Box::pin(main))))
}

async fn with_final_rounds<F: Future>(main: F) -> F::Output {
    let result = main.await;
    for _ in 0..FINAL_ROUNDS {
        yield_now().await;
    }
    result
}

/// Measures how many file descriptors the executor of a further shard holds.
#[must_use]
pub fn executor_descriptors() -> Option<usize> {
    let before = count_descriptors()?;
    block_on_without_rings(async { count_descriptors() }).ok()??.checked_sub(before)
}

/// Spawns a task on an executor with rings, and polls it at once. Dropping the result cancels it.
pub(crate) fn spawn<T: 'static>(task: impl Future<Output = T> + 'static) -> Task<T> {
    glommio::spawn_local(tracked(task))
}

/// Spawns a detached task, and polls it at once.
pub(crate) fn spawn_detached<T: 'static>(task: BoxedTask<T>) {
    match Ringless::current() {
        Some(shard) => shard.spawn(Box::pin(async { drop(task.await) })),
        None => drop(spawn(task).detach()),
    }
}

/// Spawns a detached task behind those that are ready.
pub(crate) fn spawn_later(task: BoxedTask) {
    if let Some(shard) = Ringless::current() {
        return shard.spawn_later(task);
    }
    glommio::spawn_local_into(tracked(task), TaskQueueHandle::default())
        .expect("each executor has that queue")
        .detach();
}

/// Begins blocking work on the executor's thread for that. glommio's own report of the end would not wake the reactor.
pub(crate) fn spawn_blocking<T: Send + 'static>(
    work: impl FnOnce() -> T + Send + 'static,
) -> oneshot::Receiver<T> {
    let (done, result) = oneshot::channel();
    spawn(on_pool(glommio::executor().spawn_blocking(|| drop(done.send(work()))))).detach();
    result
}

fn reactor() -> Result<Rc<Reactor>, Failure> {
    Reactor::install().map_err(|error| Failure::new(format!("cannot create an epoll set: {error}")))
}

/// Creates a thread's executor with its rings, unless one is reserved.
fn executor() -> Result<LocalExecutor, Failure> {
    if let Some(reserved) = RESERVED.take() {
        return Ok(ManuallyDrop::into_inner(reserved));
    }
    let executor = LocalExecutorBuilder::new(Placement::Unbound)
        // The reactor ends each round of tasks, so no timer has to.
        .preempt_timer(NEVER)
        .io_memory(IO_MEMORY)
        .make();
    executor.map_err(|error| {
        let error = to_io_error(error);
        Failure::unavailable(format!(
            "--runtime=glommio: cannot set up io_uring: {error}; raise the limit of locked memory \
             (`ulimit -l`), or use --runtime=tokio"
        ))
    })
}

/// Removes what glommio adds to an error, so that the system's error code stays readable.
pub(crate) fn to_io_error<T: std::fmt::Debug>(error: GlommioError<T>) -> io::Error {
    match error {
        GlommioError::IoError(error) => error,
        GlommioError::EnhancedIoError { source, .. } => source,
        other => io::Error::other(format!("{other:?}")),
    }
}

/// Runs a test on an executor like a shard's.
#[cfg(test)]
pub(crate) fn run_test<T>(test: impl Future<Output = T>) -> T {
    block_on(test).expect("there are rings")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::net::{Ring, RingListener};
    use keel_host::{Host, Time};
    use keel_server::Listener;
    use std::cell::Cell;

    /// Turns of a task that never waits, after which a timer must have fired: a hundred
    /// times as many as are usually needed.
    const TURNS_MAX: u32 = 2_000_000;

    #[test]
    #[ignore = "needs io_uring"]
    fn timers_fire_beside_a_task_that_never_waits() {
        let ring = Ring::machine();
        run_test(async {
            let any = ([127, 0, 0, 1], 0).into();
            let mut listener = RingListener::bind(any).expect("the loopback has ports");
            let addr = listener.addr().expect("it is bound").to_string();
            for _ in 0..20 {
                for _ in 0..20 {
                    ring.connect(&addr).await.expect("it listens");
                    listener.accept().await.expect("it is there");
                }
                let fired = Rc::new(Cell::new(false));
                let fired_in_task = Rc::clone(&fired);
                ring.spawn(async move {
                    ring.clock.sleep(Duration::from_millis(1)).await;
                    fired_in_task.set(true);
                });
                let mut turns = 0;
                while !fired.get() {
                    turns += 1;
                    assert!(turns < TURNS_MAX, "nobody looked at the timers");
                    yield_now().await;
                }
            }
        });
    }
}
