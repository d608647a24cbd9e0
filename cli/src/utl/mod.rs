//! etcdutl: etcd's commands on the files of stopped members.
//!
//! ```text
//!   UtlArgs (clap) ─► a command's file ─► Source (database file or data directory) ─► Report
//! ```
//!
//! A source is locked, shared with other readers, and never written.

mod archive;
mod args;
mod backup;
mod common;
mod database;
mod directory;
mod inspect;
mod migrate;
mod moved;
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

pub use args::Restore;
use args::{Snapshot, UtlArgs, UtlCommand};
use clap::CommandFactory;
use common::Common;
use database::StatusStyle;
use keel_tools::command_line;
use keel_tools::exit::ExitError;
use keel_wire::messages::{API_VERSION, VERSION};
pub use moved::MovedCommand;
use std::process::ExitCode;

/// The command tree with all flags.
fn tree() -> clap::Command {
    command_line::shaped(UtlArgs::command())
}

pub fn main() -> ExitCode {
    if cfg!(target_feature = "crt-static") {
        keel_tools::name_service::use_built_in_sources();
    }
    match command_line::parse::<UtlArgs>() {
        Ok((args, _)) => command_line::exit_code(tree, work(args)),
        Err(code) => code,
    }
}

fn work(args: UtlArgs) -> Result<(), ExitError> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    // Windows ends processes by itself.
    #[cfg(unix)]
    keel_host::signals::exit_on_signals()?;
    runtime.block_on(run(args))
}

async fn run(args: UtlArgs) -> Result<(), ExitError> {
    let common = Common::new(args.timeout, args.write_out, args.identity)?;
    match args.command {
        UtlCommand::Archive { command } => archive::run(&common, command).await,
        UtlCommand::Snapshot { command: Snapshot::Status { words, wal_dir } } => {
            database::status(&common, &words, wal_dir.path(), StatusStyle::Current).await
        }
        UtlCommand::Snapshot { command: Snapshot::Restore(restore) } => {
            restore::run(&common, *restore).await
        }
        UtlCommand::Snapshot { command: Snapshot::Salvage(salvage) } => {
            salvage::run(&common, &salvage)
        }
        UtlCommand::Hashkv { words, rev, wal_dir } => {
            database::hashkv(&common, &words, rev, wal_dir.path()).await
        }
        UtlCommand::Defrag { data_dir, .. } => database::defrag(&common, &data_dir),
        UtlCommand::Backup(backup) => backup::run(&common, backup).await,
        UtlCommand::Migrate(migrate) => migrate::run(&common, migrate),
        UtlCommand::Inspect { command } => inspect::run(&common, command).await,
        UtlCommand::Version { .. } => {
            report::print(&format!("etcdutl version: {VERSION}\nAPI version: {API_VERSION}\n"))
        }
        UtlCommand::Completion { words } => command_line::complete(tree(), &words),
    }
}
