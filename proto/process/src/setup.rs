//! What a server needs before it starts, on either runtime: its log, its locked data directory, and
//! a seed.

mod audit_log;
mod journal;
mod private_file;
mod queue;
mod rotation;

pub use audit_log::start_audit_log;

use crate::clock::SystemClock;
use crate::entropy;
use crate::memory_lock::stay_resident;
use journal::JournalSink;
use keel_host::Time;
use keel_host::{Failure, LogSink, Logger};
use keel_machine::init_daemon::InitDaemon;
use keel_machine::ports;
use keel_server::Config;
use keel_server::config::{LISTEN_PEER, Listen, LogConfig, LogOutput};
use keel_storage::claim_etcd_files;
use keel_storage::disk::name_unreadable_files;
use keel_storage::{DataDir, LockWait};
use queue::QueuedSink;
use rotation::{RotatingFile, RotatingSink};
use rustix::fs::{FileType, fstat};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use std::fs::OpenOptions;
use std::io::{self, Write};
use std::os::fd::AsFd;
use std::os::unix::net::UnixDatagram;
use std::path::Path;
use std::thread;
use std::time::Duration;

/// Pause between checks of a port that is in use, and their number: an etcd that was asked to stop
/// may listen for up to eight more seconds while its clients disconnect.
const PORT_RETRY_DELAY: Duration = Duration::from_millis(10);
const PORT_RETRIES_MAX: usize = 1000;

/// The log, the seed, and the locked data directory, into which etcd's files have been imported.
#[derive(Debug)]
pub struct ServerSetup {
    /// The server's log.
    pub logger: Logger,
    /// The locked data directory.
    pub dir: DataDir,
    /// The seed of the core's randomness.
    pub seed: u64,
    /// Notifies the init daemon when the server is ready.
    pub init: InitDaemon,
}

impl ServerSetup {
    /// Opens what the flags name, and waits for another server on the same peer ports or directory to
    /// exit. The process has begun its log, and opened the clients' ports.
    ///
    /// # Errors
    ///
    /// Names the port that stays in use, or what cannot be opened, imported or locked.
    pub fn prepare(config: &Config, logger: Logger) -> Result<ServerSetup, Failure> {
        let ports = &peer_ports(config);
        name_unreadable_files();
        if config.stay_resident {
            stay_resident()?;
        }
        // The ports come first: a stopping server closes them before it releases its directory. If
        // a server keeps running, the error names its port, whereas the wait for its directory has
        // no timeout.
        wait_for_ports(ports, &logger)?;
        let mut dir = DataDir::wait_for(&config.data_dir, &logger)?;
        claim_etcd_files(dir.path(), config.wal_dir.as_deref(), LockWait::Unlimited, &logger)?;
        if let Some(logs) = &config.wal_dir {
            dir = dir.with_server_logs(logs)?;
        }
        dir.check_layout(&logger)?;
        // No start script decides for the autopilot.
        if config.autopilot.is_none() {
            dir.trace_failed_start();
        }
        if config.skips_syncs {
            logger.warn(
                "--unsafe-no-fsync is set: a crash of this machine can lose acknowledged writes and \
                 corrupt the data directory",
                &[],
            );
            dir = dir.without_file_syncs();
        }
        // Another server may have started meanwhile, and SO_REUSEPORT would hide it.
        wait_for_ports(ports, &logger)?;
        let (seed, init) = (entropy::seed()?, InitDaemon::named(&logger));
        Ok(ServerSetup { logger, dir, seed, init })
    }
}

/// Raises the process's soft limit of file descriptors to the hard one, as Go's runtime does: the usual
/// soft limit, 1024, is only low for programs that use `select`.
pub fn use_all_descriptors() {
    /// macOS has no hard limit, but may refuse a soft one above this.
    const OPEN_MAX: u64 = 10_240;
    let limit = getrlimit(Resource::Nofile);
    let current = limit.maximum.or(limit.current.map(|soft| soft.max(OPEN_MAX)));
    // A system that forbids it leaves the limit as it is, and the server keeps to that.
    let _ = setrlimit(Resource::Nofile, Rlimit { current, ..limit });
}

/// An address to listen on, after the flag that names it.
type Port<'a> = (&'static str, &'a Listen);

fn peer_ports(config: &Config) -> Vec<Port<'_>> {
    config.listen_peer.iter().map(|listen| (LISTEN_PEER, listen)).collect()
}

fn all_ports(config: &Config) -> Vec<Port<'_>> {
    let clients = config.listeners().map(|(traffic, listen)| (traffic.flag(), listen));
    peer_ports(config).into_iter().chain(clients).collect()
}

/// Keeps other servers from finding the same ports free, until it is dropped.
#[derive(Debug)]
pub struct PortClaim {
    _name: Option<UnixDatagram>,
}

/// Waits until a server's ports are free. They are to be bound before the claim is dropped: two
/// servers that have both found them free would share them, by SO_REUSEPORT.
///
/// # Errors
///
/// Names the port that stays in use.
pub fn claim_ports(config: &Config, logger: &Logger) -> Result<PortClaim, Failure> {
    let mut name = None;
    if let Some((_, first)) = config.listeners().next() {
        // An abstract name belongs to the network namespace, as ports do, and ends with its process.
        let take = || {
            let addr = ports::abstract_address(format!("keel/{}", first.addr).as_bytes())?;
            UnixDatagram::bind_addr(&addr).map(|socket| name = Some(socket))
        };
        // A system that forbids such names still starts servers.
        let _ = retry_while_in_use(take, || thread::sleep(PORT_RETRY_DELAY));
    }
    wait_for_ports(&all_ports(config), logger)?;
    Ok(PortClaim { _name: name })
}

/// Waits for ports that another process listens on, which SO_REUSEPORT would hide.
fn wait_for_ports(ports: &[Port<'_>], logger: &Logger) -> Result<(), Failure> {
    let mut has_logged = false;
    for &(flag, listen) in ports {
        let pause = || {
            if !std::mem::replace(&mut has_logged, true) {
                let fields = [("flag", flag.into()), ("url", listen.url.as_str().into())];
                logger.warn("another process uses an address; waiting until it ends", &fields);
            }
            thread::sleep(PORT_RETRY_DELAY);
        };
        let free = retry_while_in_use(|| ports::probe(&listen.addr), pause);
        free.map_err(|error| listen.refused(flag, &error))?;
    }
    Ok(())
}

/// Retries while a port is in use: the other process may be stopping. Even after an io_uring
/// process was killed, the kernel needs some milliseconds to close the sockets in its ring.
fn retry_while_in_use(
    mut probe: impl FnMut() -> io::Result<()>,
    mut pause: impl FnMut(),
) -> io::Result<()> {
    for _ in 0..PORT_RETRIES_MAX {
        match probe() {
            Err(error) if error.kind() == io::ErrorKind::AddrInUse => pause(),
            answer => return answer,
        }
    }
    probe()
}

/// Opens the outputs of a log.
///
/// # Errors
///
/// Names the file that cannot be opened.
pub fn open_logger(log: &LogConfig) -> Result<Logger, Failure> {
    let clock = SystemClock::new();
    let sinks = log.outputs.iter().map(|output| open_sink("--log-outputs", output, &clock, queued));
    let sinks = sinks.collect::<Result<_, _>>()?;
    Ok(Logger::new(log.level, log.format, clock, sinks))
}

/// Makes the sink for a regular file.
type FileSink = fn(Box<dyn Write + Send>) -> Result<LogSink, Failure>;

fn open_sink(
    flag: &str,
    output: &LogOutput,
    clock: &SystemClock,
    file_sink: FileSink,
) -> Result<LogSink, Failure> {
    match output {
        LogOutput::Stderr => standard_stream_sink(io::stderr(), file_sink),
        // Stdout is flushed at the end of each line.
        LogOutput::Stdout => standard_stream_sink(io::stdout(), file_sink),
        LogOutput::Journal => Ok(Box::new(JournalSink::open(Path::new(journal::SOCKET))?)),
        LogOutput::File(path) => {
            let file = OpenOptions::new().append(true).create(true).open(path);
            file_sink(Box::new(file.map_err(|error| unopened(flag, path, &error))?))
        }
        LogOutput::Rotated(path, rotation) => {
            let log = RotatingFile::open(path, *rotation, clock.unix());
            let log = log.map_err(|error| unopened(flag, path, &error))?;
            file_sink(Box::new(RotatingSink { log, clock: clock.clone() }))
        }
    }
}

/// A pipe's reader or a file system may stall, and must not stall the member, so a thread writes.
fn queued(output: Box<dyn Write + Send>) -> Result<LogSink, Failure> {
    Ok(Box::new(QueuedSink::start(output)?))
}

fn unopened(flag: &str, path: &Path, error: &io::Error) -> Failure {
    Failure::new(format!("{flag}: cannot open {}: {error}", path.display()))
}

fn standard_stream_sink(
    stream: impl Write + AsFd + Send + 'static,
    file_sink: FileSink,
) -> Result<LogSink, Failure> {
    let kind = fstat(&stream).map(|stat| FileType::from_raw_mode(stat.st_mode));
    match kind {
        Ok(FileType::RegularFile) => file_sink(Box::new(stream)),
        _ => queued(Box::new(stream)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The result for a port that is in use for `taken` probes, and the number of pauses.
    fn probe_result(taken: usize, then: io::ErrorKind) -> (Option<io::ErrorKind>, usize) {
        let (mut looks, mut pauses) = (0, 0);
        let probe = || {
            looks += 1;
            match looks > taken {
                true if then == io::ErrorKind::Other => Ok(()),
                true => Err(then.into()),
                false => Err(io::ErrorKind::AddrInUse.into()),
            }
        };
        let answer = retry_while_in_use(probe, || pauses += 1);
        (answer.err().map(|error| error.kind()), pauses)
    }

    #[test]
    fn a_port_that_is_taken_is_asked_again_but_not_for_ever() {
        let free = io::ErrorKind::Other;
        assert_eq!(probe_result(0, free), (None, 0));
        assert_eq!(probe_result(3, free), (None, 3));
        assert_eq!(
            probe_result(usize::MAX, free),
            (Some(io::ErrorKind::AddrInUse), PORT_RETRIES_MAX)
        );
        let denied = io::ErrorKind::PermissionDenied;
        assert_eq!(probe_result(2, denied), (Some(denied), 2), "nothing else is waited for");
    }
}
