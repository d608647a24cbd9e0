//! The programs that members run, and the flags that a scenario gives them.

use super::host::process::output_of;
use crate::language::{Scenario, Tuning};
use crate::machine::member::WATCH_PROGRESS;
use std::fmt;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Flags that keep a member on loopback, in its directory and behind the relay, and its log readable.
const RESERVED_FLAGS: [&str; 13] = [
    "name",
    "data-dir",
    "wal-dir",
    "config-file",
    "runtime",
    "listen-",
    "advertise-",
    "initial-advertise-",
    "initial-cluster",
    "discovery",
    "autopilot-",
    "log-level",
    "log-outputs",
];

/// The servers of one cluster. Its members take them in turn.
#[derive(Clone, Debug)]
pub struct ServerSpec(Vec<ServerProgram>);

#[derive(Clone, Debug)]
pub(super) struct ServerProgram {
    pub(super) path: PathBuf,
    pub(super) kind: ServerKind,
    version: String,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ServerKind {
    Tokio,
    Glommio,
    Etcd,
}

/// Flags that follow those of the scenario, and so override them.
#[derive(Clone, Debug, Default, clap::Args)]
pub struct ExtraFlags {
    /// Pass a flag such as --max-txn-ops=16 to every member; may be repeated.
    #[arg(long = "flag", value_name = "FLAG", allow_hyphen_values = true, value_parser = extra_flag)]
    all: Vec<String>,
    /// Pass a flag only to members that run keel.
    #[arg(long = "keel-flag", value_name = "FLAG", allow_hyphen_values = true, value_parser = extra_flag)]
    keel: Vec<String>,
    /// Pass a flag only to members that run etcd.
    #[arg(long = "etcd-flag", value_name = "FLAG", allow_hyphen_values = true, value_parser = extra_flag)]
    etcd: Vec<String>,
}

fn extra_flag(flag: &str) -> Result<String, &'static str> {
    let name = flag.strip_prefix("--").ok_or("write it as --name=value")?;
    if RESERVED_FLAGS.iter().any(|reserved| name.starts_with(reserved)) {
        return Err(
            "keel-sim chooses names, addresses, directories and logs; --server the runtime",
        );
    }
    Ok(flag.to_owned())
}

impl ExtraFlags {
    pub(super) fn of(&self, kind: ServerKind) -> impl Iterator<Item = String> {
        let own = if kind == ServerKind::Etcd { &self.etcd } else { &self.keel };
        self.all.iter().chain(own).cloned()
    }

    pub(super) fn set_auto_compaction(&self) -> bool {
        let mut flags = self.all.iter().chain(&self.keel).chain(&self.etcd);
        flags.any(|flag| flag.starts_with("--auto-compaction-retention"))
    }
}

impl ServerSpec {
    /// Parses servers that are separated by commas, and asks each program what it is. A server is
    /// `keel`, `tokio` or `glommio` for the program `keel`; a path; or `glommio:` and a path.
    ///
    /// # Errors
    ///
    /// If a program cannot be run, or is neither keel nor etcd.
    pub fn parse(text: &str, keel: &Path) -> Result<ServerSpec, String> {
        let program = |word: &str| match (word, word.strip_prefix("glommio:")) {
            ("keel" | "tokio", _) => ServerProgram::identify(keel, Some(ServerKind::Tokio)),
            ("glommio", _) => ServerProgram::identify(keel, Some(ServerKind::Glommio)),
            (_, Some(path)) => ServerProgram::identify(path.as_ref(), Some(ServerKind::Glommio)),
            (path, None) => ServerProgram::identify(path.as_ref(), None),
        };
        let programs: Result<_, String> = text.split(',').map(program).collect();
        programs.map(ServerSpec).map_err(|why| {
            format!("{why}; --server takes keel, glommio, or the path of keel's or etcd's server")
        })
    }

    pub(super) fn programs(&self) -> &[ServerProgram] {
        &self.0
    }

    pub(super) fn of(&self, member: usize) -> &ServerProgram {
        &self.0[member % self.0.len()]
    }
}

impl fmt::Display for ServerSpec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |program: &ServerProgram| match program.kind {
            ServerKind::Tokio => String::from("keel"),
            ServerKind::Glommio => String::from("keel-glommio"),
            ServerKind::Etcd => format!("etcd-{}", program.version),
        };
        f.write_str(&self.0.iter().map(name).collect::<Vec<_>>().join(","))
    }
}

impl ServerProgram {
    fn identify(path: &Path, runtime: Option<ServerKind>) -> Result<ServerProgram, String> {
        let output = output_of(without_settings(Command::new(path).arg("--version")));
        let output = output.map_err(|error| error.to_string())?;
        let version = output.lines().find_map(|line| line.strip_prefix("etcd Version: "));
        let version = version.ok_or_else(|| format!("{} is not a server", path.display()))?;
        let kind = match (output.contains("keel Version: "), runtime) {
            (true, runtime) => runtime.unwrap_or(ServerKind::Tokio),
            (false, None) => ServerKind::Etcd,
            (false, Some(_)) => return Err(format!("{} is not keel", path.display())),
        };
        Ok(ServerProgram { path: path.to_owned(), kind, version: version.to_owned() })
    }

    /// Flags as this program takes them, and the names of those that it lacks.
    pub(super) fn words(&self, flags: &Tuning) -> (Vec<String>, Vec<String>) {
        match self.kind {
            ServerKind::Etcd => flags.words_for_etcd(&self.version),
            ServerKind::Tokio | ServerKind::Glommio => (flags.words(), Vec::new()),
        }
    }

    /// The scenario's knobs as flags.
    pub(super) fn flags(&self, scenario: &Scenario) -> Vec<String> {
        let knobs = &scenario.knobs;
        let prefix = if self.version.starts_with("3.5.") { "--experimental-" } else { "--" };
        let mut flags = vec![
            format!("--heartbeat-interval={}", knobs.tick.as_millis()),
            format!("--election-timeout={}", knobs.election_timeout().as_millis()),
            format!("--pre-vote={}", knobs.pre_vote > 0),
            format!("--strict-reconfig-check={}", knobs.strict > 0),
            format!("--snapshot-count={}", knobs.checkpoint),
            format!("{prefix}snapshot-catchup-entries={}", knobs.catch_up),
            format!("--quota-backend-bytes={}", knobs.quota),
            format!("--auto-compaction-retention={}ms", knobs.retention.as_millis()),
        ];
        if knobs.watchers > 0 {
            flags.push(format!(
                "{prefix}watch-progress-notify-interval={}ms",
                WATCH_PROGRESS.as_millis()
            ));
        }
        let runtime = match self.kind {
            ServerKind::Tokio => "tokio",
            ServerKind::Glommio => "glommio",
            ServerKind::Etcd => return flags,
        };
        flags.extend([
            format!("--runtime={runtime}"),
            format!("--client-memory-bytes={}", knobs.memory),
            format!("--self-repair={}", scenario.has_self_repair() && knobs.members > 1),
        ]);
        flags
    }
}

/// Hides the variables that a server would take as flags: they are meant for another cluster.
pub(super) fn without_settings(command: &mut Command) -> &mut Command {
    let names = std::env::vars_os().map(|(name, _)| name);
    names
        .filter(|name| name.as_encoded_bytes().starts_with(b"ETCD_"))
        .fold(command, Command::env_remove)
}
