//! etcdctl: etcd's commands, outputs and exit codes.
//!
//! ```text
//!   CtlArgs (clap) ─► a command's file ─► CtlClient (gRPC, endpoint after endpoint) ─► Output
//! ```

mod args;
mod auth;
mod autopilot;
mod check;
mod client;
mod cluster_state;
mod connect;
mod console;
mod discovery;
mod downgrade;
mod elect;
mod endpoint;
mod exec;
mod failover;
mod fields;
mod global;
mod input_lines;
mod interrupt;
mod json;
mod key_history;
mod key_pages;
mod keys;
mod lease;
mod lock;
mod login;
mod ls;
mod maintenance;
mod member;
mod member_health;
mod mirror;
mod output;
mod password;
mod put_back;
mod role;
mod session;
mod shadow;
mod snapshot;
mod split_line;
mod top;
mod txn;
mod usage;
mod user;
mod watch;
mod watcher;

#[cfg(test)]
mod coverage;

use args::{CtlArgs, CtlCommand, tree};
use clap::ValueEnum;
use client::CtlClient;
use global::Global;
use keel_cli::utl::MovedCommand;
use keel_tools::command_line::ToolVariables;
use keel_tools::exit::ExitError;
use keel_tools::listing::JsonBytes;
use keel_tools::{command_line, stdout};
use keel_wire::messages::{API_VERSION, VERSION};
use output::Output;
use shadow::ShadowCommand;
use snapshot::SnapshotCommand;
use std::process::ExitCode;

fn main() -> ExitCode {
    if cfg!(target_feature = "crt-static") {
        keel_tools::name_service::use_built_in_sources();
    }
    let (args, matches) = match command_line::parse::<CtlArgs>() {
        Ok(parsed) => parsed,
        Err(code) => return code,
    };
    let end = match args.command {
        CtlCommand::Version { .. } => stdout::print(version().as_bytes()),
        CtlCommand::Options { .. } => stdout::print(args::options().as_bytes()),
        CtlCommand::Completion { ref words } => command_line::complete(tree(), words),
        CtlCommand::Snapshot { command: SnapshotCommand::Restore(restore) } => {
            offline(MovedCommand::SnapshotRestore(restore), &args.global)
        }
        CtlCommand::Snapshot { command: SnapshotCommand::Status { words } } => {
            offline(MovedCommand::SnapshotStatus { words }, &args.global)
        }
        CtlCommand::Defrag { data_dir, .. } if !data_dir.is_empty() => {
            offline(MovedCommand::Defrag { data_dir: data_dir.into() }, &args.global)
        }
        _ => return remote(&matches),
    };
    command_line::exit_code(tree, end)
}

/// Runs a command on files. As in etcd 3.5, it reads neither variables nor certificates.
fn offline(command: MovedCommand, global: &Global) -> Result<(), ExitError> {
    #[cfg(unix)]
    keel_host::signals::exit_on_signals()?;
    let format = global.format()?.to_possible_value().expect("each format has a name");
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(command.run(format.get_name()))
}

/// Runs a command that needs a cluster; here the environment variables count, too.
fn remote(matches: &clap::ArgMatches) -> ExitCode {
    // Windows ends processes by itself.
    #[cfg(unix)]
    if let Err(failure) = keel_host::signals::exit_on_signals() {
        return command_line::exit_code(tree, Err(failure.into()));
    }
    let others = &[&watch::WATCH_KEYS[..], &autopilot::PEER_VARIABLES].concat();
    let variables = ToolVariables { prefix: args::PREFIX, others, protecting: &args::PROTECTING };
    match command_line::with_environment::<CtlArgs>(variables, matches) {
        Ok((args, matches)) => {
            if args.global.debug {
                eprint!("{}", args::settings(&matches));
            }
            command_line::exit_code(tree, connect_and_run(args))
        }
        Err(code) => code,
    }
}

fn connect_and_run(mut args: CtlArgs) -> Result<(), ExitError> {
    // Before signals are handled: until then one still ends a slow DNS lookup.
    args.global.refuse_nameless_files()?;
    args.global.discover()?;
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(run(args))
}

fn version() -> String {
    format!("etcdctl version: {VERSION}\nAPI version: {API_VERSION}\n")
}

async fn run(args: CtlArgs) -> Result<(), ExitError> {
    let CtlArgs { global, command } = args;
    let (format, hex) = (global.format()?, global.hex);
    let output = Output { format, hex, bytes: JsonBytes::Base64, decode: false };
    let client = CtlClient::new(&global)?;
    match command {
        CtlCommand::Put(put) => keys::put(&client, output, put).await,
        CtlCommand::Get(get) => keys::get(&client, output, get).await,
        CtlCommand::Del(del) => keys::del(&client, output, del).await,
        CtlCommand::PutBack(put_back) => put_back::run(&client, output, put_back).await,
        CtlCommand::Txn(txn) => txn::run(&client, output, txn).await,
        CtlCommand::Watch(watch) => watch::run(&client, output, watch).await,
        CtlCommand::Ls(ls) => ls::run(&client, output, ls).await,
        CtlCommand::Usage(usage) => usage::run(&client, output, usage).await,
        CtlCommand::Console(args) => console::run(client.observer(), args).await,
        CtlCommand::Top(top) => top::run(&client.observer(), output, top).await,
        CtlCommand::Compaction(compaction) => keys::compaction(&client, compaction).await,
        CtlCommand::Lease { command } => lease::run(&client, output, command).await,
        CtlCommand::Endpoint { command, cluster } => {
            endpoint::run(&client.of(cluster).await?, output, command).await
        }
        CtlCommand::Member { command } => member::run(&client, output, command).await,
        CtlCommand::Autopilot { command } => {
            autopilot::run(&client, &global, output, command).await
        }
        CtlCommand::Shadow { command: ShadowCommand::Status } => {
            shadow::status(&client, format).await
        }
        CtlCommand::MoveLeader { words } => member::move_leader(&client, output, &words).await,
        CtlCommand::Downgrade { command } => downgrade::run(&client, output, command).await,
        CtlCommand::Alarm { command } => maintenance::alarm(&client, output, command).await,
        CtlCommand::Snapshot { command: SnapshotCommand::Save { words, recipient } } => {
            snapshot::run(&client, &words, &recipient).await
        }
        CtlCommand::Defrag { cluster, .. } => maintenance::defrag(&client.of(cluster).await?).await,
        CtlCommand::Lock(lock) => lock::run(&client, output, lock).await,
        CtlCommand::Elect(elect) => elect::run(&client, output, elect).await,
        CtlCommand::MakeMirror(mirror) => mirror::run(&client, mirror).await,
        CtlCommand::Check { command } => check::run(&client, command).await,
        CtlCommand::Auth { command } => auth::run(&client, output, command).await,
        CtlCommand::User { command } => user::run(&client, output, command).await,
        CtlCommand::Role { command } => role::run(&client, output, command).await,
        CtlCommand::Snapshot { .. }
        | CtlCommand::Version { .. }
        | CtlCommand::Options { .. }
        | CtlCommand::Completion { .. } => {
            unreachable!("commands without a client were handled before")
        }
    }
}
