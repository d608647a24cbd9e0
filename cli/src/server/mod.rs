//! The command line of the server.
//!
//! ```text
//!   arguments, ETCD_* or a file
//!     ─► Settings        the text of each flag, and where it was set
//!     ─► Options         the value of each flag, by the parser in its row of the table
//!     ─► CheckedConfig   each protection holds, and the values fit each other; `check-flags` needs no more
//!     ─► MemberConfig    with keys, certificates and the machine's cores, for a runtime
//! ```

#[macro_use]
pub mod flags;

mod archive;
mod authentication;
mod autopilot;
mod command_line;
mod compaction;
mod config;
mod container;
mod default_host;
mod discovery;
mod ending;
mod file;
pub mod gates;
mod log;
mod protection;
mod remarks;
mod restart;
mod runtime;
mod settings;
mod shadow;
mod tls;
#[doc(hidden)]
pub mod tuning;
mod urls;
mod values;

pub use runtime::why_not_glommio;
pub use settings::{Invocation, Settings};

use config::CheckedConfig;
use flags::Options;
use keel_host::{FailureKind, Logger, signals};
use keel_runtime_tokio::StartupThread;
use keel_server::api::VERSION;
use keel_server::config::MemberConfig;
use keel_server::{Config, lifecycle_log};
use keel_tools::exit::{ExitError, exit_code};
use keel_tools::stdout::print;
use restart::OwnProgram;
use runtime::Runtime;
use std::env::consts::{ARCH, OS};
use std::ffi::OsString;
use std::process::ExitCode;

/// The README's first command builds quickly, and nobody should measure or deploy its result.
const UNOPTIMISED: &str = "this build is unoptimised and many times slower; for real use, run \
                           `cargo install --locked --path cli`";

/// Runs the server until it is stopped.
pub fn main() -> ExitCode {
    keel_process::use_all_descriptors();
    let mut arguments = container::arguments().into_iter().peekable();
    let only_checks = arguments.next_if(|word| word == "check-flags").is_some();
    let is_proxy = |first: &OsString| keel_proxy::COMMANDS.iter().any(|command| first == command);
    match (arguments.peek().is_some_and(is_proxy), only_checks) {
        (true, true) => keel_proxy::check(&Vec::from_iter(arguments)),
        (true, false) => keel_proxy::main(),
        (false, _) => exit_code("etcd: ", run(arguments, only_checks)),
    }
}

fn run(arguments: impl Iterator<Item = OsString>, only_checks: bool) -> Result<(), ExitError> {
    signals::exit_on_signals()?;
    match Settings::read(arguments, std::env::vars_os())? {
        Invocation::Help => print(command_line::help().as_bytes()),
        Invocation::Version => print(version().as_bytes()),
        Invocation::Health(settings) => {
            Ok(keel_runtime_tokio::ask_ready(CheckedConfig::of(&settings)?.for_health_check())?)
        }
        Invocation::Serve(settings) => {
            let settings = default_host::advertised(*settings);
            let checked = CheckedConfig::of(&settings);
            if only_checks { checked?.check_files() } else { serve(&settings, checked) }
        }
    }
}

/// Runs the server. From the moment that its settings are accepted, its log has the reason of any end.
fn serve(settings: &Settings, checked: Result<CheckedConfig, ExitError>) -> Result<(), ExitError> {
    keel_storage::tuning::try_calls();
    // Errors are reported before discovery waits for other members, which then count on this one.
    let ((runtime, config), options) = checked
        .and_then(|checked| Ok((prepared(&checked)?, checked.options)))
        .inspect_err(|error| ending::log_refusal(settings, error))?;
    let logger = keel_process::open_logger(&config.log)?;
    ending::log_panics(logger.clone());
    serve_logged(options, runtime, config, &logger)
        .inspect_err(|error| ending::log_error(&logger, error))
}

fn serve_logged(
    mut options: Options,
    runtime: Runtime,
    mut config: MemberConfig,
    logger: &Logger,
) -> Result<(), ExitError> {
    signals::log_and_exit_on_signals(logger.clone())?;
    lifecycle_log::beginning(logger, &config);
    if cfg!(unoptimised) {
        logger.warn(UNOPTIMISED, &[]);
    }
    let program = OwnProgram::find();
    let pages = StartupThread::start(&config, logger)?;
    autopilot::complete(&options, &mut config, logger)?;
    let shadow = shadow::begin(&mut options, &config, logger)?;
    if shadow.is_some() || discovery::find_members(&mut options)? {
        let logged = config.base.remarks;
        (_, config) = prepared(&CheckedConfig::of_options(options)?)?;
        config.shadow = shadow;
        config.remarks.retain(|line| !logged.contains(line));
        lifecycle_log::remarks(logger, &config);
    }
    let restart = config.autopilot.as_ref().map(|autopilot| autopilot.restart.clone());
    let ended = runtime.run(config, logger.clone(), pages.startup());
    drop(pages);
    match ended {
        Err(failure) if failure.kind() == FailureKind::NeedsRepair => program.restart(logger),
        Ok(()) if restart.is_some_and(|restart| restart.is_triggered()) => program.restart(logger),
        ended => Ok(ended?),
    }
}

/// Checks all settings, and reads the keys and passwords that they name.
///
/// # Errors
///
/// The line that the server would end with.
pub fn config(settings: &Settings) -> Result<Config, ExitError> {
    Ok(CheckedConfig::of(settings)?.with_files()?.into_released())
}

/// Whether a server would start with these settings, as far as that is known without one. Creates
/// the certificates that it would make itself.
///
/// # Errors
///
/// The line that the server would end with.
pub fn check(settings: &Settings) -> Result<(), ExitError> {
    with_certificates(&CheckedConfig::of(settings)?).map(drop)
}

fn with_certificates(checked: &CheckedConfig) -> Result<MemberConfig, ExitError> {
    let mut config = checked.with_files()?;
    checked.tls.prepare(&checked.options, &mut config)?;
    Ok(config)
}

/// The runtime, and the server's configuration.
fn prepared(checked: &CheckedConfig) -> Result<(Runtime, MemberConfig), ExitError> {
    let mut config = with_certificates(checked)?;
    Ok((Runtime::of(checked.options.runtime, &mut config)?, config))
}

/// etcd's four lines, which scripts look for by name, and keel's own version.
fn version() -> String {
    let ours = env!("CARGO_PKG_VERSION");
    let arch = match ARCH {
        "x86_64" => "amd64",
        "aarch64" => "arm64",
        other => other,
    };
    // Set by `.ci/release`. kubespray restarts a member whose output lacks the tag that it has fetched.
    let release = option_env!("KEEL_RELEASE").map(|tag| format!("keel Release: {tag}\n"));
    let release = release.unwrap_or_default();
    format!(
        "etcd Version: {VERSION}\nGit SHA: Not provided\nGo Version: none, keel is written in Rust\n\
         Go OS/Arch: {OS}/{arch}\nkeel Version: {ours}\n{release}"
    )
}
