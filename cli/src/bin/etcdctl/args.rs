//! The command line of etcdctl: the global flags and the commands. Each command's own flags are in
//! its file.

use super::auth::Auth;
use super::autopilot::AutopilotCommand;
use super::check::Check;
use super::client::LIMIT;
use super::console::ConsoleArgs;
use super::downgrade::Downgrade;
use super::elect::Elect;
use super::endpoint::EndpointCommand;
use super::global::Global;
use super::keys::{Compaction, Del, Get, Put};
use super::lease::Lease;
use super::lock::Lock;
use super::ls::Ls;
use super::maintenance::Alarm;
use super::member::MemberCommand;
use super::mirror::Mirror;
use super::put_back::PutBack;
use super::role::Role;
use super::shadow::ShadowCommand;
use super::snapshot::SnapshotCommand;
use super::top::Top;
use super::txn::Txn;
use super::usage::UsageArgs;
use super::user::User;
use super::watch::Watch;
use clap::{CommandFactory, Parser, Subcommand};
use keel_tools::command_line;
use std::ffi::OsString;
use std::fmt::Write as _;

/// Prefix of the global flags' environment variables.
pub(super) const PREFIX: &str = "ETCDCTL";

/// The flags of TLS, authentication and encryption.
pub(super) const PROTECTING: [&str; 16] = [
    "auth-jwt-token",
    "cacert",
    "cert",
    "dest-cacert",
    "dest-cert",
    "dest-insecure-transport",
    "dest-key",
    "dest-password",
    "dest-user",
    "identity",
    "insecure-discovery",
    "insecure-transport",
    "key",
    "password",
    "recipient",
    "user",
];

/// What `--debug` shows in place of a secret.
const HIDDEN: &str = "<hidden>";

/// A command line client for etcd and keel
#[derive(Debug, Parser)]
#[command(
    name = "etcdctl",
    disable_version_flag = true,
    after_help = "Use \"etcdctl options\" for a list of the global flags."
)]
pub(crate) struct CtlArgs {
    #[command(flatten)]
    pub(crate) global: Global,
    #[command(subcommand)]
    pub(crate) command: CtlCommand,
}

/// The commands.
#[derive(Debug, Subcommand)]
pub(crate) enum CtlCommand {
    /// Puts a key into the store
    Put(Put),
    /// Gets the key or a range of keys
    Get(Get),
    /// Lists one level of the key space
    Ls(Ls),
    /// Shows which keys take up the space
    Usage(UsageArgs),
    /// Serves a web console for the cluster and its keys
    Console(ConsoleArgs),
    /// Shows client activity and member health
    Top(Top),
    /// Removes the specified key or range of keys
    Del(Del),
    /// Restores deleted keys from an archive or a snapshot
    PutBack(PutBack),
    /// Runs several requests in one transaction
    Txn(Txn),
    /// Watches keys or prefixes for changes
    Watch(Watch),
    /// Compacts the history of the keys
    Compaction(Compaction),
    /// Manages leases
    Lease {
        #[command(subcommand)]
        command: Lease,
    },
    /// Checks and inspects endpoints
    Endpoint {
        #[command(subcommand)]
        command: EndpointCommand,
        /// Use the endpoints of all cluster members
        #[arg(long, global = true)]
        cluster: bool,
    },
    /// Manages the members of the cluster
    Member {
        #[command(subcommand)]
        command: MemberCommand,
    },
    /// Shows the autopilot's status, and recovers from quorum loss
    Autopilot {
        #[command(subcommand)]
        command: AutopilotCommand,
    },
    /// Shows the report of a shadow: keel on trial in an etcd cluster
    Shadow {
        #[command(subcommand)]
        command: ShadowCommand,
    },
    /// Transfers the leadership to another member
    MoveLeader {
        /// Member id in hexadecimal
        words: Vec<String>,
    },
    /// Manages downgrades of the cluster
    Downgrade {
        #[command(subcommand)]
        command: Downgrade,
    },
    /// Lists and disarms alarms
    Alarm {
        #[command(subcommand)]
        command: Alarm,
    },
    /// Saves snapshots
    Snapshot {
        #[command(subcommand)]
        command: SnapshotCommand,
    },
    /// Defragments the storage of the endpoints' members
    Defrag {
        /// Use the endpoints of all cluster members
        #[arg(long)]
        cluster: bool,
        /// The same as `etcdutl defrag --data-dir`; as in etcd 3.5
        #[arg(long, hide = true, default_value = "")]
        data_dir: OsString,
        #[arg(hide = true)]
        words: Vec<String>,
    },
    /// Acquires a named lock, and can run a command while holding it
    Lock(Lock),
    /// Campaigns in a leader election, or observes one
    Elect(Elect),
    /// Mirrors keys to another etcd cluster
    MakeMirror(Mirror),
    /// Checks the cluster's performance and memory use
    Check {
        #[command(subcommand)]
        command: Check,
    },
    /// Enables or disables authentication
    Auth {
        #[command(subcommand)]
        command: Auth,
    },
    /// Manages users
    User {
        #[command(subcommand)]
        command: User,
    },
    /// Manages roles and their permissions
    Role {
        #[command(subcommand)]
        command: Role,
    },
    /// Prints the version of etcdctl
    Version {
        #[arg(hide = true)]
        words: Vec<String>,
    },
    /// Lists the global flags, which every command accepts
    Options {
        #[arg(hide = true)]
        words: Vec<String>,
    },
    /// Generates a completion script for bash, zsh, fish or powershell
    Completion {
        /// Name of the shell
        words: Vec<String>,
    },
}

/// The command tree as it is parsed.
pub(super) fn tree() -> clap::Command {
    command_line::shaped(CtlArgs::command())
}

/// The help on the global flags, one line each.
pub(super) fn options() -> String {
    let mut text = String::from("The following options can be passed to any command:\n\n");
    for arg in global(&tree()) {
        let short = arg.get_short().map_or(String::from("    "), |short| format!("-{short}, "));
        let flag = format!("{short}--{}", arg.get_long().unwrap_or_default());
        let help = arg.get_help().map(ToString::to_string).unwrap_or_default();
        writeln!(text, "  {flag:32} {help}").expect("writing to a string does not fail");
    }
    text
}

/// The values of the global flags, one variable per line, without secrets.
pub(super) fn settings(matches: &clap::ArgMatches) -> String {
    let mut text = String::new();
    for arg in global(&tree()) {
        let flag = arg.get_long().unwrap_or_default();
        let values = matches.get_raw(arg.get_id().as_str()).into_iter().flatten();
        let values: Vec<_> = values.map(|value| value.to_string_lossy()).collect();
        let value = match (flag, values.join(",")) {
            ("endpoints", list) => format!("[{list}]"),
            // Only short commands have a default timeout.
            ("command-timeout", value) if value.is_empty() => format!("{LIMIT:?}"),
            ("auth-jwt-token" | "password", secret) if !secret.is_empty() => HIDDEN.to_owned(),
            ("user", user) => match user.split_once(':') {
                Some((name, _)) => format!("{name}:{HIDDEN}"),
                None => user,
            },
            (_, value) => value,
        };
        let name = command_line::variable(PREFIX, flag);
        writeln!(text, "{name}={value}").expect("writing to a string does not fail");
    }
    text
}

/// The global flags, sorted by name.
fn global(tree: &clap::Command) -> Vec<&clap::Arg> {
    let mut flags: Vec<_> = tree.get_arguments().filter(|arg| arg.is_global_set()).collect();
    flags.sort_by_key(|arg| arg.get_long());
    flags
}
