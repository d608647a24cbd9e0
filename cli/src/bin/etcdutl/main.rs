//! etcdutl: etcd's commands on the files of stopped members.
//!
//! ```text
//!   UtlArgs (clap) ─► a command's file ─► Source (database file or data directory) ─► Report
//! ```
//!
//! A source is locked, shared with other readers, and never written.

mod archive;
mod args;
mod common;
mod database;
mod directory;
mod inspect;
mod migrate;
mod new_member;
#[cfg(unix)]
mod owner;
mod report;
mod restore;
mod salvage;
mod source;
mod stale_copy;
mod to_etcd;

#[cfg(test)]
mod coverage;

use args::{Snapshot, UtlArgs, UtlCommand};
use clap::CommandFactory;
use common::Common;
use keel_host::Logger;
use keel_host::logger::{Level, LogFormat};
use keel_runtime_tokio::clock::Clock;
use keel_tools::exit::ExitError;
use keel_tools::{command_line, decryption};
use keel_wire::messages::{API_VERSION, VERSION};
use std::process::ExitCode;

/// The command tree with all flags.
fn tree() -> clap::Command {
    command_line::shaped(UtlArgs::command())
}

/// As in the server: a database is built from millions of small allocations.
#[cfg(target_os = "linux")]
#[global_allocator]
static ALLOCATOR: tikv_jemallocator::Jemalloc = tikv_jemallocator::Jemalloc;

fn main() -> ExitCode {
    if cfg!(target_feature = "crt-static") {
        keel_tools::name_service::use_built_in_sources();
    }
    match command_line::parse::<UtlArgs>() {
        Ok((args, _)) => command_line::exit_code(tree, work(args)),
        Err(code) => code,
    }
}

fn work(args: UtlArgs) -> Result<(), ExitError> {
    #[cfg(unix)]
    keel_storage::disk::name_unreadable_files();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    // Windows ends processes by itself.
    #[cfg(unix)]
    keel_host::signals::exit_on_signals()?;
    runtime.block_on(run(args))
}

async fn run(args: UtlArgs) -> Result<(), ExitError> {
    let sink = Box::new(std::io::stderr());
    let common = Common {
        patience: args.timeout,
        write_out: args.write_out,
        logger: Logger::new(Level::Info, LogFormat::Console, Clock::machine(), vec![sink]),
        identities: decryption::identities(&args.identity)?,
        identity_files: args.identity,
    };
    match args.command {
        UtlCommand::Archive { command } => archive::run(&common, command).await,
        UtlCommand::Snapshot { command: Snapshot::Status { words, wal_dir } } => {
            database::status(&common, &words, wal_dir.as_deref()).await
        }
        UtlCommand::Snapshot { command: Snapshot::Restore(restore) } => {
            restore::run(&common, *restore).await
        }
        UtlCommand::Snapshot { command: Snapshot::Salvage(salvage) } => {
            salvage::run(&common, &salvage)
        }
        UtlCommand::Hashkv { words, rev, wal_dir } => {
            database::hashkv(&common, &words, rev, wal_dir.as_deref()).await
        }
        UtlCommand::Defrag { data_dir, .. } => database::defrag(&common, &data_dir),
        UtlCommand::Migrate(migrate) => migrate::run(&common, migrate),
        UtlCommand::Inspect { command } => inspect::run(&common, command).await,
        UtlCommand::Version { .. } => {
            report::print(&format!("etcdutl version: {VERSION}\nAPI version: {API_VERSION}\n"))
        }
        UtlCommand::Completion { words } => command_line::complete(tree(), &words),
    }
}
