//! A thread that runs jobs in order. It starts with the first one, since most members have none.

use keel_host::etcd_files::DiskJob;
use std::sync::mpsc::{Sender, channel};
use std::sync::{Mutex, PoisonError};
use std::thread::{self, JoinHandle};

#[derive(Debug)]
pub(super) struct JobThread {
    name: &'static str,
    niceness: i32,
    running: Mutex<Option<(Sender<DiskJob>, JoinHandle<()>)>>,
}

impl JobThread {
    pub(super) fn new(name: &'static str, niceness: i32) -> JobThread {
        JobThread { name, niceness, running: Mutex::default() }
    }

    /// Queues a job. If the system gives no thread, it runs on the caller's.
    pub(super) fn run(&self, job: DiskJob) {
        let mut running = self.running.lock().unwrap_or_else(PoisonError::into_inner);
        if running.is_none() {
            *running = self.start();
        }
        match &*running {
            Some((jobs, _)) => jobs.send(job).expect("the thread ends only when this end is gone"),
            None => job(),
        }
    }

    fn start(&self) -> Option<(Sender<DiskJob>, JoinHandle<()>)> {
        let ((jobs, inbox), niceness) = (channel::<DiskJob>(), self.niceness);
        let body = move || {
            crate::tuning::set_thread_niceness(niceness);
            inbox.into_iter().for_each(|job| job());
        };
        Some((jobs, thread::Builder::new().name(self.name.into()).spawn(body).ok()?))
    }

    /// Waits for the queued jobs, and ends the thread.
    pub(super) fn join(&self) {
        let running = self.running.lock().unwrap_or_else(PoisonError::into_inner).take();
        if let Some((jobs, thread)) = running {
            drop(jobs);
            // A panic was printed when it happened.
            let _ = thread.join();
        }
    }
}
