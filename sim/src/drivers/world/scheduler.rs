//! Runs the processes of all hosts on turmoil's simulated time. They share one of turmoil's hosts,
//! since it steps each of those in every tick: here a process is polled only when it was woken, so
//! idle ones cost nothing.

use super::context::RunContext;
use keel_core::Instant;
use std::cell::{Cell, OnceCell, RefCell};
use std::future::poll_fn;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::task::LocalSet;

/// The first beginning of a step from `time` on.
pub(super) fn round_up(time: Instant, step: Duration) -> Instant {
    Instant(time.0.next_multiple_of(Instant(0).after(step).0))
}

pub(super) struct Scheduler {
    hosts: Rc<SharedHosts>,
    sim: turmoil::Sim<'static>,
}

/// What the scheduler shares with its task inside the simulation.
struct SharedHosts {
    context: Rc<RunContext>,
    /// By host.
    processes: RefCell<Vec<HostTasks>>,
    /// From when on a host's process is not suspended.
    runs_at: Box<dyn Fn(usize) -> Instant>,
    /// Whether a process has run in this step.
    has_run: Cell<bool>,
    parked: Arc<ParkedWaker>,
    /// turmoil's runtime, from the first step on. Destructors may read its clock.
    runtime: OnceCell<Handle>,
}

impl Scheduler {
    pub(super) fn new(
        context: &Rc<RunContext>,
        runs_at: impl Fn(usize) -> Instant + 'static,
    ) -> Scheduler {
        let parked = Arc::default();
        let processes = (0..=context.neighbour_host()).map(|_| HostTasks::new(&parked)).collect();
        let hosts = Rc::new(SharedHosts {
            context: Rc::clone(context),
            processes: RefCell::new(processes),
            runs_at: Box::new(runs_at),
            has_run: Cell::new(false),
            parked,
            runtime: OnceCell::new(),
        });
        let mut sim = turmoil::Builder::new()
            .rng_seed(context.knobs.seed)
            .tick_duration(context.step)
            .simulation_duration(Duration::MAX)
            .build();
        sim.client("hosts", Rc::clone(&hosts).run());
        Scheduler { hosts, sim }
    }

    /// Starts a task on a host, in the next step.
    pub(super) fn spawn(&self, host: usize, task: impl Future<Output = ()> + 'static) {
        let process = &self.hosts.processes.borrow()[host];
        process.tasks.spawn_local(task);
        process.waker.wake_by_ref();
    }

    pub(super) fn spawn_client(&self, task: impl Future<Output = ()> + 'static) {
        self.spawn(self.hosts.context.clients_host(), task);
    }

    /// Drops all tasks of a host, which closes its sockets.
    pub(super) fn kill(&mut self, host: usize) {
        let _runtime = self.hosts.runtime.get().map(Handle::enter);
        self.hosts.processes.borrow_mut()[host] = HostTasks::new(&self.hosts.parked);
    }

    /// Runs to the end of the first step in which a process runs, but not beyond the step of `limit`.
    pub(super) fn run_step(&mut self, limit: Instant) -> turmoil::Result {
        let SharedHosts { context, has_run, parked, .. } = &*self.hosts;
        // An action may have changed the network, or ended a pause.
        parked.wake();
        while !has_run.take() && context.now.get() < limit {
            self.sim.step()?;
            context.now.set(Instant(0).after(self.sim.elapsed()));
        }
        Ok(())
    }
}

impl Drop for Scheduler {
    fn drop(&mut self) {
        let _runtime = self.hosts.runtime.get().map(Handle::enter);
        self.hosts.processes.take();
    }
}

impl SharedHosts {
    async fn run(self: Rc<Self>) -> turmoil::Result {
        self.runtime.get_or_init(Handle::current);
        let origin = tokio::time::Instant::now();
        let mut timer = pin!(tokio::time::sleep_until(origin));
        let forever = poll_fn(|cx| {
            self.parked.replace(None);
            let next =
                origin + self.run_ready(Instant(0).after(origin.elapsed())).since(Instant(0));
            self.parked.replace(Some(cx.waker().clone()));
            if timer.deadline() != next {
                timer.as_mut().reset(next);
            }
            if timer.as_mut().poll(cx).is_ready() {
                cx.waker().wake_by_ref();
            }
            Poll::Pending
        });
        forever.await
    }

    /// Delivers packets and polls the woken processes. Returns when there is more to do.
    fn run_ready(&self, now: Instant) -> Instant {
        self.context.now.set(now);
        self.context.network.borrow_mut().advance(now);
        let mut processes = self.processes.borrow_mut();
        for (host, process) in processes.iter_mut().enumerate() {
            if process.is_woken() && (self.runs_at)(host) <= now {
                process.poll();
                self.has_run.set(true);
            }
        }
        let woken = (0..processes.len()).filter(|host| processes[*host].is_woken());
        woken.map(&self.runs_at).fold(self.context.network.borrow().next_due(), Instant::min)
    }
}

/// The tasks of one host.
struct HostTasks {
    tasks: LocalSet,
    signal: Arc<WakeSignal>,
    waker: Waker,
}

impl HostTasks {
    fn new(parked: &Arc<ParkedWaker>) -> HostTasks {
        let (is_woken, scheduler) = (AtomicBool::new(false), Arc::clone(parked));
        let signal = Arc::new(WakeSignal { is_woken, scheduler });
        HostTasks { tasks: LocalSet::new(), waker: Arc::clone(&signal).into(), signal }
    }

    fn is_woken(&self) -> bool {
        self.signal.is_woken.load(Ordering::Relaxed)
    }

    fn poll(&mut self) {
        self.signal.is_woken.store(false, Ordering::Relaxed);
        // A set whose tasks have all ended may get new ones.
        let _ = Pin::new(&mut self.tasks).poll(&mut Context::from_waker(&self.waker));
    }
}

struct WakeSignal {
    is_woken: AtomicBool,
    scheduler: Arc<ParkedWaker>,
}

impl Wake for WakeSignal {
    fn wake(self: Arc<Self>) {
        self.is_woken.store(true, Ordering::Relaxed);
        self.scheduler.wake();
    }
}

/// The scheduler's waker while it waits. While it runs, it finds woken processes by itself.
#[derive(Default)]
struct ParkedWaker(Mutex<Option<Waker>>);

impl ParkedWaker {
    fn wake(&self) {
        if let Some(scheduler) = self.replace(None) {
            scheduler.wake();
        }
    }

    fn replace(&self, waker: Option<Waker>) -> Option<Waker> {
        std::mem::replace(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner), waker)
    }
}
