//! Why the process ends, in its log: who reads the configured outputs may never see standard error.

use keel_host::Logger;
use keel_process::parser::{Options, Settings, logs};
use keel_server::config::LogOutput;
use keel_tools::exit::ExitError;
use std::sync::mpsc;
use std::time::Duration;
use std::{panic, thread};

/// How long a thread that panics waits for the log.
const PANIC_TIMEOUT: Duration = Duration::from_secs(2);

/// Logs the error with which the server ends. Start scripts wait for its level, as with etcd.
pub(super) fn log_error(logger: &Logger, error: &ExitError) {
    match error.code {
        0 => logger.info("stopped during the start", &[("reason", error.line.as_str().into())]),
        code => {
            let fields = [("error", error.line.as_str().into()), ("exit-code", code.into())];
            logger.fatal("the server is exiting with an error", &fields);
        }
    }
    logger.flush();
}

/// Logs that the settings are refused, if they name a log that can be opened. Standard error is left
/// out: it gets the plain line, and a script that finds a fatal one there may delete the member's data.
pub(super) fn log_refusal(settings: &Settings, error: &ExitError) {
    let Ok((mut log, _)) = logs(&Options::or_defaults(settings)) else { return };
    log.outputs.retain(|output| *output != LogOutput::Stderr);
    if let Ok(logger) = keel_process::open_logger(&log) {
        log_error(&logger, error);
    }
}

/// From now on panics are logged, too.
pub(super) fn log_panics(logger: Logger) {
    let before = panic::take_hook();
    panic::set_hook(Box::new(move |panic| {
        let (logger, error) = (logger.clone(), panic.to_string());
        let (done, written) = mpsc::channel::<()>();
        // On another thread, because this one may hold the log's lock.
        let _ = thread::Builder::new().spawn(move || {
            logger.panic("the server is exiting because of a bug", &[("error", error.into())]);
            logger.flush();
            drop(done);
        });
        let _ = written.recv_timeout(PANIC_TIMEOUT);
        before(panic);
    }));
}
