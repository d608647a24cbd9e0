//! The commands of the `etcd` program besides the server: proxies in front of a cluster.
//!
//! ```text
//!   etcd gateway start      connections ─► byte by byte ─► a reachable endpoint
//!   etcd grpc-proxy start   calls ─► cached responses, shared watches ─► the cluster
//! ```
//!
//! Both run on one thread.

mod endpoints;
mod gateway;
mod grpc;
mod lost_flags;

pub use grpc::WatchProxy;

use clap::{CommandFactory, Parser, Subcommand};
use gateway::Gateway;
use grpc::GrpcProxy;
use keel_host::Logger;
use keel_host::logger::{Level, LogFormat};
use keel_machine::clock::Clock;
use keel_tools::command_line;
use keel_tools::exit::{ExitError, exit_code};
use std::ffi::OsString;
use std::io;
use std::process::ExitCode;
use tokio::signal::unix::{SignalKind, signal};
use tokio::task::LocalSet;

/// The commands in this module. A server's command line begins with neither.
pub const COMMANDS: [&str; 2] = ["gateway", "grpc-proxy"];

/// etcd server
#[derive(Debug, Parser)]
#[command(name = "etcd", disable_version_flag = true)]
struct ProxyArgs {
    #[command(subcommand)]
    command: ProxyCommand,
}

#[derive(Debug, Subcommand)]
enum ProxyCommand {
    /// Forwards client connections to a cluster
    Gateway {
        #[command(subcommand)]
        command: GatewayCommand,
    },
    /// Serves gRPC clients in front of a cluster, with cached reads and shared watches
    GrpcProxy {
        #[command(subcommand)]
        command: GrpcProxyCommand,
    },
}

#[derive(Debug, Subcommand)]
enum GatewayCommand {
    /// Starts the gateway
    Start(Gateway),
}

#[derive(Debug, Subcommand)]
enum GrpcProxyCommand {
    /// Starts the proxy
    Start(Box<GrpcProxy>),
}

/// Runs a proxy until a signal ends it.
pub fn main() -> ExitCode {
    match checked(&Vec::from_iter(std::env::args_os().skip(1))) {
        Ok(command) => exit_code("", run(command)),
        Err(end) => end,
    }
}

/// Judges a proxy's command line as its start does, without the network, and changes nothing.
pub fn check(words: &[OsString]) -> ExitCode {
    checked(words).err().unwrap_or(ExitCode::SUCCESS)
}

/// The command of a line, unless it is refused for a reason that needs no network.
fn checked(words: &[OsString]) -> Result<ProxyCommand, ExitCode> {
    let (ProxyArgs { command }, _) = command_line::parse_words::<ProxyArgs>(words)?;
    let verdict = lost_flags::refuse(&ProxyArgs::command(), words).and_then(|()| match &command {
        ProxyCommand::Gateway { command: GatewayCommand::Start(gateway) } => gateway.check(),
        ProxyCommand::GrpcProxy { command: GrpcProxyCommand::Start(proxy) } => {
            proxy.check_with_files()
        }
    });
    verdict.map(|()| command).map_err(|refusal| exit_code("", Err(refusal)))
}

fn run(command: ProxyCommand) -> Result<(), ExitError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
    LocalSet::new().block_on(&runtime?, async {
        // The first process of a container gets only the signals that it handles.
        let mut term = signal(SignalKind::terminate())?;
        let mut int = signal(SignalKind::interrupt())?;
        let work = async {
            match command {
                ProxyCommand::Gateway { command: GatewayCommand::Start(gateway) } => {
                    gateway.run(logger(Level::Info)).await
                }
                ProxyCommand::GrpcProxy { command: GrpcProxyCommand::Start(proxy) } => {
                    let logger = logger(proxy.level());
                    proxy.run(logger).await
                }
            }
        };
        tokio::select! {
            biased;
            _ = term.recv() => Ok(()),
            _ = int.recv() => Ok(()),
            end = work => end,
        }
    })
}

/// Logs to standard error, as the server does.
fn logger(level: Level) -> Logger {
    let logger =
        Logger::new(level, LogFormat::Json, Clock::machine(), vec![Box::new(io::stderr())]);
    let words: Vec<String> = std::env::args_os().map(|word| word.display().to_string()).collect();
    logger.info("Running: ", &[("args", words.into())]);
    logger
}
