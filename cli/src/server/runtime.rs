//! Selects the runtime that `--runtime` asks for, and runs the server on it.

use keel_host::disk::CommitMethod;
use keel_host::{Failure, Logger};
use keel_machine::usage::count_descriptors;
use keel_process::parser::RuntimeChoice;
use keel_server::Config;
use keel_server::early_ports::Startup;
use keel_tools::exit::ExitError;
use rustix::process::{Resource, getrlimit};
use serde_json::Value;
use std::num::NonZeroUsize;
use std::thread;

/// Refuses a runtime that this build lacks.
pub(super) fn check(choice: RuntimeChoice) -> Result<(), ExitError> {
    if choice == RuntimeChoice::Glommio && cfg!(not(has_glommio)) {
        return Err(ExitError::new(
            "--runtime=glommio is not part of this build; use --runtime=tokio",
        ));
    }
    Ok(())
}

/// A runtime of this build.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Runtime {
    Tokio,
    #[cfg(has_glommio)]
    Glommio,
}

impl Runtime {
    /// The runtime that the flag selects on this machine. The log line `starting an etcd server`
    /// contains the choice and its reason.
    pub(super) fn of(choice: RuntimeChoice, config: &mut Config) -> Result<Runtime, ExitError> {
        let (runtime, why) = match choice {
            RuntimeChoice::Tokio => (Runtime::Tokio, None),
            #[cfg(has_glommio)]
            RuntimeChoice::Glommio => {
                keel_runtime_glommio::probe()?;
                (Runtime::Glommio, None)
            }
            #[cfg(not(has_glommio))]
            RuntimeChoice::Glommio => unreachable!("`check` has refused it"),
            RuntimeChoice::Auto if config.backend != CommitMethod::Auto => {
                (Runtime::Tokio, Some(String::from("--wal-commit is set")))
            }
            RuntimeChoice::Auto => best(),
        };
        let cores = thread::available_parallelism().unwrap_or(NonZeroUsize::MIN);
        config.shards = runtime.shards(cores, std::env::var("GOMAXPROCS").ok().as_deref());
        if config.shards.get() > 1 {
            config
                .fit_shards_to(getrlimit(Resource::Nofile).current, runtime.executor_descriptors());
        }
        let mut show = |key: &str, value: Value| config.shown.push((key.into(), value));
        show("max-cpu-set", config.shards.get().into());
        show("max-cpu-available", cores.get().into());
        show("client-memory-bytes", config.limits.memory_bytes.into());
        show("runtime", runtime.name().into());
        if let Some(why) = why {
            show("runtime-reason", why.into());
        }
        Ok(runtime)
    }

    /// The number of shards: the value of `GOMAXPROCS`, which etcd's operators set for this. As in
    /// etcd, a value that is not a positive number is ignored.
    ///
    /// Without it glommio, which is meant for cores of its own, uses all cores. On tokio one core
    /// is left to the disk's threads, the kernel and other processes: on two cores a second shard
    /// would serve more reads, but puts would cost more CPU, and on busy cores gets would wait
    /// longer, since they go through more threads.
    fn shards(self, cores: NonZeroUsize, requested: Option<&str>) -> NonZeroUsize {
        let requested = requested.and_then(|requested| requested.parse().ok());
        requested.unwrap_or(match self {
            Runtime::Tokio => NonZeroUsize::new(cores.get() - 1).unwrap_or(cores),
            #[cfg(has_glommio)]
            Runtime::Glommio => cores,
        })
    }

    /// Measures how many file descriptors the executor of a further shard holds.
    fn executor_descriptors(self) -> Option<usize> {
        match self {
            Runtime::Tokio => {
                // The first one also opens what all of them share.
                let (_first, before) = (keel_process::executor().ok()?, count_descriptors()?);
                let _second = keel_process::executor().ok()?;
                count_descriptors()?.checked_sub(before)
            }
            #[cfg(has_glommio)]
            Runtime::Glommio => keel_runtime_glommio::executor_descriptors(),
        }
    }

    fn name(self) -> &'static str {
        match self {
            Runtime::Tokio => "tokio",
            #[cfg(has_glommio)]
            Runtime::Glommio => "glommio",
        }
    }

    /// Serves until it is stopped.
    pub(super) fn run(
        self,
        config: Config,
        logger: Logger,
        startup: Startup,
    ) -> Result<(), Failure> {
        match self {
            Runtime::Tokio => keel_runtime_tokio::internal::serve(config, logger, startup),
            #[cfg(has_glommio)]
            Runtime::Glommio => keel_runtime_glommio::serve(config, logger, startup),
        }
    }
}

/// Why `--runtime=glommio` does not work with this build on this machine; `None` if it does.
#[must_use]
pub fn why_not_glommio() -> Option<String> {
    #[cfg(has_glommio)]
    return keel_runtime_glommio::probe().err().map(|failure| failure.to_string());
    #[cfg(not(has_glommio))]
    best().1
}

#[cfg(has_glommio)]
fn best() -> (Runtime, Option<String>) {
    match keel_runtime_glommio::reserve_rings() {
        Ok(()) => (Runtime::Glommio, Some(String::from("io_uring is available"))),
        Err(failure) => (Runtime::Tokio, Some(failure.to_string())),
    }
}

#[cfg(not(has_glommio))]
fn best() -> (Runtime, Option<String>) {
    (Runtime::Tokio, Some(String::from("this build contains no other runtime")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shards(runtime: Runtime, cores: usize, requested: Option<&str>) -> usize {
        runtime.shards(NonZeroUsize::new(cores).expect("there is a core"), requested).get()
    }

    #[test]
    fn tokio_leaves_a_core_where_there_are_several() {
        let on = |cores| shards(Runtime::Tokio, cores, None);
        assert_eq!([1, 2, 3, 8].map(on), [1, 1, 2, 7]);
    }

    #[cfg(has_glommio)]
    #[test]
    fn glommio_takes_every_core() {
        let on = |cores| shards(Runtime::Glommio, cores, None);
        assert_eq!([1, 2, 8].map(on), [1, 2, 8]);
    }

    #[test]
    fn who_runs_it_decides_and_nonsense_does_not() {
        let shards_for = |requested| shards(Runtime::Tokio, 4, Some(requested));
        assert_eq!(["4", "1", "16", "0", "-2", "many", ""].map(shards_for), [4, 1, 16, 3, 3, 3, 3]);
    }
}
