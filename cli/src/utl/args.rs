//! The command line of etcdutl. Values that etcd checks only after parsing are strings here.

use super::archive::ArchiveCommand;
use super::backup::BackupArgs;
use super::inspect::Inspect;
use super::new_member::NewMemberArgs;
use clap::{Args as ClapArgs, Parser, Subcommand};
use keel_tools::command_line;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// An offline administration tool for the files of etcd and keel
#[derive(Debug, Parser)]
#[command(name = "etcdutl", disable_version_flag = true, arg_required_else_help = true)]
pub(super) struct UtlArgs {
    /// Timeout for locking a file; 0 means no timeout
    #[arg(long, global = true, default_value = "10s", value_parser = command_line::duration)]
    pub(super) timeout: Duration,
    /// Output format: fields, json, protobuf, simple or table
    #[arg(short = 'w', long, global = true, default_value = "simple")]
    pub(super) write_out: String,
    /// File with the secret keys of an encrypted archive or snapshot; may be repeated; not in etcd
    #[arg(long, global = true, value_name = "FILE")]
    pub(super) identity: Vec<PathBuf>,
    #[command(subcommand)]
    pub(super) command: UtlCommand,
}

/// The commands.
#[derive(Debug, Subcommand)]
pub(super) enum UtlCommand {
    /// Reads the continuous archive of a cluster; not in etcd
    Archive {
        #[command(subcommand)]
        command: ArchiveCommand,
    },
    /// Copies the data of a stopped member, for a start with --force-new-cluster; as in etcd 3.5
    #[command(hide = true)]
    Backup(BackupArgs),
    /// Defragments the storage of a stopped member
    Defrag {
        /// Data directory of the member; required
        #[arg(long)]
        data_dir: PathBuf,
        #[arg(hide = true)]
        words: Vec<String>,
    },
    /// Manages snapshots.
    Snapshot {
        #[command(subcommand)]
        command: Snapshot,
    },
    /// Prints the hash of the key history in a data directory or database file
    Hashkv {
        /// Data directory or database file
        words: Vec<OsString>,
        #[command(flatten)]
        wal_dir: WalDirArg,
        /// Hash the history up to this revision; 0 means the latest
        #[arg(long, default_value_t = 0)]
        rev: i64,
    },
    /// Inspects logs, data directories and databases; not in etcd
    Inspect {
        #[command(subcommand)]
        command: Inspect,
    },
    /// Prints the version of etcdutl.
    Version {
        #[arg(hide = true)]
        words: Vec<String>,
    },
    /// Generates a completion script for bash, zsh, fish or powershell
    Completion {
        /// Name of the shell
        words: Vec<String>,
    },
    /// Migrates a data directory to another version of etcd
    Migrate(Migrate),
}

/// Where the log of the member is.
#[derive(Debug, ClapArgs)]
pub(super) struct WalDirArg {
    /// WAL directory, if it is not in the data directory
    #[arg(long)]
    wal_dir: Option<OsString>,
}

impl WalDirArg {
    /// As in etcd, an empty value is none.
    pub(super) fn path(&self) -> Option<&Path> {
        self.wal_dir.as_ref().filter(|dir| !dir.is_empty()).map(Path::new)
    }
}

/// Subcommands of `snapshot`.
#[derive(Debug, Subcommand)]
pub(super) enum Snapshot {
    /// Shows the status of a snapshot or data directory
    Status {
        /// Snapshot file or data directory, - for standard input, or a URL such as s3://BUCKET/PATH
        words: Vec<String>,
        #[command(flatten)]
        wal_dir: WalDirArg,
    },
    /// Restores a snapshot to the data directory of a new cluster's member
    Restore(Box<Restore>),
    /// Saves the newest intact state in the data directory of a stopped member as a snapshot; not in etcd
    Salvage(Salvage),
}

/// Arguments of `snapshot salvage`.
#[derive(Debug, ClapArgs)]
pub(super) struct Salvage {
    /// keel data directory, which may be damaged
    pub(super) data_dir: PathBuf,
    /// Snapshot file to create
    pub(super) file: PathBuf,
    #[command(flatten)]
    pub(super) wal_dir: WalDirArg,
    /// Skip the damaged parts of a checkpoint if that gives a newer state; their keys will be missing or
    /// stale
    #[arg(long)]
    pub(super) skip_damaged: bool,
}

/// Arguments of `snapshot restore`.
#[derive(Debug, ClapArgs)]
pub struct Restore {
    /// Snapshot file, - for standard input, or a URL such as s3://BUCKET/PATH
    pub(super) words: Vec<String>,
    #[command(flatten)]
    pub(super) member: NewMemberArgs,
    /// Ignore a missing or wrong hash, for a database file that was copied from a member
    #[arg(long)]
    pub(super) skip_hash_check: bool,
    /// Accepted for compatibility with etcd; appears in the log, but has no effect
    #[arg(long, default_value_t = 10_737_418_240)]
    pub(super) initial_memory_map_size: u64,
}

/// Arguments of `migrate`.
#[derive(Debug, ClapArgs)]
pub(super) struct Migrate {
    /// Data directory to migrate; required
    #[arg(long)]
    pub(super) data_dir: PathBuf,
    /// Target version of etcd as X.Y, at least 3.5; required
    #[arg(long)]
    pub(super) target_version: String,
    #[command(flatten)]
    pub(super) wal_dir: WalDirArg,
    /// Write an etcd data directory here; only for a keel data directory
    #[arg(long)]
    pub(super) output_dir: Option<PathBuf>,
    /// Set the version even if the migration fails
    #[arg(long)]
    pub(super) force: bool,
    #[arg(hide = true)]
    words: Vec<String>,
}
