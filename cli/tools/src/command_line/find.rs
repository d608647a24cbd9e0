//! Finds the command that a line names, as cobra does: flags may stand anywhere, also before the
//! command, and a flag's value is never taken for a command.

use super::{HELP, help_flag};
use clap::error::ErrorKind;
use clap::{Arg, ArgAction, ArgMatches, Command, Error, value_parser};
use std::ffi::OsString;

/// The id of the arguments that are no flags.
pub(super) const WORDS: &str = "words";

/// A command line, taken apart.
#[derive(Debug)]
pub(super) struct Found<'a> {
    pub(super) tool: &'a Command,
    /// The commands that the line names, the outermost first.
    pub(super) path: Vec<&'a Command>,
    /// The flags and arguments, in their order.
    pub(super) rest: Vec<OsString>,
}

/// Takes a command line apart; `words` are those after the tool's name.
pub(super) fn find<'a>(tool: &'a Command, words: &[OsString]) -> Found<'a> {
    let mut found = Found { tool, path: Vec::new(), rest: words.to_vec() };
    while let Some(at) = found.first_word() {
        let Some(inner) = subcommand(found.command(), &found.rest[at]) else { break };
        found.path.push(inner);
        found.rest.remove(at);
    }
    found
}

/// Commands that etcd's tools lack. They make no abbreviation ambiguous that etcd's tools know.
const BEYOND_ETCD: [&str; 9] =
    ["archive", "autopilot", "console", "inspect", "ls", "put-back", "shadow", "top", "usage"];

/// A subcommand by its name, or by a beginning that no other one has.
fn subcommand<'a>(command: &'a Command, word: &OsString) -> Option<&'a Command> {
    let word = word.to_str()?;
    let like = || command.get_subcommands().filter(|inner| inner.get_name().starts_with(word));
    let exact = command.find_subcommand(word);
    exact.or_else(|| only(like())).or_else(|| {
        only(
            like().filter(|inner| !inner.is_hide_set() && !BEYOND_ETCD.contains(&inner.get_name())),
        )
    })
}

/// The item of an iterator that has no other.
fn only<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    items.next().filter(|_| items.next().is_none())
}

impl<'a> Found<'a> {
    /// The innermost command; the tool itself if the line names none.
    pub(super) fn command(&self) -> &'a Command {
        self.path.last().copied().unwrap_or(self.tool)
    }

    /// The names of the commands, without the tool's.
    pub(super) fn names(&self) -> Vec<&'a str> {
        self.path.iter().map(|command| command.get_name()).collect()
    }

    /// The tool's and the commands' names, as a line begins.
    pub(super) fn full_name(&self) -> String {
        [vec![self.tool.get_name()], self.names()].concat().join(" ")
    }

    /// The line in the order that clap reads: all commands before the first flag.
    pub(super) fn ordered(&self) -> Vec<OsString> {
        let names = [vec![self.tool.get_name()], self.names()].concat();
        names.into_iter().map(OsString::from).chain(self.rest.iter().cloned()).collect()
    }

    /// Where the first word stands that is neither a flag nor a flag's value. There is none after
    /// `--`.
    pub(super) fn first_word(&self) -> Option<usize> {
        let mut at = 0;
        loop {
            let word = self.rest.get(at)?.to_string_lossy();
            match &*word {
                "--" => return None,
                flag if flag.starts_with('-') => at += 1 + usize::from(self.takes_next(flag)),
                "" => at += 1,
                _ => return Some(at),
            }
        }
    }

    /// Whether the word after a flag is its value. As in cobra, it is for a flag that the command
    /// does not know: it may be one of a subcommand.
    fn takes_next(&self, flag: &str) -> bool {
        let one = flag.starts_with("--") || flag.len() == 2;
        one && !flag.contains('=') && self.flag(flag).is_none_or(needs_value)
    }

    /// The command's own flags.
    pub(super) fn own(&self) -> impl Iterator<Item = &'a Arg> {
        self.command().get_arguments().filter(|arg| !arg.is_positional())
    }

    /// The flags that the command has from those around it.
    pub(super) fn inherited(&self) -> impl Iterator<Item = &'a Arg> {
        let around =
            self.path.len().checked_sub(1).into_iter().flat_map(|last| {
                std::iter::once(self.tool).chain(self.path[..last].iter().copied())
            });
        around.flat_map(Command::get_arguments).filter(|arg| arg.is_global_set())
    }

    /// The flag that a word names: `--name` or `-n`; of several short ones, the last.
    pub(super) fn flag(&self, word: &str) -> Option<&'a Arg> {
        let mut flags = self.own().chain(self.inherited());
        match word.strip_prefix("--") {
            Some(long) => flags.find(|arg| arg.get_long() == Some(long)),
            None => flags.find(|arg| arg.get_short().is_some_and(|short| word.ends_with(short))),
        }
    }

    /// Parses the flags and arguments without running the command: it may have subcommands, and
    /// required flags may be missing. As in cobra, only a line without a mistake asks for help:
    /// `-hex` is no `-h`.
    pub(super) fn parse_rest(&self) -> Result<ArgMatches, Error> {
        let words = Arg::new(WORDS).num_args(0..).value_parser(value_parser!(OsString));
        let flags = self.own().chain(self.inherited()).filter(|flag| flag.get_id() != HELP);
        let parser = Command::new("rest")
            .no_binary_name(true)
            .disable_help_flag(true)
            .args_override_self(true)
            .args(flags.map(|flag| flag.clone().required(false)))
            .arg(help_flag().action(ArgAction::SetTrue))
            .arg(words);
        let matches = parser.try_get_matches_from(&self.rest)?;
        if matches.get_flag(HELP) { Err(Error::new(ErrorKind::DisplayHelp)) } else { Ok(matches) }
    }
}

/// Whether a flag needs a value. A switch may have one, but only after `=`.
pub(super) fn needs_value(flag: &Arg) -> bool {
    let optional = flag.get_num_args().is_some_and(|number| number.min_values() == 0);
    flag.get_action().takes_values() && !optional
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::command_line::tools::ETCDCTL;

    /// Some commands of etcdctl and etcdutl.
    fn tool() -> Command {
        let flag = |name: &'static str| Arg::new(name).long(name).global(true);
        let switch = |name| flag(name).action(ArgAction::SetTrue);
        let commands = |name, inner: &[&'static str]| {
            Command::new(name).subcommands(inner.iter().map(|name| Command::new(*name)))
        };
        let tool = Command::new("tool")
            .args([flag("endpoints"), flag("write-out").short('w'), switch("hex")])
            .subcommand(commands("endpoint", &["health", "status"]).arg(switch("cluster")))
            .subcommand(commands("lease", &["grant", "list"]))
            .subcommand(commands("member", &["add", "list"]))
            .subcommand(commands("snapshot", &["restore"]))
            .subcommand(commands("user", &["add", "list"]))
            .subcommands(["get", "lock", "ls", "put", "usage"].map(Command::new));
        super::super::shaped(tool)
    }

    /// Lines, the commands that they name, and what is left.
    const LINES: [(&str, &str, &str); 17] = [
        ("get a --prefix", "get", "a --prefix"),
        ("--consistency s get a", "get", "--consistency s a"),
        ("--endpoints get put a", "put", "--endpoints get a"),
        ("--hex get a", "get", "--hex a"),
        ("-w json mem li", "member list", "-w json"),
        ("-wjson get -- get -x", "get", "-wjson -- get -x"),
        ("--cluster=true endpoint status", "endpoint status", "--cluster=true"),
        ("endpoint --cluster status", "endpoint status", "--cluster"),
        ("--cluster endpoint status", "", "--cluster endpoint status"),
        ("lease bogus", "lease", "bogus"),
        ("l a", "", "l a"),
        ("us li", "user list", ""),
        ("ls /", "ls", "/"),
        ("-- get a", "", "-- get a"),
        ("put get put", "put", "get put"),
        ("--data-dir r snapshot restore s.db", "snapshot restore", "--data-dir r s.db"),
        ("snapshot --data-dir restore restore s", "snapshot restore", "--data-dir restore s"),
    ];

    #[test]
    fn commands_are_found_among_flags() {
        let tool = tool();
        for (line, path, rest) in LINES {
            let words: Vec<OsString> = line.split(' ').map(OsString::from).collect();
            let found = find(&tool, &words);
            let left: Vec<_> = found.rest.iter().map(|word| word.to_string_lossy()).collect();
            assert_eq!((&*found.names().join(" "), &*left.join(" ")), (path, rest), "{line}");
        }
    }

    /// The commands of etcd's own etcdctl.
    const ETCDS: [&str; 24] = [
        "alarm",
        "auth",
        "check",
        "compaction",
        "completion",
        "defrag",
        "del",
        "downgrade",
        "elect",
        "endpoint",
        "get",
        "lease",
        "lock",
        "make-mirror",
        "member",
        "move-leader",
        "options",
        "put",
        "role",
        "snapshot",
        "txn",
        "user",
        "version",
        "watch",
    ];

    #[test]
    fn commands_beyond_etcds_take_no_abbreviation_away() {
        let mut names: Vec<_> = ETCDCTL.iter().filter_map(|line| line.split(' ').next()).collect();
        names.dedup();
        let tool = Command::new("etcdctl").subcommands(names.into_iter().map(Command::new));
        let tool = super::super::shaped(tool);
        for name in ETCDS {
            for word in (1..=name.len()).map(|end| &name[..end]) {
                let like = ETCDS.iter().filter(|other| other.starts_with(word));
                if like.count() == 1 {
                    assert_eq!(find(&tool, &[word.into()]).names(), [name], "{word}");
                }
            }
        }
    }
}
