//! Threads for password hashing, which would block a shard for too long.

use crate::clock;
use crate::entropy;
use keel_server::identity::passwords::{Job, PasswordThreads};
use std::collections::VecDeque;
use std::io;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;

/// The password threads, with the entropy and the date that password checks need.
#[must_use]
pub fn aside() -> PasswordThreads {
    PasswordThreads { run: enqueue_job, secret: entropy::random_bytes, date: clock::machine_date }
}

/// Pending jobs, and the number of threads that work on them: at most one for each core, and none
/// if there are no jobs.
struct JobQueue {
    jobs: VecDeque<Job>,
    threads: usize,
}

static QUEUE: Mutex<JobQueue> = Mutex::new(JobQueue { jobs: VecDeque::new(), threads: 0 });

fn queue() -> MutexGuard<'static, JobQueue> {
    QUEUE.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The queue needs no bound: logins wait for a slot before they get here, and the other jobs are root's or a peer's.
fn enqueue_job(job: Job) -> io::Result<()> {
    let cores = thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let mut queue = queue();
    if queue.threads < cores {
        let spawned = thread::Builder::new().name(String::from("keel-aside")).spawn(run_jobs);
        match spawned {
            Ok(_) => queue.threads += 1,
            // The running threads will take the job.
            Err(_) if queue.threads > 0 => {}
            Err(error) => return Err(error),
        }
    }
    queue.jobs.push_back(job);
    Ok(())
}

fn run_jobs() {
    loop {
        let mut queue = queue();
        let Some(job) = queue.jobs.pop_front() else {
            queue.threads -= 1;
            return;
        };
        drop(queue);
        job();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::mpsc;

    #[test]
    fn everything_is_done_and_no_thread_stays() {
        let (done, answers) = mpsc::channel();
        for nth in 0..2000 {
            let done = done.clone();
            enqueue_job(Box::new(move || done.send(nth).expect("it is waited for")))
                .expect("a thread");
        }
        drop(done);
        assert_eq!(answers.iter().sum::<i32>(), 1_999_000);
        while queue().threads > 0 {
            thread::yield_now();
        }
    }
}
