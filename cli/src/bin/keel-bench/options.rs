//! The command line of `keel-bench`. Whatever cannot be measured is refused before a server starts.

use super::rows::ROWS;
use super::{growth, soak};
use clap::builder::{PossibleValuesParser, RangedU64ValueParser};
use clap::error::ErrorKind;
use clap::{Arg, CommandFactory, Parser};
use keel_tools::exit::ExitError;
use std::ffi::{OsStr, OsString};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::{env, fs};

/// Rows that run only if they are named.
const ROWS_ON_REQUEST: [&str; 3] = ["no-leader", "big", "soak"];
/// More of those: with mutual TLS and deadlines.
pub(crate) const SECURE_ROWS: [&str; 6] =
    ["kubernetes", "connections", "neighbour", "join", "tight", "huge"];
/// Rows whose load has no rate that could be limited.
const ROWS_WITHOUT_PACE: [&str; 9] =
    ["keepalive", "watch", "no-leader", "big", "soak", "connections", "neighbour", "join", "tight"];
/// The smallest cluster that elects a leader while one member is down.
const MEMBERS_TO_LOSE_ONE: usize = 3;

/// Compares etcd servers: runs the same load against each in turn and prints medians and ratios
#[derive(Debug, Parser)]
#[command(name = "keel-bench")]
pub(crate) struct BenchArgs {
    /// Server as name=path, optionally with flags ("ring=etcd --runtime=glommio"); the first one is
    /// compared with each of the others
    #[arg(long = "server", required = true, value_parser = program)]
    pub(crate) servers: Vec<Program>,
    /// Rows of the table to run; those before `no-leader` if none is named
    #[arg(value_parser = PossibleValuesParser::new(all_rows()))]
    pub(crate) rows: Vec<String>,
    /// Number of members in each server's cluster; the rows from `big` on run with one, except `kubernetes` and
    /// those of `growth`
    #[arg(long, default_value_t = 1, value_parser = at_least_one::<usize>())]
    pub(crate) members: usize,
    /// Number of turns per server in each row; `big`, `soak`, `neighbour`, `join`, `tight`, `huge` and `growth` run once
    #[arg(long, default_value_t = 3, value_parser = at_least_one::<usize>())]
    pub(crate) rounds: usize,
    /// Duration of one turn, in seconds; `kubernetes` makes 10,000 writes for each, or as many as its pace
    #[arg(long, default_value_t = 5, value_parser = at_least_one::<u64>())]
    pub(crate) seconds: u64,
    /// Cut the turns into tenths of a second, which the servers take alternately while the others are
    /// suspended: for differences of a few percent
    #[arg(long)]
    pub(crate) interleave: bool,
    /// Maximum number of calls started per second, so that all servers get the same load (in rows
    /// that mix puts and gets: puts); unlimited if unset
    #[arg(long, value_parser = at_least_one::<u32>())]
    pub(crate) pace: Option<u32>,
    /// Number of keys in the rows `big` and `growth-keys`; the other sizes of `growth` follow it
    #[arg(long, default_value_t = 1_000_000, value_parser = at_least_one::<usize>())]
    pub(crate) keys: usize,
    /// Size of the store in the rows `join`, `tight` and `huge`
    #[arg(long, default_value_t = 1200, value_parser = at_least_one::<usize>())]
    pub(crate) megabytes: usize,
    /// Directory of a cgroup with a memory limit, for the servers of the rows from `kubernetes` to `huge`
    #[arg(long)]
    pub(crate) cgroup: Option<PathBuf>,
    /// Cores to pin the servers to, in taskset's format (`0`, `0,1`); leave one for this tool
    #[arg(long)]
    pub(crate) server_core: Option<String>,
    /// Core to pin this tool to; the servers would inherit it, so they need cores of their own
    #[arg(long, requires = "server_core")]
    pub(crate) client_core: Option<usize>,
    /// Keep all cores from halting: on a virtual machine, waking a core takes longer than a single
    /// client's call and hides the differences between servers
    #[arg(long)]
    pub(crate) awake: bool,
    /// Directory for the servers' data; a temporary subdirectory is created and removed
    #[arg(long, default_value = ".")]
    pub(crate) dir: PathBuf,
    /// Additional argument for every server, e.g. --server-arg=--snapshot-count=1000
    #[arg(long = "server-arg")]
    pub(crate) server_args: Vec<String>,
}

/// A server to compare.
#[derive(Clone, Debug)]
pub(crate) struct Program {
    /// Its name in the table.
    pub(crate) name: String,
    /// Path of the program, or its name in `PATH`.
    pub(crate) path: PathBuf,
    /// Its own flags.
    pub(crate) flags: Vec<String>,
}

impl BenchArgs {
    /// Reads a command line, whose first word is the program. Prints the help if it is asked for,
    /// and exits.
    ///
    /// # Errors
    ///
    /// A word is unknown, or a row cannot be measured in this way.
    pub(crate) fn read(
        words: impl IntoIterator<Item: Into<OsString> + Clone>,
    ) -> Result<Self, ExitError> {
        let args = BenchArgs::try_parse_from(words).map_err(|error| {
            if !error.use_stderr() {
                error.exit();
            }
            ExitError::syntax(in_one_line(&error))
        })?;
        args.check().map_err(ExitError::syntax)?;
        Ok(args)
    }

    /// The rows that several turns are measured for, in the table's order.
    #[must_use]
    pub(crate) fn rows_in_turns(&self) -> Vec<&'static str> {
        ROWS.into_iter().filter(|row| self.rows.is_empty() || self.names(row)).collect()
    }

    /// Whether a row is named.
    #[must_use]
    pub(crate) fn names(&self, row: &str) -> bool {
        self.rows.iter().any(|named| named == row)
    }

    /// Whether a row of `growth` is named, by itself or with the others.
    #[must_use]
    pub(crate) fn names_growth(&self, row: &str) -> bool {
        self.names(growth::ALL) || self.names(row)
    }

    fn check(&self) -> Result<(), String> {
        for (nth, server) in self.servers.iter().enumerate() {
            if self.servers[..nth].iter().any(|other| other.name == server.name) {
                return Err(format!("two servers have the name {}", server.name));
            }
        }
        let growth_rows =
            self.rows.iter().map(String::as_str).filter(|row| row.starts_with(growth::ALL));
        let kills_leader =
            growth_rows.clone().chain(self.names("no-leader").then_some("no-leader")).next();
        if let Some(row) = kills_leader.filter(|_| self.members < MEMBERS_TO_LOSE_ONE) {
            return Err(format!("the row {row} requires --members={MEMBERS_TO_LOSE_ONE}"));
        }
        if self.interleave && self.members > 1 {
            return Err(String::from(
                "--interleave requires --members=1: suspended members would elect",
            ));
        }
        if self.names("tight") && self.cgroup.is_none() {
            return Err(String::from("the row tight requires --cgroup"));
        }
        if self.names("soak") && self.seconds < soak::SECONDS_MIN {
            return Err(format!("the row soak requires --seconds={}", soak::SECONDS_MIN));
        }
        let runs = |row: &&str| self.names(row) || self.rows_in_turns().contains(row);
        let unlimited: Vec<&str> =
            ROWS_WITHOUT_PACE.into_iter().filter(runs).chain(growth_rows).collect();
        if self.pace.is_some() && !unlimited.is_empty() {
            let unlimited = unlimited.join(", ");
            return Err(format!("--pace does not apply to {unlimited}: name the rows to run"));
        }
        Ok(())
    }
}

fn all_rows() -> impl Iterator<Item = &'static str> {
    let growth = [growth::ALL].into_iter().chain(growth::ROWS.map(|(row, ..)| row));
    ROWS.into_iter().chain(ROWS_ON_REQUEST).chain(SECURE_ROWS).chain(growth)
}

fn at_least_one<T: TryFrom<u64>>() -> RangedU64ValueParser<T> {
    RangedU64ValueParser::new().range(1..)
}

fn program(text: &str) -> Result<Program, String> {
    const FORM: &str = "expected a server as name=path";
    let (name, words) = text.split_once('=').ok_or(FORM)?;
    // The server's directory has this name too.
    if Path::new(name).file_name() != Some(OsStr::new(name)) {
        return Err(String::from(FORM));
    }
    let mut words = words.split_whitespace().map(String::from);
    let path = PathBuf::from(words.next().ok_or("the server's path is missing")?);
    if !is_program(&path) {
        return Err(format!("{} is not a program", path.display()));
    }
    Ok(Program { name: name.to_owned(), path, flags: words.collect() })
}

/// Whether this can be started: a name without a directory is looked up in `PATH`.
fn is_program(path: &Path) -> bool {
    let executable = |path: &Path| {
        fs::metadata(path)
            .is_ok_and(|file| file.is_file() && file.permissions().mode() & 0o111 != 0)
    };
    if path.parent() != Some(Path::new("")) {
        return executable(path);
    }
    let dirs = env::var_os("PATH").unwrap_or_default();
    env::split_paths(&dirs).any(|dir| executable(&dir.join(path)))
}

/// Clap's message without its advice. It lists the possible values; the known options are added.
fn in_one_line(error: &clap::Error) -> String {
    let text = error.to_string();
    let lines: Vec<&str> =
        text.lines().take_while(|line| !line.is_empty()).map(str::trim).collect();
    let line = lines.join(" ");
    let line = line.strip_prefix("error: ").unwrap_or(&line);
    if error.kind() != ErrorKind::UnknownArgument {
        return line.to_owned();
    }
    let command = BenchArgs::command();
    let known: Vec<String> = command
        .get_arguments()
        .filter_map(Arg::get_long)
        .map(|option| format!("--{option}"))
        .collect();
    format!("{line} [possible options: {}]", known.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_cannot_be_measured_is_refused_in_one_line() {
        let rows = "put, put-1, put-1000, range-lin, range-ser, txn, get-while-put, keepalive, \
                    watch, put-large, no-leader, big, soak, kubernetes, connections, neighbour, join, tight, huge, \
                    growth, growth-keys, growth-leases, growth-streams, growth-watches, growth-connections, \
                    growth-users, growth-compactions";
        let options = "--server, --members, --rounds, --seconds, --interleave, --pace, --keys, \
                       --megabytes, --cgroup, --server-core, --client-core, --awake, --dir, --server-arg";
        let server = "for '--server <SERVERS>'";
        let cases = [
            ("bigg", format!("invalid value 'bigg' for '[ROWS]...' [possible values: {rows}]")),
            ("put Txn", format!("invalid value 'Txn' for '[ROWS]...' [possible values: {rows}]")),
            ("--key=7", format!("unexpected argument '--key' found [possible options: {options}]")),
            (
                "--keys=0",
                "invalid value '0' for '--keys <KEYS>': 0 is not in 1..18446744073709551615".into(),
            ),
            ("--server=sh", format!("invalid value 'sh' {server}: expected a server as name=path")),
            (
                "--server=../b=sh",
                format!("invalid value '../b=sh' {server}: expected a server as name=path"),
            ),
            ("--server=b=", format!("invalid value 'b=' {server}: the server's path is missing")),
            (
                "--server=b=./shh",
                format!("invalid value 'b=./shh' {server}: ./shh is not a program"),
            ),
            ("--server=b=/", format!("invalid value 'b=/' {server}: / is not a program")),
            ("--server=a=sh", "two servers have the name a".into()),
            ("no-leader", "the row no-leader requires --members=3".into()),
            ("growth-users", "the row growth-users requires --members=3".into()),
            (
                "--interleave --members=3",
                "--interleave requires --members=1: suspended members would elect".into(),
            ),
            ("tight", "the row tight requires --cgroup".into()),
            ("soak", "the row soak requires --seconds=120".into()),
            ("--pace=9", "--pace does not apply to keepalive, watch: name the rows to run".into()),
            ("--pace=9 put big", "--pace does not apply to big: name the rows to run".into()),
        ];
        for (words, refused) in cases {
            let words = ["keel-bench", "--server=a=sh"].into_iter().chain(words.split(' '));
            let error = BenchArgs::read(words).expect_err(&refused);
            assert_eq!((error.line, error.code), (refused, 2));
        }
    }

    #[test]
    fn rows_run_in_the_order_of_the_table() {
        let read = |rows: &[&str]| {
            let words = ["keel-bench", "--server=a=sh"].iter().chain(rows);
            BenchArgs::read(words).expect("a correct command line")
        };
        assert_eq!(read(&[]).rows_in_turns(), ROWS);
        let some = read(&["watch", "big", "put"]);
        assert_eq!(some.rows_in_turns(), ["put", "watch"]);
        assert!(some.names("big") && !some.names("soak"));
    }
}
