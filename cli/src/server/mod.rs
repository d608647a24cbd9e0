//! The program `etcd`: it reads its flags with [`keel_process::parser`], finds its cluster, and runs the server.

mod backups;
mod container;
mod discovery;
mod ending;
mod restart;
mod runtime;
mod shadow;

pub use runtime::why_not_glommio;

use backups::StoredBackups;
use keel_host::{FailureKind, Logger, signals};
use keel_process::parser::{self, CheckedConfig, Invocation, Options, Settings, autopilot};
use keel_runtime_tokio::internal::StartupThread;
use keel_server::api::VERSION;
use keel_server::config::Config;
use keel_server::lifecycle_log;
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
        Invocation::Help => print(parser::help().as_bytes()),
        Invocation::Version => print(version().as_bytes()),
        Invocation::Health(settings) => {
            Ok(keel_runtime_tokio::internal::ask_ready(checked(&settings)?.for_health_check())?)
        }
        Invocation::Serve(settings) => {
            let settings = parser::advertised(*settings);
            let checked = checked(&settings);
            if only_checks { Ok(checked?.check_files()?) } else { serve(&settings, checked) }
        }
    }
}

fn checked(settings: &Settings) -> Result<CheckedConfig, ExitError> {
    let checked = CheckedConfig::of(settings)?;
    runtime::check(checked.options.runtime)?;
    Ok(checked)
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
    mut config: Config,
    logger: &Logger,
) -> Result<(), ExitError> {
    signals::log_and_exit_on_signals(logger.clone())?;
    lifecycle_log::beginning(logger, &config);
    if cfg!(unoptimised) {
        logger.warn(UNOPTIMISED, &[]);
    }
    let program = OwnProgram::find();
    let pages = StartupThread::start(&config, logger)?;
    if let Some(autopilot) = &mut config.autopilot {
        autopilot.backups = StoredBackups::of(&options, logger)?;
    }
    autopilot::complete(&options, &mut config, logger)?;
    let shadow = shadow::begin(&mut options, &config, logger)?;
    if shadow.is_some() || discovery::find_members(&mut options)? {
        let logged = config.remarks;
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

/// The runtime, and the server's configuration.
fn prepared(checked: &CheckedConfig) -> Result<(Runtime, Config), ExitError> {
    let mut config = checked.with_certificates()?;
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
